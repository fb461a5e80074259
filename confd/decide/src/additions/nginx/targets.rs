//! Pure: Follows the operator's directives that choose where a request goes after nginx has chosen its location.
//!
//! `proxy_pass http://HOST` in the server of HOST means the instances of the location's route, as in nginx-proxy. Such a line,
//! and a `break` after a `rewrite`, are refused if the new path may have a protection that the location lacks:
//!
//! ```text
//!   location /x/ { proxy_pass http://shop.test/; }     /x/admin would reach the service without the password of /admin
//! ```

use std::collections::BTreeSet;

use confd_templates::render::additions::{Place, target};
use confd_templates::render::directives::Directive;

use super::locations::{Kind, body, matcher, public};
use super::{ADDRESS_LIST, Block, Chosen, INTERNAL_LIST, Refused, contains, refuse};

const CHOSEN_AGAIN: &str =
    "the rewritten path could skip another route's protection, so its route is chosen again";

/// The words of the directives with which a location refuses requests.
type Guards = BTreeSet<Vec<String>>;

/// The routes of one server.
pub(super) struct Targets<'a> {
    /// `None` if the operator has an upstream of that name.
    host: Option<&'a str>,
    /// Each with the directive that forwards or answers.
    routes: Vec<(Location, Directive)>,
    /// The last words of the operator's `error_page` directives.
    pages: BTreeSet<String>,
}

struct Location {
    path: String,
    is_exact: bool,
    guards: Guards,
    /// The named locations at which its `try_files` end.
    fallbacks: BTreeSet<String>,
}

/// One location of the server, while its directives are resolved.
struct Source<'a> {
    host: Option<&'a str>,
    path: &'a str,
    /// The directive with which its route forwards or answers.
    route: &'a Directive,
    /// Those that every request has passed.
    guards: Guards,
    /// Whether a request may arrive with a path that these guards are not meant for.
    is_unguarded: bool,
    all: &'a [Location],
}

impl<'a> Targets<'a> {
    /// Call this before the additions are in the server. Returns `None` if they have no such directive.
    pub(super) fn new(server: &mut Block, host: &'a str, chosen: &Chosen<Block>) -> Option<Self> {
        let files = |place| chosen.at(place, host);
        let is_target = |one: &Directive| {
            matches!(one.name(), "break" | "rewrite") || own_url(one, host).is_some()
        };
        let mut inner = files(Place::Host).chain(files(Place::Route));
        inner.any(|file| contains(file, &is_target)).then_some(())?;
        let is_upstream =
            |one: &Directive| one.name() == "upstream" && one.word(1).eq_ignore_ascii_case(host);
        let mut pages = BTreeSet::new();
        for file in [Place::Global, Place::Host, Place::Route]
            .into_iter()
            .flat_map(files)
        {
            last_words(file, "error_page", &mut pages);
        }
        let routes = public(server).filter_map(|one| {
            let is_end =
                |one: &&Directive| matches!(one.name(), "proxy_pass" | "grpc_pass" | "return");
            let end = body(one).iter().find(is_end)?.clone();
            Some((Location::new(one), end))
        });
        Some(Self {
            host: (!files(Place::Global).flatten().any(is_upstream)).then_some(host),
            routes: routes.collect(),
            pages,
        })
    }

    pub(super) fn resolve(&self, server: &mut Block, refused: &mut Refused) {
        let all = Vec::from_iter(public(server).map(Location::new));
        let unrouted = Directive::new("return 404");
        for one in server.iter_mut().filter(|one| one.name() == "location") {
            let (own, is_internal) = (Location::new(one), matcher(one).0 == Kind::Internal);
            let is_named = own.path.starts_with('@');
            let path = if is_named { "" } else { &own.path };
            let routes = self.routes.iter();
            let routes = routes
                .filter(|(route, _)| route.covers(if is_named { "/" } else { path }, own.is_exact));
            let route = routes.max_by_key(|(route, _)| (route.is_exact, route.path.len()));
            // `try_files` comes after the protections of its location, and an error page may come before them.
            let callers = all.iter().filter(|one| one.fallbacks.contains(&own.path));
            let passed = callers
                .map(|one| one.guards.clone())
                .reduce(|one, other| &one & &other);
            let passed = passed.filter(|_| is_named && !self.pages.contains(&own.path));
            let is_unguarded = match &passed {
                Some(passed) => route.is_some_and(|(route, _)| !route.guards.is_subset(passed)),
                None => is_internal,
            };
            let source = Source {
                host: self.host,
                path,
                route: route.map_or(&unrouted, |(_, end)| end),
                guards: &own.guards | &passed.unwrap_or_default(),
                is_unguarded,
                all: &all,
            };
            source.resolve(body(one), (&[], false), refused);
        }
    }
}

impl Location {
    fn new(location: &mut Directive) -> Self {
        let mut fallbacks = BTreeSet::new();
        last_words(location.children(), "try_files", &mut fallbacks);
        let guards = body(location).iter().filter(|one| is_guard(one));
        let guards = guards.map(|one| one.words.clone()).collect();
        let (kind, path) = matcher(location);
        Self {
            path: path.to_owned(),
            is_exact: kind == Kind::Exact,
            guards,
            fallbacks,
        }
    }

    fn covers(&self, path: &str, is_exact: bool) -> bool {
        match self.is_exact {
            true => is_exact && self.path == path,
            false => path.starts_with(&self.path),
        }
    }
}

impl Source<'_> {
    /// Whether a path with this start may have a protection that the request has not passed.
    fn skips_guard(&self, start: &str) -> bool {
        let covering = self.all.iter().filter(|one| one.covers(start, false));
        let covering = covering.max_by_key(|one| one.path.len());
        let below = self.all.iter().filter(|one| one.path.starts_with(start));
        below
            .chain(covering)
            .any(|one| !one.guards.is_subset(&self.guards))
    }

    /// `outer` has the rewrites of the enclosing blocks. `in_forwarding` is set for an `if` in a location that forwards to its route.
    fn resolve(
        &self,
        block: &mut Block,
        (outer, in_forwarding): (&[Directive], bool),
        refused: &mut Refused,
    ) {
        let is_pass = |one: &Directive| one.file.is_none() && one.name().ends_with("_pass");
        let forwards = in_forwarding || block.iter().any(is_pass);
        let mut rewrites = outer.to_vec();
        own_rewrites(block, &mut rewrites);
        let skips = |one: &Directive| {
            !one.word(2).contains("://") && self.skips_guard(rewritten_start(one))
        };
        let is_unsafe = |flag: &str| rewrites.iter().any(|one| one.word(3) == flag && skips(one));
        let has_break = contains(block, &|one| one.name() == "break" && !is_of_route(one));
        let (mut more, mut is_closed) = (Block::new(), false);
        let is_refused = |one: &mut Directive| {
            one.name() == "break" && (forwards || is_of_route(one)) && is_unsafe("")
        };
        for one in block.extract_if(.., is_refused) {
            refuse(&one, CHOSEN_AGAIN, refused);
        }
        for one in block.iter_mut() {
            let is_own_rewrite = one.name() == "rewrite" && one.file.is_some();
            if forwards && is_own_rewrite && one.word(3) == "break" && skips(one) {
                refuse(one, CHOSEN_AGAIN, refused);
                "last".clone_into(&mut one.words[3]);
            }
            let in_forwarding = forwards && one.name() == "if";
            if let Some(inner) = &mut one.block {
                self.resolve(inner, (&rewrites, in_forwarding), refused);
            }
            let Some((scheme, uri)) = self.host.and_then(|host| own_url(one, host)) else {
                continue;
            };
            let keeps_path = uri.is_empty()
                || uri == self.path
                || uri.starts_with("$uri")
                || uri.starts_with("$request_uri");
            let skips = match keeps_path {
                true => self.is_unguarded && self.skips_guard(self.path),
                // `/y../admin` would become `/new/../admin`.
                false if uri.contains('$') || (uri.ends_with('/') && !self.path.ends_with('/')) => {
                    self.skips_guard("/")
                }
                false => self.skips_guard(literal_start(uri)),
            };
            one.words = if skips || is_unsafe("break") || (has_break && is_unsafe("")) {
                let reason = "the service could get a path whose protection this location lacks, so it answers 403; \
                              write `rewrite … last`, or a narrower path";
                refuse(one, reason, refused);
                is_closed = true;
                Directive::new("return 403").words
            } else {
                self.forward(one.name(), (scheme, uri), &mut more)
            };
        }
        block.append(&mut more);
        if forwards && !in_forwarding && self.skips_guard("/") {
            // nginx does not resolve the dots in a rewritten path, but the service may.
            let check = Directive::new(r#"if ($uri ~ "/[.][.](/|$)")"#);
            block.insert(0, check.with_block(vec![Directive::new("return 400")]));
        }
        // A `break` skips every later `return`.
        block.splice(..0, is_closed.then(|| Directive::new("return 403")));
    }

    /// The words that send a request to the route's instances. Adds to `more` what the end of the block then needs.
    fn forward(&self, name: &str, (scheme, uri): (&str, &str), more: &mut Block) -> Vec<String> {
        let url = self.route.word(1).split_once("://");
        let Some((own_scheme, rest)) = url.filter(|_| self.route.name() != "return") else {
            return self.route.words.clone();
        };
        let scheme = if self.route.name() == name {
            own_scheme
        } else {
            scheme
        };
        let upstream = rest.split('/').next().unwrap_or_default();
        // A sticky route names its upstream by a variable, after which a URI would replace the whole path.
        let is_rewritten = upstream.starts_with('$') && !uri.is_empty() && !uri.contains('$');
        if is_rewritten {
            let path = self.path;
            more.push(Directive::new(&format!(
                "rewrite \"(?s)^\\Q{path}\\E(.*)\" \"{uri}$1\" break"
            )));
        }
        let uri = if is_rewritten { "" } else { uri };
        vec![name.to_owned(), format!("\"{scheme}://{upstream}{uri}\"")]
    }
}

/// The scheme and the URI of a directive that forwards to `host` without a port.
fn own_url<'a>(one: &'a Directive, host: &str) -> Option<(&'a str, &'a str)> {
    (one.file.is_some() && matches!(one.name(), "proxy_pass" | "grpc_pass")).then_some(())?;
    let (scheme, rest) = one.word(1).split_once("://")?;
    let (name, uri) = rest.split_at(rest.find(['/', '$']).unwrap_or(rest.len()));
    name.eq_ignore_ascii_case(host).then_some((scheme, uri))
}

/// A route that answers 503 may have a login service that is down.
fn is_guard(one: &Directive) -> bool {
    match one.name() {
        "auth_basic_user_file" | "auth_request" | "deny" | "limit_req" => true,
        "if" => one.has_mark(ADDRESS_LIST) || one.has_mark(INTERNAL_LIST),
        "return" => matches!(one.word(1), "403" | "503"),
        _ => false,
    }
}

/// Whether it comes from a `location.conf`.
fn is_of_route(one: &Directive) -> bool {
    let found = one.file.as_deref().and_then(target);
    found.is_some_and(|(place, _)| place == Place::Route)
}

/// What each result of a `rewrite` begins with once its dots are resolved. A capture that begins at a slash has no segment
/// `..`, because nginx has resolved those of the request. Any other variable may have one.
fn rewritten_start(rewrite: &Directive) -> &str {
    let (pattern, path) = (
        rewrite.word(1),
        rewrite.word(2).split('?').next().unwrap_or_default(),
    );
    let is_at_slash = |(at, _): (usize, &str)| {
        pattern[..at].ends_with(['/', '^']) || pattern[at + 1..].starts_with('/')
    };
    let are_captures_whole = pattern.match_indices('(').all(is_at_slash);
    let is_whole = |variable: &str| {
        variable.starts_with("uri")
            || (are_captures_whole && variable.starts_with(|char: char| char.is_ascii_digit()))
    };
    match path.split('$').skip(1).all(is_whole) {
        true => literal_start(path),
        false => "/",
    }
}

/// The part of a path before its first variable or its query.
fn literal_start(path: &str) -> &str {
    path.split(['$', '?']).next().unwrap_or_default()
}

/// Collects the operator's rewrites in a block and its `if` blocks.
fn own_rewrites(block: &[Directive], found: &mut Block) {
    for one in block.iter().filter(|one| one.file.is_some()) {
        match one.name() {
            "rewrite" => found.push(one.clone()),
            "if" => own_rewrites(one.children(), found),
            _ => {}
        }
    }
}

/// Collects the last word of each directive with this name, at any depth.
fn last_words(block: &[Directive], name: &str, found: &mut BTreeSet<String>) {
    for one in block {
        found.extend((one.name() == name).then(|| one.word(one.words.len() - 1).to_owned()));
        last_words(one.children(), name, found);
    }
}
