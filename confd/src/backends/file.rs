//! YAML and JSON files as keys: nested names become paths, positions in lists become numbers. Several files and
//! directories lie on top of each other, the later over the earlier. Watched: a saved file is read at once, and one that
//! does not parse leaves the keys as they were. So does an empty one: it may be half written, its disk full, or its directory
//! not mounted yet.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use notify::RecursiveMode;
use serde_yaml::Value;
use store_client::mirror::KeyRange;
use tokio::sync::mpsc;

use super::complete::{Answer, Part};
use super::diff::Keys;
use super::follow::{Reader, Trouble, follow};
use super::trouble::Reason;
use super::{Backend, Source, written};
use crate::render::glob::Glob;
use crate::system::file_watch::{self, FileWatcher, LOOK_AGAIN};

/// Levels of directories and of nested names; what lies deeper is a loop or a mistake.
const DEPTH_MAX: usize = 32;
/// Editors write in several steps; what they do within this time is one change.
const SETTLE: Duration = Duration::from_millis(20);

/// Files and directories of YAML.
#[derive(Debug, Clone)]
pub struct Files {
    /// The files, and directories of them, in order.
    pub paths: Vec<PathBuf>,
    /// Names of files in directories that are read; all others are left out.
    pub filter: Glob,
    /// Whether files without anything in them mean that there are no keys.
    pub accept_partial: bool,
}

/// What was read, and where something was.
#[derive(Debug, Default)]
struct Found {
    keys: BTreeMap<String, String>,
    /// Files with text, and directories with files.
    full: BTreeSet<PathBuf>,
    /// Files without a single byte, and named directories without a file.
    blank: BTreeSet<PathBuf>,
}

/// A file that cannot be read as keys.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct FileFault {
    path: PathBuf,
    problem: String,
}

impl Files {
    /// All keys and values.
    ///
    /// # Errors
    /// The first file that cannot be read.
    pub fn read(&self) -> Result<BTreeMap<String, String>, FileFault> {
        self.find().map(|found| found.keys)
    }

    fn find(&self) -> Result<Found, FileFault> {
        let mut found = Found::default();
        for path in &self.paths {
            let files = found.full.len() + found.blank.len();
            self.read_path(path, 0, &mut found)?;
            let is_blank = files == found.full.len() + found.blank.len();
            match is_blank {
                true => found.blank.insert(path.clone()),
                false if path.is_dir() => found.full.insert(path.clone()),
                false => false,
            };
        }
        Ok(found)
    }

    fn read_path(&self, path: &Path, depth: usize, found: &mut Found) -> Result<(), FileFault> {
        let fault = |problem: String| FileFault {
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
                let shown = !name.starts_with('.') && (entry.is_dir() || self.filter.matches(name));
                if shown && depth < DEPTH_MAX {
                    self.read_path(&entry, depth + 1, found)?;
                }
            }
            return Ok(());
        }
        let text = std::fs::read(path).map_err(io)?;
        let text = textfile::decode(text).map_err(|why| fault(why.to_string()))?;
        let value = written::parse(&text).map_err(|error| {
            let line = error.location().map_or(usize::MAX, |at| at.line());
            match textfile::lookalike(&text, line) {
                Some(hint) => fault(format!("{error}; {hint}")),
                None => fault(error.to_string()),
            }
        })?;
        match text.is_empty() {
            true => found.blank.insert(path.to_owned()),
            false => found.full.insert(path.to_owned()),
        };
        plant("", &value, 0, &mut found.keys).map_err(fault)
    }
}

/// Adds what is below a path.
fn plant(
    path: &str,
    value: &Value,
    depth: usize,
    keys: &mut BTreeMap<String, String>,
) -> Result<(), String> {
    if depth > DEPTH_MAX {
        return Err(format!("{path} is nested deeper than {DEPTH_MAX} levels"));
    }
    let mut leaf = |text: String| {
        let path = if path.is_empty() { "/" } else { path };
        keys.insert(path.to_owned(), text);
    };
    match value {
        // As in confd: a name without a value has no key.
        Value::Null => {}
        Value::Bool(flag) => leaf(flag.to_string()),
        // As Go writes it: 1e3 is 1000.
        Value::Number(number) => leaf(match number.as_f64().filter(|_| number.is_f64()) {
            Some(number) => number.to_string(),
            None => number.to_string(),
        }),
        Value::String(text) => leaf(text.clone()),
        Value::Sequence(list) => {
            for (index, value) in list.iter().enumerate() {
                plant(&format!("{path}/{index}"), value, depth + 1, keys)?;
            }
        }
        Value::Mapping(map) => {
            for (name, value) in map {
                let name = match name {
                    Value::String(name) => name.clone(),
                    Value::Number(number) => number.to_string(),
                    Value::Bool(flag) => flag.to_string(),
                    _ => return Err(format!("below {path:?} stands a name that is no text")),
                };
                plant(
                    &format!("{path}/{}", name.trim_matches('/')),
                    value,
                    depth + 1,
                    keys,
                )?;
            }
        }
        Value::Tagged(tagged) => plant(path, &tagged.value, depth, keys)?,
    }
    Ok(())
}

impl Backend for Files {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let (moved, moves) = mpsc::channel(1);
        let reader = Watched {
            // Kept for its life; without one, looking again now and then has to do.
            _watcher: self.watcher(moved),
            files: self.clone(),
            full: BTreeSet::new(),
            moves,
        };
        follow(reader, ranges, seed)
    }
}

/// Files that are read again whenever something moves.
struct Watched {
    files: Files,
    /// Where something was when the keys were last known whole.
    full: BTreeSet<PathBuf>,
    moves: mpsc::Receiver<()>,
    _watcher: Option<FileWatcher>,
}

impl Reader for Watched {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<Part>, Trouble>> {
        let files = self.files.clone();
        async move {
            let found = match tokio::task::spawn_blocking(move || files.find()).await {
                Ok(Ok(found)) => found,
                Ok(Err(error)) => {
                    let hint = "the keys stay as they were until the file is mended";
                    return Err(Trouble::hinted(error.to_string(), hint).because(Reason::Invalid));
                }
                Err(error) => return Err(Trouble::new(error.to_string())),
            };
            let keys: Keys = found
                .keys
                .into_iter()
                .map(|(key, value)| (Bytes::from(key), Bytes::from(value)))
                .collect();
            let blank = found
                .blank
                .iter()
                .find(|path| keys.is_empty() || self.full.contains(*path));
            let Some(blank) = blank.filter(|_| !self.files.accept_partial) else {
                self.full = found.full;
                return Ok(Part::everything(keys));
            };
            let why = Trouble::hinted(
                format!("{} is empty", blank.display()),
                "the last known keys stay. If no keys are right, write {} into a file there, or take it so with --accept-partial",
            );
            Ok(vec![Part {
                asked: String::new(),
                answer: Answer::Partial {
                    shown: keys,
                    why: why.because(Reason::Unconfirmed),
                },
            }])
        }
        .boxed()
    }

    fn moved(&mut self) -> BoxFuture<'_, Result<(), Trouble>> {
        async {
            let moved = tokio::time::timeout(LOOK_AGAIN, self.moves.recv()).await;
            if matches!(moved, Ok(Some(()))) {
                tokio::time::sleep(SETTLE).await;
                while self.moves.recv().now_or_never().flatten().is_some() {}
            } else if matches!(moved, Ok(None)) {
                // There is no watcher.
                tokio::time::sleep(LOOK_AGAIN).await;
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
    fn watcher(&self, moved: mpsc::Sender<()>) -> Option<FileWatcher> {
        let told = move |event: notify::Result<notify::Event>| {
            // Reading files is what we do ourselves; a full channel means that a move is noted already.
            if event.is_ok_and(|event| !matches!(event.kind, notify::EventKind::Access(_))) {
                let _ = moved.try_send(());
            }
        };
        let watching = file_watch::watch(told, |watcher| {
            for path in &self.paths {
                let (place, mode) = match path.is_dir() {
                    true => (path.as_path(), RecursiveMode::Recursive),
                    false => (
                        path.parent().unwrap_or(Path::new(".")),
                        RecursiveMode::NonRecursive,
                    ),
                };
                let place = if place.as_os_str().is_empty() {
                    Path::new(".")
                } else {
                    place
                };
                match watcher.watch(place, mode) {
                    // Told of as a fault of reading.
                    Err(_) if !place.exists() => {}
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
                tracing::warn!(%error, "files are not watched; they are read every {LOOK_AGAIN:?}");
                None
            }
        }
    }
}

#[cfg(test)]
#[path = "file_tests.rs"]
mod tests;
