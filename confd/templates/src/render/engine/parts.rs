//! Pure: The parts of the shipped nginx and haproxy templates, built into the program. A main file therefore works when it
//! is copied alone. A file of the same name in the template directory replaces a part.

macro_rules! parts {
    ($($proxy:literal: [$($name:literal),* $(,)?]),* $(,)?) => {
        &[$($((
            concat!($proxy, ".d/", $name, ".tera"),
            include_str!(concat!("../../../../../templates/", $proxy, "/", $proxy, ".d/", $name, ".tera")),
        )),*),*]
    };
}

/// Each name with its text. Users' copies of a main file name them, so a released name stays.
const PARTS: &[(&str, &str)] = parts! {
    "nginx": [
        "values", "process", "http", "headers", "requests", "logs", "logins", "upstreams", "keepalive", "sticky", "tls",
        "servers", "location", "forward", "login-location",
    ],
    "haproxy": ["values", "global", "defaults", "listeners", "headers", "routes", "backends", "access", "forward"],
};

/// The main files of the built-in proxies, which include the parts.
pub const NGINX_TEMPLATE: &str = include_str!("../../../../../templates/nginx/nginx.conf.tera");
pub const HAPROXY_TEMPLATE: &str =
    include_str!("../../../../../templates/haproxy/haproxy.cfg.tera");

/// Whether the template of this name is one of those main files, and none of its `parts` has been replaced.
pub(super) fn is_shipped<'a>(
    sources: &super::Sources,
    name: &str,
    mut parts: impl Iterator<Item = &'a str>,
) -> bool {
    let is_main = |text: &str| source(sources, name) == Some(text.as_bytes());
    [NGINX_TEMPLATE, HAPROXY_TEMPLATE].into_iter().any(is_main)
        && parts.all(|part| {
            part == name || source(sources, part) == built_in_part(part).map(str::as_bytes)
        })
}

/// The text of a built-in part, by its name below the template directory.
#[must_use]
pub fn built_in_part(name: &str) -> Option<&'static str> {
    let part = PARTS.iter().find(|(known, _)| *known == name);
    part.map(|(_, text)| *text)
}

/// The source with this name: the user's file, or else a built-in part.
pub fn source<'a>(sources: &'a super::Sources, name: &str) -> Option<&'a [u8]> {
    let own = sources.get(name).map(Vec::as_slice);
    own.or_else(|| built_in_part(name).map(str::as_bytes))
}
