//! Opens outgoing connections to a TCP address or a Unix socket,
//! with or without TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::{TcpSocket, UnixStream, lookup_host};
use tokio::task::JoinSet;
use tokio_rustls::{TlsConnector, TlsStream, rustls};
use tonic::transport::{Channel, Endpoint};

use crate::stream::{Socket, Stream};

/// How long an address is tried alone before the next one starts (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The destination of a connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// A name or address (IPv6 without brackets) and a port.
    Host(String, u16),
    /// A Unix socket.
    File(PathBuf),
}

/// A parsed endpoint URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Whether to use TLS. `None` if the URL has no scheme.
    pub secure: Option<bool>,
    pub destination: Destination,
    /// The HTTP authority: host and port.
    pub authority: String,
}

/// Options for the local socket. Unset ones use the OS defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketOptions {
    /// Source address. Ignored if the destination has another address family.
    pub address: Option<IpAddr>,
    /// `SO_SNDBUF`.
    pub send_buffer_bytes: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadUrl {
    #[error("the scheme is not http, https, unix or unixs")]
    Scheme,
    #[error("it has no port")]
    NoPort,
    #[error("the port is not a number")]
    Port,
}

impl Target {
    /// Parses `host:port` or an http, https, unix or unixs URL. Also accepts gRPC's forms `unix:path` and `unixs:path`.
    pub fn parse(url: &str) -> Result<Self, BadUrl> {
        let file = ["unix", "unixs"].into_iter().find_map(|scheme| {
            let path = url.strip_prefix(scheme)?.strip_prefix(':')?;
            // `unix:2379` is a host named "unix".
            path.parse::<u16>().is_err().then_some((scheme, path))
        });
        let (scheme, rest) = match (url.split_once("://"), file) {
            (Some(split), _) | (None, Some(split)) => split,
            (None, None) => ("", url),
        };
        let secure = match scheme {
            "" => None,
            "http" | "unix" => Some(false),
            "https" | "unixs" => Some(true),
            _ => return Err(BadUrl::Scheme),
        };
        if scheme.starts_with("unix") {
            return Ok(Self {
                secure,
                destination: Destination::File(PathBuf::from(rest)),
                authority: "localhost".to_owned(),
            });
        }
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (host, port) = match rest.rsplit_once(':') {
            Some((host, port)) if !host.is_empty() => (host, port),
            _ => return Err(BadUrl::NoPort),
        };
        let port = port.parse().map_err(|_| BadUrl::Port)?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Ok(Self {
            secure,
            destination: Destination::Host(host.to_owned(), port),
            authority: rest.to_owned(),
        })
    }
}

/// Opens a connection, with TLS if `tls` is set.
pub async fn open(
    destination: &Destination,
    tls: Option<Arc<rustls::ClientConfig>>,
) -> io::Result<Stream> {
    match tls {
        Some(config) => secure(destination, None, config, None).await,
        None => plain(destination, None).await.map(Stream::Plain),
    }
}

/// Like [`open`], with a timeout that includes the TLS handshake.
pub async fn open_timeout(
    destination: &Destination,
    tls: Option<Arc<rustls::ClientConfig>>,
    timeout: Duration,
) -> io::Result<Stream> {
    tokio::time::timeout(timeout, open(destination, tls)).await?
}

/// Opens a gRPC channel that connects with [`open_timeout`]. The scheme of `endpoint` must be `http`, even with TLS.
pub async fn channel(
    endpoint: &Endpoint,
    destination: Destination,
    tls: Option<Arc<rustls::ClientConfig>>,
    timeout: Duration,
) -> Result<Channel, tonic::transport::Error> {
    let connector = tower::service_fn(move |_| {
        let (destination, tls) = (destination.clone(), tls.clone());
        async move {
            open_timeout(&destination, tls, timeout)
                .await
                .map(TokioIo::new)
        }
    });
    endpoint.connect_with_connector(connector).await
}

/// Opens a plaintext connection.
pub async fn plain(
    destination: &Destination,
    options: Option<SocketOptions>,
) -> io::Result<Socket> {
    let (host, port) = match destination {
        Destination::Host(host, port) => (host, *port),
        Destination::File(path) => return Ok(Socket::Unix(UnixStream::connect(path).await?)),
    };
    let addresses = lookup_host((host.as_str(), port)).await?;
    race(alternate(addresses.collect()), options.unwrap_or_default()).await
}

/// Lets the address families take turns, beginning with the resolver's choice (RFC 8305, section 4).
fn alternate(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let mut counts = [0_usize; 2];
    let mut turns = Vec::from_iter(addresses.into_iter().map(|address| {
        let count = &mut counts[usize::from(address.is_ipv4())];
        *count += 1;
        (*count, address)
    }));
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, address)| address).collect()
}

/// Returns the first connection that opens. The next address starts when an attempt fails, or after [`ATTEMPT_DELAY`].
async fn race(addresses: Vec<SocketAddr>, options: SocketOptions) -> io::Result<Socket> {
    if let [only] = addresses[..] {
        return connect(only, options).await;
    }
    let (mut waiting, mut attempts) = (addresses.into_iter(), JoinSet::new());
    let mut last = io::ErrorKind::NotFound.into();
    loop {
        if let Some(address) = waiting.next() {
            attempts.spawn(connect(address, options));
        }
        match tokio::time::timeout(ATTEMPT_DELAY, attempts.join_next()).await {
            Ok(Some(ended)) => match ended? {
                Ok(socket) => return Ok(socket),
                Err(error) => last = error,
            },
            Ok(None) => return Err(last),
            Err(_) => {}
        }
    }
}

async fn connect(address: SocketAddr, options: SocketOptions) -> io::Result<Socket> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    if let Some(bytes) = options.send_buffer_bytes {
        socket.set_send_buffer_size(bytes)?;
    }
    if let Some(own) = options.address
        && own.is_ipv4() == address.is_ipv4()
    {
        // The OS picks the source port.
        socket.bind((own, 0).into())?;
    }
    // Messages are written whole, so Nagle's algorithm would only add latency.
    socket.set_nodelay(true)?;
    socket.connect(address).await.map(Socket::Tcp)
}

/// Opens a TLS connection. `name` overrides the host name that the server's certificate must match.
pub async fn secure(
    destination: &Destination,
    name: Option<&str>,
    config: Arc<rustls::ClientConfig>,
    options: Option<SocketOptions>,
) -> io::Result<Stream> {
    let name = match (name, destination) {
        (Some(name), _) => name,
        (None, Destination::Host(host, _)) => host,
        // A Unix socket has no host name. etcd's certificates use "localhost" for it.
        (None, Destination::File(_)) => "localhost",
    };
    handshake(plain(destination, options).await?, name, config).await
}

/// Starts TLS on an open connection. The server's certificate must match `name`.
pub async fn handshake(
    socket: Socket,
    name: &str,
    config: Arc<rustls::ClientConfig>,
) -> io::Result<Stream> {
    let name = ServerName::try_from(name.to_owned())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let session = TlsConnector::from(config).connect(name, socket).await?;
    Ok(Stream::Tls(Box::new(TlsStream::Client(session))))
}

/// What an operator can look for after a failed connection to muster on another host. The words follow "port 1 of HOST".
#[must_use]
pub fn cause(error: &io::Error) -> String {
    match error.kind() {
        // A dead host on the same network causes each of them in turn.
        io::ErrorKind::TimedOut | io::ErrorKind::HostUnreachable => {
            "does not answer: the host is off, or a firewall blocks the port".to_owned()
        }
        io::ErrorKind::ConnectionRefused => {
            "is closed: muster does not run there, or a firewall rejects the port".to_owned()
        }
        io::ErrorKind::InvalidData => "belongs to another host or program".to_owned(),
        _ => format!("is not reachable: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_host_has_one_cause() {
        let kinds = [io::ErrorKind::TimedOut, io::ErrorKind::HostUnreachable];
        for kind in kinds {
            assert!(cause(&kind.into()).starts_with("does not answer"));
        }
    }

    #[tokio::test]
    async fn a_stream_uses_the_configured_source_address() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let place = Destination::Host("127.0.0.1".to_owned(), port);
        for (own, seen) in [
            (None, "127.0.0.1"),
            (Some("127.0.0.7"), "127.0.0.7"),
            // A different address family than the destination's.
            (Some("::1"), "127.0.0.1"),
        ] {
            let options = SocketOptions {
                address: own.map(|own| own.parse().unwrap()),
                send_buffer_bytes: None,
            };
            let _stream = plain(&place, Some(options)).await.unwrap();
            let (_, from) = listener.accept().await.unwrap();
            assert_eq!(from.ip().to_string(), seen, "{own:?}");
        }
    }

    #[tokio::test]
    async fn an_address_that_drops_or_refuses_connections_does_not_hide_the_next() {
        let bound = || {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            (socket.local_addr().unwrap(), socket)
        };
        let [(silent, full), (refusing, _closed), (good, open)] = [(); 3].map(|()| bound());
        let _listeners = [full.listen(0).unwrap(), open.listen(8).unwrap()];
        // Linux drops further attempts while this connection fills the queue.
        let _queued = connect(silent, SocketOptions::default()).await.unwrap();
        let started = std::time::Instant::now();
        let first = race(vec![silent, refusing, good], SocketOptions::default());
        let first = tokio::time::timeout(Duration::from_secs(20), first).await;
        let Socket::Tcp(stream) = first.unwrap().unwrap() else {
            panic!("not TCP");
        };
        assert_eq!(stream.peer_addr().unwrap(), good);
        assert!(started.elapsed() >= ATTEMPT_DELAY);
        let failed = race(vec![refusing, refusing], SocketOptions::default()).await;
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn the_address_families_take_turns() {
        let parse = |text: &str| Vec::from_iter(text.split(' ').map(|one| one.parse().unwrap()));
        assert_eq!(
            alternate(parse("[::1]:1 [::1]:2 [::1]:3 127.0.0.1:4 127.0.0.1:5")),
            parse("[::1]:1 127.0.0.1:4 [::1]:2 127.0.0.1:5 [::1]:3")
        );
    }

    #[test]
    fn urls_are_parsed_into_destination_and_tls_mode() {
        let host = |host: &str, port| Destination::Host(host.to_owned(), port);
        for (url, secure, place, authority) in [
            ("h:1", None, host("h", 1), "h:1"),
            ("http://h:1/", Some(false), host("h", 1), "h:1"),
            ("https://[::1]:2", Some(true), host("::1", 2), "[::1]:2"),
            (
                "unixs:///run/s",
                Some(true),
                Destination::File("/run/s".into()),
                "localhost",
            ),
            (
                "unix:/run/s",
                Some(false),
                Destination::File("/run/s".into()),
                "localhost",
            ),
            (
                "unixs:host:1",
                Some(true),
                Destination::File("host:1".into()),
                "localhost",
            ),
            ("unix:1", None, host("unix", 1), "unix:1"),
        ] {
            let target = Target::parse(url).unwrap();
            assert_eq!(target.secure, secure);
            assert_eq!(
                (target.destination, target.authority.as_str()),
                (place, authority)
            );
        }
        for (url, why) in [
            ("ftp://h:1", BadUrl::Scheme),
            ("h", BadUrl::NoPort),
            (":1", BadUrl::NoPort),
            ("http://h:x", BadUrl::Port),
        ] {
            assert_eq!(Target::parse(url), Err(why));
        }
    }
}
