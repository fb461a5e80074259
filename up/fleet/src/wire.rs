//! Sockets between hosts, and messages on them: a length of four bytes, then JSON.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use agent::Failure;
use certs::identity::Identity;
use serde::Serialize;
use serde::de::DeserializeOwned;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use transport::{Bound, Listener, Reuse, Socket, Stream};

/// For a message from a member: four times the table of the largest fleet.
pub(crate) const MEMBER_BYTES_MAX: usize = 4 << 20;
/// For a message from anybody else: an application, or a report.
pub(crate) const OTHER_BYTES_MAX: usize = 8 << 10;

/// For TCP and TLS together. Allows one lost SYN, which is sent again after a second.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1800);
const BUFFER_BYTES: usize = 32 << 10;
/// A connection to a host that has vanished or moved ends after this time.
const SILENCE_MAX: Duration = Duration::from_secs(15);

pub(crate) async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    stream
        .write_all(&[&length.to_be_bytes()[..], &json].concat())
        .await?;
    stream.flush().await
}

/// Copies bytes in both directions until both have ended.
pub(crate) async fn pipe(
    one: &mut (impl AsyncRead + AsyncWrite + Unpin),
    other: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<()> {
    tokio::io::copy_bidirectional_with_sizes(one, other, BUFFER_BYTES, BUFFER_BYTES)
        .await
        .map(drop)
}

pub(crate) async fn receive<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> io::Result<T> {
    let length = stream.read_u32().await? as usize;
    if length > bytes_max {
        return Err(io::Error::other(format!(
            "a message of {length} bytes is too long"
        )));
    }
    let mut json = vec![0; length];
    stream.read_exact(&mut json).await?;
    serde_json::from_slice(&json).map_err(io::Error::other)
}

/// Connects to the host with this id. The error says what an operator can look for.
pub(crate) async fn connect(own: &Identity, id: &str, to: SocketAddr) -> io::Result<Stream> {
    let mut has_connected = false;
    let connect = async {
        let socket = Socket::Tcp(TcpStream::connect(to).await?);
        has_connected = true;
        tune(&socket);
        own.connect(id, socket).await
    };
    let connected = timeout(CONNECT_TIMEOUT, connect).await;
    let error = match connected {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) => error,
        Err(elapsed) => elapsed.into(),
    };
    let cause = match has_connected && error.kind() == io::ErrorKind::TimedOut {
        true => "is open, but muster there does not answer: it may hang, or wait for a slow disk"
            .to_owned(),
        false => transport::dial::cause(&error),
    };
    Err(io::Error::new(
        error.kind(),
        format!("port {} of {} {cause}", to.port(), to.ip()),
    ))
}

pub(crate) fn tune(socket: &Socket) {
    // Without these options a connection only works more slowly.
    let _ = socket.set_nodelay();
    if let Socket::Tcp(socket) = socket {
        let (socket, pause) = (SockRef::from(socket), SILENCE_MAX / 3);
        let _ =
            socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(pause).with_interval(pause));
        let _ = socket.set_tcp_user_timeout(Some(SILENCE_MAX));
    }
}

/// A host listens on all addresses, so that the announced one may change or be a router's. A loopback address is bound alone.
fn bound_address(announced: SocketAddr) -> SocketAddr {
    let ip: IpAddr = match announced.ip() {
        ip if ip.is_loopback() => ip,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    (ip, announced.port()).into()
}

pub(crate) fn listen(announced: SocketAddr) -> Result<Listener, Failure> {
    let port = announced.port();
    let bound = Bound::tcp(bound_address(announced), Reuse::default());
    bound.and_then(Bound::listen).map_err(|error| {
        let owner = transport::port_owner::find(port);
        let kept = match owner.as_ref().map(|owner| &*owner.name) {
            Some("nginx" | "haproxy") => " (a proxy that muster kept: `muster up --proxy-stop`)",
            _ => "",
        };
        let owner = owner.map(|owner| format!(" by {owner}"));
        Failure::new(format!(
            "listen for other hosts on port {port}: {error}{}",
            owner.unwrap_or_default()
        ))
        .hint(format!(
            "stop the other program{kept}, or choose another port with --fleet-address ADDRESS:PORT"
        ))
    })
}
