//! Saves the keys that the built-in proxy is rendered from, and uses them at the next start until the store and the
//! registrator have caught up. `decide/saved_keys.rs` chooses the keys. No other resource sees them.

use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use store_client::mirror::Snapshot;
use tokio::sync::watch;
use tokio::time::Instant;

use super::host::hostname;
use super::{Runner, sleep_until};
use crate::decide::agent::{Effect, Input};
use crate::decide::saved_keys::{Origin, SavedKeys, StandIn};
use crate::render::tree::Scope;
use crate::settings::config::Config;
use crate::system::host::boot_id;

/// File name in the state directory.
const NAME: &str = "proxy-keys.json";
/// A reachable store is read within 300 ms, so a normal start never serves saved keys.
const STORE_WAIT: Duration = Duration::from_millis(300);
/// Time for the registrator's last write to arrive through the watch.
const WATCH_WAIT: Duration = Duration::from_millis(200);
/// Twice the default TTL: a record that outlives this after a reboot is being renewed by a registrator.
const LEASE_WAIT: Duration = Duration::from_secs(60);
/// The proxy also reads muster's own keys, such as the locks of routes.
const OWN_PREFIX: &[u8] = b"/muster/";

pub(super) struct Saved {
    /// The name of the resource.
    name: &'static str,
    origin: Origin,
    /// The keys of the last run, until they are no longer needed.
    stand_in: Option<StandIn>,
    /// Until then, a start waits for the store.
    waits_until: Option<Instant>,
    /// From then on, the store's keys are used as they are.
    ends_at: Option<Instant>,
    /// See [`Config::registered`].
    registered: Option<watch::Receiver<Option<String>>>,
    writer: Writer,
}

impl Saved {
    /// Reads the file of the last run. Returns `None` without a built-in service or a state directory.
    pub(super) fn open(config: &Config) -> Option<Self> {
        let name = config.built_in.as_ref()?.name();
        let path = config.state_dir.as_ref()?.join(NAME);
        let prefix = config.defaults.prefix.clone();
        let found = read(&path).filter(|found| found.origin.prefix == prefix);
        // The registrator learns its node's name from the engine, which may be away.
        let node = found.as_ref().filter(|_| config.registered.is_some());
        let origin = Origin {
            boot: boot_id(),
            node: node.map_or_else(hostname, |found| found.origin.node.clone()),
            prefix,
        };
        let is_current = config
            .registered
            .as_ref()
            .is_some_and(|node| node.borrow().is_some());
        let found = found.filter(|_| !is_current);
        Some(Self {
            name,
            waits_until: Some(Instant::now() + STORE_WAIT),
            stand_in: found.map(|found| StandIn::new(found, &origin.boot)),
            origin,
            ends_at: None,
            registered: config.registered.clone(),
            writer: Writer::start(path)?,
        })
    }

    /// The keys to render instead of `live`, if any.
    fn keys(&mut self, live: Option<&Snapshot>) -> Option<Snapshot> {
        let stand_in = self.stand_in.as_mut()?;
        let Some(live) = live else {
            self.ends_at = None;
            return self.waits_until.is_none().then(|| stand_in.alone());
        };
        self.waits_until = None;
        let (now, registered) = (Instant::now(), self.registered.as_ref());
        let wait = match registered {
            None => Some(LEASE_WAIT),
            Some(node) => node.borrow().is_some().then_some(WATCH_WAIT),
        };
        self.ends_at = self.ends_at.or(wait.map(|wait| now + wait));
        let keys = stand_in.over(live, registered.is_some());
        let keys = keys.filter(|_| self.ends_at.is_none_or(|end| now < end));
        if keys.is_none() {
            (self.stand_in, self.ends_at) = (None, None);
        }
        keys
    }

    /// Waits until [`Self::keys`] may have another result. Cancel safe.
    async fn changed(&mut self) {
        let registered = async {
            let node = self.registered.as_mut()?;
            node.changed().await.ok()?;
            node.borrow().clone()
        };
        tokio::select! {
            // All arms only observe.
            () = sleep_until(self.waits_until) => {
                self.waits_until = None;
                if self.stand_in.is_some() {
                    tracing::warn!("the store has not been read yet: the proxy serves its saved routes");
                }
            }
            () = sleep_until(self.ends_at) => {}
            Some(node) = registered => self.origin.node = node,
        }
    }
}

/// Like [`Saved::changed`]; never completes for `None`.
pub(super) async fn changed(saved: &mut Option<Saved>) {
    match saved {
        Some(saved) => saved.changed().await,
        None => std::future::pending().await,
    }
}

impl Runner {
    fn built_in_scope(&self) -> Option<Scope> {
        let name = self.saved.as_ref()?.name;
        let mut resources = self.jobs.compiled_resources();
        let found = resources.find(|compiled| compiled.resource.name == name)?;
        Some(found.resource.scope())
    }

    /// Gives the machine the keys that stand in for `live`, the store's newest keys. Call this before the machine sees those.
    pub(super) fn update_stand_in(&mut self, live: Option<&Snapshot>) {
        if self.saved.as_ref().is_none_or(|one| one.stand_in.is_none()) {
            return;
        }
        let scope = self.built_in_scope();
        let read = live.filter(|live| scope.is_some_and(|scope| scope.is_read(live)));
        let keys = self.saved.as_mut().and_then(|saved| saved.keys(read));
        self.machine.set_stand_in(self.now(), keys, live);
    }

    pub(super) fn saved_changed(&mut self, effects: &mut Vec<Effect>) {
        let live = self.machine.snapshot().cloned();
        self.update_stand_in(live.as_ref());
        if let (Some(live), Some(saved)) = (&live, &self.saved) {
            // The node's name may have changed.
            self.save_keys(saved.name, live);
        }
        self.step(Input::Tick, effects);
    }

    /// Saves the keys that resource `name` is rendered from, if it is the built-in one and they are the store's own.
    pub(super) fn save_keys(&self, name: &str, keys: &Snapshot) {
        if let Some(saved) = &self.saved
            && saved.name == name
            && saved.stand_in.is_none()
            && let Some(scope) = self.built_in_scope().filter(|scope| scope.is_read(keys))
        {
            saved
                .writer
                .send((saved.origin.clone(), scope, keys.clone()));
        }
    }
}

fn read(path: &Path) -> Option<SavedKeys> {
    let found = std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    if let Err(error) = &found
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "ignoring the proxy's saved routes");
    }
    found.ok()
}

type Version = (Origin, Scope, Snapshot);

/// A thread that writes the newest version, so that no pass waits for the disk. Dropping it waits for the last write.
struct Writer(Option<(mpsc::Sender<Version>, JoinHandle<()>)>);

impl Writer {
    fn start(path: PathBuf) -> Option<Self> {
        // Holds at most one version for each pass during one write.
        let (sender, versions) = mpsc::channel::<Version>();
        let work = move || {
            let mut has_failed = false;
            while let Ok(next) = versions.recv() {
                let (origin, scope, keys) = versions.try_iter().last().unwrap_or(next);
                let is_wanted =
                    |key: &[u8]| scope.path(key).is_some() || key.starts_with(OWN_PREFIX);
                let written = write(&path, &SavedKeys::new(origin, &keys, is_wanted));
                if let (Err(error), false) = (&written, has_failed) {
                    tracing::warn!(path = %path.display(), %error, "cannot save the proxy's routes for a start without the store");
                }
                has_failed = written.is_err();
                if has_failed {
                    // An outdated copy could undo a protection. If this fails too, the folder takes no change.
                    let _ = std::fs::remove_file(&path);
                }
            }
        };
        let thread = std::thread::Builder::new().name("saved keys".to_owned());
        Some(Self(Some((sender, thread.spawn(work).ok()?))))
    }

    fn send(&self, version: Version) {
        if let Some((sender, _)) = &self.0 {
            // Fails only if the thread has panicked.
            let _ = sender.send(version);
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            // Fails only if the thread has panicked.
            let _ = thread.join();
        }
    }
}

/// Replaces the file, so that it survives a power cut. Only its owner may read it, because records hold password hashes.
fn write(path: &Path, keys: &SavedKeys) -> io::Result<()> {
    let staged = path.with_extension("json.new");
    // If this fails, creating the file fails too.
    let _ = std::fs::remove_file(&staged);
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(&staged)?;
    file.write_all(&serde_json::to_vec(keys)?)?;
    file.sync_all()?;
    std::fs::rename(&staged, path)
}
