//! Keeps a copy of the registry on disk, so that a server can start without the store. `copy.rs` has the format.
//! The file's modification time is the last time at which the copy was known to be current.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use agent::atomic_file;
use catalog::instance::{LABEL_BYTES_MAX, label};
use catalog::unconfirmed::Boots;
use parking_lot::Mutex;
use store_client::mirror::Snapshot;

use crate::config::Config;
use crate::copy::{Origin, SavedCopy};
use crate::freshness::Freshness;

/// 1 s between two saves, and 1 ms more per key, so that a busy registry writes about 1 MB per second at most.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_INTERVAL_PER_KEY: Duration = Duration::from_millis(1);
/// 10 s between two updates of an unchanged file's time. After a crash, the copy seems at most that much older.
const TOUCH_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct CopyFile {
    path: PathBuf,
    origin: Origin,
    /// The keys that are not saved yet: the registrations, and the others.
    unsaved: Mutex<Option<[Snapshot; 4]>>,
    /// Locked during a save.
    written: Mutex<Written>,
}

#[derive(Debug, Default)]
struct Written {
    /// The time that this process last gave the file; `None` unless the file has the latest keys.
    current_at: Option<SystemTime>,
    /// Whether the last save failed, so that a series of failures is logged once.
    has_failed: bool,
}

impl CopyFile {
    /// The file is named after the listen addresses, which no two servers share.
    pub(crate) fn new(config: &Config) -> Option<Self> {
        let listen: Vec<String> = config.listen.iter().map(ToString::to_string).collect();
        let name = label(&format!("copy {}", listen.join(" ")), LABEL_BYTES_MAX);
        let endpoints = config.store.endpoints.iter();
        Some(Self {
            path: config.state_dir.as_ref()?.join(name),
            origin: Origin {
                endpoints: endpoints.map(ToString::to_string).collect(),
                prefix: config.settings.prefix.trim_end_matches('/').to_owned(),
                boots: Boots::default(),
            },
            unsaved: Mutex::default(),
            written: Mutex::default(),
        })
    }

    /// Returns the saved copy and its age. If the copy is unusable, logs the reason and returns `None`.
    pub(crate) fn load(&self, config: &Config) -> Option<(SavedCopy, Duration)> {
        let path = self.path.display();
        let ignore = |reason: &dyn std::fmt::Display| {
            tracing::warn!(
                "ignoring the saved copy {path}: {reason}; names resolve once the store has been read"
            );
        };
        let read =
            || io::Result::Ok((fs::metadata(&self.path)?.modified()?, fs::read(&self.path)?));
        let (current_at, bytes) = match read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            found => found.inspect_err(|error| ignore(error)).ok()?,
        };
        // If the clock was set back, the copy is of unknown age. The difference is the best estimate.
        let age = current_at
            .elapsed()
            .unwrap_or_else(|ahead| ahead.duration());
        let copy = SavedCopy::decode(&bytes, &self.origin, age, config.stale_max);
        let copy = copy.inspect_err(|reason| ignore(reason)).ok()?;
        Some((copy, age))
    }

    /// Sets the boot ids that are saved with the keys.
    pub(crate) fn with_boots(mut self, boots: Boots) -> Self {
        self.origin.boots = boots;
        self
    }

    /// Sets the keys for the next save.
    pub(crate) fn update(&self, snapshots: [Snapshot; 4]) {
        *self.unsaved.lock() = Some(snapshots);
    }

    /// Writes changed keys, or else advances the file's time. Blocks. Returns the pause before the next call.
    pub(crate) fn save(&self, freshness: &Freshness, is_last: bool) -> Duration {
        let mut written = self.written.lock();
        let age = freshness.age().unwrap_or_default();
        let current_at = SystemTime::now() - age;
        let unsaved = self.unsaved.lock().take();
        let is_due = |before: SystemTime| {
            let passed = current_at.duration_since(before);
            is_last || passed.unwrap_or_else(|back| back.duration()) >= TOUCH_INTERVAL
        };
        let result = match &unsaved {
            Some(snapshots) => self.write(snapshots, current_at),
            None if written.current_at.is_some_and(is_due) => {
                File::open(&self.path).and_then(|file| file.set_modified(current_at))
            }
            None => return SAVE_INTERVAL,
        };
        let keys: usize = unsaved.iter().flatten().map(Snapshot::len).sum();
        if let Err(error) = &result {
            if !written.has_failed {
                tracing::warn!(
                    "cannot save a copy of the registry in {}: {error}; a start without the store would lack current names. \
                     Choose another folder with --state-dir, or set it to off",
                    self.path.display()
                );
            }
            let mut newer = self.unsaved.lock();
            *newer = newer.take().or(unsaved);
        }
        *written = Written {
            current_at: result.is_ok().then_some(current_at),
            has_failed: result.is_err(),
        };
        SAVE_INTERVAL + SAVE_INTERVAL_PER_KEY * u32::try_from(keys).unwrap_or(u32::MAX)
    }

    fn write(&self, snapshots: &[Snapshot; 4], current_at: SystemTime) -> io::Result<()> {
        // The table ignores keys and values that are not text.
        let text = |bytes: &[u8]| str::from_utf8(bytes).ok().map(str::to_owned);
        let entries = snapshots.iter().flat_map(Snapshot::iter);
        let copy = SavedCopy {
            origin: self.origin.clone(),
            revision: snapshots[0].revision(),
            keys: entries
                .filter_map(|(key, state)| text(key).zip(text(&state.value)))
                .collect(),
        };
        self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let staged = atomic_file::stage(&self.path, atomic_file::PRIVATE, &copy.encode())?;
        staged.as_file().set_modified(current_at)?;
        atomic_file::commit(staged, &self.path)
    }
}
