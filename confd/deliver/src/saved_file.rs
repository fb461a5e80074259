//! A private file of the state folder that holds keys. A thread writes its newest version, so that no pass waits for the
//! disk. A file that is damaged or cannot be written costs only its content.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::de::DeserializeOwned;

/// After a write, the thread rests four times as long, so that steady changes cost at most a fifth of a core.
const REST_FACTOR: u32 = 4;
/// A crash loses the changes of this long at most, besides the running write.
const REST_MAX: Duration = Duration::from_millis(500);

enum Version {
    Content(Box<dyn FnOnce() -> serde_json::Result<Vec<u8>> + Send>),
    Deleted,
}

/// Dropping it waits for the last write.
pub struct SavedFile {
    path: PathBuf,
    newest: Arc<Mutex<Option<Version>>>,
    thread: Option<(mpsc::SyncSender<()>, JoinHandle<()>)>,
}

impl SavedFile {
    /// Returns `None` if no thread can be started.
    pub fn open(path: PathBuf) -> Option<Self> {
        // Capacity 1: one signal is enough to have the newest version written.
        let (sender, signals) = mpsc::sync_channel(1);
        let newest = Arc::new(Mutex::new(None));
        let (shared, written_path) = (newest.clone(), path.clone());
        let work = move || {
            let take = |()| shared.lock().take();
            write_all(&written_path, signals.iter().filter_map(take));
        };
        let thread = std::thread::Builder::new().name("saved keys".to_owned());
        Some(Self {
            path,
            newest,
            thread: Some((sender, thread.spawn(work).ok()?)),
        })
    }

    /// The content that the last run left. Warns about a damaged file.
    pub fn read<T: DeserializeOwned>(&self) -> Option<T> {
        let found = std::fs::read(&self.path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        if let Err(error) = &found
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), %error, "ignoring the saved keys");
        }
        found.ok()
    }

    /// Replaces the file. `encode` runs on the thread, unless a newer version overtakes it.
    pub fn save(&self, encode: impl FnOnce() -> serde_json::Result<Vec<u8>> + Send + 'static) {
        self.send(Version::Content(Box::new(encode)));
    }

    pub fn delete(&self) {
        self.send(Version::Deleted);
    }

    fn send(&self, version: Version) {
        *self.newest.lock() = Some(version);
        if let Some((sender, _)) = &self.thread {
            // Fails if a signal is pending.
            let _ = sender.try_send(());
        }
    }
}

impl Drop for SavedFile {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.thread.take() {
            drop(sender);
            thread.thread().unpark();
            // Fails only if the thread has panicked.
            let _ = thread.join();
        }
    }
}

fn write_all(path: &Path, versions: impl Iterator<Item = Version>) {
    let mut has_failed = false;
    for version in versions {
        let started = Instant::now();
        if let Version::Content(encode) = version {
            let written = encode()
                .map_err(io::Error::from)
                .and_then(|json| agent::atomic_file::replace(path, &json));
            if let (Err(error), false) = (&written, has_failed) {
                tracing::warn!(path = %path.display(), %error, "cannot save the keys for the next start");
            }
            has_failed = written.is_err();
            if !has_failed {
                std::thread::park_timeout((started.elapsed() * REST_FACTOR).min(REST_MAX));
                continue;
            }
        }
        // An outdated copy could undo a protection. If this fails too, the folder takes no change.
        let _ = std::fs::remove_file(path);
    }
}
