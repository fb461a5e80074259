//! Counts a proxy's requests in flight to instances that its configuration no longer uses. haproxy lists its streams. nginx has no
//! such list, but its old workers close idle connections, so each connection that is left carries a request.
//! Connections to the relay are counted in the kernel's tables, whichever program opened them and whichever relay accepted them.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use agent::process::{all_pids, command_line, sockets};
use catalog::relay::Address;
use confd_decide::agent::Fault;
use confd_decide::reload::Driver;
use confd_decide::reload::master::parse_processes;
use procfs::FromBufRead as _;
use procfs::net::{UnixNetEntries, UnixNetEntry, UnixState};
use transport::socket_table::{self, ESTABLISHED, Entry, FIN_WAIT1, FIN_WAIT2, OWN};

use super::fault;
use super::haproxy::send_command;

/// In these states a process may still receive, even if it has ended its own direction.
pub(super) const RECEIVING: [u8; 3] = [ESTABLISHED, FIN_WAIT1, FIN_WAIT2];

/// Returns one count per instance; zero if the proxy cannot be inspected.
pub async fn in_flight(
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
        Some(Driver::HaproxyRuntime { socket, .. }) => {
            Some(send_command(socket, "show sess").await?)
        }
        _ => {
            let instances = instances.to_vec();
            let counted = tokio::task::spawn_blocking(move || nginx_in_flight(&instances)).await;
            return counted.map_err(|error| fault(error.to_string()));
        }
    };
    let Some(streams) = streams else {
        let addresses = instances.iter().copied().map(Address::Tcp).collect();
        return relayed_in_flight(None, addresses).await;
    };
    let count = |instance: &SocketAddr| {
        // The shipped templates begin the name of each server with `ip:port`.
        streams_of(&format!("{}:{}", instance.ip(), instance.port()), &streams)
    };
    Ok(instances.iter().map(count).collect())
}

/// Like [`in_flight`], for instances at these addresses of the relay.
pub async fn relayed_in_flight(
    driver: Option<&Driver>,
    addresses: Vec<Address>,
) -> Result<Vec<usize>, Fault> {
    // Without a reload, haproxy keeps its idle connections for many seconds. Its list of streams leaves them out.
    let mut haproxy = None;
    if let Some(Driver::HaproxyRuntime { socket, master, .. }) = driver {
        let streams = match master {
            Some(master) => all_streams(master).await?,
            None => Some(send_command(socket, "show sess").await?),
        };
        haproxy = Some(send_command(socket, "show servers state").await?).zip(streams);
    }
    let count = move || {
        let unix =
            LazyCell::new(|| unix_sockets(&std::fs::read("/proc/net/unix").unwrap_or_default()));
        let tcp = LazyCell::new(|| connections(&RECEIVING));
        let count = |address: &Address| {
            let streams = haproxy
                .as_ref()
                .and_then(|(servers, streams)| streams_to(address, servers, streams));
            streams.unwrap_or_else(|| match address {
                Address::Unix(path) => accepted(&unix, path),
                Address::Tcp(peer) => to(&tcp, *peer).count(),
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

/// An underscore and more may follow `name`. With an access log, the built-in haproxy puts `HOST:CONTAINER:` before it.
fn is_server(word: &str, name: &str) -> bool {
    let is_named = |word: &str| word.split('_').next() == Some(name);
    is_named(word) || word.splitn(3, ':').nth(2).is_some_and(is_named)
}

/// The rows of the kernel's table. A socket's name may have any bytes, and `procfs` fails a whole table for one row that it cannot read.
fn unix_sockets(table: &[u8]) -> Vec<UnixNetEntry> {
    let table = String::from_utf8_lossy(table);
    let parse =
        |row: &str| UnixNetEntries::from_buf_read(format!("heading\n{row}").as_bytes()).ok();
    let rows = table.lines().skip(1).filter_map(parse);
    rows.flat_map(|entries| entries.0).collect()
}

/// The connections to the Unix socket at `path` in the kernel's table. Each has the listener's path, and the state
/// "connecting" or "connected" (proc_net(5)).
fn accepted(table: &[UnixNetEntry], path: &Path) -> usize {
    let connections = table.iter().filter(|socket| {
        matches!(socket.state, UnixState::CONNECTING | UnixState::CONNECTED)
            && socket.path.as_deref() == Some(path)
    });
    // A table that changes between two reads can list a socket again.
    let mut seen = BTreeSet::new();
    connections
        .filter(|socket| socket.inode == 0 || seen.insert(socket.inode))
        .count()
}

/// The streams of all workers (haproxy's management guide, "show sess" and "Master CLI").
/// `None` if one takes no command, as when the guard of the built-in proxy has forbidden it to open connections.
async fn all_streams(master: &Path) -> Result<Option<String>, Fault> {
    let all = parse_processes(&send_command(master, "show proc").await?);
    let mut streams = String::new();
    for pid in all.workers.iter().chain(&all.old_workers) {
        streams.push_str(&send_command(master, &format!("@!{pid} show sess")).await?);
    }
    Ok((!streams.contains("Can't connect to the target CLI")).then_some(streams))
}

fn nginx_in_flight(instances: &[SocketAddr]) -> Vec<usize> {
    let (table, sockets) = (connections(&[ESTABLISHED]), nginx_sockets());
    let is_nginx_socket =
        |one: &&Entry| sockets.as_ref().is_none_or(|all| all.contains(&one.inode));
    let count = |instance: &SocketAddr| to(&table, *instance).filter(is_nginx_socket).count();
    instances.iter().map(count).collect()
}

/// The sockets of all nginx workers; `None` if those of a worker that is shutting down are not readable.
fn nginx_sockets() -> Option<BTreeSet<u64>> {
    let is_worker = |pid: &i32| {
        command_line(*pid).is_some_and(|title| title.starts_with("nginx: worker process"))
    };
    sockets_of(all_pids().filter(is_worker))
}

/// `None` if the sockets of a process that may have old requests are not readable.
pub(super) fn sockets_of(proxies: impl Iterator<Item = i32>) -> Option<BTreeSet<u64>> {
    let may_have_old_requests =
        |title: String| title.contains("shutting down") || title.contains("haproxy");
    let mut all = BTreeSet::new();
    for pid in proxies {
        match sockets(pid) {
            Some(found) => all.extend(found),
            None if command_line(pid).is_some_and(may_have_old_requests) => return None,
            None => {}
        }
    }
    Some(all)
}

/// The connections in these states that a process holds.
fn connections(states: &[u8]) -> Vec<Entry> {
    let is_wanted = |one: &Entry| one.inode != 0 && states.contains(&one.state);
    socket_table::tcp(OWN, is_wanted).unwrap_or_default()
}

fn to(table: &[Entry], peer: SocketAddr) -> impl Iterator<Item = &Entry> {
    let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
    table.iter().filter(move |one| one.peer == peer)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::ffi::OsStrExt as _;
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    #[test]
    fn streams_are_found_with_and_without_the_containers_name() {
        let streams =
            "a srv=10.0.0.1:80 b\na srv=h:web:10.0.0.1:80 b\na srv=h:web:110.0.0.1:80 b\n";
        assert_eq!(streams_of("10.0.0.1:80", streams), 2);
        let streams = "srv=10.0.0.1:80_a srv=h:a_1:10.0.0.1:80_a_10.0.0.1:80 srv=10.0.0.1:8080_a srv=far:web:ab_10.0.0.1:80";
        assert_eq!(streams_of("10.0.0.1:80", streams), 2);
        let address = Address::Unix("/run/ab".into());
        assert_eq!(
            streams_to(&address, "1 h:web:ab -", "a srv=h:web:ab b"),
            Some(1)
        );
    }

    #[test]
    fn a_unix_socket_that_is_listed_twice_counts_once() {
        let rows = ["03 7", "03 7", "03 8", "02 0", "02 0"];
        let table = rows.map(|row| format!("0: 3 0 0 0001 {row} /a\n")).concat();
        let table = format!("heading\n{table}");
        let table = unix_sockets(table.as_bytes());
        assert_eq!(accepted(&table, Path::new("/a")), 4);
    }

    #[tokio::test]
    async fn a_connection_to_the_relay_counts_also_after_another_process_has_taken_the_address() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("instance");
        let (unix, tcp) = (
            UnixListener::bind(&path).unwrap(),
            TcpListener::bind("127.0.0.1:0").unwrap(),
        );
        let binary_name = std::ffi::OsStr::from_bytes(b"\xff\nname");
        let _unrelated = UnixListener::bind(home.path().join(binary_name)).unwrap();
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
