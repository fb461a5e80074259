//! The store's Unix sockets, which `muster up` serves unless `--listen-client-urls` is given. File permissions decide who may
//! use them. `store_client::local` is the clients' side, and `closed_port.rs` answers on the default port.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{
    DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};

use agent::Failure;
use confd::decide::resource::Account;
use fleet::Fleet;
use store_client::local::{
    self, ADDRESS, DNS_SOCKET, NETWORK_FILE, STORE_SOCKET, SYSTEM_FOLDER, USER_FOLDER,
};
use tokio::task::JoinSet;
use transport::{Bound, Listener, Reuse, port_owner};

use crate::closed_port;

/// Its members may use the engine, so they can become root anyway.
const STORE_GROUP: &str = "docker";
/// The group of `muster-dns.service`, which the package creates.
const DNS_GROUP: &str = "muster-resolver";

/// The bound sockets. Clients wait in their backlogs until the store runs. Dropping it removes the files.
pub(crate) struct Sockets {
    store: Listener,
    dns: Option<Listener>,
    port: Listener,
    folder: Folder,
}

/// Dropping it removes the user's folder once its socket is gone, so that another user can run `muster up` next.
struct Folder(&'static Path);

impl Drop for Folder {
    fn drop(&mut self) {
        // The system's folder may be mounted into a container.
        if self.0 == Path::new(USER_FOLDER) && !self.0.join(STORE_SOCKET).exists() {
            let _ = fs::remove_file(self.0.join(NETWORK_FILE));
            let _ = fs::remove_dir(self.0);
        }
    }
}

/// Dropping it closes the sockets and their connections.
pub(crate) struct Served {
    pub(crate) path: PathBuf,
    tasks: JoinSet<()>,
    _folder: Folder,
}

impl Sockets {
    /// Takes the port first. Clients prefer the socket, so it must not appear while another store has the port.
    pub(crate) fn bind(docker_host: Option<&str>) -> Result<Self, Failure> {
        let port = Bound::tcp(ADDRESS, Reuse::default()).and_then(Bound::listen);
        let port = port.map_err(|error| {
            let other = port_owner::find(ADDRESS.port())
                .map_or_else(|| "the other program".to_owned(), |owner| owner.to_string());
            Failure::during(&format!("listen on {ADDRESS}"), &error).hint(format!(
                "stop {other}, or choose another port with --listen-client-urls"
            ))
        })?;
        let folder = own_folder()?;
        let bind = || {
            let store = bind(&folder.0.join(STORE_SOCKET), store_group(docker_host))?;
            let dns = group(DNS_GROUP).map(|group| bind(&folder.0.join(DNS_SOCKET), Some(group)));
            let network = folder.0.join(NETWORK_FILE);
            fs::write(&network, local::own_network())?;
            fs::set_permissions(network, Permissions::from_mode(0o644))?;
            io::Result::Ok((store, dns.transpose()?))
        };
        let bound = bind();
        // Also after a failure, because the folder may have the sockets of another process.
        let opened = fs::set_permissions(folder.0, Permissions::from_mode(0o755));
        let (store, dns) = opened.and(bound).map_err(|error| {
            let operation = format!("create the store's socket in {}", folder.0.display());
            Failure::during(&operation, &error)
                .hint("a second `muster up` on this machine needs --listen-client-urls")
        })?;
        Ok(Self {
            store,
            dns,
            port,
            folder,
        })
    }

    /// `host` is this host's name.
    pub(crate) fn serve(self, fleet: &Fleet, host: &str) -> Served {
        let mut tasks = JoinSet::new();
        tasks.spawn(fleet.client_port().run(self.store));
        tasks.spawn(closed_port::run(
            self.port,
            fleet.client_port(),
            self.folder.0,
        ));
        if let Some(dns) = self.dns {
            tasks.spawn(grants::serve_dns(dns, fleet.grant_port(), host.to_owned()));
        }
        Served {
            path: self.folder.0.join(STORE_SOCKET),
            tasks,
            _folder: self.folder,
        }
    }
}

impl Served {
    /// Returns once the port is free, and the files are gone.
    pub(crate) async fn stop(mut self) {
        self.tasks.shutdown().await;
    }
}

/// Removes the sockets that a crash has left. Clients would otherwise prefer them to a store on the port.
pub(crate) fn remove_stale() {
    for folder in [SYSTEM_FOLDER, USER_FOLDER].map(Path::new) {
        if is_own(folder) {
            for name in [STORE_SOCKET, DNS_SOCKET] {
                // Clients name a socket that stays.
                let _ = transport::remove_stale(&folder.join(name));
            }
        }
    }
}

/// Returns the folder closed to other users, because a new socket has the permissions of the umask at first.
fn own_folder() -> Result<Folder, Failure> {
    let close = |folder: &'static str| {
        let folder = Path::new(folder);
        // If the folder is missing afterwards, it is not this user's.
        let _ = fs::DirBuilder::new().mode(0o700).create(folder);
        (is_own(folder) && fs::set_permissions(folder, Permissions::from_mode(0o700)).is_ok())
            .then(|| Folder(folder))
    };
    let refusal = |folder: &str| {
        Failure::new(format!(
            "create the store's socket: {folder} belongs to another user, or is read-only"
        ))
        .hint(format!(
            "run `sudo rm -r {folder}`, or make {SYSTEM_FOLDER} a writable folder of this user"
        ))
    };
    if let Some(folder) = close(SYSTEM_FOLDER) {
        return Ok(folder);
    }
    if Path::new(SYSTEM_FOLDER).join(STORE_SOCKET).exists() {
        return Err(refusal(SYSTEM_FOLDER));
    }
    close(USER_FOLDER).ok_or_else(|| refusal(USER_FOLDER))
}

fn is_own(folder: &Path) -> bool {
    let user = rustix::process::geteuid().as_raw();
    folder
        .symlink_metadata()
        .is_ok_and(|found| found.is_dir() && found.uid() == user)
}

/// Only root and a member of the group can give the socket to that group. For other users it stays private.
fn bind(path: &Path, group: Option<u32>) -> io::Result<Listener> {
    let bound = Bound::unix(path)?;
    let is_shared = group.is_some() && std::os::unix::fs::chown(path, None, group).is_ok();
    let mode = if is_shared { 0o660 } else { 0o600 };
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    bound.listen()
}

/// A container does not know the names of its host's groups, so there the engine's socket shows the group.
fn store_group(docker_host: Option<&str>) -> Option<u32> {
    let of_engine = || {
        let path = docker_host.map_or(Some("/var/run/docker.sock"), |url| {
            url.strip_prefix("unix://")
        })?;
        let socket = fs::metadata(path).ok()?;
        let is_groups = socket.file_type().is_socket() && socket.mode() & 0o022 == 0o020;
        is_groups.then(|| socket.gid())
    };
    group(STORE_GROUP).or_else(|| place::here("").is_container.then(of_engine)?)
}

fn group(name: &str) -> Option<u32> {
    confd::deliver::accounts::group(&Account::Name(name.to_owned())).ok()
}
