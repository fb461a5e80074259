//! The file backend: YAML and JSON files as keys. Nested names become paths and list positions become numbers. Later
//! files override earlier ones. Files are watched and reread when saved. The previous keys are kept if a file does not
//! parse, or if it is empty: it may be half written, the disk may be full, or the directory may not be mounted yet.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use confd_templates::render::glob::Glob;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use notify::RecursiveMode;
use serde_yaml::Value;
use store_client::mirror::KeyRange;
use syntax::yaml::{self, Scalars};
use tokio::sync::mpsc;

use super::complete::{PrefixRead, ReadResult};
use super::diff::Keys;
use super::error::Reason;
use super::follow::{Reader, SourceError, follow};
use super::{Backend, Source};
use crate::file_watch::{self, FileWatcher, POLL_INTERVAL};

/// Maximum nesting of directories and of YAML values. Anything deeper is a loop or a mistake.
const DEPTH_MAX: usize = 32;
/// The keys of a file may take this much, or [`KEYS_GROWTH_MAX`] times its length. Each path repeats the names above it.
const KEYS_BYTES_MIN: usize = 128 << 20;
const KEYS_GROWTH_MAX: usize = 32;
/// Editors save in several steps; events within this time count as one change.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Settings of the file backend.
#[derive(Debug, Clone)]
pub struct Files {
    /// Files and directories; later ones override earlier ones.
    pub paths: Vec<PathBuf>,
    /// Selects the files to read inside directories, by name.
    pub filter: Glob,
    /// Treat an empty file as having no keys instead of as incomplete.
    pub accept_partial: bool,
}

/// The result of reading all paths.
#[derive(Debug, Default)]
struct Scan {
    keys: BTreeMap<String, String>,
    /// Non-empty files and directories.
    non_empty: BTreeSet<PathBuf>,
    /// Empty files, and configured directories without files.
    empty: BTreeSet<PathBuf>,
    /// One for each file that repeats a key.
    warnings: BTreeSet<String>,
}

/// A file that cannot be read as keys.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct FileError {
    path: PathBuf,
    problem: String,
}

impl Files {
    /// Reads all keys. Fails at the first unreadable or invalid file.
    pub fn read(&self) -> Result<BTreeMap<String, String>, FileError> {
        self.scan().map(|found| found.keys)
    }

    fn scan(&self) -> Result<Scan, FileError> {
        let mut found = Scan::default();
        for path in &self.paths {
            let files = found.non_empty.len() + found.empty.len();
            self.read_path(path, 0, &mut found)?;
            let is_blank = files == found.non_empty.len() + found.empty.len();
            match is_blank {
                true => found.empty.insert(path.clone()),
                false if path.is_dir() => found.non_empty.insert(path.clone()),
                false => false,
            };
        }
        Ok(found)
    }

    fn read_path(&self, path: &Path, depth: usize, found: &mut Scan) -> Result<(), FileError> {
        let fault = |problem: String| FileError {
            path: path.to_owned(),
            problem,
        };
        let io = |error: std::io::Error| fault(error.to_string());
        if std::fs::metadata(path).map_err(io)?.is_dir() {
            let mut entries = std::fs::read_dir(path)
                .and_then(|entries| {
                    entries
                        .map(|entry| Ok(entry?.path()))
                        .collect::<std::io::Result<Vec<_>>>()
                })
                .map_err(io)?;
            entries.sort();
            for entry in entries {
                let name = entry
                    .file_name()
                    .and_then(|name| name.to_str())
                    .unwrap_or(".");
                let is_included =
                    !name.starts_with('.') && (entry.is_dir() || self.filter.matches(name));
                if is_included && depth < DEPTH_MAX {
                    self.read_path(&entry, depth + 1, found)?;
                }
            }
            return Ok(());
        }
        let text = agent::input::read_text(path).map_err(io)?;
        let value = yaml::parse(&text, &|_| Scalars::Text)
            .or_else(|repeat| {
                let value = yaml::parse_with_repeats(&text, &|_| Scalars::Text)?;
                found.warnings.insert(format!(
                    "{}: {repeat}; the last value is used",
                    path.display()
                ));
                Ok::<_, serde_yaml::Error>(value)
            })
            .map_err(|error| fault(yaml::describe(&error, &text)))?;
        match text.is_empty() {
            true => found.empty.insert(path.to_owned()),
            false => found.non_empty.insert(path.to_owned()),
        };
        let bytes_max = KEYS_BYTES_MIN.max(text.len() * KEYS_GROWTH_MAX);
        flatten(&value, bytes_max, &mut found.keys).map_err(fault)
    }
}

/// Flattens `document` into keys. As in confd, a name without a value has no key.
fn flatten(
    document: &Value,
    bytes_max: usize,
    keys: &mut BTreeMap<String, String>,
) -> Result<(), String> {
    yaml::walk(document, bytes_max, &mut |path, depth, value| {
        if depth > DEPTH_MAX {
            return Err(format!("{path} is nested deeper than {DEPTH_MAX} levels"));
        }
        if let Value::String(text) = value {
            let path = if path.is_empty() { "/" } else { path };
            keys.insert(path.to_owned(), text.clone());
        }
        Ok(())
    })
}

impl Backend for Files {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let (changes_tx, changes) = mpsc::channel(1);
        let reader = FileReader {
            // Held to keep the watch alive. Without a watcher the files are polled.
            _watcher: self.watcher(changes_tx),
            files: self.clone(),
            non_empty: BTreeSet::new(),
            warnings: BTreeSet::new(),
            changes,
        };
        follow(reader, ranges, seed)
    }
}

/// Rereads the files whenever they change.
struct FileReader {
    files: Files,
    /// The paths that were non-empty in the last complete read.
    non_empty: BTreeSet<PathBuf>,
    /// The warnings of the last read, which have been logged.
    warnings: BTreeSet<String>,
    changes: mpsc::Receiver<()>,
    _watcher: Option<FileWatcher>,
}

impl Reader for FileReader {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<PrefixRead>, SourceError>> {
        let files = self.files.clone();
        async move {
            let found = match tokio::task::spawn_blocking(move || files.scan()).await {
                Ok(Ok(found)) => found,
                Ok(Err(error)) => {
                    let mut error = SourceError::new(error.to_string());
                    if !self.non_empty.is_empty() {
                        let hint = "the last known keys stay in use until the file is fixed";
                        error.hint = Some(hint.to_owned());
                    }
                    return Err(error.with_reason(Reason::Invalid));
                }
                Err(error) => return Err(SourceError::new(error.to_string())),
            };
            for warning in found.warnings.difference(&self.warnings) {
                tracing::warn!("{warning}");
            }
            self.warnings = found.warnings;
            let keys: Keys = found
                .keys
                .into_iter()
                .map(|(key, value)| (Bytes::from(key), Bytes::from(value)))
                .collect();
            let blank = found
                .empty
                .iter()
                .find(|path| keys.is_empty() || self.non_empty.contains(*path));
            let Some(blank) = blank.filter(|_| !self.files.accept_partial) else {
                self.non_empty = found.non_empty;
                return Ok(PrefixRead::complete(keys));
            };
            let reason = SourceError::hinted(
                format!("{} is empty", blank.display()),
                "if there should be no keys, write {} into a file there or pass --accept-partial",
            );
            Ok(vec![PrefixRead {
                prefix: String::new(),
                result: ReadResult::Partial {
                    visible: keys,
                    error: reason.with_reason(Reason::Unconfirmed),
                },
            }])
        }
        .boxed()
    }

    fn wait_for_change(&mut self) -> BoxFuture<'_, Result<(), SourceError>> {
        async {
            let changed = tokio::time::timeout(POLL_INTERVAL, self.changes.recv()).await;
            if matches!(changed, Ok(Some(()))) {
                tokio::time::sleep(DEBOUNCE).await;
                while self.changes.recv().now_or_never().flatten().is_some() {}
            } else if matches!(changed, Ok(None)) {
                // There is no watcher.
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        }
        .boxed()
    }

    fn is_shared(&self) -> bool {
        false
    }

    fn endpoint(&self) -> String {
        let paths = self.files.paths.iter();
        let paths: Vec<String> = paths.map(|path| path.display().to_string()).collect();
        paths.join(",")
    }
}

impl Files {
    /// Directories are watched rather than files: editors put a new file in place of the old one.
    fn watcher(&self, changes_tx: mpsc::Sender<()>) -> Option<FileWatcher> {
        let on_event = move |event: notify::Result<notify::Event>| {
            // Ignore access events, which our own reads cause. A full channel means that a change is already pending.
            if event.is_ok_and(|event| !matches!(event.kind, notify::EventKind::Access(_))) {
                let _ = changes_tx.try_send(());
            }
        };
        let watching = file_watch::watch(on_event, |watcher| {
            for path in &self.paths {
                let (watch_path, mode) = match path.is_dir() {
                    true => (path.as_path(), RecursiveMode::Recursive),
                    false => (
                        path.parent().unwrap_or(Path::new(".")),
                        RecursiveMode::NonRecursive,
                    ),
                };
                let watch_path = if watch_path.as_os_str().is_empty() {
                    Path::new(".")
                } else {
                    watch_path
                };
                match watcher.watch(watch_path, mode) {
                    // The read reports a missing path.
                    Err(_) if !watch_path.exists() => {}
                    watched => watched?,
                }
            }
            Ok(())
        });
        match watching {
            Ok((watcher, (), slow)) => {
                if let Some(slow) = slow {
                    tracing::warn!(hint = slow.hint, "{}", slow.message);
                }
                Some(watcher)
            }
            Err(error) => {
                tracing::warn!(%error, "cannot watch the files; reading them every {POLL_INTERVAL:?}");
                None
            }
        }
    }
}

#[cfg(test)]
#[path = "file_tests.rs"]
mod tests;
