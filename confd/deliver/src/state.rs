//! Persists the record of applied files across restarts, in one JSON file. While that file is large, changes are appended
//! to a journal beside it, so that a change of one file does not write the records of all.
//!
//! Neither is synced, because that would delay every change. A power cut loses the records of the last seconds, as it may
//! lose the rendered files themselves.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use agent::atomic_file;
use parking_lot::Mutex;

use confd_decide::plan::Manifest;

/// File name in the state directory.
pub const NAME: &str = "state.json";
/// One update of the manifest per line.
const JOURNAL_NAME: &str = "state.journal";
/// A file up to this size is always written whole, which takes about as long as an append.
const SMALL_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub struct StateFile {
    path: Option<PathBuf>,
    /// Locked while writing, so that an older version cannot overwrite a newer one.
    written: Mutex<Written>,
}

#[derive(Debug, Default)]
struct Written {
    manifest: Manifest,
    /// How much more the journal may take before the file is written again. That keeps it below the file's size.
    journal_room_bytes: usize,
}

impl StateFile {
    /// Loads the state, creating the directory if needed. With `None` nothing is persisted.
    pub fn open(directory: Option<PathBuf>) -> io::Result<(Self, Manifest)> {
        if let Some(directory) = &directory {
            std::fs::create_dir_all(directory)?;
        }
        let manifest = Self::load(directory.as_deref(), |path, error| {
            tracing::warn!(path = %path.display(), %error, "ignoring the damaged state: the files in place count as accepted");
        })?;
        let file = Self {
            path: directory.map(|directory| directory.join(NAME)),
            written: Mutex::new(Written {
                manifest: manifest.clone(),
                journal_room_bytes: 0,
            }),
        };
        Ok((file, manifest))
    }

    /// Loads the state without creating anything.
    pub fn read(directory: Option<&Path>) -> io::Result<Manifest> {
        Self::load(directory, |_, _| {})
    }

    fn load(
        directory: Option<&Path>,
        on_damage: impl Fn(&Path, serde_json::Error),
    ) -> io::Result<Manifest> {
        let Some(directory) = directory else {
            return Ok(Manifest::default());
        };
        // The journal is read first: if a running confd replaces the file meanwhile, the file includes it.
        let journal = std::fs::read(directory.join(JOURNAL_NAME)).unwrap_or_default();
        let path = directory.join(NAME);
        let mut manifest = match std::fs::read(&path) {
            Ok(json) => serde_json::from_slice(&json).unwrap_or_else(|error| {
                on_damage(&path, error);
                Manifest::default()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Manifest::default(),
            Err(error) => return Err(error),
        };
        // A crash may have cut the last line.
        for update in serde_json::Deserializer::from_slice(&journal)
            .into_iter()
            .map_while(Result::ok)
        {
            manifest.apply(update);
        }
        Ok(manifest)
    }

    pub fn directory(&self) -> Option<&Path> {
        self.path.as_deref()?.parent()
    }

    /// Writes the state unless this version or a newer one has been written.
    pub fn save(&self, manifest: &Manifest) -> io::Result<()> {
        let Some(path) = &self.path else {
            return Ok(());
        };
        let mut written = self.written.lock();
        if manifest.version() <= written.manifest.version() {
            return Ok(());
        }
        // After an error, the journal may end with a part of a line, so nothing more is appended.
        let room = std::mem::take(&mut written.journal_room_bytes);
        let mut line = Vec::new();
        if room > 0 {
            line = serde_json::to_vec(&manifest.update_since(&written.manifest))?;
            line.push(b'\n');
        }
        written.journal_room_bytes = if line.len() < room {
            let journal = path.with_file_name(JOURNAL_NAME);
            open_private(&journal, OpenOptions::new().append(true))?.write_all(&line)?;
            room - line.len()
        } else {
            write_whole(path, manifest)?.saturating_sub(SMALL_BYTES_MAX)
        };
        written.manifest = manifest.clone();
        Ok(())
    }
}

/// The manifest's digests would let other users guess a weak password in a rendered file.
fn open_private(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let file = options.create(true).open(path)?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    Ok(file)
}

/// Replaces the file and its journal, and returns the file's size.
fn write_whole(path: &Path, manifest: &Manifest) -> io::Result<usize> {
    let json = manifest.to_json();
    atomic_file::replace_unsynced(path, atomic_file::PRIVATE, json.as_ref())?;
    match std::fs::remove_file(path.with_file_name(JOURNAL_NAME)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(json.len()),
    }
}

#[cfg(test)]
mod tests {
    use confd_templates::render::hash::ContentHash;

    use super::*;

    #[test]
    fn the_newest_manifest_is_kept() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("a/b");
        let (file, mut manifest) = StateFile::open(Some(directory.clone())).unwrap();
        manifest.begin_replace(Path::new("/d"), ContentHash::of(b"1"), 1);
        let older = manifest.clone();
        manifest.begin_replace(Path::new("/d"), ContentHash::of(b"2"), 2);
        file.save(&manifest).unwrap();
        file.save(&older).unwrap();
        let saved = std::fs::metadata(directory.join(NAME)).unwrap();
        assert_eq!(saved.permissions().mode() & 0o777, 0o600);
        assert_eq!(StateFile::open(Some(directory)).unwrap().1, manifest);
    }

    #[test]
    fn a_change_of_all_files_rewrites_the_state_a_few_times_and_a_crash_loses_none() {
        let home = tempfile::tempdir().unwrap();
        let (file, mut manifest) = StateFile::open(Some(home.path().to_owned())).unwrap();
        let (journal, mut rewrites) = (home.path().join(JOURNAL_NAME), 0);
        let dest = |number: i64| PathBuf::from(format!("/sites/{number}"));
        for number in 0..500 {
            manifest.begin_replace(&dest(number), ContentHash::of(b"1"), 1);
        }
        for number in 0..500 {
            match number % 10 {
                0 => manifest.remove(&dest(number)),
                _ => manifest.begin_replace(&dest(number), ContentHash::of(b"2"), 2),
            }
            file.save(&manifest).unwrap();
            rewrites += usize::from(!journal.exists());
        }
        assert!(rewrites <= 3, "{rewrites}");
        let mode = journal.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let mut options = OpenOptions::new();
        let mut torn = options.append(true).open(&journal).unwrap();
        torn.write_all(br#"{"from":"#).unwrap();
        assert_eq!(StateFile::read(Some(home.path())).unwrap(), manifest);
    }

    #[test]
    fn a_journal_continues_only_the_version_that_it_was_written_for() {
        let home = tempfile::tempdir().unwrap();
        let record = r#"{"applied":null,"reloaded":null,"revision":5,"generation":1}"#;
        let journal = format!(
            r#"{{"from":3,"version":4,"records":{{"/a":{record},"/b":null}},"trials":{{}}}}"#
        );
        std::fs::write(home.path().join(JOURNAL_NAME), journal).unwrap();
        for (version, expected) in [(3, "/a"), (4, "/b")] {
            let state = format!(r#"{{"version":{version},"records":{{"/b":{record}}}}}"#);
            std::fs::write(home.path().join(NAME), state).unwrap();
            let manifest = StateFile::read(Some(home.path())).unwrap();
            let dests: Vec<_> = manifest.records().map(|(dest, _)| dest).collect();
            assert_eq!(dests, [Path::new(expected)]);
        }
    }

    #[test]
    fn no_state_path_is_allowed_and_an_unusable_one_is_an_error() {
        let (file, manifest) = StateFile::open(None).unwrap();
        file.save(&manifest).unwrap();
        assert!(StateFile::open(Some("/dev/null/x".into())).is_err());
    }
}
