//! Notices when a proxy's certificates change without a key: the folder of `--proxy-certs` has changed, or a certificate
//! has begun or ended. The folder is polled, because events miss the targets of links and a folder that is replaced.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use certs::Supply;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::settings::config::Config;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A large folder is polled less often, so that polling takes at most a hundredth of the time.
const POLL_SHARE: u32 = 100;
/// The same bound in time, for a poll that was slow only because the host was busy.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Time without a change before the folder is read, for tools that write several files.
const SETTLE: Duration = Duration::from_millis(100);
/// A folder that changes continuously is still read after this many waits.
const SETTLES_MAX: usize = 20;
/// The clock may be set, or the host suspended, during a longer sleep.
const SLEEP_SECONDS_MAX: i64 = 60;

pub(super) struct CertificateWatch {
    pub(super) supply: Arc<Supply>,
    folder_changes: mpsc::Receiver<()>,
}

impl CertificateWatch {
    /// Reads the folder, if there is one, so that the first render has its certificates.
    pub(super) fn start(config: &Config) -> Self {
        let supply = supply(config);
        // Capacity 1: one pending change is enough to trigger a render.
        let (sender, folder_changes) = mpsc::channel(1);
        if let Some(path) = config.built_in.as_ref().and_then(|one| one.certificates()) {
            let mut folder = Folder {
                path: path.to_owned(),
                searched: Vec::new(),
                stamp: 0,
                supply: supply.clone(),
            };
            folder.read();
            tokio::spawn(poll(folder, sender));
        }
        Self {
            supply,
            folder_changes,
        }
    }

    /// Waits until a render may choose other certificates. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let supply = &self.supply;
        let due = async {
            while let Some(left) = supply.next_change().map(|time| time - supply.now()) {
                if left <= 0 {
                    return supply.clear_next_change();
                }
                let seconds = left.min(SLEEP_SECONDS_MAX).cast_unsigned();
                sleep(Duration::from_secs(seconds)).await;
            }
            // The agent calls again after each render.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            // A change stays in the channel until received.
            Some(()) = self.folder_changes.recv() => {}
            // Changes state only when it completes.
            () = due => {}
        }
    }
}

/// The certificates of the store and the local CA.
pub(super) fn supply(config: &Config) -> Arc<Supply> {
    let domains = config.private_domains.clone();
    Arc::new(Supply::new(config.sealing_key.clone(), domains))
}

struct Folder {
    path: PathBuf,
    /// The folders that the last read searched.
    searched: Vec<PathBuf>,
    /// Their state before that read. A new subfolder therefore causes a second one.
    stamp: u64,
    supply: Arc<Supply>,
}

impl Folder {
    fn read(&mut self) {
        self.stamp = self.stamp();
        match certs::folder::read(&self.path) {
            Ok(found) => {
                self.searched.clone_from(&found.folders);
                self.supply.set_folder(found);
            }
            Err(error) => self.supply.set_folder_fault(format!(
                "keeping the last certificates of {}: {error}",
                self.path.display()
            )),
        }
    }

    /// A hash of the names, identities and change times of all entries, with links followed.
    fn stamp(&self) -> u64 {
        let of = |path: &Path| {
            let mut hasher = DefaultHasher::new();
            let file = path.metadata().ok();
            let file = file.map(|one| (one.ino(), one.size(), one.ctime(), one.ctime_nsec()));
            (path, file).hash(&mut hasher);
            hasher.finish()
        };
        let entries = self.searched.iter().flat_map(std::fs::read_dir).flatten();
        let stamps = entries.flatten().map(|entry| of(&entry.path()));
        stamps.fold(of(&self.path), u64::wrapping_add)
    }

    /// Reads the folder if it has changed. Returns the time of the comparison, and the result.
    fn refresh(&mut self) -> (Duration, bool) {
        let started = Instant::now();
        let mut stamp = self.stamp();
        let (elapsed, has_changed) = (started.elapsed(), stamp != self.stamp);
        if has_changed {
            for _ in 0..SETTLES_MAX {
                std::thread::sleep(SETTLE);
                if std::mem::replace(&mut stamp, self.stamp()) == stamp {
                    break;
                }
            }
            self.read();
        }
        (elapsed, has_changed)
    }
}

async fn poll(mut folder: Folder, changes: mpsc::Sender<()>) {
    let mut interval = POLL_INTERVAL;
    loop {
        sleep(interval).await;
        let refreshed = tokio::task::spawn_blocking(move || (folder.refresh(), folder));
        // Fails only during shutdown.
        let Ok(((elapsed, has_changed), returned)) = refreshed.await else {
            return;
        };
        folder = returned;
        interval = (elapsed * POLL_SHARE).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX);
        if has_changed {
            // Fails if a change is pending, or the agent has ended.
            let _ = changes.try_send(());
        }
    }
}
