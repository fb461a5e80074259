//! Persists the record of applied files across restarts, in one small JSON file.
//!
//! The file is renamed into place without fsync, since it only has to survive a crash of this process. After a host
//! crash the services restart and load the current files, so the record no longer matters.

use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::decide::plan::Manifest;

/// File name in the state directory.
pub(crate) const NAME: &str = "state.json";

#[derive(Debug)]
pub(crate) struct StateFile {
    path: Option<PathBuf>,
    /// The version written last. Locked while writing, so that an older version cannot overwrite a newer one.
    written: Mutex<u64>,
}

impl StateFile {
    /// Loads the state, creating the directory if needed. With `None` nothing is persisted.
    pub(crate) fn open(directory: Option<PathBuf>) -> io::Result<(Self, Manifest)> {
        let in_memory = Self {
            path: None,
            written: Mutex::new(0),
        };
        let Some(directory) = directory else {
            return Ok((in_memory, Manifest::default()));
        };
        std::fs::create_dir_all(&directory)?;
        let manifest = Self::read(Some(&directory))?;
        let path = directory.join(NAME);
        let file = Self {
            path: Some(path),
            written: Mutex::new(manifest.version()),
        };
        Ok((file, manifest))
    }

    /// Loads the state without creating anything.
    pub(crate) fn read(directory: Option<&Path>) -> io::Result<Manifest> {
        let Some(directory) = directory else {
            return Ok(Manifest::default());
        };
        match std::fs::read_to_string(directory.join(NAME)) {
            Ok(text) => Ok(Manifest::from_json(&text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Manifest::default()),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn directory(&self) -> Option<&Path> {
        self.path.as_deref()?.parent()
    }

    /// Writes the state unless this version or a newer one has been written.
    pub(crate) fn save(&self, manifest: &Manifest) -> io::Result<()> {
        let Some(path) = &self.path else {
            return Ok(());
        };
        let mut written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        if manifest.version() <= *written {
            return Ok(());
        }
        let staged = path.with_extension("json.new");
        // Its digests would let other users guess a weak password in a rendered file.
        let mut file = std::fs::File::create(&staged)?;
        file.set_permissions(std::fs::Permissions::from_mode(0o600))?;
        file.write_all(manifest.to_json().as_ref())?;
        std::fs::rename(&staged, path)?;
        *written = manifest.version();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::hash::ContentHash;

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
    fn no_state_path_is_allowed_and_an_unusable_one_is_an_error() {
        let (file, manifest) = StateFile::open(None).unwrap();
        file.save(&manifest).unwrap();
        assert!(StateFile::open(Some("/dev/null/x".into())).is_err());
    }
}
