//! The way to the store of a `muster up` on this host.
//!
//! Every local user can connect to a port, so `muster up` serves its keys on a Unix socket, and refuses them on
//! [`ADDRESS`]. That address remains the store's name in settings and member lists: while the socket exists, a
//! connection to the address goes to the socket instead.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustix::fs::{Access, access};
use rustix::io::Errno;
use tokio::net::UnixStream;
use transport::dial::{self, Destination};
use transport::socket_table::{self, Entry};
use transport::tls::rustls::ClientConfig;
use transport::{Socket, Stream};

use crate::endpoint::Endpoint;

pub const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2379);

/// The folder of the sockets. Only root can create it.
pub const SYSTEM_FOLDER: &str = "/run/muster-up";
/// The folder of a `muster up` that cannot write to [`SYSTEM_FOLDER`]. Its clients find it whatever their variables are.
pub const USER_FOLDER: &str = "/tmp/muster-up";

/// All keys, for root, the user of `muster up` and the group `docker`.
pub const STORE_SOCKET: &str = "store.sock";
/// The keys that a DNS server needs, for the group of `muster-dns.service`.
pub const DNS_SOCKET: &str = "dns.sock";

/// Names the network namespace in which the sockets stand for [`ADDRESS`]. Other namespaces have a port 2379 of their own.
pub const NETWORK_FILE: &str = "network";

/// The content of [`NETWORK_FILE`] for this process.
#[must_use]
pub fn own_network() -> String {
    let namespace = std::fs::read_link("/proc/self/ns/net").unwrap_or_default();
    format!("{}\n", namespace.display())
}

/// Says who may use the socket in this folder.
#[must_use]
pub fn access_rule(folder: &Path) -> String {
    format!(
        "only root, the user of `muster up` and the group docker may use its socket {}",
        folder.join(STORE_SOCKET).display()
    )
}

/// Whether a connection to this endpoint may go to the socket.
pub(crate) fn is_default(endpoint: &Endpoint) -> bool {
    !endpoint.is_tls()
        && dial::Target::parse(&endpoint.to_string())
            .is_ok_and(|target| is_address(&target.destination))
}

fn is_address(destination: &Destination) -> bool {
    matches!(destination, Destination::Host(host, port)
        if *port == ADDRESS.port() && (host == "localhost" || host.parse() == Ok(ADDRESS.ip())))
}

/// Opens a connection to a store member. If the socket stands for it and fails, the port is not tried: another user
/// could be listening there.
pub async fn open(
    destination: &Destination,
    tls: Option<Arc<ClientConfig>>,
    timeout: Duration,
) -> io::Result<Stream> {
    let is_local = tls.is_none() && is_address(destination);
    let Some(Folder {
        path: folder,
        owner,
    }) = is_local.then(folder).flatten()
    else {
        return dial::open_timeout(destination, tls, timeout).await;
    };
    let path = folder.join(STORE_SOCKET);
    let socket = match UnixStream::connect(&path).await {
        Err(denial) if denial.kind() == io::ErrorKind::PermissionDenied => {
            let limited = UnixStream::connect(folder.join(DNS_SOCKET)).await;
            limited.or(Err(denial))
        }
        connected => connected,
    };
    let socket = socket.map_err(|error| {
        let path = path.display();
        let text = match error.kind() {
            io::ErrorKind::PermissionDenied => access_rule(folder),
            io::ErrorKind::ConnectionRefused => format!(
                "`muster up` has ended and left its socket {path}; delete that to use another store on this host"
            ),
            _ => format!("{path}: {error}"),
        };
        io::Error::new(error.kind(), text)
    })?;
    if socket.peer_cred()?.uid() != owner {
        let text = format!("{}: another user has replaced this socket", path.display());
        return Err(io::Error::other(text));
    }
    Ok(Socket::Unix(socket).into())
}

/// The remedy for a user who may not use the socket that stands for this endpoint.
pub(crate) fn denial_hint(endpoint: &Endpoint) -> Option<String> {
    let folder = is_default(endpoint).then(folder).flatten()?.path;
    let is_denied = access(folder.join(STORE_SOCKET), Access::WRITE_OK) == Err(Errno::ACCESS);
    is_denied.then(|| "use sudo, or join the group docker and log in again".to_owned())
}

#[derive(Clone, Copy)]
struct Folder {
    path: &'static Path,
    owner: u32,
}

/// The folder that has the socket. A process keeps to it, so an agent also stays off the port while `muster up` restarts.
fn folder() -> Option<Folder> {
    static FOUND: OnceLock<Folder> = OnceLock::new();
    if let Some(folder) = FOUND.get() {
        return Some(*folder);
    }
    let folder = find(SYSTEM_FOLDER, |_| true).or_else(|| find(USER_FOLDER, is_trusted))?;
    Some(*FOUND.get_or_init(|| folder))
}

fn find(path: &'static str, may_own: impl Fn(u32) -> bool) -> Option<Folder> {
    let path = Path::new(path);
    let owner = path.symlink_metadata().ok()?.uid();
    let is_served = may_own(owner)
        && path.join(STORE_SOCKET).exists()
        && std::fs::read_to_string(path.join(NETWORK_FILE))
            .is_ok_and(|network| network == own_network());
    is_served.then_some(Folder { path, owner })
}

/// Every user can create [`USER_FOLDER`]. That of another user counts only if the same user holds the port.
fn is_trusted(user: u32) -> bool {
    let holds_port = |listener: &Entry| listener.local == ADDRESS && listener.user == user;
    user == rustix::process::geteuid().as_raw()
        || socket_table::tcp_listeners(socket_table::OWN)
            .is_ok_and(|listeners| listeners.iter().any(holds_port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_address_without_tls_stands_for_the_socket() {
        for (text, expected) in [
            ("http://127.0.0.1:2379", true),
            ("localhost", true),
            ("127.0.0.1", true),
            ("https://127.0.0.1:2379", false),
            ("127.0.0.1:2380", false),
            ("127.0.0.2:2379", false),
            ("store:2379", false),
            ("unix:///muster/store.sock", false),
        ] {
            let endpoint = Endpoint::parse(text).unwrap();
            assert_eq!(is_default(&endpoint), expected, "{text}");
        }
    }
}
