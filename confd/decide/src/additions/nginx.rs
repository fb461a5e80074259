//! Pure: Puts additions into nginx's configuration so that their plain spelling does what it seems to say. `blocks.rs`
//! combines directives, `locations.rs` gives a new location the protections of its route, and `logins.rs` keeps the
//! questions to a login service out of the additions' reach. `targets.rs` follows directives that send a request elsewhere,
//! and `conflicts.rs` keeps settings from defeating the relay, the counting or a label.

mod blocks;
mod conflicts;
mod locations;
mod logins;
mod targets;

use std::collections::BTreeSet;

use catalog::route::ANY_HOST;
use confd_templates::render::additions::Place;
use confd_templates::render::directives::{self, Directive, Fault, find};

use self::targets::Targets;
use super::{Chosen, Configuration, Refused};

/// The start of the paths of muster's internal locations, and of those that ask a login service.
const INTERNAL: &str = "/.muster/";
const LOGIN: &str = "/.muster/login-";
/// The marks that the template sets: on the answer for paths without a route, on the test of a route's address list and of
/// that for private names, and on the log that counts requests.
const UNROUTED: &str = "unrouted";
const ADDRESS_LIST: &str = "address list";
const INTERNAL_LIST: &str = "internal list";
const COUNTER: &str = "counter";
/// nginx's default lacks the host, so the hosts of a wildcard route would share their responses. The user matters behind
/// a password from an addition.
const CACHE_KEY: &str = "proxy_cache_key $remote_user:$scheme$host$proxy_host$request_uri";
/// A page for a request with credentials may be meant for that user alone.
const CACHE_EXCEPTIONS: [&str; 2] = [
    "proxy_no_cache $http_cookie $http_authorization",
    "proxy_cache_bypass $http_cookie $http_authorization",
];
/// nginx's own files that neither set a header nor open a location.
const INCLUDES: [&str; 5] = [
    "mime.types",
    "fastcgi.conf",
    "fastcgi_params",
    "scgi_params",
    "uwsgi_params",
];

type Block = Vec<Directive>;

/// The rendered directives, and the comments at the end of the file, which the proxy's guard reads.
pub(super) struct Nginx(Block, String);

impl Nginx {
    pub(super) fn new(text: &str) -> Result<Self, Fault> {
        let end = text.rfind("\n}\n").map_or("", |at| &text[at..]);
        let comments = end.split_inclusive('\n').filter(|one| one.starts_with('#'));
        Ok(Self(directives::parse(text, None)?, comments.collect()))
    }
}

impl Configuration for Nginx {
    type Content = Block;

    fn hosts(&self) -> BTreeSet<String> {
        self.0
            .iter()
            .flat_map(Directive::children)
            .filter_map(host_of)
            .collect()
    }

    fn parse(name: &str, place: Place, text: &str) -> Result<Block, Fault> {
        let mut block = directives::parse(text, Some(name))?;
        check(&block, place, true)?;
        buffer_caches(&mut block);
        limit_methods(&mut block);
        conflicts::filter_upgrades(&mut block);
        Ok(block)
    }

    fn merge(mut self, chosen: &Chosen<Block>, refused: &mut Refused) -> String {
        for http in self.0.iter_mut().filter(|one| one.name() == "http") {
            let http = http.block.get_or_insert_default();
            let counter = http.iter().find(|one| is_counter(one)).cloned();
            merge_http(http, chosen, refused);
            if let Some(counter) = counter {
                keep_counting(http, &counter);
            }
        }
        let mut text =
            "# Written by confd from the registered services and the additions; edits are lost.\n"
                .to_owned();
        directives::print(&self.0, 0, &mut text);
        text + &self.1
    }
}

fn is_counter(one: &Directive) -> bool {
    one.has_mark(COUNTER)
}

/// A block with an `access_log` inherits none, and `off` cancels the others. Neither may end the counting of requests.
fn keep_counting(block: &mut Block, counter: &Directive) {
    let is_log = |one: &Directive| one.name() == "access_log";
    if block.iter().any(|one| is_log(one) && one.file.is_some()) {
        let is_off = block.iter().any(|one| is_log(one) && one.word(1) == "off");
        block.retain(|one| !(is_counter(one) || is_off && is_log(one)));
        // The format must be defined before its use.
        block.push(counter.clone());
    }
    for one in block {
        // The operator's own servers have no routes.
        let is_own_server = one.name() == "server" && one.file.is_some();
        if let Some(inner) = one.block.as_mut().filter(|_| !is_own_server) {
            keep_counting(inner, counter);
        }
    }
}

/// The host of a server for routes.
fn host_of(server: &Directive) -> Option<String> {
    Some(find(server.children(), "server_name")?.word(1).to_owned())
}

fn check(block: &[Directive], place: Place, is_top: bool) -> Result<(), Fault> {
    for one in block {
        let reason = match one.name() {
            // They are the operator's alone.
            "server" | "upstream" | "map" | "geo" | "types" => continue,
            "include" if !INCLUDES.iter().any(|name| one.word(1).ends_with(name)) => {
                "muster cannot keep its headers and protections around an included file; copy the directives here"
            }
            "location" if place != Place::Host || !is_top => {
                "a location gets its route's protections only at the top level of a server.conf"
            }
            "proxy_pass" | "grpc_pass" if place == Place::Route && is_top => {
                "the route has its servers already; write a location in a server.conf"
            }
            "return" if place == Place::Route && is_top => {
                "this would answer before the route's password; write a location in a server.conf"
            }
            "rewrite" if place == Place::Route && one.word(3) == "break" => {
                "the new path could be that of a protected route; write `last` instead of `break`"
            }
            "limit_except" if !matches!(one.children(), [only] if only.words == ["deny", "all"]) => {
                "nginx would skip the route's IP allowlist for these methods; only `deny all` may stand in limit_except"
            }
            _ => {
                check(one.children(), place, false)?;
                continue;
            }
        };
        return Err((one.line, reason.to_owned()));
    }
    Ok(())
}

fn is_cache(one: &Directive) -> bool {
    one.name() == "proxy_cache" && one.word(1) != "off"
}

/// nginx caches only what it buffers, and muster's default is to stream.
fn buffer_caches(block: &mut Block) {
    block
        .iter_mut()
        .flat_map(|one| &mut one.block)
        .for_each(buffer_caches);
    if block.iter().any(is_cache) && find(block, "proxy_buffering").is_none() {
        block.push(Directive::new("proxy_buffering on"));
    }
}

/// Replaces `limit_except … { deny all; }`, in which nginx runs no `if` or `set` of the location.
fn limit_methods(block: &mut Block) {
    for one in block.iter_mut().filter(|one| one.name() != "server") {
        if one.name() == "limit_except" {
            let methods = Vec::from_iter((1..one.words.len()).map(|at| one.word(at))).join("|");
            let methods = methods.to_uppercase().replace("GET", "GET|HEAD");
            one.words = Directive::new(&format!("if ($request_method !~ ^(?:{methods})$)")).words;
            one.block = Some(vec![Directive::new("return 403")]);
        }
        one.block.iter_mut().for_each(limit_methods);
    }
}

/// Records that a line of the operator's is left out.
fn refuse(one: &Directive, reason: &'static str, refused: &mut Refused) {
    refused.extend(one.file.clone().map(|file| (file, one.line, reason)));
}

/// Whether a directive at any depth passes the test.
fn contains(block: &[Directive], test: &impl Fn(&Directive) -> bool) -> bool {
    block
        .iter()
        .any(|one| test(one) || contains(one.children(), test))
}

fn merge_http(http: &mut Block, chosen: &Chosen<Block>, refused: &mut Refused) {
    let is_counted = http.iter().any(is_counter);
    let has_new_spellings = conflicts::admits_underscores(http, chosen);
    let caches = chosen
        .files
        .iter()
        .any(|(.., block)| contains(block, &is_cache));
    let headers = http
        .iter()
        .filter(|one| one.name().ends_with("_set_header"));
    let headers = BTreeSet::from_iter(headers.map(|one| one.words.clone()));
    let certificates = default_certificates(http);
    for server in &mut *http {
        let Some(host) = host_of(server) else {
            continue;
        };
        let server = server.block.get_or_insert_default();
        let targets = Targets::new(server, &host, chosen);
        for route in locations::of_routes(server) {
            // The template repeats them beside a label's headers. They come back with the operator's changes.
            route.retain(|one| !headers.contains(&one.words));
            if has_new_spellings {
                conflicts::remove_spellings(route);
            }
            if locations::has_login(route) {
                // With `satisfy any`, an `allow` would replace the password.
                route.push(Directive::new("satisfy all"));
                // A cache would give one user's pages to the next.
                route.extend(caches.then(|| Directive::new("proxy_cache off")));
            }
            chosen
                .at(Place::Route, &host)
                .for_each(|file| blocks::complete(route, file));
        }
        merge_server(server, &host, chosen);
        // nginx asks for a client's certificate only in a server that names a certificate of its own.
        if find(server, "ssl_verify_client").is_some() && find(server, "ssl_certificate").is_none()
        {
            server.extend(certificates.iter().cloned());
        }
        if let Some(targets) = targets {
            targets.resolve(server, refused);
        }
    }
    // The operator's servers come first, so that no label takes their names.
    let servers = Vec::from_iter(http.extract_if(.., |one| one.name() == "server"));
    http.extend(caches.then(|| Directive::new(CACHE_KEY)));
    chosen
        .at(Place::Global, ANY_HOST)
        .for_each(|file| blocks::replace(http, file));
    for exception in CACHE_EXCEPTIONS.map(Directive::new) {
        if caches && find(http, exception.name()).is_none() {
            http.push(exception);
        }
    }
    http.extend(servers);
    conflicts::resolve(http, is_counted, refused);
    blocks::inherit(http, &[]);
}

/// The directives that name the certificates of the default server, which the servers without any use too.
fn default_certificates(http: &[Directive]) -> Block {
    let is_default =
        |directive: &Directive| directive.words.iter().any(|word| word == "default_server");
    let servers = http.iter().map(Directive::children);
    let directives = servers
        .filter(|server| server.iter().any(is_default))
        .flatten();
    directives
        .filter(|directive| matches!(directive.name(), "ssl_certificate" | "ssl_certificate_key"))
        .cloned()
        .collect()
}

fn merge_server(server: &mut Block, host: &str, chosen: &Chosen<Block>) {
    if chosen.is_closed(host) {
        server.push(Directive::new("return 403"));
    }
    logins::shield(server);
    let mut added = Vec::new();
    for file in chosen.at(Place::Host, host) {
        let (locations, others): (Block, Block) = file
            .iter()
            .cloned()
            .partition(|one| one.name() == "location");
        blocks::complete(server, &others);
        blocks::complete(&mut added, &locations);
    }
    let global = chosen.at(Place::Global, host).flatten();
    let verification =
        (server.iter().chain(global)).find(|setting| setting.name() == "ssl_verify_client");
    if verification.is_some_and(|setting| setting.word(1).eq_ignore_ascii_case("on")) {
        require_certificate(server);
    }
    let places = [Place::Global, Place::Host, Place::Route].into_iter();
    let all = Vec::from_iter(places.flat_map(|place| chosen.at(place, host)).flatten());
    locations::add(server, added, &all);
}

/// nginx checks a client's certificate only on a TLS connection. These rules refuse the other requests, before any rule of the
/// operator's and after the answer to ACME's challenge.
fn require_certificate(server: &mut Block) {
    let rules = [
        logins::when("$muster_to_tls = get", "return 301 $muster_tls_url"),
        logins::when("$muster_to_tls", "return 308 $muster_tls_url"),
        logins::when("$ssl_client_verify != SUCCESS", "return 403"),
    ];
    let first = server.iter().position(|directive| directive.file.is_some());
    let at = first.unwrap_or(server.len());
    server.splice(at..at, rules);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The location that an addition's `location /files/ { root /srv; }` gets in a server with these locations.
    fn added_to(locations: &str) -> String {
        let mut server = directives::parse(locations, None).unwrap();
        let added =
            directives::parse("location /files/ { root /srv; }", Some("server.conf")).unwrap();
        locations::add(&mut server, added, &[]);
        let lines = server.last().unwrap().children().iter();
        Vec::from_iter(lines.map(|one| one.words.join(" "))).join("; ")
    }

    #[test]
    fn the_marks_of_the_template_decide_and_not_its_words() {
        let unrouted = "location / {\n# Additions: unrouted\nreturn 404 'no route';\n}";
        assert_eq!(added_to(unrouted), "root /srv");
        assert_eq!(
            added_to("location / { return 404; }"),
            "return 404; root /srv"
        );
        let internal =
            "location /a {\n# Additions: internal list\nif ($outside) { return 403; }\n}";
        assert_eq!(
            added_to(&format!("{internal}{unrouted}")),
            "if ($outside); root /srv"
        );
    }

    #[test]
    fn an_addition_sets_no_mark() {
        let block = directives::parse("# Additions: unrouted\nreturn 404;", Some("server.conf"));
        assert!(!block.unwrap()[0].has_mark(UNROUTED));
    }
}
