//! Parses a ZooKeeper connection string:
//! comma-separated `host:port` pairs, followed by an optional chroot path.

use crate::Error;

/// The default client port.
const PORT: &str = "2181";

/// Server addresses and the chroot path (empty for the root).
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Servers {
    pub(crate) addresses: Vec<String>,
    pub(crate) root: String,
}

impl Servers {
    /// Parses `host:port,host:port/path`. A host may start with `tcp://`.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let mut addresses = Vec::new();
        let mut root = "";
        for server in text.split(',').map(str::trim) {
            let server = server.strip_prefix("tcp://").unwrap_or(server);
            if server.contains("://") {
                let message =
                    format!("{server}: only plain TCP without TLS is supported for ZooKeeper");
                return Err(Error::Invalid(message));
            }
            let at = server.find('/').unwrap_or(server.len());
            let (server, path) = server.split_at(at);
            if !path.is_empty() {
                root = path;
            }
            addresses.push(address(server)?);
        }
        Ok(Self {
            addresses,
            root: root.trim_end_matches('/').to_owned(),
        })
    }
}

fn address(server: &str) -> Result<String, Error> {
    // Colons inside brackets belong to an IPv6 address.
    let (host, port) = match server.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, port),
        _ => (server, ""),
    };
    let port = if port.is_empty() { PORT } else { port };
    if host.is_empty() || port.parse::<u16>().is_ok_and(|port| port == 0) {
        return Err(Error::Invalid(format!(
            "`{server}` is not a valid server address"
        )));
    }
    port.parse::<u16>()
        .map_err(|_| Error::Invalid(format!("`{server}` has no valid port")))?;
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_read_as_other_clients_read_them() {
        let table = [
            ("h", vec!["h:2181"], ""),
            ("h1:1,h2:2/base/", vec!["h1:1", "h2:2"], "/base"),
            ("tcp://h1, [::1]:7/", vec!["h1:2181", "[::1]:7"], ""),
            ("[::1]", vec!["[::1]:2181"], ""),
        ];
        for (text, addresses, root) in table {
            let read = Servers::parse(text).expect(text);
            assert_eq!(read.addresses, addresses, "{text}");
            assert_eq!(read.root, root, "{text}");
        }
        for text in ["", "h,", ":1", "h:0", "h:x", "tcp+tls://h"] {
            assert!(Servers::parse(text).is_err(), "{text}");
        }
    }
}
