//! Counts a proxy's requests in flight to instances that its configuration no longer uses. haproxy lists its streams. nginx has no
//! such list, but its old workers close idle connections, so each connection that is left carries a request.
//! Connections to the relay are counted in the kernel's tables, whichever program opened them and whichever relay accepted them.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use catalog::relay::Address;

use super::fault;
use super::haproxy::send_command;
use crate::decide::agent::Fault;
use crate::decide::reload::Driver;
use crate::decide::reload::master::parse_processes;

/// A state in the kernel's tables of TCP sockets.
const ESTABLISHED: &str = "01";
/// The same, `FIN_WAIT1` and `FIN_WAIT2`.
const RECEIVING: [&str; 3] = [ESTABLISHED, "04", "05"];

/// Returns one count per instance; zero if the proxy cannot be inspected.
pub(crate) async fn in_flight(
    driver: Option<&Driver>,
    instances: &[SocketAddr],
) -> Result<Vec<usize>, Fault> {
    let streams = match driver {
        Some(
            Driver::HaproxyMaster { socket, .. }
            | Driver::HaproxyRuntime {
                master: Some(socket),
                ..
            },
        ) => all_streams(socket).await?,
        Some(Driver::HaproxyRuntime { socket, .. }) => send_command(socket, "show sess").await?,
        _ => {
            let instances = instances.to_vec();
            let counted = tokio::task::spawn_blocking(move || nginx_in_flight(&instances)).await;
            return counted.map_err(|error| fault(error.to_string()));
        }
    };
    let count = |instance: &SocketAddr| {
        // The shipped template names each server `ip:port`.
        streams_of(&format!("{}:{}", instance.ip(), instance.port()), &streams)
    };
    Ok(instances.iter().map(count).collect())
}

/// Like [`in_flight`], for instances at these addresses of the relay.
pub(crate) async fn relayed_in_flight(
    driver: Option<&Driver>,
    addresses: Vec<Address>,
) -> Result<Vec<usize>, Fault> {
    // Without a reload, haproxy keeps its idle connections for many seconds. Its list of streams leaves them out.
    let mut haproxy = None;
    if let Some(Driver::HaproxyRuntime { socket, master, .. }) = driver {
        let streams = match master {
            Some(master) => all_streams(master).await?,
            None => send_command(socket, "show sess").await?,
        };
        haproxy = Some((send_command(socket, "show servers state").await?, streams));
    }
    let count = move || {
        let read = |file| std::fs::read_to_string(file).unwrap_or_default();
        let (tcp, unix) = (
            LazyCell::new(|| read("/proc/net/tcp")),
            LazyCell::new(|| read("/proc/net/unix")),
        );
        let tcp6 = LazyCell::new(|| read("/proc/net/tcp6"));
        let count = |address: &Address| {
            let streams = haproxy
                .as_ref()
                .and_then(|(servers, streams)| streams_to(address, servers, streams));
            streams.unwrap_or_else(|| match address {
                Address::Unix(path) => accepted(&unix, path),
                Address::Tcp(SocketAddr::V4(v4)) => {
                    // Some programs connect to IPv4 addresses from IPv6 sockets.
                    let mapped = (v4.ip().to_ipv6_mapped(), v4.port()).into();
                    held(&tcp, (*v4).into()) + held(&tcp6, mapped)
                }
                Address::Tcp(v6) => held(&tcp6, *v6),
            })
        };
        addresses.iter().map(count).collect()
    };
    let counted = tokio::task::spawn_blocking(count).await;
    counted.map_err(|error| fault(error.to_string()))
}

/// haproxy's streams to an address; `None` unless it has a server that is named after it, as the shipped template does.
fn streams_to(address: &Address, servers: &str, streams: &str) -> Option<usize> {
    let name = match address {
        Address::Unix(path) => path.file_name()?.to_str()?.to_owned(),
        Address::Tcp(address) => address.to_string(),
    };
    let is_named = servers.split(' ').any(|word| is_server(word, &name));
    is_named.then(|| streams_of(&name, streams))
}

fn streams_of(name: &str, streams: &str) -> usize {
    let servers = streams
        .split(' ')
        .filter_map(|word| word.strip_prefix("srv="));
    servers.filter(|word| is_server(word, name)).count()
}

/// With an access log, the built-in haproxy puts `HOST:CONTAINER:` before the name of each server, and may add `_ADDRESS`.
fn is_server(word: &str, name: &str) -> bool {
    let rest = word
        .splitn(3, ':')
        .nth(2)
        .and_then(|own| own.strip_prefix(name));
    word == name || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
}

/// The connections to the Unix socket at `path` in the kernel's table. Each has the listener's path, and the state
/// "connecting" or "connected" (proc_net(5)).
fn accepted(table: &str, path: &Path) -> usize {
    let is_connection = |line: &&str| {
        let mut fields = line.split_whitespace();
        matches!(fields.nth(5), Some("02" | "03")) && fields.nth(1).map(Path::new) == Some(path)
    };
    table.lines().filter(is_connection).count()
}

/// The streams of all workers (haproxy's management guide, "show sess" and "Master CLI").
async fn all_streams(master: &Path) -> Result<String, Fault> {
    let all = parse_processes(&send_command(master, "show proc").await?);
    let mut streams = String::new();
    for pid in all.workers.iter().chain(&all.old_workers) {
        streams.push_str(&send_command(master, &format!("@!{pid} show sess")).await?);
    }
    Ok(streams)
}

fn nginx_in_flight(instances: &[SocketAddr]) -> Vec<usize> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"]
        .map(|file| std::fs::read_to_string(file).unwrap_or_default());
    let (table, sockets) = (tables.concat(), nginx_sockets());
    let is_nginx_socket = |inode: &&str| {
        sockets
            .as_ref()
            .is_none_or(|all| all.contains(&format!("socket:[{inode}]")))
    };
    let count = |instance: &SocketAddr| {
        connections(&table, *instance)
            .filter(is_nginx_socket)
            .count()
    };
    instances.iter().map(count).collect()
}

/// The open files of all nginx workers; `None` if those of a worker that is shutting down are not readable.
fn nginx_sockets() -> Option<BTreeSet<String>> {
    let mut sockets = BTreeSet::new();
    for process in std::fs::read_dir("/proc").ok()?.flatten() {
        let title = std::fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
        if !title.starts_with("nginx: worker process") {
            continue;
        }
        let files = std::fs::read_dir(process.path().join("fd"))
            .into_iter()
            .flatten()
            .flatten();
        let targets: Vec<_> = files
            .filter_map(|file| std::fs::read_link(file.path()).ok())
            .collect();
        if targets.is_empty() && title.contains("shutting down") {
            return None;
        }
        sockets.extend(targets.iter().map(|target| target.display().to_string()));
    }
    Some(sockets)
}

/// Inodes of the established connections to `peer`.
fn connections(table: &str, peer: SocketAddr) -> impl Iterator<Item = &str> {
    sockets(table, peer).filter_map(|(state, inode)| (state == ESTABLISHED).then_some(inode))
}

/// The connections to `peer` on which a process may still receive. One that has ended its own direction counts.
fn held(table: &str, peer: SocketAddr) -> usize {
    let is_held = |(state, inode): &(&str, &str)| *inode != "0" && RECEIVING.contains(state);
    sockets(table, peer).filter(is_held).count()
}

/// The state and the inode of each connection to `peer` in a table of the kernel (proc_net(5)).
fn sockets(table: &str, peer: SocketAddr) -> impl Iterator<Item = (&str, &str)> {
    let bytes = match peer.ip() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let words = bytes
        .as_chunks()
        .0
        .iter()
        .map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    let peer = format!("{}:{:04X}", words.collect::<String>(), peer.port());
    table.lines().filter_map(move |line| {
        let mut fields = line.split_whitespace();
        fields.nth(2).filter(|remote| *remote == peer)?;
        fields.next().zip(fields.nth(5))
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsRawFd as _;
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    #[test]
    fn streams_are_found_with_and_without_the_containers_name() {
        let streams =
            "a srv=10.0.0.1:80 b\na srv=h:web:10.0.0.1:80 b\na srv=h:web:110.0.0.1:80 b\n";
        assert_eq!(streams_of("10.0.0.1:80", streams), 2);
        let address = Address::Unix("/run/ab".into());
        assert_eq!(
            streams_to(&address, "1 h:web:ab -", "a srv=h:web:ab b"),
            Some(1)
        );
    }

    #[test]
    fn a_connection_is_found_in_the_kernel_s_table() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = listener.local_addr().unwrap();
        let stream = TcpStream::connect(peer).unwrap();
        let socket = std::fs::read_link(format!("/proc/self/fd/{}", stream.as_raw_fd())).unwrap();
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let found: BTreeSet<_> = connections(&table, peer)
            .map(|inode| format!("socket:[{inode}]"))
            .collect();
        assert_eq!(found, [socket.display().to_string()].into());
    }

    #[tokio::test]
    async fn a_connection_to_the_relay_counts_also_after_another_process_has_taken_the_address() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("instance");
        let (unix, tcp) = (
            UnixListener::bind(&path).unwrap(),
            TcpListener::bind("127.0.0.1:0").unwrap(),
        );
        let peer = tcp.local_addr().unwrap();
        let count =
            || relayed_in_flight(None, vec![Address::Unix(path.clone()), Address::Tcp(peer)]);
        assert_eq!(count().await.unwrap(), [0, 0]);
        let clients = (
            UnixStream::connect(&path).unwrap(),
            TcpStream::connect(peer).unwrap(),
        );
        let served = (unix.accept().unwrap(), tcp.accept().unwrap());
        drop((unix, tcp));
        std::fs::remove_file(&path).unwrap();
        let _successor = UnixListener::bind(&path).unwrap();
        assert_eq!(count().await.unwrap(), [1, 1]);
        drop((clients, served));
        assert_eq!(count().await.unwrap(), [0, 0]);
    }
}
