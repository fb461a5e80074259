//! Reads `HTTPS_PROXY` and `NO_PROXY`, which decide how the CA and the DNS provider are reached.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use http_client::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use percent_encoding::percent_decode_str;

const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

/// The text does not repeat the value, which may contain a password.
#[derive(Debug, thiserror::Error)]
#[error("HTTPS_PROXY is not a URL like http://[USER:PASSWORD@]HOST:PORT")]
pub(crate) struct BadProxy;

pub(crate) struct ForwardProxy {
    tunnel: Tunnel,
    /// The entries of `NO_PROXY`, and loopback.
    exceptions: String,
}

impl ForwardProxy {
    pub(crate) fn from_environment() -> Result<Option<Self>, BadProxy> {
        Self::new(|name| std::env::var(name).ok())
    }

    fn new(variable: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, BadProxy> {
        let setting = |name: &str| {
            let given = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
            given(name).or_else(|| given(&name.to_lowercase()))
        };
        let Some(url) = setting("HTTPS_PROXY") else {
            return Ok(None);
        };
        // `Matcher` would misread a password with an unescaped `@`, `/` or `#`.
        let rest = match url.trim().split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
            Some(_) => return Err(BadProxy),
            None => url.trim(),
        };
        let (login, address) = rest.rsplit_once('@').unzip();
        let basic = |login: &str| {
            let end = if login.contains(':') { "" } else { ":" };
            let login = Vec::from_iter(percent_decode_str(login).chain(end.bytes()));
            format!("Basic {}", STANDARD.encode(login))
        };
        let exceptions = setting("NO_PROXY").unwrap_or_default();
        Ok(Some(Self {
            tunnel: Tunnel {
                proxy: http_client::target(address.unwrap_or(rest), "http", 80)
                    .map_err(|_| BadProxy)?,
                authorization: login.map(basic),
            },
            exceptions: format!("{exceptions},{LOOPBACK}"),
        }))
    }

    /// `None` for plain HTTP, for loopback and for the hosts of `NO_PROXY`.
    pub(crate) fn tunnel(&self, url: &Uri) -> Option<Tunnel> {
        let port = format!(":{}", url.port_u16().unwrap_or(443));
        // `Matcher` knows no ports, brackets or `*.corp`, and its `*` covers only names.
        let entries = self.exceptions.split([',', ' ']).map(|entry| {
            match entry.strip_suffix(&port).unwrap_or(entry) {
                // The end of an IPv6 address is not a port.
                host if host.contains(':') && !host.starts_with('[') => entry,
                "*" => "*,0.0.0.0/0,::/0",
                host => host.trim_matches(['[', ']', '*']),
            }
        });
        let matcher = Matcher::builder()
            .https(&self.tunnel.proxy.authority)
            .no(entries.collect::<Vec<_>>().join(","));
        matcher.build().intercept(url).map(|_| self.tunnel.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(url: &str, exceptions: &str) -> Result<Option<ForwardProxy>, BadProxy> {
        ForwardProxy::new(|name| match name {
            "https_proxy" => Some(url.to_owned()),
            "NO_PROXY" => Some(exceptions.to_owned()),
            _ => None,
        })
    }

    #[test]
    fn the_url_gives_the_address_and_the_login() {
        for (url, authority, login) in [
            ("proxy:3128", "proxy:3128", None),
            ("http://proxy/", "proxy:80", None),
            ("http://a:b%40c@[::1]:1", "[::1]:1", Some("Basic YTpiQGM=")),
            ("http://a:b@c@proxy:1", "proxy:1", Some("Basic YTpiQGM=")),
        ] {
            let tunnel = read(url, "").unwrap().unwrap().tunnel;
            assert_eq!(
                (&*tunnel.proxy.authority, tunnel.authorization.as_deref()),
                (authority, login)
            );
        }
        assert!(read(" ", "").unwrap().is_none());
        assert!(read("socks5://proxy:1", "").is_err() && read("http://proxy:x", "").is_err());
    }

    #[test]
    fn loopback_and_the_exceptions_are_reached_directly() {
        for (exceptions, host, is_direct) in [
            ("", "ca.corp", false),
            ("", "localhost", true),
            ("", "127.0.0.2", true),
            ("", "[::1]", true),
            ("*", "ca.corp", true),
            ("*", "10.1.2.3", true),
            ("a.test *.corp", "ca.corp", true),
            ("a.test, .CORP", "ca.corp", true),
            ("corp", "ca.acorp", false),
            ("ca.corp:443", "ca.corp", true),
            ("ca.corp:9000", "ca.corp", false),
            ("10.0.0.0/8", "10.1.2.3", true),
            ("2.3", "10.1.2.3", false),
            ("[fd00::1]:443", "[fd00::1]", true),
            ("fd00::443", "[fd00::443]", true),
        ] {
            let proxy = read("proxy:3128", exceptions).unwrap().unwrap();
            let url = format!("https://{host}/").parse().unwrap();
            assert_eq!(
                proxy.tunnel(&url).is_none(),
                is_direct,
                "{exceptions} {host}"
            );
        }
    }
}
