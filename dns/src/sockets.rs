//! The listening sockets: a UDP and TCP pair for each address, so that a response leaves from the queried address.
//! Opens and closes sockets as the host's addresses change.

use std::collections::BTreeMap;
use std::io::{Error, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::handler::{Handler, Packet, Reply};
use crate::host::Host;

/// 4 KiB: a query with every option takes a few hundred bytes. A longer datagram is cut off and fails to parse.
const QUESTION_BYTES_MAX: usize = 4_096;
/// 1 MiB of receive buffer holds a few thousand queries, which take under 50 ms to answer.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;
/// A connection is closed after 10 s without a query (RFC 7766 6.2.3 asks for "a few seconds").
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// 1,024 connections at once, and 64 from one client. Beyond that they are closed unread.
const STREAMS_MAX: usize = 1_024;
const STREAMS_PER_CLIENT_MAX: usize = 64;
/// 32 queries of one connection may be unanswered. Further ones are not read yet.
const PIPELINED_MAX: usize = 32;
/// 10 ms before trying again when the kernel has no memory or file descriptors left.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The port is in use or privileged, or the address does not exist.
#[derive(Debug, thiserror::Error)]
#[error("listen on {address} for DNS: {source}{}", port_owner(self))]
pub struct BindError {
    address: SocketAddr,
    source: Error,
}

/// Names the process that holds the port, if known.
fn port_owner(error: &BindError) -> String {
    let is_in_use = error.source.kind() == ErrorKind::AddrInUse;
    let found = is_in_use.then(|| transport::port_owner::find(error.address.port()));
    found
        .flatten()
        .map(|program| format!(", by {program}"))
        .unwrap_or_default()
}

impl BindError {
    /// `flag` precedes an address on the caller's command line, such as `--dns=`.
    #[must_use]
    pub fn hint(&self, flag: &str) -> String {
        match self.source.kind() {
            ErrorKind::PermissionDenied => format!(
                "ports below 1024 are privileged: run as root, grant CAP_NET_BIND_SERVICE, or use {flag}127.0.0.1:5353"
            ),
            _ => format!(
                "choose an address or port that is free, such as {flag}172.17.0.1 or {flag}127.0.0.1:5353"
            ),
        }
    }

    /// Whether the address may appear later, like that of a container network.
    fn may_appear_later(&self) -> bool {
        self.source.kind() == ErrorKind::AddrNotAvailable
    }
}

/// All open sockets, by address.
#[derive(Debug)]
pub(crate) struct Sockets {
    /// The configured addresses. An unspecified address means all addresses of the host.
    configured: Vec<SocketAddr>,
    open: BTreeMap<SocketAddr, JoinSet<()>>,
    /// The last bind error of each address, so that it is logged once.
    bind_errors: BTreeMap<SocketAddr, String>,
    streams: Streams,
}

impl Sockets {
    pub(crate) fn new(configured: Vec<SocketAddr>) -> Self {
        Self {
            configured,
            open: BTreeMap::new(),
            bind_errors: BTreeMap::new(),
            streams: Streams::default(),
        }
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.open.keys().copied().collect()
    }

    /// Whether this server listens on the address.
    pub(crate) fn listens_on(&self, address: SocketAddr) -> bool {
        self.open.contains_key(&address)
    }

    /// Opens missing sockets and closes those whose address is gone.
    ///
    /// Fails if an explicit address exists but cannot be bound, or if a wildcard yields no socket at all.
    pub(crate) fn refresh(&mut self, host: &Host, handler: &Arc<Handler>) -> Result<(), BindError> {
        let mut failed = None;
        let mut wanted = Vec::new();
        for socket_address in &self.configured {
            if !socket_address.ip().is_unspecified() {
                wanted.push((*socket_address, true));
                continue;
            }
            // `[::]` stands for both families, as it does for sockets.
            let fits = |ip: &&IpAddr| socket_address.is_ipv6() || ip.is_ipv4();
            let all = host.addresses.iter().filter(fits);
            wanted.extend(all.map(|ip| (SocketAddr::new(*ip, socket_address.port()), false)));
        }
        let is_wanted = |open: &SocketAddr| {
            let mut all = wanted.iter();
            all.any(|(socket_address, _)| {
                socket_address == open
                    || (socket_address.port() == 0 && socket_address.ip() == open.ip())
            })
        };
        self.open.retain(|open, _| is_wanted(open));
        for (socket_address, is_named) in wanted {
            let is_open = |open: &SocketAddr| {
                open.ip() == socket_address.ip()
                    && (socket_address.port() == 0 || open.port() == socket_address.port())
            };
            if self.open.keys().any(is_open) {
                continue;
            }
            match bind_pair(socket_address) {
                Ok((address, udp, tcp)) => {
                    self.bind_errors.remove(&socket_address);
                    tracing::info!("answers DNS questions at {address}");
                    let tasks = serve(address, udp, tcp, handler, &self.streams);
                    self.open.insert(address, tasks);
                }
                Err(error) if is_named && !error.may_appear_later() => return Err(error),
                Err(error) => {
                    let text = error.to_string();
                    if self.bind_errors.get(&socket_address) != Some(&text) {
                        tracing::warn!("{text}; will keep retrying");
                        self.bind_errors.insert(socket_address, text);
                    }
                    failed = failed.or((!is_named).then_some(error));
                }
            }
        }
        match failed {
            Some(error) if self.open.is_empty() => Err(error),
            _ => Ok(()),
        }
    }
}

/// Binds TCP and UDP to the same port.
fn bind_pair(
    socket_address: SocketAddr,
) -> Result<(SocketAddr, UdpSocket, TcpListener), BindError> {
    let bind = || {
        let tcp = TcpListener::bind(socket_address)?;
        let address = tcp.local_addr()?;
        let udp = UdpSocket::bind(address)?;
        // The kernel may grant a smaller buffer.
        let _ = rustix::net::sockopt::set_socket_recv_buffer_size(&udp, RECEIVE_BUFFER_BYTES);
        tcp.set_nonblocking(true)?;
        udp.set_nonblocking(true)?;
        Ok((address, udp, tcp))
    };
    bind().map_err(|source| BindError {
        address: socket_address,
        source,
    })
}

fn serve(
    address: SocketAddr,
    udp: UdpSocket,
    tcp: TcpListener,
    handler: &Arc<Handler>,
    streams: &Streams,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let (udp, tcp) = match (
        tokio::net::UdpSocket::from_std(udp),
        tokio::net::TcpListener::from_std(tcp),
    ) {
        (Ok(udp), Ok(tcp)) => (Arc::new(udp), tcp),
        (udp, tcp) => {
            tracing::error!(udp = ?udp.err(), tcp = ?tcp.err(), "{address}: failed to register the sockets with the runtime");
            return tasks;
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    for _ in 0..cores {
        tasks.spawn(serve_udp(address.ip(), udp.clone(), handler.clone()));
    }
    tasks.spawn(serve_tcp(
        address.ip(),
        tcp,
        handler.clone(),
        streams.clone(),
    ));
    tasks
}

/// Answers datagrams forever.
async fn serve_udp(server: IpAddr, socket: Arc<tokio::net::UdpSocket>, handler: Arc<Handler>) {
    let mut rng: SmallRng = rand::make_rng();
    let mut buffer = [0; QUESTION_BYTES_MAX];
    loop {
        let (length, from) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                tracing::debug!(%error, "failed to receive a query");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        };
        let packet = Packet {
            bytes: &buffer[..length],
            client: from.ip(),
            server,
            stream: false,
        };
        match handler.handle(packet, &mut rng) {
            // Send errors are ignored: the client retries.
            Reply::Send(bytes) if bytes.is_empty() => {}
            Reply::Send(bytes) => _ = socket.send_to(&bytes, from).await,
            Reply::Forward(question) => {
                let (socket, handler) = (socket.clone(), handler.clone());
                tokio::spawn(async move {
                    let bytes = handler.forwarded(*question).await;
                    if !bytes.is_empty() {
                        let _ = socket.send_to(&bytes, from).await;
                    }
                });
            }
            Reply::Nothing => {}
        }
    }
}

/// Accepts TCP connections forever.
async fn serve_tcp(
    server: IpAddr,
    listener: tokio::net::TcpListener,
    handler: Arc<Handler>,
    streams: Streams,
) {
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let Some(permit) = streams.acquire(from.ip()) else {
            continue;
        };
        let handler = handler.clone();
        tokio::spawn(async move {
            // A client that disconnects is not worth a log line.
            let _ = serve_connection(server, from.ip(), stream, &handler).await;
            drop(permit);
        });
    }
}

/// Answers length-prefixed queries (RFC 1035 4.2.2). A forwarded one does not delay later ones (RFC 7766 6.2.1.1).
async fn serve_connection(
    server: IpAddr,
    client: IpAddr,
    mut stream: TcpStream,
    handler: &Arc<Handler>,
) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let (mut reader, mut writer) = stream.split();
    let (responses_tx, mut responses) = mpsc::channel::<Vec<u8>>(PIPELINED_MAX);
    let read = async move {
        let mut rng: SmallRng = rand::make_rng();
        let mut buffer = vec![0; QUESTION_BYTES_MAX];
        while let Ok(permit) = responses_tx.clone().reserve_owned().await
            && let Some(bytes) = read_query(&mut reader, &mut buffer).await
        {
            let packet = Packet {
                bytes,
                client,
                server,
                stream: true,
            };
            match handler.handle(packet, &mut rng) {
                Reply::Send(bytes) => drop(permit.send(bytes)),
                Reply::Forward(question) => {
                    let handler = handler.clone();
                    tokio::spawn(
                        async move { drop(permit.send(handler.forwarded(*question).await)) },
                    );
                }
                Reply::Nothing => break,
            }
        }
        Ok::<(), Error>(())
    };
    // Ends after the last response, also if the client has closed its side.
    let write = async {
        while let Some(response) = responses.recv().await {
            let length = u16::try_from(response.len()).unwrap_or(u16::MAX);
            let framed = [&length.to_be_bytes()[..], &response].concat();
            timeout(IDLE_TIMEOUT, writer.write_all(&framed)).await??;
        }
        Ok::<(), Error>(())
    };
    tokio::try_join!(read, write).map(drop)
}

/// `None` if the connection has ended, is idle, or announces more than a real query needs.
async fn read_query<'b>(reader: &mut ReadHalf<'_>, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
    let length = timeout(IDLE_TIMEOUT, reader.read_u16()).await.ok()?.ok()?;
    let query = buffer.get_mut(..usize::from(length))?;
    timeout(IDLE_TIMEOUT, reader.read_exact(query))
        .await
        .ok()?
        .ok()?;
    Some(query)
}

/// Number of open connections per client.
#[derive(Clone, Debug, Default)]
struct Streams(Arc<Mutex<BTreeMap<IpAddr, usize>>>);

/// Counts as one open connection until dropped.
struct StreamPermit {
    streams: Streams,
    client: IpAddr,
}

impl Streams {
    /// Returns `None` if the total or per-client limit is reached.
    fn acquire(&self, client: IpAddr) -> Option<StreamPermit> {
        let mut open = self.0.lock();
        let all: usize = open.values().sum();
        let own = open.get(&client).copied().unwrap_or(0);
        if all >= STREAMS_MAX || own >= STREAMS_PER_CLIENT_MAX {
            return None;
        }
        open.insert(client, own + 1);
        Some(StreamPermit {
            streams: self.clone(),
            client,
        })
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        let mut open = self.streams.0.lock();
        match open.get_mut(&self.client) {
            Some(own) if *own > 1 => *own -= 1,
            _ => _ = open.remove(&self.client),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_bounded_by_client_and_in_all() {
        let streams = Streams::default();
        let client = |number: u32| IpAddr::from(std::net::Ipv4Addr::from_bits(number));
        let own: Vec<Option<StreamPermit>> = (0..65).map(|_| streams.acquire(client(1))).collect();
        assert!(own[63].is_some() && own[64].is_none());
        let others: Vec<Option<StreamPermit>> = (2..2_000)
            .map(|number| streams.acquire(client(number)))
            .collect();
        assert_eq!(others.iter().flatten().count(), STREAMS_MAX - 64);
        drop((own, others));
        assert!(streams.0.lock().is_empty());
    }
}
