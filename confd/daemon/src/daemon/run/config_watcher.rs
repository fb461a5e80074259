//! Watches the configuration directory.
//! A burst of file events, such as an editor produces, is reported as one change.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use notify::{EventKind, RecursiveMode, Watcher};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use confd_backends::file_watch::{self, FileWatcher};

/// Time without events before the files are read. 100 ms covers an editor's write, rename and chmod, and the gaps
/// between the files of a deployment.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// A directory that changes continuously is still read at this interval.
const DEBOUNCE_MAX: Duration = Duration::from_secs(2);

/// How often the directory is looked for while it is missing, or behind a link that may be repointed. A watch of its parent,
/// usually `/etc`, would wake confd whenever any program opens a file there.
const SEARCH_POLL: Duration = Duration::from_millis(500);

pub(super) struct ConfigWatcher {
    bursts: mpsc::Receiver<()>,
    directory: PathBuf,
    /// The input of the debounce task; `None` if nothing is watched.
    changes: Option<mpsc::Sender<()>>,
    /// Has a task while the directory is missing or behind a link.
    search: JoinSet<()>,
    /// `None` if nothing is watched.
    watcher: Option<FileWatcher>,
    problem: Option<String>,
    /// A shared lock on `conf.d`, for [`is_watched`]. A lock on the directory itself would delay the event of its removal.
    lock: Option<File>,
}

/// Whether a running confd reads this directory, also from a container or as another user.
pub(crate) fn is_watched(directory: &Path) -> bool {
    let folder = File::open(directory.join("conf.d"));
    folder.is_ok_and(|folder| matches!(folder.try_lock(), Err(TryLockError::WouldBlock)))
}

impl ConfigWatcher {
    /// A watcher that never reports a change.
    pub(super) fn disabled() -> Self {
        let (_, bursts) = mpsc::channel(1);
        Self {
            bursts,
            directory: PathBuf::new(),
            changes: None,
            search: JoinSet::new(),
            watcher: None,
            problem: None,
            lock: None,
        }
    }

    /// Watches `directory` and the `settings` file, which may be elsewhere. If watching fails
    /// or falls back to polling, [`Self::problem`] returns the reason.
    pub(super) fn watch(directory: &Path, settings: Option<&Path>) -> Self {
        // Capacity 1: one pending event is enough to trigger a reload.
        let (sender, changes) = mpsc::channel(1);
        let (burst_sender, bursts) = mpsc::channel(1);
        let settings = settings.and_then(|file| std::path::absolute(file).ok());
        // Watch the file's folder, because editors replace the file. Other files in that folder are ignored.
        let settings_dir = settings
            .as_deref()
            .and_then(Path::parent)
            .filter(|folder| *folder != directory)
            .map(Path::to_owned);
        let (folder, events) = (settings_dir.clone(), sender.clone());
        let on_event = move |event: notify::Result<notify::Event>| {
            // Ignore access events, which confd's own reads cause.
            let is_relevant = |event: notify::Event| {
                let is_unrelated = |path: &PathBuf| {
                    folder.is_some()
                        && path.parent() == folder.as_deref()
                        && Some(path) != settings.as_ref()
                };
                let all_unrelated = !event.paths.is_empty() && event.paths.iter().all(is_unrelated);
                !matches!(event.kind, EventKind::Access(_)) && !all_unrelated
            };
            if event.is_ok_and(is_relevant) {
                let _ = events.try_send(());
            }
        };
        let watching = file_watch::watch(on_event, |watcher| {
            let target = watch_all(watcher, directory)?;
            if let Some(folder) = &settings_dir {
                watcher.watch(folder, RecursiveMode::NonRecursive)?;
            }
            Ok(target)
        });
        match watching {
            Ok((watcher, target, slow)) => {
                tokio::spawn(debounce(changes, burst_sender));
                if let Some(slow) = &slow {
                    tracing::warn!(hint = slow.hint, "{}", slow.message);
                }
                let mut this = Self {
                    bursts,
                    directory: directory.to_owned(),
                    changes: Some(sender),
                    search: JoinSet::new(),
                    watcher: Some(watcher),
                    lock: None,
                    problem: slow.map(|slow| format!("{} ({})", slow.message, slow.hint)),
                };
                this.search_beyond(target);
                this
            }
            Err(error) => {
                let problem = format!("cannot watch {} for changes: {error}", directory.display());
                tracing::warn!("{problem}");
                Self {
                    problem: Some(problem),
                    ..Self::disabled()
                }
            }
        }
    }

    /// Adds watches for new folders. Call this before reading the files, so that no change is missed.
    pub(super) fn refresh(&mut self) {
        let Some(watcher) = &mut self.watcher else {
            return;
        };
        match watch_all(watcher.as_mut(), &self.directory) {
            Ok(target) => self.search_beyond(target),
            Err(error) => {
                tracing::warn!(%error, "changes in {} may be missed", self.directory.display());
            }
        }
    }

    /// Ends an earlier search. A new one reports a change when the directory's path no longer leads to `target`.
    fn search_beyond(&mut self, target: Option<PathBuf>) {
        let folder = File::open(self.directory.join("conf.d")).ok();
        self.lock = folder.filter(|folder| folder.try_lock_shared().is_ok());
        self.search = JoinSet::new();
        let is_direct = target.is_some() && target == std::path::absolute(&self.directory).ok();
        if let Some(changes) = self.changes.clone().filter(|_| !is_direct) {
            let directory = self.directory.clone();
            self.search.spawn(async move {
                while directory.canonicalize().ok() == target {
                    tokio::time::sleep(SEARCH_POLL).await;
                }
                let _ = changes.try_send(());
            });
        }
    }

    /// The reason why changes are detected late or not at all.
    pub(super) fn problem(&self) -> Option<String> {
        self.problem.clone()
    }

    /// Waits for the end of a burst of changes. Safe to cancel.
    pub(super) async fn changed(&mut self) {
        if self.bursts.recv().await.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

/// Watches the directory itself, and `conf.d` and `templates` recursively. Other subfolders are skipped because some
/// setups write their output there. Returns the directory's path without links; `None` if the directory is missing.
fn watch_all(watcher: &mut dyn Watcher, directory: &Path) -> notify::Result<Option<PathBuf>> {
    let Ok(target) = directory.canonicalize() else {
        return Ok(None);
    };
    watcher.watch(directory, RecursiveMode::NonRecursive)?;
    for folder in ["conf.d", "templates"].map(|name| directory.join(name)) {
        if folder.is_dir() {
            watcher.watch(&folder, RecursiveMode::Recursive)?;
        }
    }
    Ok(Some(target))
}

/// Sends one message per burst of events. Ends when either channel closes.
async fn debounce(mut changes: mpsc::Receiver<()>, sender: mpsc::Sender<()>) {
    while changes.recv().await.is_some() {
        let end = Instant::now() + DEBOUNCE_MAX;
        while Instant::now() < end
            && matches!(
                tokio::time::timeout(DEBOUNCE, changes.recv()).await,
                Ok(Some(()))
            )
        {}
        if sender.send(()).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_directory_is_found_whenever_it_appears_and_is_then_watched() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().canonicalize().unwrap().join("etc/confd");
        let mut watcher = ConfigWatcher::watch(&directory, None);
        let mut follow = async || {
            let change = tokio::time::timeout(Duration::from_secs(30), watcher.changed());
            change.await.unwrap();
            watcher.refresh();
            watcher.search.len()
        };
        for _ in 0..2 {
            std::fs::create_dir_all(directory.join("conf.d")).unwrap();
            while follow().await > 0 {}
            std::fs::write(directory.join("conf.d/a.yaml"), "").unwrap();
            assert_eq!(follow().await, 0);
            std::fs::remove_dir_all(&directory).unwrap();
            while follow().await == 0 {}
        }
    }

    #[tokio::test]
    async fn a_link_that_is_repointed_is_followed() {
        let parent = tempfile::tempdir().unwrap();
        let path = |name: &str| parent.path().join(name);
        let point = |version: &str| {
            std::os::unix::fs::symlink(version, path("next")).unwrap();
            std::fs::rename(path("next"), path("current")).unwrap();
        };
        for folder in ["1/confd/conf.d", "2/confd/conf.d"] {
            std::fs::create_dir_all(path(folder)).unwrap();
        }
        point("1");
        let mut watcher = ConfigWatcher::watch(&path("current/confd"), None);
        let mut follow = async || {
            let change = tokio::time::timeout(Duration::from_secs(30), watcher.changed());
            change.await.unwrap();
            watcher.refresh();
        };
        for version in ["2", "1"] {
            point(version);
            follow().await;
            std::fs::write(path(version).join("confd/conf.d/a.yaml"), "").unwrap();
            follow().await;
        }
    }
}
