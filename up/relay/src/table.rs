//! The folder with the relay's table: writing one of its files, and reading those that have changed.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent::atomic_file;
use catalog::relay::services::{self, Services};
use catalog::relay::{
    Address, CONTROL_SOCKET, FOLDER, HOSTS_FILE, Hosts, INSTANCES_PREFIX, Instances,
    LISTENERS_PREFIX, Listeners, STAND_INS_FILE,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The relay's folder below a data folder.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    handle: File,
}

impl Folder {
    /// Creates it if it is missing.
    pub fn create(data_dir: &Path) -> io::Result<Self> {
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700);
        builder.create(data_dir.join(FOLDER))?;
        Self::open(data_dir)
    }

    pub(crate) fn open(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(FOLDER);
        let handle = File::open(&path)?;
        Ok(Self { path, handle })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A path that fits into a socket's address however long the folder's is.
    pub(crate) fn control_socket(&self) -> PathBuf {
        let handle = self.handle.as_raw_fd();
        format!("/proc/self/fd/{handle}/{CONTROL_SOCKET}").into()
    }

    pub fn set_services(&self, table: &Services) -> io::Result<()> {
        self.write(services::FILE, table)
    }

    /// Whether a resource with `reach: fleet` has listeners. Only those are on loopback.
    #[must_use]
    pub fn has_template_listeners(data_dir: &Path) -> bool {
        let read = |name: &String| {
            let json = fs::read(data_dir.join(FOLDER).join(name)).ok()?;
            serde_json::from_slice::<Listeners>(&json).ok()
        };
        let names = Self::open(data_dir).and_then(|folder| folder.list(LISTENERS_PREFIX));
        let names = names.unwrap_or_default();
        let mut listeners = names
            .iter()
            .filter_map(read)
            .flat_map(|file| file.listeners);
        listeners.any(|listener| matches!(listener.address, Address::Tcp(_)))
    }

    /// Replaces a file of the table. On a full disk it is rewritten in place, so that a removal still takes effect.
    pub(crate) fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let (path, json) = (self.path.join(name), serde_json::to_vec(value)?);
        let replaced = atomic_file::replace_unsynced(&path, atomic_file::PUBLIC, &json);
        replaced.or_else(|_| {
            let mut file = File::options().write(true).open(&path)?;
            io::Write::write_all(&mut file, &json)?;
            file.set_len(json.len() as u64)
        })
    }

    /// The names of the files that begin with `prefix`.
    pub(crate) fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name().into_string().unwrap_or_default();
            if name.starts_with(prefix) && Path::new(&name).extension() == Some("json".as_ref()) {
                names.push(name);
            }
        }
        Ok(names)
    }
}

/// Runs file operations on another thread. On a busy disk they take seconds, and even a listing of the folder waits for
/// another process's write. Other hosts would take a relay that waits with them for dead.
pub(crate) async fn on_disk<T: Send + 'static>(
    folder: &Arc<Folder>,
    work: impl FnOnce(&Folder) -> T + Send + 'static,
) -> io::Result<T> {
    let folder = Arc::clone(folder);
    Ok(tokio::task::spawn_blocking(move || work(&folder)).await?)
}

/// The content of [`STAND_INS_FILE`], by the key of each record.
pub type StandInTable = BTreeMap<String, StandIn>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandIn {
    /// How long a connection may wait.
    pub limit: Duration,
    /// Whether connections wait even if there is an instance.
    pub is_holding: bool,
    /// The id of the instance on this host that gets them.
    pub instance: Option<String>,
}

/// The last good content of the table's files.
#[derive(Default)]
pub(crate) struct Table {
    pub(crate) hosts: Files<Hosts>,
    pub(crate) instances: Files<Instances>,
    listeners: Files<Listeners>,
    pub(crate) services: Files<Services>,
    pub(crate) stand_ins: Files<StandInTable>,
    /// The sockets of `services`.
    service_sockets: Option<Listeners>,
}

impl Table {
    /// Returns whether the hosts, the instances, the listeners and the services have changed.
    pub(crate) fn read(&mut self, folder: &Folder) -> io::Result<[bool; 4]> {
        let names = folder.list("")?;
        let named = |prefix| names.iter().filter(move |name| name.starts_with(prefix));
        self.stand_ins.read(folder, named(STAND_INS_FILE));
        let services = self.services.read(folder, named(services::FILE));
        if services {
            self.service_sockets = self.services.values().next().map(Services::listeners);
        }
        Ok([
            self.hosts.read(folder, named(HOSTS_FILE)),
            self.instances.read(folder, named(INSTANCES_PREFIX)),
            self.listeners.read(folder, named(LISTENERS_PREFIX)) || services,
            services,
        ])
    }

    pub(crate) fn listeners(&self) -> impl Iterator<Item = &Listeners> + Clone {
        self.listeners.values().chain(&self.service_sockets)
    }
}

/// Tells one version of a file from another.
type Stamp = (u64, u64, i64, i64);

#[derive(Default)]
pub(crate) struct Files<T>(BTreeMap<String, (Stamp, T)>);

impl<T: DeserializeOwned + Default> Files<T> {
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> + Clone {
        self.0.values().map(|(_, value)| value)
    }

    fn read<'a>(&mut self, folder: &Folder, names: impl Iterator<Item = &'a String>) -> bool {
        let (mut before, mut has_changed) = (std::mem::take(&mut self.0), false);
        for name in names {
            let path = folder.path.join(name);
            let (mut stamp, mut value) = before.remove(name).unwrap_or_default();
            let found = fs::metadata(&path)
                .map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
            // A file that cannot be read now is tried again. A damaged one is reported once.
            if let Some(found) = found.ok().filter(|found| *found != stamp)
                && let Ok(bytes) = fs::read(&path)
            {
                stamp = found;
                match serde_json::from_slice(&bytes) {
                    Ok(parsed) => (value, has_changed) = (parsed, true),
                    Err(error) => tracing::warn!(
                        "{} is damaged, so the relay keeps its last content: {error}",
                        path.display()
                    ),
                }
            }
            self.0.insert(name.clone(), (stamp, value));
        }
        has_changed || !before.is_empty()
    }
}
