//! The signs that an ended container's address may have passed to another container. `stale.rs` waits for them, because each
//! of its steps can cost a client its connection.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, SocketFlags, SocketType, connect, getpeername, socket_with};

/// Shorter than the time from a container's new interface to its first listening socket.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The guard then stops looking, and assumes a new container. No further request reaches an old worker that late: an HTTP/2
/// connection that an older nginx has overlooked takes requests for 60 s, and may then be idle for 65 s.
const WATCH_TIME: Duration = Duration::from_secs(130);
const INTERFACES: &str = "/sys/class/net";

/// The host's network interfaces at one time.
pub(crate) struct Interfaces {
    taken: Instant,
    names: BTreeSet<OsString>,
    index_max: Option<u32>,
}

impl Interfaces {
    pub(crate) fn now() -> Self {
        let names = BTreeSet::from_iter(interface_names());
        Self {
            taken: Instant::now(),
            index_max: names.iter().filter_map(interface_index).max(),
            names,
        }
    }

    /// Whether a container may have got an address since. A removed one returns its interface to the host for a moment, under
    /// a new name but with its old index.
    pub(crate) fn is_outdated(&self, now: Instant) -> bool {
        let is_new = |name| !self.names.contains(&name) && interface_index(&name) > self.index_max;
        now.duration_since(self.taken) >= WATCH_TIME || interface_names().any(is_new)
    }
}

fn interface_names() -> impl Iterator<Item = OsString> {
    let entries = fs::read_dir(INTERFACES).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name())
}

fn interface_index(name: &OsString) -> Option<u32> {
    let text = fs::read_to_string(Path::new(INTERFACES).join(name).join("ifindex"));
    text.ok()?.trim().parse().ok()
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
        // No interface counts as new, whatever other tests start meanwhile.
        let interfaces = Interfaces {
            index_max: Some(u32::MAX),
            ..Interfaces::now()
        };
        let after = |seconds| interfaces.taken + Duration::from_secs(seconds);
        assert!(!interfaces.is_outdated(after(60 + 65)));
        assert!(interfaces.is_outdated(after(3600)));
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
