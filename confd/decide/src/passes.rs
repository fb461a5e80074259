//! Pure: A request that nginx or haproxy passes to each upstream or backend: its protocol, host and path, as the servers get them.
//! `muster deploy` sends it as a test. A rendered file often has only the upstreams, so the proxy's other files count too.

mod haproxy;
mod nginx;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bstr::ByteSlice as _;
use catalog::agent::Protocol;
use confd_templates::render::directives::{self, Directive};

/// A request that a proxy passes to an upstream, as its servers get it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pass {
    pub protocol: Protocol,
    pub host: Option<String>,
    /// `None` if a pattern selects or rewrites the path.
    pub path: Option<String>,
}

/// What a configuration says about its upstreams or backends.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Passes {
    /// By the name of the upstream, or by the address in a `proxy_pass`.
    by_upstream: BTreeMap<String, Pass>,
    /// Each with its upstream, if the file names that, and with the protocol to which its own options change HTTP.
    servers: Vec<(SocketAddr, String, Protocol)>,
}

impl Pass {
    /// The lowest makes the best test request.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        let length = self.path.as_ref().map(String::len);
        (self.protocol, length.is_none(), self.host.is_none(), length)
    }
}

impl Passes {
    /// One file of either proxy, or haproxy's files in their order.
    pub fn of_text(text: &[u8]) -> Self {
        let text = text.to_str_lossy();
        directives::parse(&text, None)
            .map_or_else(|_| haproxy::read(&text), |tree| Self::of_nginx(&tree))
    }

    pub fn of_nginx(tree: &[Directive]) -> Self {
        let mut passes = Self::default();
        nginx::read(tree, nginx::Scope::default(), &mut passes);
        passes
    }

    /// The site of each server of this file. The `whole` configuration that includes the file knows more, but may have older servers.
    pub(crate) fn by_server(&self, whole: Option<&Self>) -> BTreeMap<SocketAddr, Pass> {
        let mut found = BTreeMap::new();
        for (address, upstream, instead_of_http) in &self.servers {
            let mut known = whole
                .iter()
                .filter(|_| upstream.is_empty())
                .flat_map(|whole| &whole.servers);
            let outer = known.find(|(other, ..)| other == address);
            let upstream = outer.map_or(upstream, |(_, name, _)| name);
            let mut sources = whole.into_iter().chain([self]);
            if let Some(mut pass) = sources
                .find_map(|passes| passes.by_upstream.get(upstream))
                .cloned()
            {
                if pass.protocol == Protocol::Http {
                    pass.protocol = *instead_of_http;
                }
                keep_best(&mut found, *address, pass);
            }
        }
        found
    }

    fn add(&mut self, upstream: &str, mut pass: Pass) {
        // The path is published in confd's status.
        pass.path.take_if(|path| {
            let is_plain = path
                .bytes()
                .all(|byte| byte.is_ascii_graphic() && !b"$?%*\"".contains(&byte));
            !is_plain || !path.starts_with('/') || syntax::secret::has_secret("", path)
        });
        keep_best(&mut self.by_upstream, upstream.to_owned(), pass);
    }
}

pub(crate) fn keep_best<K: Ord>(passes: &mut BTreeMap<K, Pass>, key: K, pass: Pass) {
    if passes
        .get(&key)
        .is_none_or(|known| pass.rank() < known.rank())
    {
        passes.insert(key, pass);
    }
}

/// The first name that is no pattern.
fn plain_host<'a>(names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || ".-:".contains(char);
    let mut names = names.into_iter().map(|name| name.trim_start_matches('.'));
    names.find(|name| !name.is_empty() && name.chars().all(is_plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The site of the only server, whose address is `AT`.
    fn pass(text: &str, whole: Option<&str>) -> Option<Pass> {
        let read = |text: &str| Passes::of_text(text.replace("AT", "10.0.0.1:80").as_bytes());
        read(text)
            .by_server(whole.map(read).as_ref())
            .into_values()
            .next()
    }

    fn request(text: &str, whole: &str) -> String {
        let Pass { host, path, .. } = pass(text, Some(whole)).unwrap();
        format!(
            "{} {}",
            host.as_deref().unwrap_or("-"),
            path.as_deref().unwrap_or("-")
        )
    }

    #[test]
    fn nginx_passes_the_shortest_path_of_its_locations() {
        for (pass, expected) in [
            (
                "location /v1/ { PASS; } location /admin/ { PASS; } location / { root /a; }",
                "a.test /v1/",
            ),
            ("location ^~ /api/ { PASS/v2/; }", "a.test /v2/"),
            ("location = /a { PASS$request_uri; }", "a.test /a"),
            (
                "location /a { location /a/b { if ($x) { PASS; } } }",
                "a.test /a/b",
            ),
            (
                "location /app { try_files $uri @app; } location @app { PASS; }",
                "a.test /app",
            ),
            ("try_files $uri @app; location @app { PASS; }", "a.test /"),
            (
                "proxy_set_header host b.test; location / { PASS; }",
                "b.test /",
            ),
            (
                "proxy_set_header Host b.test; location / { proxy_set_header Host $host; PASS; }",
                "a.test /",
            ),
            ("location ~ [.]php$ { PASS; }", "a.test -"),
            ("location ~/a { PASS; }", "a.test -"),
            (
                "location /a { rewrite ^/a(.*) $1 break; PASS; }",
                "a.test -",
            ),
            ("location /a { PASS/b?key=1; }", "a.test -"),
            ("location = /auth { internal; PASS; }", "a.test -"),
        ] {
            let whole = format!("http {{ server {{ {pass} server_name a.test; }} }}")
                .replace("PASS", "proxy_pass http://a");
            assert_eq!(
                request("upstream a { server AT; }", &whole),
                expected,
                "{pass}"
            );
        }
    }

    #[test]
    fn haproxy_passes_what_its_conditions_name() {
        for (rules, expected) in [
            ("default_backend a", "- /"),
            ("use_backend %[req.hdr(host),map(/m)]", "- /"),
            (
                "use_backend a if { hdr(host) -i a.test b.test }",
                "a.test /",
            ),
            (
                "acl h req.hdr(Host),lower -m str a.test\n acl p path_beg /v1 /v2\n use_backend a if h p || other",
                "a.test /v1",
            ),
            (
                "use_backend a if { path -m beg /v1 } !{ hdr(host) a.test }",
                "- /v1",
            ),
            (
                "use_backend a if { hdr(host) -f hosts.lst } { path_end .php }",
                "- -",
            ),
            ("use_backend a if { hdr_beg(host) api. }", "- /"),
            (
                "use_backend a if { path_beg /a }\nbackend a\n http-request replace-path /a(.*) \\1",
                "- -",
            ),
        ] {
            let whole = format!("defaults\n mode http\nfrontend f\n {rules}\nbackend a\n");
            assert_eq!(
                request("backend a\n server s AT", &whole),
                expected,
                "{rules}"
            );
        }
    }

    #[test]
    fn the_servers_of_the_whole_configuration_count_only_for_a_file_without_an_upstream() {
        let whole = "upstream b { server AT; } server { location / { proxy_pass http://b; } }";
        assert_eq!(pass("upstream a { server AT; }", Some(whole)), None);
        assert_eq!(request("server AT;", whole), "- /");
    }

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
            let protocol = pass(text, None).map(|pass| pass.protocol);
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
            let host = pass(&text, None).unwrap().host;
            assert_eq!(host.as_deref(), expected, "{names}");
        }
    }
}
