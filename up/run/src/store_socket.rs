//! The store's Unix sockets, which `muster up` serves unless `--listen-client-urls` is given. File permissions decide who may
//! use them. `store_client::local` is the clients' side, and `closed_port.rs` answers on the default port.
//!
//! If a file is deleted, all are created again. That closes the clients' connections, as a restart of the store does.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{
    DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use agent::Failure;
use confd_decide::resource::Account;
use fleet::{ClientPort, Fleet, GrantPort};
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
/// Readable by all. The sticky bit keeps systemd-tmpfiles from deleting an old file in `/tmp`; it spares live sockets anyway.
const NETWORK_MODE: u32 = 0o1644;
/// Between two looks at the files. A command waits 2 s for the store.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The bound sockets. Clients wait in their backlogs until the store runs. Dropping it removes the files.
pub(crate) struct Sockets {
    listeners: Listeners,
    files: Files,
    port: Listener,
    folder: Folder,
}

struct Listeners {
    store: Listener,
    dns: Option<Listener>,
}

/// Where the sockets are, and who may use them.
struct Files {
    folder: &'static Path,
    store_group: Option<u32>,
    /// Without this group there is no socket for DNS.
    dns_group: Option<u32>,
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
        let files = Files {
            folder: folder.0,
            store_group: store_group(docker_host),
            dns_group: group(DNS_GROUP),
        };
        let bound = files
            .listen()
            .and_then(|listeners| files.write_network().map(|()| listeners));
        // Also after a failure, because the folder may have the sockets of another process.
        let listeners = open(folder.0).and(bound).map_err(|error| {
            let operation = format!("create the store's socket in {}", folder.0.display());
            Failure::during(&operation, &error)
                .hint("a second `muster up` on this machine needs --listen-client-urls")
        })?;
        Ok(Self {
            listeners,
            files,
            port,
            folder,
        })
    }

    /// `host` is this host's name.
    pub(crate) fn serve(self, fleet: &Fleet, host: &str) -> Served {
        let mut tasks = JoinSet::new();
        let (clients, grants, host) = (fleet.client_port(), fleet.grant_port(), host.to_owned());
        let serve = move |listeners: Listeners| -> Serving {
            Box::pin(listeners.serve(clients.clone(), grants.clone(), host.clone()))
        };
        tasks.spawn(self.files.keep(serve(self.listeners), serve));
        tasks.spawn(closed_port::run(
            self.port,
            fleet.client_port(),
            self.folder.0,
        ));
        Served {
            path: self.folder.0.join(STORE_SOCKET),
            tasks,
            _folder: self.folder,
        }
    }
}

/// Never completes. Dropping it closes the sockets and their connections, and removes their files.
type Serving = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Listeners {
    async fn serve(self, clients: ClientPort, grants: GrantPort, host: String) {
        let Self { store, dns } = self;
        let dns = async {
            if let Some(dns) = dns {
                grants::serve_dns(dns, grants, host).await;
            }
        };
        tokio::join!(clients.run(store), dns);
    }
}

impl Files {
    /// The folder must be closed to other users.
    fn listen(&self) -> io::Result<Listeners> {
        let store = bind(&self.folder.join(STORE_SOCKET), self.store_group)?;
        let dns = self
            .dns_group
            .map(|group| bind(&self.folder.join(DNS_SOCKET), Some(group)));
        Ok(Listeners {
            store,
            dns: dns.transpose()?,
        })
    }

    fn write_network(&self) -> io::Result<()> {
        let path = self.folder.join(NETWORK_FILE);
        fs::write(&path, local::own_network())?;
        fs::set_permissions(path, Permissions::from_mode(NETWORK_MODE))
    }

    fn are_complete(&self) -> bool {
        let exists = |name: &str| self.folder.join(name).exists();
        exists(STORE_SOCKET)
            && exists(NETWORK_FILE)
            && (self.dns_group.is_none() || exists(DNS_SOCKET))
    }

    /// Runs `serving`, and replaces it when a file is missing. Never completes.
    async fn keep(self, mut serving: Serving, serve: impl Fn(Listeners) -> Serving) {
        let (folder, mut is_reported) = (self.folder.display().to_string(), false);
        loop {
            // Only the time ends this wait, and the future goes on in the next round.
            let _ = tokio::time::timeout(CHECK_INTERVAL, &mut serving).await;
            if self.are_complete() {
                continue;
            }
            let restored = self.restore(&mut serving, &serve);
            match &restored {
                Ok(()) => tracing::warn!(
                    folder,
                    "the store's socket or a file beside it was deleted; created it again"
                ),
                Err(_) if is_reported => {}
                Err(error) => {
                    tracing::error!(folder, %error, "cannot create the store's deleted socket again; retrying");
                }
            }
            is_reported = restored.is_err();
        }
    }

    /// The connected clients keep the store unless the folder can be written.
    fn restore(
        &self,
        serving: &mut Serving,
        serve: impl Fn(Listeners) -> Serving,
    ) -> io::Result<()> {
        if !close(self.folder) {
            return Err(io::Error::other(
                "the folder belongs to another user, or is read-only",
            ));
        }
        let restored = self.write_network().and_then(|()| {
            // First, because the old sockets remove the files that have their names.
            *serving = Box::pin(std::future::pending::<()>());
            *serving = serve(self.listen()?);
            Ok(())
        });
        open(self.folder).and(restored)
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

/// Creates the folder, and closes it to other users, because a new socket has the permissions of the umask at first. Returns
/// false if this user cannot have it.
fn close(folder: &Path) -> bool {
    // If the folder is missing afterwards, it is not this user's.
    let _ = fs::DirBuilder::new().mode(0o700).create(folder);
    is_own(folder) && fs::set_permissions(folder, Permissions::from_mode(0o700)).is_ok()
}

fn open(folder: &Path) -> io::Result<()> {
    fs::set_permissions(folder, Permissions::from_mode(0o755))
}

/// Returns the folder closed to other users.
fn own_folder() -> Result<Folder, Failure> {
    let take = |folder: &'static str| {
        let folder = Path::new(folder);
        close(folder).then(|| Folder(folder))
    };
    let refusal = |folder: &str| {
        Failure::new(format!(
            "create the store's socket: {folder} belongs to another user, or is read-only"
        ))
        .hint(format!(
            "run `sudo rm -r {folder}`, or make {SYSTEM_FOLDER} a writable folder of this user"
        ))
    };
    if let Some(folder) = take(SYSTEM_FOLDER) {
        return Ok(folder);
    }
    if Path::new(SYSTEM_FOLDER).join(STORE_SOCKET).exists() {
        return Err(refusal(SYSTEM_FOLDER));
    }
    take(USER_FOLDER).ok_or_else(|| refusal(USER_FOLDER))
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
    confd_deliver::accounts::group(&Account::Name(name.to_owned())).ok()
}
