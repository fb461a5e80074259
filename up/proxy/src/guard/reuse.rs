//! The signs that an ended container's address may have passed to another container. `stale.rs` waits for them, because each
//! of its steps can cost a client its connection.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use place::neighbours::{self, Neighbour};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, SocketFlags, SocketType, connect, getpeername, socket_with};

/// Shorter than the time from a container's new interface to its first listening socket.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The guard then stops looking, and assumes a new container. No further request reaches an old worker that late: an HTTP/2
/// connection that an older nginx has overlooked takes requests for 60 s, and may then be idle for 65 s.
const WATCH_TIME: Duration = Duration::from_secs(130);
const INTERFACES: &str = "/sys/class/net";
const IFF_UP: u32 = 1;

/// The host's network interfaces at one time.
pub(crate) struct Interfaces {
    folder: PathBuf,
    taken: Instant,
    known: BTreeSet<PathBuf>,
    index_max: Option<u32>,
    /// The addresses that had answered on a bridge.
    bridged: BTreeSet<IpAddr>,
}

impl Interfaces {
    pub(crate) fn now() -> Self {
        Self::of(Path::new(INTERFACES), &neighbours::read())
    }

    fn of(folder: &Path, table: &[Neighbour]) -> Self {
        let is_bridged = |one: &&Neighbour| folder.join(&one.interface).join("bridge").exists();
        let bridged = table.iter().filter(is_bridged).map(|one| one.ip);
        let known = BTreeSet::from_iter(interfaces(folder));
        Self {
            folder: folder.to_owned(),
            taken: Instant::now(),
            index_max: known.iter().filter_map(|one| index(one)).max(),
            known,
            bridged: bridged.collect(),
        }
    }

    /// Whether a container may have got an address since. A removed one returns its interface to the host for a moment. That
    /// has a new name, and with Docker 28 a new index, but it is down.
    pub(crate) fn is_outdated(&self, now: Instant) -> bool {
        let is_new = |one: PathBuf| {
            !self.known.contains(&one) && index(&one) > self.index_max && is_up(&one)
        };
        now.duration_since(self.taken) >= WATCH_TIME || interfaces(&self.folder).any(is_new)
    }

    /// Drops the addresses that have left their bridge, to which only a new interface can bring them back. After a connection
    /// to one, the kernel would ask for it only once a second, and the next container's first request would wait for that.
    pub(crate) fn drop_vacant(&self, addresses: &mut Vec<String>, table: &[Neighbour]) {
        let present = BTreeSet::from_iter(table.iter().map(|one| one.ip));
        let is_vacant = |ip| self.bridged.contains(&ip) && !present.contains(&ip);
        addresses.retain(|one| !one.parse().is_ok_and(|one: SocketAddr| is_vacant(one.ip())));
    }
}

fn interfaces(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn index(interface: &Path) -> Option<u32> {
    let text = fs::read_to_string(interface.join("ifindex"));
    text.ok()?.trim().parse().ok()
}

fn is_up(interface: &Path) -> bool {
    let text = fs::read_to_string(interface.join("flags")).unwrap_or_default();
    u32::from_str_radix(text.trim().trim_start_matches("0x"), 16).is_ok_and(|all| all & IFF_UP != 0)
}

/// Those of these addresses at which a server accepts connections. It takes at most [`POLL_INTERVAL`] for all of them.
pub(crate) fn accepting<'a>(addresses: impl IntoIterator<Item = &'a str>) -> BTreeSet<String> {
    let addresses = BTreeSet::from_iter(addresses).into_iter();
    let attempts = Vec::from_iter(addresses.filter_map(|one| Some((one, begin_connection(one)?))));
    let start = Instant::now();
    let is_connected = |(_, socket): &(&str, OwnedFd)| {
        let rest = Timespec::try_from(POLL_INTERVAL.saturating_sub(start.elapsed()));
        let mut files = [PollFd::new(socket, PollFlags::OUT)];
        poll(&mut files, Some(&rest.unwrap_or_default())).is_ok() && getpeername(socket).is_ok()
    };
    let connected = attempts.into_iter().filter(is_connected);
    connected.map(|(address, _)| address.to_owned()).collect()
}

fn begin_connection(address: &str) -> Option<OwnedFd> {
    let address: SocketAddr = address.parse().ok()?;
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(family, SocketType::STREAM, flags, None).ok()?;
    // The attempt goes on, and the socket tells its result.
    let _ = connect(&socket, &address);
    Some(socket)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn time_alone_is_no_sign_while_an_old_worker_may_get_requests() {
        let folder = tempfile::tempdir().unwrap();
        let interfaces = Interfaces::of(folder.path(), &[]);
        let after = |seconds| interfaces.taken + Duration::from_secs(seconds);
        assert!(!interfaces.is_outdated(after(60 + 65)));
        assert!(interfaces.is_outdated(after(3600)));
    }

    #[test]
    fn the_interface_of_a_removed_container_is_no_sign() {
        let folder = tempfile::tempdir().unwrap();
        let add = |name: &str, index: &str, flags: &str| {
            let path = folder.path().join(name);
            fs::create_dir(&path).unwrap();
            fs::write(path.join("ifindex"), index).unwrap();
            fs::write(path.join("flags"), flags).unwrap();
        };
        add("veth-old", "7\n", "0x1303\n");
        let interfaces = Interfaces::of(folder.path(), &[]);
        add("veth-returned", "8\n", "0x1002\n");
        assert!(!interfaces.is_outdated(interfaces.taken));
        add("veth-next", "9\n", "0x1303\n");
        assert!(interfaces.is_outdated(interfaces.taken));
    }

    #[test]
    fn an_address_that_has_left_its_bridge_is_not_tried() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("br/bridge")).unwrap();
        let row = |(host, interface): (u8, &str)| Neighbour {
            ip: IpAddr::from([10, 0, 0, host]),
            hardware_address: String::new(),
            interface: interface.to_owned(),
        };
        let before = [(1, "br"), (2, "br"), (3, "br"), (4, "eth0")].map(row);
        let interfaces = Interfaces::of(folder.path(), &before);
        let mut addresses = Vec::from_iter((1..=5).map(|host| format!("10.0.0.{host}:80")));
        interfaces.drop_vacant(&mut addresses, &before[..1]);
        assert_eq!(addresses, ["10.0.0.1:80", "10.0.0.4:80", "10.0.0.5:80"]);
    }

    #[test]
    fn only_an_address_with_a_server_accepts() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = server.local_addr().unwrap().to_string();
        let closed = open.replace("127.0.0.1", "127.0.0.2");
        let found = accepting([closed.as_str(), "unix:/relay", &open]);
        assert_eq!(found, BTreeSet::from([open]));
    }
}
