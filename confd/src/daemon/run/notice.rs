//! Notices that files of the configuration directory changed, and joins the bursts in which editors write them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use notify::{EventKind, RecursiveMode, Watcher};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::system::file_watch::{self, FileWatcher};

/// Time without a further change before files are read. 100 ms: an editor writes, moves and sets attributes in one go, a
/// deployment copies many files.
const SETTLE: Duration = Duration::from_millis(100);

/// A directory that never comes to rest is read this often all the same.
const SETTLE_MAX: Duration = Duration::from_secs(2);

/// Changes below a directory.
pub(super) struct Notice {
    bursts: mpsc::Receiver<()>,
    directory: PathBuf,
    /// The folder in which the directory, or one above it, is still to appear.
    waits_in: Option<PathBuf>,
    /// Ends the joining task by closing its channel; `None` if nothing is watched.
    watcher: Option<FileWatcher>,
    problem: Option<String>,
}

impl Notice {
    /// Never notices anything.
    pub(super) fn none() -> Self {
        let (_, bursts) = mpsc::channel(1);
        Self {
            bursts,
            directory: PathBuf::new(),
            waits_in: None,
            watcher: None,
            problem: None,
        }
    }

    /// Watches a configuration directory. If that cannot be done, or only by looking now and then, there is a problem to show.
    /// `settings` is a configuration file that may stand elsewhere.
    /// What changes below `more` is noticed as well.
    pub(super) fn watch(directory: &Path, settings: Option<&Path>, more: Option<&Path>) -> Self {
        // One notice that was not taken yet says all: look again.
        let (tell, changes) = mpsc::channel(1);
        let (tell_burst, bursts) = mpsc::channel(1);
        let settings = settings.and_then(|file| std::path::absolute(file).ok());
        // Its folder, since editors put another file in its place; what else changes there is nobody's business.
        let aside = settings
            .as_deref()
            .and_then(Path::parent)
            .filter(|folder| *folder != directory)
            .map(Path::to_owned);
        let folder = aside.clone();
        let told = move |event: notify::Result<notify::Event>| {
            // Reading files is what we do ourselves.
            let matters = |event: notify::Event| {
                let elsewhere = |path: &PathBuf| {
                    folder.is_some()
                        && path.parent() == folder.as_deref()
                        && Some(path) != settings.as_ref()
                };
                let is_elsewhere = !event.paths.is_empty() && event.paths.iter().all(elsewhere);
                !matches!(event.kind, EventKind::Access(_)) && !is_elsewhere
            };
            if event.is_ok_and(matters) {
                let _ = tell.try_send(());
            }
        };
        let watching = file_watch::watch(told, |watcher| {
            let waits_in = watch_all(watcher, directory)?;
            if let Some(folder) = &aside {
                watcher.watch(folder, RecursiveMode::NonRecursive)?;
            }
            if let Some(folder) = more {
                watcher.watch(folder, RecursiveMode::Recursive)?;
            }
            Ok(waits_in.filter(|folder| Some(folder) != aside.as_ref()))
        });
        match watching {
            Ok((watcher, waits_in, slow)) => {
                tokio::spawn(join(changes, tell_burst));
                if let Some(slow) = &slow {
                    tracing::warn!(hint = slow.hint, "{}", slow.message);
                }
                Self {
                    bursts,
                    directory: directory.to_owned(),
                    waits_in,
                    watcher: Some(watcher),
                    problem: slow.map(|slow| format!("{} ({})", slow.message, slow.hint)),
                }
            }
            Err(error) => {
                let problem = format!(
                    "changes of {} are not noticed: {error}",
                    directory.display()
                );
                tracing::warn!("{problem}");
                Self {
                    problem: Some(problem),
                    ..Self::none()
                }
            }
        }
    }

    /// Watches also what has been created since; before the files are read, so that no change falls between.
    pub(super) fn refresh(&mut self) {
        let Some(watcher) = &mut self.watcher else {
            return;
        };
        match watch_all(watcher.as_mut(), &self.directory) {
            // What else changes there is nobody's business.
            Ok(waits_in) if waits_in != self.waits_in => {
                if let Some(folder) = std::mem::replace(&mut self.waits_in, waits_in) {
                    // Fails only if it is gone.
                    let _ = watcher.unwatch(&folder);
                }
            }
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%error, "changes of {} may not be noticed", self.directory.display());
            }
        }
    }

    /// Why changes are noticed late or not at all.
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

/// The directory itself for its two folders to appear, these with all that is below. Not everything below the directory:
/// some set-ups have their output there, and every file written would be noticed. While there is no such directory, the
/// nearest folder above it is watched, and returned.
fn watch_all(watcher: &mut dyn Watcher, directory: &Path) -> notify::Result<Option<PathBuf>> {
    if !directory.exists() {
        let absolute = std::path::absolute(directory)?;
        let above = absolute.ancestors().find(|folder| folder.is_dir());
        let above = above.unwrap_or(Path::new("/"));
        watcher.watch(above, RecursiveMode::NonRecursive)?;
        return Ok(Some(above.to_owned()));
    }
    watcher.watch(directory, RecursiveMode::NonRecursive)?;
    for folder in ["conf.d", "templates"].map(|name| directory.join(name)) {
        if folder.is_dir() {
            watcher.watch(&folder, RecursiveMode::Recursive)?;
        }
    }
    Ok(None)
}

/// Turns bursts of notices into one each; ends with the watcher or the agent.
async fn join(mut changes: mpsc::Receiver<()>, tell: mpsc::Sender<()>) {
    while changes.recv().await.is_some() {
        let end = Instant::now() + SETTLE_MAX;
        while Instant::now() < end
            && matches!(
                tokio::time::timeout(SETTLE, changes.recv()).await,
                Ok(Some(()))
            )
        {}
        if tell.send(()).await.is_err() {
            return;
        }
    }
}
