//! Pure: Finds the servers in a configuration of nginx or haproxy, and what the proxy speaks to them.
//! It needs no full parser: a miss only leaves an instance without the guards of `catalog::served`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bstr::ByteSlice as _;
use catalog::agent::Protocol;

/// How a file names an address. The last one wins if it does so in several ways.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mention {
    Other,
    Server,
    DisabledServer,
}

pub(crate) fn mentions(text: &[u8]) -> BTreeMap<SocketAddr, Mention> {
    let mut found = BTreeMap::new();
    for statement in statements(&text.to_str_lossy()) {
        let words: Vec<&str> = statement.split_whitespace().collect();
        let is_disabled =
            |pair: &[&str]| matches!(pair, [_, "down" | "disabled"] | ["weight", "0"]);
        let mention = match words.first().is_some_and(|word| is_server(word)) {
            true if words.windows(2).any(is_disabled) => Mention::DisabledServer,
            true => Mention::Server,
            false => Mention::Other,
        };
        for address in addresses(statement) {
            let known = found.entry(address).or_insert(mention);
            *known = mention.max(*known);
        }
    }
    found
}

/// The protocol of each server for which the file states one, and the `server_name` below which nginx passes requests to it.
pub fn protocols(text: &[u8]) -> BTreeMap<SocketAddr, (Protocol, Option<String>)> {
    let text = text.to_str_lossy();
    // By upstream of nginx, or section of haproxy.
    let (mut servers, mut stated) = (Vec::new(), BTreeMap::new());
    let (mut section, mut found) = (("", ""), BTreeMap::new());
    let (mut host, mut hosts) = (None, BTreeMap::new());
    for statement in statements(&text) {
        let words: Vec<&str> = statement.split_whitespace().collect();
        match words[..] {
            ["defaults", ..] => section = ("defaults", ""),
            ["upstream", name] => section = ("upstream", name),
            [kind @ ("backend" | "frontend" | "listen"), name, ..] => {
                section = (kind, name);
                let inherited = stated.get(&("defaults", "")).copied();
                stated.extend(inherited.map(|protocol| (section, protocol)));
            }
            ["mode", "http"] => drop(stated.insert(section, Protocol::Http)),
            ["mode", _] => drop(stated.insert(section, Protocol::Tcp)),
            ["server"] => host = None,
            ["server_name", ref names @ ..] => {
                let is_plain = |char: char| char.is_ascii_alphanumeric() || ".-".contains(char);
                let mut names = names.iter().map(|name| name.trim_start_matches('.'));
                host = names.find(|name| !name.is_empty() && name.chars().all(is_plain));
            }
            ["server", ref options @ ..] => {
                servers.extend(
                    addresses(statement).map(|address| (address, section, options.to_vec())),
                );
            }
            [directive, target] if is_server(directive) => {
                let (protocol, target) = match (directive, target.split_once("://")) {
                    ("proxy_pass", Some(("http", rest))) => (Protocol::Http, rest),
                    ("proxy_pass", Some(("https", rest))) => (Protocol::Https, rest),
                    ("proxy_pass", _) => (Protocol::Tcp, target),
                    (_, scheme) => (Protocol::Other, scheme.map_or(target, |(_, rest)| rest)),
                };
                let name = target.split(['/', '$']).next().unwrap_or_default();
                stated.insert(("upstream", name), protocol);
                hosts.extend(host.map(|host| (("upstream", name), host)));
                found.extend(
                    name.parse()
                        .map(|address| (address, (protocol, host.map(str::to_owned)))),
                );
            }
            _ => {}
        }
    }
    for (address, section, options) in servers {
        let protocol = stated.get(&section).map(|protocol| match protocol {
            Protocol::Http
                if options.contains(&"proto")
                    || options.iter().any(|word| word.starts_with("send-proxy")) =>
            {
                Protocol::Other
            }
            Protocol::Http if options.contains(&"ssl") => Protocol::Https,
            other => *other,
        });
        let host = hosts.get(&section).map(|host| (*host).to_owned());
        found.extend(protocol.map(|protocol| (address, (protocol, host))));
    }
    found
}

fn is_server(word: &str) -> bool {
    word == "server" || word.ends_with("_pass")
}

/// The lines of haproxy and the directives of nginx, without comments.
fn statements(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter_map(|line| line.split('#').next());
    lines.flat_map(|line| line.split([';', '{', '}']))
}

fn addresses(statement: &str) -> impl Iterator<Item = SocketAddr> {
    let parts =
        statement.split(|char: char| !char.is_ascii_alphanumeric() && !".:[]".contains(char));
    parts.flat_map(str::parse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_protocol_of_a_server_follows_from_its_upstream_or_section() {
        use Protocol::{Http, Https, Other, Tcp};
        for (text, expected) in [
            ("upstream a { server AT; }", None),
            (
                "upstream a { server AT; } server { listen 80; location / { proxy_pass http://a/; } }",
                Some(Http),
            ),
            (
                "server { listen 80; proxy_pass https://a$uri; } upstream a { server AT; }",
                Some(Https),
            ),
            (
                "upstream a { server AT; } upstream b { } server { proxy_pass http://b; }",
                None,
            ),
            (
                "upstream a { server AT; } server { listen 5432; proxy_pass a; }",
                Some(Tcp),
            ),
            (
                "upstream a { server AT; } location / { fastcgi_pass a; }",
                Some(Other),
            ),
            (
                "upstream a { server AT; } location / { grpc_pass grpc://a; }",
                Some(Other),
            ),
            ("location / { proxy_pass http://AT; }", Some(Http)),
            ("backend a\n server s AT", None),
            ("listen a\n server s AT check\n mode http", Some(Http)),
            (
                "defaults\n mode http\nbackend a\n server s AT ssl",
                Some(Https),
            ),
            (
                "defaults\n mode http\nbackend a\n server s AT proto h2",
                Some(Other),
            ),
            (
                "defaults\n mode http\nlisten a\n mode tcp\n server s AT\nbackend b",
                Some(Tcp),
            ),
        ] {
            let found = protocols(text.replace("AT", "10.0.0.1:80").as_bytes());
            let protocol = found.into_values().next().map(|(protocol, _)| protocol);
            assert_eq!(protocol, expected, "{text}");
        }
    }

    #[test]
    fn the_host_of_a_server_is_the_first_plain_name_of_the_site_that_uses_it() {
        for (names, expected) in [
            ("", None),
            ("server_name _;", None),
            (
                "server_name *.a.test ~^b .shop.test c.test;",
                Some("shop.test"),
            ),
        ] {
            let text = format!(
                "server {{ server_name other.test; }} upstream a {{ server 10.0.0.1:80; }} server {{ {names} proxy_pass http://a; }}"
            );
            let (_, host) = protocols(text.as_bytes()).into_values().next().unwrap();
            assert_eq!(host.as_deref(), expected, "{names}");
        }
    }
}
