//! Keeps copies of contents that a service is known to have accepted, for rollback. Copies are named by content hash,
//! which deduplicates them. Only confd's user can read them, because they may contain secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use agent::atomic_file;
use parking_lot::Mutex;

use confd_templates::render::hash::ContentHash;

/// The copies: on disk, or in memory if there is no state directory.
#[derive(Debug)]
pub enum Generations {
    /// One file per copy.
    Directory(PathBuf),
    /// Lost on exit, so no rollback is possible after a restart.
    Memory(Mutex<BTreeMap<ContentHash, Arc<[u8]>>>),
}

impl Generations {
    /// Creates the directory `generations` in the state directory, if there is one.
    pub fn open(state: Option<PathBuf>) -> io::Result<Self> {
        let Some(state) = state else {
            return Ok(Self::Memory(Mutex::default()));
        };
        let directory = state.join("generations");
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)?;
        Ok(Self::Directory(directory))
    }

    /// Stores a copy unless it already exists.
    pub fn save(&self, hash: ContentHash, content: &[u8]) -> io::Result<()> {
        match self {
            Self::Memory(copies) => {
                let mut copies = copies.lock();
                copies.entry(hash).or_insert_with(|| content.into());
                Ok(())
            }
            Self::Directory(directory) => {
                let path = directory.join(hash.to_string());
                if path.exists() {
                    return Ok(());
                }
                atomic_file::replace_unsynced(&path, atomic_file::PRIVATE, content)
            }
        }
    }

    /// Returns the content with this hash. A corrupt copy is an error and is deleted, so that it can be stored again.
    pub fn content(&self, hash: ContentHash) -> io::Result<Arc<[u8]>> {
        let content: Arc<[u8]> = match self {
            Self::Memory(copies) => {
                let copies = copies.lock();
                copies.get(&hash).cloned().ok_or(io::ErrorKind::NotFound)?
            }
            Self::Directory(directory) => std::fs::read(directory.join(hash.to_string()))?.into(),
        };
        if ContentHash::of(&content) == hash {
            return Ok(content);
        }
        self.remove(hash);
        let message = "the saved copy does not match its hash";
        Err(io::Error::new(io::ErrorKind::InvalidData, message))
    }

    fn remove(&self, hash: ContentHash) {
        match self {
            Self::Memory(copies) => {
                let mut copies = copies.lock();
                copies.remove(&hash);
            }
            Self::Directory(directory) => {
                // If the removal fails, the next read rejects the copy again.
                let _ = std::fs::remove_file(directory.join(hash.to_string()));
            }
        }
    }

    /// Deletes all copies that are not in `kept`.
    pub fn retain(&self, kept: &BTreeSet<ContentHash>) {
        match self {
            Self::Memory(copies) => copies.lock().retain(|hash, _| kept.contains(hash)),
            Self::Directory(directory) => {
                let Ok(entries) = std::fs::read_dir(directory) else {
                    return;
                };
                for entry in entries.flatten() {
                    let name = entry.file_name().to_string_lossy().into_owned();
                    let stale = ContentHash::try_from(name).is_ok_and(|hash| !kept.contains(&hash));
                    if stale {
                        // A failed removal only wastes disk space.
                        let _ = std::fs::remove_file(entry.path());
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn retained_generations_are_readable_and_others_are_deleted() {
        let home = tempfile::tempdir().unwrap();
        for state in [None, Some(home.path().join("state"))] {
            let generations = Generations::open(state).unwrap();
            let (one, two) = (ContentHash::of(b"one"), ContentHash::of(b"two"));
            generations.save(one, b"one").unwrap();
            generations.save(one, b"one").unwrap();
            generations.save(two, b"two").unwrap();
            assert_eq!(&*generations.content(one).unwrap(), b"one");
            generations.retain(&BTreeSet::from([two]));
            assert!(generations.content(one).is_err());
            assert_eq!(&*generations.content(two).unwrap(), b"two");
        }
    }

    #[test]
    fn copies_are_private_and_a_modified_one_is_refused() {
        let home = tempfile::tempdir().unwrap();
        let generations = Generations::open(Some(home.path().to_owned())).unwrap();
        let hash = ContentHash::of(b"secret");
        generations.save(hash, b"secret").unwrap();
        let path = home.path().join("generations").join(hash.to_string());
        let mode =
            |path: &std::path::Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o700));
        std::fs::write(&path, "other").unwrap();
        assert_eq!(
            generations.content(hash).unwrap_err().to_string(),
            "the saved copy does not match its hash"
        );
        generations.save(hash, b"secret").unwrap();
        assert_eq!(&*generations.content(hash).unwrap(), b"secret");
    }
}
