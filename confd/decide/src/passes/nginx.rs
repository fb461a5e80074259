//! Pure: Follows nginx's `server` and `location` blocks to the directives that pass requests on.

use catalog::agent::Protocol;
use confd_templates::render::directives::{Directive, find};

use super::{Pass, Passes, plain_host};

/// What a block inherits.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    server_name: Option<&'a str>,
    /// A fixed value of the header `Host`.
    fixed_host: Option<&'a str>,
    /// A path that leads into the block.
    path: Option<&'a str>,
}

impl Default for Scope<'_> {
    fn default() -> Self {
        Self {
            server_name: None,
            fixed_host: None,
            path: Some("/"),
        }
    }
}

pub(super) fn read<'a>(block: &'a [Directive], mut scope: Scope<'a>, passes: &mut Passes) {
    let named = |name: &'static str| {
        block
            .iter()
            .filter(move |directive| directive.name() == name)
    };
    if named("server_name").next().is_some() {
        scope.server_name = plain_host(named("server_name").flat_map(arguments));
    }
    // One header of its own ends the inheritance of all.
    if named("proxy_set_header").next().is_some() {
        let host =
            named("proxy_set_header").filter(|header| header.word(1).eq_ignore_ascii_case("host"));
        scope.fixed_host = plain_host(host.map(|header| header.word(2)));
    }
    let is_rewritten = named("rewrite").any(|rewrite| rewrite.word(3) == "break");
    scope.path = scope
        .path
        .filter(|_| !is_rewritten && find(block, "internal").is_none());
    for directive in block {
        match directive.name() {
            "upstream" => {
                let servers = directive
                    .children()
                    .iter()
                    .filter(|server| server.name() == "server");
                let addresses = servers.filter_map(|server| server.word(1).parse().ok());
                let upstream = directive.word(1);
                (passes.servers).extend(
                    addresses.map(|address| (address, upstream.to_owned(), Protocol::Http)),
                );
            }
            // A file that an upstream includes.
            "server" if directive.block.is_none() => {
                let address = directive.word(1).parse();
                (passes.servers)
                    .extend(address.map(|address| (address, String::new(), Protocol::Http)));
            }
            "location" => {
                let path = path_of(directive, block);
                read(directive.children(), Scope { path, ..scope }, passes);
            }
            name if name.ends_with("_pass") => add(directive, scope, passes),
            _ => read(directive.children(), scope, passes),
        }
    }
}

fn arguments(directive: &Directive) -> impl Iterator<Item = &str> {
    (1..directive.words.len()).map(|at| directive.word(at))
}

/// A named location gets the requests of the `try_files` that ends in its name.
fn path_of<'a>(location: &'a Directive, server: &'a [Directive]) -> Option<&'a str> {
    let name = location.word(1);
    if !name.starts_with('@') {
        return prefix_of(location);
    }
    let leads_here = |block: &[Directive]| {
        find(block, "try_files").is_some_and(|files| arguments(files).last() == Some(name))
    };
    let others = server
        .iter()
        .filter(|other| other.name() == "location" && leads_here(other.children()));
    let paths = others
        .filter_map(prefix_of)
        .chain(leads_here(server).then_some("/"));
    paths.min_by_key(|path| path.len())
}

fn prefix_of(location: &Directive) -> Option<&str> {
    let path = match location.word(1) {
        "=" | "^~" => location.word(2),
        first => first.trim_start_matches('='),
    };
    path.starts_with('/').then_some(path)
}

fn add(directive: &Directive, scope: Scope<'_>, passes: &mut Passes) {
    let target = directive.word(1);
    let (protocol, target) = match (directive.name(), target.split_once("://")) {
        ("proxy_pass", Some(("http", rest))) => (Protocol::Http, rest),
        ("proxy_pass", Some(("https", rest))) => (Protocol::Https, rest),
        ("proxy_pass", _) => (Protocol::Tcp, target),
        (_, scheme) => (Protocol::Other, scheme.map_or(target, |(_, rest)| rest)),
    };
    let (upstream, uri) = target.split_at(target.find(['/', '$']).unwrap_or(target.len()));
    // A URI replaces the location's prefix.
    let path = scope.path.map(|path| match uri {
        "" | "$request_uri" | "$uri" | "$uri$is_args$args" => path,
        _ => uri,
    });
    let pass = Pass {
        protocol,
        host: scope.fixed_host.or(scope.server_name).map(str::to_owned),
        path: path.map(str::to_owned),
    };
    passes.add(upstream, pass);
    (passes.servers).extend(
        upstream
            .parse()
            .map(|address| (address, upstream.to_owned(), Protocol::Http)),
    );
}
