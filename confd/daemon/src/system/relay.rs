//! Hands each resource's listeners to the relay of this host, and learns on which addresses it cannot listen.
//! `catalog::relay` describes the files. A relay that is away reads them when it starts, so nothing here depends on one.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent::atomic_file;
use catalog::fleet::KEY_FILE;
use catalog::relay::{self, Address, Listeners, State};
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{Access, access};

use confd_templates::render::relayed::Unbound;

/// A relay binds a thousand addresses in milliseconds. One that is stuck must not hold up the host's other changes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Far above the state of a relay that cannot bind any of 10,000 addresses.
const ANSWER_BYTES_MAX: u64 = 16 << 20;

/// The relay as one confd sees it.
#[derive(Debug)]
pub(crate) struct Relay {
    /// The data folder of `muster up`.
    data: PathBuf,
    /// The name of this confd in the names of its files.
    agent: String,
    /// By the name of the file.
    tables: Mutex<BTreeMap<String, Table>>,
    /// `None` until the relay has been asked. Locked while it is asked, so that an older answer never replaces a newer.
    answer: Mutex<Option<Answer>>,
}

#[derive(Debug, Default)]
struct Answer {
    unbound: Arc<Unbound>,
    /// The relay did not answer the last request, so `unbound` is older.
    is_outdated: bool,
}

/// The listeners of one resource.
#[derive(Debug, Default)]
struct Table {
    /// `None` for a file of an earlier run, until a resource claims it.
    resource: Option<String>,
    /// Those of the last render.
    wanted: Arc<Listeners>,
    /// Those of the last render that was applied.
    applied: Arc<Listeners>,
    /// The last pass has failed, so the service may still use `applied`. Otherwise the relay's own delay covers the pass.
    is_failing: bool,
    /// The content of the file; `None` if the last write has failed.
    written: Option<Arc<Listeners>>,
}

impl Relay {
    pub(crate) fn new(data: PathBuf, agent: String) -> Self {
        Self {
            data,
            agent,
            tables: Mutex::default(),
            answer: Mutex::default(),
        }
    }

    fn folder(&self) -> PathBuf {
        self.data.join(relay::FOLDER)
    }

    fn tables(&self) -> MutexGuard<'_, BTreeMap<String, Table>> {
        self.tables.lock()
    }

    /// Asks the hosts without a proxy to register their unpublished ports. Returns whether that is new.
    pub(crate) fn ask_for_ports(&self) -> bool {
        let mut builder = fs::DirBuilder::new();
        // `problem` names the cause of a failure.
        let _ = builder.mode(0o700).create(self.folder());
        fs::File::create_new(self.folder().join(relay::TEMPLATE_FILE)).is_ok()
    }

    /// Takes over the files of this confd's last run.
    pub(crate) fn adopt_files(&self) {
        let prefix = relay::listeners_of(&self.agent);
        for entry in fs::read_dir(self.folder()).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(&prefix) {
                let bytes = fs::read(entry.path()).unwrap_or_default();
                let written = serde_json::from_slice(&bytes).ok().map(Arc::new);
                let found: Arc<Listeners> = written.clone().unwrap_or_default();
                let table = Table {
                    wanted: found.clone(),
                    applied: found,
                    written,
                    ..Table::default()
                };
                self.tables().insert(name, table);
            }
        }
    }

    /// Why this process cannot derive addresses or have them opened.
    pub(crate) fn problem(&self) -> Option<String> {
        let (key, folder) = (self.data.join(KEY_FILE), self.folder());
        let unreadable = access(&key, Access::READ_OK).err().map(|one| (key, one));
        // The folder is created with the first file.
        let unwritable = || match access(&folder, Access::WRITE_OK) {
            Ok(()) | Err(rustix::io::Errno::NOENT) => None,
            Err(error) => Some((folder, error)),
        };
        let (path, error) = unreadable.or_else(unwritable)?;
        Some(format!(
            "cannot use {}: {error}; run confd as the user of `muster up`, and name that one's folder with --data-dir",
            path.display()
        ))
    }

    /// Sets the listeners of a resource's new render. Returns whether its file has changed, so that [`Self::sync`] is due.
    pub(crate) fn offer(&self, resource: &str, wanted: Listeners) -> io::Result<bool> {
        let mut tables = self.tables();
        if wanted.listeners.is_empty() && tables.is_empty() {
            return Ok(false);
        }
        let name = relay::listeners_file(&self.agent, resource);
        if wanted.listeners.is_empty() && !tables.contains_key(&name) {
            return Ok(false);
        }
        let table = tables.entry(name.clone()).or_default();
        table.resource = Some(resource.to_owned());
        table.wanted = Arc::new(wanted);
        self.write(&name, table)
    }

    /// Keeps the listeners of the last good file for as long as newer files fail.
    pub(crate) fn pass_ended(&self, resource: &str, is_applied: bool) {
        let mut tables = self.tables();
        if tables.is_empty() {
            return;
        }
        let name = relay::listeners_file(&self.agent, resource);
        let Some(table) = tables.get_mut(&name) else {
            return;
        };
        if is_applied {
            table.applied = table.wanted.clone();
        }
        if std::mem::replace(&mut table.is_failing, !is_applied) == is_applied {
            // `refresh` repeats a failed write.
            let _ = self.write(&name, table);
        }
    }

    /// Removes the files of the resources that are gone. `is_complete` says that all resources are known by now.
    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool, is_complete: bool) {
        self.tables().retain(|name, table| {
            table.resource.as_deref().map_or(!is_complete, &exists) || self.remove(name).is_err()
        });
    }

    /// Gives the files of the last run to the resources that exist, so that [`Self::retain`] keeps them.
    pub(crate) fn claim<'a>(&self, resources: impl Iterator<Item = &'a str>) {
        let mut tables = self.tables();
        if tables.values().all(|table| table.resource.is_some()) {
            return;
        }
        for resource in resources {
            if let Some(table) = tables.get_mut(&relay::listeners_file(&self.agent, resource)) {
                table.resource = Some(resource.to_owned());
            }
        }
    }

    /// Whether this confd has listeners.
    pub(crate) fn is_used(&self) -> bool {
        !self.tables().is_empty()
    }

    /// Repeats failed writes, and asks the relay again if its answer may have changed. Another program can take only a
    /// loopback address.
    pub(crate) fn refresh(&self) {
        let mut is_due = false;
        for (name, table) in self.tables().iter_mut() {
            is_due |= table.written.is_none() && self.write(name, table).is_ok();
            let first = table.wanted.listeners.first();
            is_due |= first.is_some_and(|one| matches!(one.address, Address::Tcp(_)));
        }
        let answer = self.answer.lock();
        let is_settled = |one: &Answer| !one.is_outdated && one.unbound.is_empty();
        is_due |= !answer.as_ref().is_some_and(is_settled);
        drop(answer);
        if is_due {
            self.sync();
        }
    }

    /// Has the relay read its table, and waits until it listens. Returns the addresses on which it cannot.
    pub(crate) fn sync(&self) -> Arc<Unbound> {
        let mut answer = self.answer.lock();
        let answer = answer.get_or_insert_default();
        let state = ask(&self.folder());
        answer.is_outdated = state.is_err();
        match state {
            Ok(state) => answer.unbound = Arc::new(state.unbound.into_iter().collect()),
            Err(error) => tracing::debug!(%error, "the relay does not answer"),
        }
        answer.unbound.clone()
    }

    /// The last answer. The first call asks the relay.
    pub(crate) fn unbound(&self) -> Arc<Unbound> {
        let answer = self.answer.lock();
        let known = answer.as_ref().map(|one| one.unbound.clone());
        drop(answer);
        known.unwrap_or_else(|| self.sync())
    }

    /// Returns whether the file has changed.
    fn write(&self, name: &str, table: &mut Table) -> io::Result<bool> {
        let mut content = table.wanted.clone();
        if table.is_failing {
            let all = table.applied.listeners.iter().chain(&content.listeners);
            let all = BTreeMap::from_iter(all.map(|one| (&one.address, one)));
            let listeners = all.into_values().cloned().collect();
            Arc::make_mut(&mut content).listeners = listeners;
        }
        if table.written.as_ref() == Some(&content) {
            return Ok(false);
        }
        table.written = None;
        if content.listeners.is_empty() {
            self.remove(name)?;
        } else {
            let folder = self.folder();
            let mut builder = fs::DirBuilder::new();
            builder.recursive(true).mode(0o700).create(&folder)?;
            let (path, json) = (folder.join(name), serde_json::to_vec(&*content)?);
            let staged = atomic_file::stage(&path, atomic_file::PUBLIC, &json)?;
            // The relay may run as another user than root's confd, whatever the umask. The folder keeps all others out.
            fs::set_permissions(&staged, fs::Permissions::from_mode(atomic_file::PUBLIC))?;
            staged.persist(path)?;
        }
        table.written = Some(content);
        Ok(true)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.folder().join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

fn ask(folder: &Path) -> io::Result<State> {
    // This path fits into a socket's address however long the folder's is.
    let folder = fs::File::open(folder)?;
    let socket = format!(
        "/proc/self/fd/{}/{}",
        folder.as_raw_fd(),
        relay::CONTROL_SOCKET
    );
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    stream.write_all(&[relay::SYNC])?;
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer)?;
    Ok(serde_json::from_slice(&answer)?)
}

#[cfg(test)]
mod tests {
    use catalog::relay::{Listener, Target};

    use super::*;

    fn table(ports: &[u16]) -> Listeners {
        let listener = |port: &u16| Listener {
            address: Address::Tcp(([127, 0, 0, 1], *port).into()),
            destination: Target {
                host: "there".to_owned(),
                instance: port.to_string(),
            }
            .into(),
            group: None,
            has_alternative: false,
        };
        Listeners {
            listeners: ports.iter().map(listener).collect(),
            ..Listeners::default()
        }
    }

    /// The ports in all files.
    fn listed(data: &Path) -> String {
        let files = fs::read_dir(data.join(relay::FOLDER)).unwrap();
        let read = |path| serde_json::from_slice::<Listeners>(&fs::read(path).unwrap()).unwrap();
        let all = files.flat_map(|file| read(file.unwrap().path()).listeners);
        let mut ports = Vec::from_iter(all.map(|one| one.target().unwrap().instance.clone()));
        ports.sort();
        ports.join(" ")
    }

    #[test]
    fn the_listeners_of_the_last_good_file_stay_while_newer_files_fail() {
        let home = tempfile::tempdir().unwrap();
        let start = || {
            let relay = Relay::new(home.path().to_owned(), "a".to_owned());
            relay.adopt_files();
            relay
        };
        let mut relay = start();
        assert!(relay.offer("web", table(&[1, 2])).unwrap());
        assert!(!relay.offer("web", table(&[1, 2])).unwrap());
        for (restarts, ports, is_applied, expected) in [
            (false, &[1, 2][..], true, "1 2"),
            (false, &[3], false, "1 2 3"),
            (false, &[], false, "1 2"),
            (true, &[4], false, "1 2 4"),
            (false, &[4], true, "4"),
            (true, &[], true, ""),
        ] {
            if restarts {
                relay = start();
            }
            relay.offer("web", table(ports)).unwrap();
            relay.pass_ended("web", is_applied);
            assert_eq!(listed(home.path()), expected);
        }
    }

    #[test]
    fn only_this_confd_s_files_of_resources_that_are_gone_are_removed() {
        let home = tempfile::tempdir().unwrap();
        let open = |agent: &str| Relay::new(home.path().to_owned(), agent.to_owned());
        for (agent, resource, port) in [("a", "stays", 1), ("a", "gone", 2), ("b", "gone", 3)] {
            open(agent).offer(resource, table(&[port])).unwrap();
        }
        let relay = open("a");
        relay.adopt_files();
        relay.claim(["stays"].into_iter());
        for (is_complete, expected) in [(false, "1 2 3"), (true, "1 3")] {
            relay.retain(|name| name == "stays", is_complete);
            assert_eq!(listed(home.path()), expected);
        }
    }
}
