//! [pure] Parses the member addresses in `--endpoints`.
//! See [`crate::connect`] for connecting.

use std::fmt;

use transport::dial::{BadUrl, Destination, Target};

/// Address of one store member, as `scheme://host:port` or `unix:///path`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    tls: bool,
    /// `host:port` with IPv6 in brackets, or the path of a Unix socket.
    authority: String,
    /// `authority` is the path of a socket file.
    file: bool,
    /// The text that messages show, if it is not the URL: etcdctl shows an endpoint as it was written.
    written: Option<String>,
}

/// Default of `--endpoints` for every agent.
pub const ENDPOINTS_DEFAULT: &str = "http://127.0.0.1:2379";

/// etcd's client port, used when an endpoint names none.
const PORT_DEFAULT: u16 = 2379;

impl Endpoint {
    /// Parses `host`, `host:port`, `http://host:port`, `https://host:port`, `unix:///path` or gRPC's `unix:/path`. IPv6
    /// addresses need brackets.
    ///
    /// # Errors
    /// When the text has another scheme, a path, no host, or a port that is not a number.
    pub fn parse(text: &str) -> Result<Self, EndpointError> {
        let refuse = |reason| {
            Err(EndpointError {
                text: text.to_owned(),
                reason,
            })
        };
        let file = text.trim().strip_prefix("unix:");
        let file = file.filter(|path| path.starts_with('/') && !path.starts_with("//"));
        let split = file.map(|path| ("unix", path));
        let (tls, rest) = match split.or_else(|| text.trim().split_once("://")) {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            Some(("unix", "")) => return refuse("the path of the socket file is missing"),
            Some(("unix", path)) => {
                return Ok(Self {
                    tls: false,
                    authority: path.to_owned(),
                    file: true,
                    written: None,
                });
            }
            Some(_) => return refuse("the scheme is neither http, https nor unix"),
            None => (false, text.trim()),
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains(['/', '?', '#', '@', ' ', ',']) {
            return refuse("only a host and a port may follow the scheme");
        }
        let (host, port) = match rest.strip_prefix('[') {
            Some(v6) => match v6.split_once(']') {
                Some((_, "")) => (rest, None),
                Some((host, port)) if port.starts_with(':') => {
                    (&rest[..host.len() + 2], Some(&port[1..]))
                }
                _ => return refuse("the bracket of the IPv6 address is not closed"),
            },
            None => match rest.rsplit_once(':') {
                Some((host, _)) if host.contains(':') => {
                    return refuse("an IPv6 address needs brackets");
                }
                Some((host, port)) => (host, Some(port)),
                None => (rest, None),
            },
        };
        if host.is_empty() || host == "[]" {
            return refuse("the host is missing");
        }
        let port = match port {
            None => PORT_DEFAULT,
            Some(port) => match port.parse::<u16>() {
                Ok(port) if port > 0 => port,
                _ => return refuse("the port is not a number from 1 to 65535"),
            },
        };
        Ok(Self {
            tls,
            authority: format!("{host}:{port}"),
            file: false,
            written: None,
        })
    }

    /// Parses etcdctl's forms: the port is required, `unixs` is allowed, and `tls_default` applies without a scheme.
    pub fn parse_etcdctl(text: &str, tls_default: bool) -> Result<Self, BadUrl> {
        let target = Target::parse(text)?;
        let (file, authority) = match target.destination {
            Destination::File(path) => (true, path.display().to_string()),
            Destination::Host(..) => (false, target.authority),
        };
        Ok(Self {
            tls: target.secure.unwrap_or(tls_default),
            authority,
            file,
            written: Some(text.to_owned()),
        })
    }

    /// Parses a comma-separated list, ignoring empty items. Requires at least one endpoint.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, EndpointError> {
        let list: Vec<Self> = text
            .split(',')
            .filter(|part| !part.trim().is_empty())
            .map(Self::parse)
            .collect::<Result<_, _>>()?;
        if list.is_empty() {
            return Err(EndpointError {
                text: text.to_owned(),
                reason: "the list is empty",
            });
        }
        Ok(list)
    }

    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.tls
    }

    /// Whether it is a socket file.
    #[must_use]
    pub fn is_file(&self) -> bool {
        self.file
    }

    /// `host:port` with IPv6 in brackets, or the path of a Unix socket.
    #[must_use]
    pub fn authority(&self) -> &str {
        &self.authority
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(text) = &self.written {
            return f.write_str(text);
        }
        let scheme = match (self.file, self.tls) {
            (true, _) => "unix",
            (false, true) => "https",
            (false, false) => "http",
        };
        write!(f, "{scheme}://{}", self.authority)
    }
}

impl std::str::FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("read endpoint {text:?}: {reason}")]
pub struct EndpointError {
    text: String,
    reason: &'static str,
}

impl EndpointError {
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        Some(
            "write it as http://host:2379 or https://host:2379; separate several with commas"
                .to_owned(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_forms_are_parsed_and_normalized() {
        for (text, want) in [
            ("localhost", "http://localhost:2379"),
            ("10.0.0.5:4001", "http://10.0.0.5:4001"),
            ("http://a.b:2379", "http://a.b:2379"),
            ("https://a.b:2379/", "https://a.b:2379"),
            ("[::1]", "http://[::1]:2379"),
            ("https://[fd00::5]:80", "https://[fd00::5]:80"),
            (" host:1 ", "http://host:1"),
            ("unix:///run/s.sock", "unix:///run/s.sock"),
        ] {
            let endpoint = Endpoint::parse(text).unwrap();
            assert_eq!(endpoint.to_string(), want, "{text}");
            assert_eq!(Endpoint::parse(want).unwrap(), endpoint);
        }
        let file = Endpoint::parse("unix:/run/s.sock").unwrap();
        assert_eq!(file, Endpoint::parse("unix:///run/s.sock").unwrap());
    }

    #[test]
    fn an_invalid_endpoint_is_refused_with_a_reason() {
        for (text, why) in [
            ("", "the host is missing"),
            ("http://", "the host is missing"),
            ("ftp://a", "the scheme is neither http, https nor unix"),
            ("unix://", "the path of the socket file is missing"),
            ("http://a/b", "only a host and a port may follow the scheme"),
            ("a:b", "the port is not a number from 1 to 65535"),
            ("a:0", "the port is not a number from 1 to 65535"),
            ("a:70000", "the port is not a number from 1 to 65535"),
            ("::1", "an IPv6 address needs brackets"),
            ("[::1", "the bracket of the IPv6 address is not closed"),
        ] {
            assert_eq!(Endpoint::parse(text).unwrap_err().reason, why, "{text}");
        }
    }

    #[test]
    fn a_list_ignores_empty_parts_and_needs_one() {
        assert_eq!(Endpoint::parse_list("a,,b:1,").unwrap().len(), 2);
        assert_eq!(
            Endpoint::parse_list(" , ").unwrap_err().reason,
            "the list is empty"
        );
    }
}
