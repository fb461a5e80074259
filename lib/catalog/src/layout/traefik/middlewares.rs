//! A route's options as Traefik's middlewares. Kinds and fields are those that Traefik 2 and 3 both know.

use crate::route::{Access, ForwardAuth, Keep, Protection, RateLimit, Redirect, Route};

/// The hashes that Traefik checks.
pub(super) const HASH_KINDS: [&str; 3] = ["bcrypt", "apr1", "sha1"];
/// The only user of a closed route. No password has this hash.
const NO_USER: (&str, &str) = ("closed", "{SHA}closed");

/// Keys with their values.
pub(super) type Fields = Vec<(String, String)>;

/// The kinds of middleware that a route needs, in the order in which they run, each with its fields. An empty field name
/// stands for the middleware itself.
pub(super) fn all(route: &Route, redirects: bool) -> Vec<(&'static str, Fields)> {
    let options = &route.options;
    let https = redirects.then(|| field("scheme", &"https"));
    let limit = options.rate_limit.map(rate_limit);
    let [allow, users, login] = protections(&options.access);
    let target = options.redirect.as_ref().map(|to| redirect(route, to));
    let strip = route.strip.then(|| field("prefixes/0", &route.path));
    let body = route.body_bytes_max.filter(|bytes| *bytes > 0);
    let body = body.map(|bytes| field("maxrequestbodybytes", &bytes));
    let compress = options.compress.then(|| field("", &true));
    let mut all = vec![
        ("redirectscheme", Vec::from_iter(https)),
        // Traefik 2.10 rejects the whole configuration for the newer name, `ipallowlist`.
        ("ipwhitelist", allow),
        ("ratelimit", limit.unwrap_or_default()),
        ("basicauth", users),
        ("forwardauth", login),
        ("redirectregex", target.unwrap_or_default()),
        ("stripprefix", Vec::from_iter(strip)),
        ("addprefix", add_prefix(route)),
        ("buffering", Vec::from_iter(body)),
        ("headers", headers(route)),
        ("compress", Vec::from_iter(compress)),
    ];
    // The login service expects some of the route's headers.
    if options
        .access
        .login()
        .is_some_and(|login| !login.request_headers.is_empty())
    {
        all.sort_by_key(|(kind, _)| *kind != "headers");
    }
    all.retain(|(_, fields)| !fields.is_empty());
    all
}

fn add_prefix(route: &Route) -> Fields {
    let prefix = &route.options.prefix;
    Vec::from_iter((!prefix.is_empty()).then(|| field("prefix", prefix)))
}

/// The fields of the protections other than a password. A prefix keeps clients from the service's other paths.
pub(super) fn guards(route: &Route) -> Fields {
    let [allow, _, login] = protections(&route.options.access);
    [allow, login, add_prefix(route)].concat()
}

fn field(name: &str, value: &impl ToString) -> (String, String) {
    (name.to_owned(), value.to_string())
}

/// The fields of the IP allowlist, of basic auth and of forward auth.
fn protections(access: &Access) -> [Fields; 3] {
    let (mut allow, mut passwords, mut login) = (Fields::new(), Fields::new(), Fields::new());
    if access.is_closed() {
        passwords = users(Vec::new());
    }
    for protection in access.protections() {
        match protection {
            // One key for the whole list, so that it fits into the transaction that writes its router.
            Protection::Allowlist(networks) => {
                allow = vec![field("sourcerange", &networks.join(","))];
            }
            Protection::Password(auth) => passwords = users(auth.users(&HASH_KINDS)),
            Protection::Login(service) => login = forward_auth(service),
        }
    }
    [allow, passwords, login]
}

fn rate_limit(limit: RateLimit) -> Fields {
    vec![
        field("average", &limit.requests),
        field("period", &format!("{}s", limit.period_seconds)),
        field("burst", &limit.burst),
    ]
}

fn users(mut users: Vec<(&str, &str)>) -> Fields {
    if users.is_empty() {
        users.push(NO_USER);
    }
    users
        .into_iter()
        .enumerate()
        .map(|(at, (name, hash))| (format!("users/{at}"), format!("{name}:{hash}")))
        .collect()
}

/// Traefik resolves the host itself, and answers 500 if it cannot.
fn forward_auth(login: &ForwardAuth) -> Fields {
    let scheme = if login.https { "https" } else { "http" };
    let host = match login.host.contains(':') {
        true => format!("[{}]", login.host),
        false => login.host.clone(),
    };
    let port = match (login.https, login.port) {
        (true, 443) | (false, 80) => String::new(),
        (_, port) => format!(":{port}"),
    };
    let address = format!("{scheme}://{host}{port}{}", login.uri);
    let mut fields = vec![field("address", &address)];
    let headers = login.headers.iter().enumerate();
    fields.extend(headers.map(|(at, name)| field(&format!("authresponseheaders/{at}"), name)));
    fields
}

/// The pattern matches every URL, however its path is encoded: Traefik passes any other request to the service.
fn redirect(route: &Route, redirect: &Redirect) -> Fields {
    let rest = match redirect.keep {
        Keep::Nothing => ".*".to_owned(),
        Keep::All => "(.*)".to_owned(),
        Keep::Rest => format!(r"(?:\Q{}\E(.*)|.*)", route.path),
    };
    let start = match &redirect.to {
        to if to.starts_with("//") => "${1}:",
        to if to.starts_with('/') => "${1}://${2}",
        _ => "",
    };
    vec![
        field("regex", &format!("^([a-z]+)://([^/]*){rest}")),
        field("replacement", &format!("{start}{}${{3}}", redirect.to)),
        field("permanent", &redirect.permanent),
    ]
}

fn headers(route: &Route) -> Fields {
    let sides = [
        ("request", &route.options.request_headers),
        ("response", &route.options.response_headers),
    ];
    let headers = sides.into_iter().flat_map(|(side, headers)| {
        headers
            .iter()
            .map(move |(name, value)| field(&format!("custom{side}headers/{name}"), value))
    });
    headers.collect()
}
