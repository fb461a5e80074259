//! Pure: Says whether a file configures a proxy, which would serve its instances without their routes' protections.
//! The resource's format or driver decides. Otherwise the text must have a directive in that proxy's own syntax.

use std::fmt;
use std::net::IpAddr;

use bstr::ByteSlice as _;

use crate::format::Format;
use crate::reload::Driver;
use crate::resource::Resource;

const NGINX_PASSES: [&str; 6] = [
    "proxy_pass",
    "fastcgi_pass",
    "grpc_pass",
    "uwsgi_pass",
    "scgi_pass",
    "memcached_pass",
];
/// Apache ignores their case.
const APACHE_PASSES: [&str; 3] = ["ProxyPass", "ProxyPassMatch", "BalancerMember"];
/// The names that lead to a server in YAML, TOML or JSON, from the outermost one on, and the name to report. `a|b` is either.
/// The last two are adjacent.
#[rustfmt::skip]
const PATHS: [(Proxy, &[&str], &str); 3] = [
    (Proxy::Envoy, &["lb_endpoints|lbEndpoints", "address", "socket_address|socketAddress"], "lb_endpoints"),
    (Proxy::Traefik, &["services", "loadBalancer", "servers", "url|address|weight"], "loadBalancer"),
    (Proxy::Caddy, &["upstreams", "dial"], "dial"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Proxy {
    Nginx,
    Haproxy,
    Caddy,
    Apache,
    Envoy,
    Varnish,
    Traefik,
}

/// A file's proxy, and what shows it.
#[derive(Debug, PartialEq, Eq)]
pub struct Configured {
    pub proxy: Proxy,
    /// A setting of the resource, or a directive.
    sign: String,
}

/// `text` is the resource's output, or its template.
pub fn configured_by(resource: &Resource, text: &[u8]) -> Option<Configured> {
    let configured = |(proxy, sign): (Proxy, &str)| Configured {
        proxy,
        sign: sign.to_owned(),
    };
    if let Some(declared) = declared(resource) {
        return Some(configured(declared));
    }
    let text = text.to_str_lossy();
    let found = match resource.output_format {
        None => by_directive(&text).or_else(|| by_path(&text)),
        Some(Format::Json | Format::Yaml | Format::Toml) => by_path(&text),
        Some(_) => None,
    };
    found.map(configured)
}

/// The part of [`configured_by`] that needs no text. A proxy also serves and reads files in other formats.
pub(crate) fn declared(resource: &Resource) -> Option<(Proxy, &'static str)> {
    match resource.output_format {
        Some(Format::Nginx) => Some((Proxy::Nginx, "output_format")),
        Some(Format::Haproxy) => Some((Proxy::Haproxy, "output_format")),
        Some(_) => None,
        None => Some((Proxy::of(resource.reload.as_ref()?)?, "reload.driver")),
    }
}

impl Proxy {
    /// The proxy that a driver is made for. Such a driver returns only when the proxy runs on the new file.
    pub const fn of(driver: &Driver) -> Option<Self> {
        match driver {
            Driver::Nginx(_) => Some(Self::Nginx),
            Driver::HaproxyMaster { .. } | Driver::HaproxyRuntime { .. } => Some(Self::Haproxy),
            _ => None,
        }
    }

    /// Whether confd can read its servers (`servers.rs`) and count their requests.
    pub const fn is_nginx_or_haproxy(self) -> bool {
        matches!(self, Self::Nginx | Self::Haproxy)
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Haproxy => "haproxy",
            Self::Caddy => "Caddy",
            Self::Apache => "Apache",
            Self::Envoy => "Envoy",
            Self::Varnish => "Varnish",
            Self::Traefik => "Traefik",
        }
    }
}

impl fmt::Display for Configured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, as `{}` shows", self.proxy.name(), self.sign)
    }
}

fn by_directive(text: &str) -> Option<(Proxy, &str)> {
    let lines = text.lines().filter_map(|line| line.split('#').next());
    let statements = lines.flat_map(|line| line.split_inclusive([';', '{', '}']));
    // An application may have a setting `backend redis`, so a section of haproxy needs one of its lines, or no line at all.
    let (mut section, mut has_other_line) = (None, false);
    for statement in statements {
        let body = statement.trim_end_matches([';', '{', '}']);
        let (end, mut words) = (&statement[body.len()..], body.split_whitespace());
        let [name, first, second] = [(); 3].map(|()| words.next().unwrap_or_default());
        let proxy = match (name, end) {
            ("", _) => continue,
            (".host", _) if first == "=" && second.starts_with('"') => Proxy::Varnish,
            _ if first.starts_with('=') => {
                has_other_line = true;
                continue;
            }
            ("vcl", ";") => Proxy::Varnish,
            ("server", "") if is_haproxy_server(first, second) => Proxy::Haproxy,
            ("dispatch", "") if has_port(first) => Proxy::Haproxy,
            ("use_backend" | "default_backend" | "server-template", "") => Proxy::Haproxy,
            ("backend" | "frontend" | "listen", "") if is_name(first) && second.is_empty() => {
                section = Some(name);
                continue;
            }
            ("server" | "balance" | "option", "") if section.is_some() => Proxy::Haproxy,
            ("mode", "") if section.is_some() && matches!(first, "http" | "tcp") => Proxy::Haproxy,
            ("server" | "server_name", ";") if !first.is_empty() => Proxy::Nginx,
            ("server", _) if has_port(first) => Proxy::Nginx,
            ("listen", ";") if has_port(first) || first.parse::<u16>().is_ok() => Proxy::Nginx,
            ("upstream", "{") if is_name(first) && second.is_empty() => Proxy::Nginx,
            _ if NGINX_PASSES.contains(&name) => Proxy::Nginx,
            ("reverse_proxy" | "php_fastcgi", _) => Proxy::Caddy,
            _ if is_apache(name, statement) => Proxy::Apache,
            _ => {
                has_other_line = true;
                continue;
            }
        };
        return Some((proxy, name));
    }
    Some((Proxy::Haproxy, section.filter(|_| !has_other_line)?))
}

/// OpenVPN's `server` has a network and its mask, and chrony's an address and options.
fn is_haproxy_server(name: &str, address: &str) -> bool {
    let is_ip = |word: &str| word.parse::<IpAddr>().is_ok();
    has_port(address)
        || address.starts_with("unix@")
        || (is_ip(address) && (name == address || !is_ip(name)))
}

fn is_apache(name: &str, statement: &str) -> bool {
    let is = |known: &str| name.eq_ignore_ascii_case(known);
    let proxies = || {
        let flags = statement.rsplit_once('[').map_or("", |(_, flags)| flags);
        let mut flags = flags.split([',', ']']);
        flags.any(|flag| matches!(flag, "P" | "proxy"))
    };
    APACHE_PASSES.into_iter().any(is)
        || (is("SetHandler") && statement.contains("proxy:"))
        || (is("RewriteRule") && proxies())
}

fn is_name(word: &str) -> bool {
    word.starts_with(char::is_alphabetic) && !word.contains(':')
}

/// Unlike `fd00::1`.
fn has_port(word: &str) -> bool {
    let port = word.rsplit_once(':').map(|(_, port)| port);
    port.is_some_and(|port| port.parse::<u16>().is_ok()) && word.parse::<IpAddr>().is_err()
}

fn by_path(text: &str) -> Option<(Proxy, &'static str)> {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let is_gap = |char: char| !char.is_alphanumeric() && char != '_' && char != '-';
    let mut depths = [0; PATHS.len()];
    let words = lines.flat_map(|line| line.split(is_gap));
    for word in words.filter(|word| !matches!(*word, "" | "-")) {
        for ((proxy, path, sign), depth) in PATHS.into_iter().zip(&mut depths) {
            let mut names = path[*depth].split('|');
            if names.any(|name| name.eq_ignore_ascii_case(word)) {
                *depth += 1;
            } else if *depth == path.len() - 1 {
                *depth -= 1;
            }
            if *depth == path.len() {
                return Some((proxy, sign));
            }
        }
    }
    None
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::defaults::Defaults;
    use crate::resource::parse;

    pub(crate) fn proxy(settings: &str, text: &str) -> Option<Proxy> {
        let resource = format!("src: a.tera\ndest: /a\nkeys: [/]\n{settings}");
        let resource = parse("a.yaml", &resource, &Defaults::default()).unwrap();
        let text = text.replace("AT", "10.0.0.1:80");
        configured_by(&resource, text.as_bytes()).map(|configured| configured.proxy)
    }

    #[test]
    fn a_directive_in_a_proxys_own_syntax_shows_that_proxy() {
        use Proxy::{Apache, Caddy, Envoy, Haproxy, Nginx, Traefik, Varnish};
        #[rustfmt::skip]
        let table = [
            (Nginx, "upstream web {\n}"),
            (Nginx, "upstream web\n{\n  server 10.0.0.1;\n}"),
            (Nginx, "server AT weight=2;"),
            (Nginx, "server [fd00::1]:80"),
            (Nginx, "server unix:/run/a.sock;"),
            (Nginx, "location / { proxy_pass http://AT; }"),
            (Nginx, "server { listen 80; set $to AT; }"),
            (Haproxy, "backend web\n"),
            (Haproxy, "listen web\n  bind :80\n  mode http\n"),
            (Haproxy, "listen web 0.0.0.0:80\n  server a AT check"),
            (Haproxy, "  server a 10.0.0.1"),
            (Haproxy, "  server AT AT"),
            (Haproxy, "backend web\n  timeout server 1m\n  server a web.example check"),
            (Caddy, "shop.example {\n\treverse_proxy AT\n}"),
            (Caddy, ":80 {\n  reverse_proxy {\n    to AT\n  }\n}"),
            (Caddy, "php_fastcgi AT"),
            (Caddy, r#"{"handle": [{"handler": "reverse_proxy", "upstreams": [{"dial": "AT"}]}]}"#),
            (Apache, "<Proxy balancer://web>\n  BalancerMember http://AT\n</Proxy>"),
            (Apache, "proxypass / http://AT/"),
            (Apache, "RewriteRule ^/(.*) http://AT/$1 [L,P]"),
            (Apache, "SetHandler \"proxy:fcgi://AT\""),
            (Envoy, "endpoints:\n- lb_endpoints:\n  - endpoint: {address: {socket_address: {address: 10.0.0.1}}}"),
            (Envoy, r#"{"lbEndpoints":[{"endpoint":{"address":{"socketAddress":{}}}}]}"#),
            (Varnish, "vcl 4.1;"),
            (Haproxy, "listen web\n  bind :80\n  dispatch AT"),
            (Varnish, "backend a { .host = \"10.0.0.1\"; .port = \"80\"; }"),
            (Traefik, "http:\n  services:\n    web:\n      loadBalancer:\n        servers:\n          - url: http://AT"),
            (Traefik, "[[tcp.services.db.loadBalancer.servers]]\naddress = \"AT\""),
        ];
        for (expected, text) in table {
            assert_eq!(proxy("", text), Some(expected), "{text}");
        }
    }

    #[test]
    fn an_applications_file_configures_no_proxy() {
        for text in [
            "listen = \":3000\"\nupstream = \"AT\"",
            "[server]\nbackend = \"AT\"\nserver = \"AT\"",
            "server: AT\nbackend: redis\nupstream: AT\nlisten: 3000",
            "db_pass = secret\nDB_HOST=AT",
            "reverse_proxy = true\nreverse_proxy: AT",
            "listen 3000\nbackend redis\npeer AT",
            "server {\n  enabled = true\n  retry_join = [\"AT\"]\n}",
            "upstream \"db\" {\n  address = \"AT\"\n}",
            "server 10.0.0.1 iburst\nserver fd00::1 iburst",
            "server 10.8.0.0 255.255.255.0\nremote 10.0.0.1 1194",
            "authentication {\n  auth_pass secret\n}\nunicast_peer { 10.0.0.1 }",
            "server 10.0.0.1 { keys { a; }; };",
            "10.0.0.1 backend server\n",
            "[databases]\nshop = host=10.0.0.1 port=5432",
            "RewriteRule ^/old http://AT/ [R=301,PT]",
            "# proxy_pass http://AT;\n# upstreams dial\npeers = [\"AT\"]",
            "services:\n  loadbalancer: {enabled: true}\n  kafka:\n    servers: AT\n  url: a",
            r#"[{"targets": ["AT"], "labels": {"job": "server"}}]"#,
            r#"[{"key": "/services/a", "tags": ["traefik.http.services.a.loadbalancer.server.port=80"], "address": "AT"}]"#,
        ] {
            assert_eq!(proxy("", text), None, "{text}");
        }
    }

    #[test]
    fn the_format_decides_before_the_driver_and_the_driver_before_the_text() {
        let (nginx, list) = ("reload: {driver: nginx}", "default AT;");
        let haproxy = "reload: {driver: haproxy_master, socket: /s}";
        let served = format!("{nginx}\noutput_format: json");
        for (settings, text, expected) in [
            ("", list, None),
            (nginx, list, Some(Proxy::Nginx)),
            ("output_format: nginx", list, Some(Proxy::Nginx)),
            (haproxy, "a.example AT", Some(Proxy::Haproxy)),
            (&served, r#"{"note": "a; server AT;"}"#, None),
            ("output_format: env", "A=b; proxy_pass AT", None),
            (
                "output_format: yaml",
                "lb_endpoints: [address: {socket_address: AT}]",
                Some(Proxy::Envoy),
            ),
        ] {
            assert_eq!(proxy(settings, text), expected, "{settings}");
        }
    }
}
