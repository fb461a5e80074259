//! Polls a folder of the operator's for changes. Events would miss the targets of links, and a folder that is replaced or
//! appears later.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A large folder is polled less often, so that polling takes at most a hundredth of the time.
const POLL_SHARE: u32 = 100;
/// The same bound in time, for a poll that was slow only because the host was busy.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Time without a change before the folder is read, for tools that write several files.
const SETTLE: Duration = Duration::from_millis(100);
/// A folder that changes continuously is still read after this many waits.
const SETTLES_MAX: usize = 20;

/// A hash of the names, identities and change times of `top` and of the entries of `folders`, with links followed.
pub(super) fn stamp(top: &Path, folders: &[PathBuf]) -> u64 {
    let of = |path: &Path| {
        let mut hasher = DefaultHasher::new();
        let file = path.metadata().ok();
        let file = file.map(|one| (one.ino(), one.size(), one.ctime(), one.ctime_nsec()));
        (path, file).hash(&mut hasher);
        hasher.finish()
    };
    let entries = folders.iter().flat_map(std::fs::read_dir).flatten();
    let stamps = entries.flatten().map(|entry| of(&entry.path()));
    stamps.fold(of(top), u64::wrapping_add)
}

/// Waits until the [`stamp`] is no longer `known`, and has settled.
pub(super) async fn changed(top: &Path, folders: &[PathBuf], known: u64) {
    let after = async |delay| {
        sleep(delay).await;
        let (top, folders, started) = (top.to_owned(), folders.to_vec(), Instant::now());
        let found = tokio::task::spawn_blocking(move || (stamp(&top, &folders), started.elapsed()));
        // Fails only during shutdown.
        found.await.unwrap_or((known, Duration::ZERO))
    };
    let (mut last, mut elapsed) = (known, Duration::ZERO);
    while last == known {
        (last, elapsed) =
            after((elapsed * POLL_SHARE).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX)).await;
    }
    for _ in 0..SETTLES_MAX {
        if std::mem::replace(&mut last, after(SETTLE).await.0) == last {
            break;
        }
    }
}
