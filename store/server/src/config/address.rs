//! Parses the URLs in flags.
//! An address is a scheme with either a host and port or a Unix socket path.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use transport::dial::Destination;

use super::error::ConfigError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    Http,
    Https,
    Unix,
    /// TLS over a Unix socket.
    Unixs,
}

impl Scheme {
    const ALL: [(&str, Self); 4] = [
        ("http", Self::Http),
        ("https", Self::Https),
        ("unix", Self::Unix),
        ("unixs", Self::Unixs),
    ];

    /// Whether the scheme uses TLS.
    #[must_use]
    pub const fn is_secure(self) -> bool {
        matches!(self, Self::Https | Self::Unixs)
    }

    /// Whether the scheme uses a Unix socket.
    #[must_use]
    pub const fn is_file(self) -> bool {
        matches!(self, Self::Unix | Self::Unixs)
    }
}

/// A validated TCP or Unix socket URL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub scheme: Scheme,
    /// A host name or IP address, IPv6 without brackets. For a Unix socket, everything after the scheme, so etcd's
    /// `unix://localhost:2379` names a file.
    pub host: String,
    /// When listening, 0 picks a free port. Always 0 for a Unix socket.
    pub port: u16,
}

impl Address {
    #[must_use]
    pub fn http(address: SocketAddr) -> Self {
        Self {
            scheme: Scheme::Http,
            host: address.ip().to_string(),
            port: address.port(),
        }
    }

    /// Parses one URL. `flag` is used in the error.
    pub fn parse(flag: &'static str, url: &str) -> Result<Self, ConfigError> {
        let bad = |reason| ConfigError::BadUrl {
            flag,
            url: url.to_owned(),
            reason,
        };
        let (scheme, rest) = url
            .split_once("://")
            .ok_or_else(|| bad("it has no scheme"))?;
        let scheme = Scheme::ALL
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(scheme))
            .map(|(_, scheme)| *scheme)
            .ok_or_else(|| bad("the scheme is not http, https, unix or unixs"))?;
        if scheme.is_file() {
            if rest.is_empty() {
                return Err(bad("it has no path"));
            }
            return Ok(Self {
                scheme,
                host: rest.to_owned(),
                port: 0,
            });
        }
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        if authority.contains(['/', '?', '#', '@']) {
            return Err(bad("only a host and a port are allowed"));
        }
        let (host, port) = authority
            .rsplit_once(':')
            .ok_or_else(|| bad("it has no port"))?;
        let port = port
            .parse()
            .map_err(|_| bad("the port is not a number below 65536"))?;
        let host = match host.strip_prefix('[') {
            Some(v6) => {
                let v6 = v6.strip_suffix(']').ok_or_else(|| bad("a ] is missing"))?;
                v6.parse::<Ipv6Addr>()
                    .map_err(|_| bad("the text in brackets is not an IPv6 address"))?
                    .to_string()
            }
            None if host.contains(':') => return Err(bad("an IPv6 address must be in brackets")),
            None if host.is_empty() => return Err(bad("it has no host")),
            None => host.to_ascii_lowercase(),
        };
        Ok(Self { scheme, host, port })
    }

    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.bind_ip().is_some_and(|ip| ip.is_loopback())
    }

    /// The socket path, for a Unix socket.
    #[must_use]
    pub fn file(&self) -> Option<&Path> {
        self.scheme.is_file().then(|| Path::new(&self.host))
    }

    /// The address to dial. `localhost` means 127.0.0.1, as it does for listeners.
    pub(crate) fn destination(&self) -> Destination {
        match self.file() {
            Some(path) => Destination::File(path.to_owned()),
            None => {
                let ip = self.bind_ip().map(|ip| ip.to_string());
                Destination::Host(ip.unwrap_or_else(|| self.host.clone()), self.port)
            }
        }
    }

    /// Whether the OS picks a free port.
    #[must_use]
    pub fn takes_free_port(&self) -> bool {
        self.port == 0 && self.file().is_none()
    }

    /// Whether both name the same port or socket file, ignoring TLS.
    #[must_use]
    pub fn shares_port(&self, other: &Self) -> bool {
        !self.takes_free_port() && self.destination() == other.destination()
    }

    /// The IP address to bind, when the host is one or is localhost.
    #[must_use]
    pub fn bind_ip(&self) -> Option<IpAddr> {
        if self.scheme.is_file() {
            return None;
        }
        if self.host == "localhost" {
            return Some(Ipv4Addr::LOCALHOST.into());
        }
        self.host.parse().ok()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = Scheme::ALL
            .iter()
            .find(|(_, scheme)| *scheme == self.scheme)
            .map_or("http", |(name, _)| name);
        let Self { host, port, .. } = self;
        if self.scheme.is_file() {
            write!(f, "{scheme}://{host}")
        } else if host.contains(':') {
            write!(f, "{scheme}://[{host}]:{port}")
        } else {
            write!(f, "{scheme}://{host}:{port}")
        }
    }
}

/// Parses a non-empty, comma-separated list of URLs.
pub(crate) fn list(flag: &'static str, urls: &str) -> Result<Vec<Address>, ConfigError> {
    urls.split(',')
        .map(|url| Address::parse(flag, url.trim()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_and_written() {
        for (url, wanted) in [
            ("http://127.0.0.1:2379", "http://127.0.0.1:2379"),
            ("http://localhost:2379/", "http://localhost:2379"),
            ("HTTPS://Example.Org:1", "https://example.org:1"),
            ("http://[::1]:0", "http://[::1]:0"),
            ("unix://localhost:2379", "unix://localhost:2379"),
            ("unixs:///run/muster.sock", "unixs:///run/muster.sock"),
        ] {
            let address = Address::parse("flag", url).unwrap();
            assert_eq!(address.to_string(), wanted);
        }
    }

    #[test]
    fn an_invalid_url_is_refused_with_a_reason_and_a_hint() {
        for (url, part) in [
            ("", "no scheme"),
            ("localhost:2379", "no scheme"),
            ("ftp://localhost:2379", "scheme is not"),
            ("http://localhost", "no port"),
            ("unix://", "no path"),
            ("http://localhost:x", "port is not"),
            ("http://localhost:65536", "port is not"),
            ("http://:2379", "no host"),
            ("http://::1:2379", "brackets"),
            ("http://[::1:2379", "] is missing"),
            ("http://[x]:2379", "not an IPv6"),
            ("http://localhost:2379/path", "only a host and a port"),
            ("http://user@localhost:2379", "only a host and a port"),
        ] {
            let error = Address::parse("flag", url).unwrap_err();
            assert!(error.to_string().contains(part), "{url}: {error}");
            assert!(error.hint().is_some());
        }
    }

    #[test]
    fn only_addresses_of_machines_can_be_bound() {
        let bind = |url| Address::parse("flag", url).unwrap().bind_ip();
        assert_eq!(bind("http://localhost:1"), "127.0.0.1".parse().ok());
        assert_eq!(bind("http://0.0.0.0:1"), "0.0.0.0".parse().ok());
        assert_eq!(bind("http://[::]:1"), "::".parse().ok());
        assert_eq!(bind("http://example.org:1"), None);
        assert_eq!(bind("unix://localhost"), None);
    }
}
