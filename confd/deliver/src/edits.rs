//! Notices that a person or another program has written or changed a destination, and keeps a copy before confd overwrites it.
//!
//! The copies lie in the state folder, where no `include` of a service finds them. Only confd's user can read them, because
//! they may contain secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use confd_decide::resource::Resource;
use confd_templates::render::hash::ContentHash;
use confd_templates::render::relayed::Way;
use parking_lot::{Mutex, MutexGuard};

use crate::state::StateFile;

/// Beyond this number, the oldest copy of an edit is deleted. Edits by hand are rare, and each is logged.
const COPIES_MAX: usize = 20;
/// The extension of the copy of an edit.
const EDITED: &str = "edited";
/// The extension of the copy of a file that confd never wrote. Each destination has at most one, and it stays.
const ORIGINAL: &str = "original";

type Hashes = BTreeMap<PathBuf, ContentHash>;

#[derive(Debug)]
pub struct Edits {
    /// `None` without a state folder.
    folder: Option<PathBuf>,
    /// The content that this process left in each file.
    written: Mutex<Hashes>,
    /// The content that the previous process confirmed.
    inherited: Hashes,
    /// The destinations in the previous process's manifest.
    recorded: BTreeSet<PathBuf>,
    /// Has an empty file for each destination that is confd's. The manifest omits files without a service, and those of a set.
    markers: Option<PathBuf>,
}

impl Edits {
    pub fn open(state_dir: Option<&Path>) -> Self {
        let manifest = StateFile::read(state_dir).unwrap_or_default();
        let confirmed = manifest.records().filter_map(|(dest, record)| {
            // Only a resource with a service has rollback targets, and saves the manifest at each change.
            let hash = record.reloaded?;
            let is_target = record.good.iter().any(|good| good.hash == hash);
            is_target.then(|| (dest.clone(), hash))
        });
        Self {
            folder: state_dir.map(|state_dir| state_dir.join("edited")),
            written: Mutex::default(),
            inherited: confirmed.collect(),
            recorded: (manifest.records())
                .filter(|(_, record)| record.reloaded.is_some() || record.generation > 0)
                .map(|(dest, _)| dest.clone())
                .collect(),
            markers: state_dir.map(|state_dir| state_dir.join("written")),
        }
    }

    /// Keeps the resource's edited and foreign files, then calls `write`, which replaces or removes them.
    pub fn overwrite<T>(&self, resource: &Resource, write: impl FnOnce() -> T) -> T {
        if is_built_in(resource) {
            return write();
        }
        for part in resource.parts() {
            // The manifest has only one hash for all files of a set.
            let inherited = self
                .inherited
                .get(&part.dest)
                .filter(|_| !resource.is_set());
            let expected = self.written().get(&part.dest).or(inherited).copied();
            let is_foreign = || {
                !self.recorded.contains(&resource.dest)
                    && self
                        .marker(&part.dest)
                        .is_some_and(|marker| !marker.exists())
            };
            let Some(content) = read(&part.dest) else {
                continue;
            };
            let (kind, reason) = match expected {
                Some(hash) if hash != ContentHash::of(&content) => {
                    (EDITED, "was edited after confd wrote it")
                }
                None if !content.is_empty() && is_foreign() => (ORIGINAL, "confd did not write"),
                _ => continue,
            };
            let outcome = match self.keep(&part.dest, &content, kind) {
                Ok(copy) => format!("the {kind} version is kept as {}", copy.display()),
                Err(error) => format!("the {kind} version cannot be kept: {error}"),
            };
            tracing::warn!(
                resource = %resource.name,
                hint = "make lasting changes in the template or the keys",
                "overwriting {}, which {reason}; {outcome}",
                part.dest.display(),
            );
        }
        let result = write();
        self.remember(resource);
        result
    }

    /// Takes the current content of the resource's files as confd's own.
    pub fn remember(&self, resource: &Resource) {
        for part in resource.parts() {
            let hash = read(&part.dest).map(|content| ContentHash::of(&content));
            let before = match hash {
                Some(hash) => self.written().insert(part.dest.clone(), hash),
                None => self.written().remove(&part.dest),
            };
            if before.is_none() || hash.is_none() {
                // A missing marker costs one needless copy.
                let _ = self.mark(&part.dest, hash.is_some());
            }
        }
    }

    fn marker(&self, dest: &Path) -> Option<PathBuf> {
        let name = ContentHash::of(dest.as_os_str().as_encoded_bytes());
        Some(self.markers.as_ref()?.join(name.to_string()))
    }

    fn mark(&self, dest: &Path, exists: bool) -> io::Result<()> {
        match self.markers.as_ref().zip(self.marker(dest)) {
            Some((folder, marker)) if exists => {
                fs::create_dir_all(folder).and_then(|()| fs::write(marker, ""))
            }
            Some((_, marker)) => fs::remove_file(marker),
            None => Ok(()),
        }
    }

    fn written(&self) -> MutexGuard<'_, Hashes> {
        self.written.lock()
    }

    fn keep(&self, dest: &Path, content: &[u8], kind: &str) -> io::Result<PathBuf> {
        let folder = self.folder.as_ref();
        let folder = folder.ok_or_else(|| io::Error::other("there is no state folder"))?;
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)?;
        let mut older: Vec<PathBuf> = fs::read_dir(folder)?
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| kind == EDITED && path.extension().is_some_and(|found| found == EDITED))
            .collect();
        older.sort();
        let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S%.9fZ");
        let name = dest.file_name().unwrap_or_default().display();
        let copy = folder.join(format!("{time}-{name}.{kind}"));
        let mut options = fs::OpenOptions::new();
        options.write(true).create_new(true).mode(0o600);
        options.open(&copy)?.write_all(content)?;
        for surplus in older.iter().rev().skip(COPIES_MAX - 1) {
            // The next copy tries again.
            let _ = fs::remove_file(surplus);
        }
        Ok(copy)
    }
}

/// The guard of the built-in proxy edits that proxy's file whenever a container ends.
fn is_built_in(resource: &Resource) -> bool {
    matches!(resource.reach, Way::Sockets(_))
}

/// `None` unless the path leads to a readable regular file.
fn read(path: &Path) -> Option<Vec<u8>> {
    path.is_file().then(|| fs::read(path).ok())?
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use confd_decide::resource;

    use super::*;

    #[test]
    fn the_edits_of_the_guard_are_not_kept() {
        let home = tempfile::tempdir().unwrap();
        let dest = home.path().join("nginx.cfg");
        let text = format!("{{src: a.tera, dest: {}, keys: [/a]}}", dest.display());
        let mut resource = resource::parse("a.yaml", &text, &Default::default()).unwrap();
        resource.reach = Way::Sockets(home.path().into());
        let edits = Edits::open(Some(home.path()));
        for _ in 0..2 {
            fs::write(&dest, "marked by the guard").unwrap();
            let write = || fs::write(&dest, "rendered");
            edits.overwrite(&resource, write).unwrap();
        }
        assert!(!home.path().join("edited").exists());
    }

    #[test]
    fn only_the_newest_copies_stay_and_they_are_private() {
        let home = tempfile::tempdir().unwrap();
        let dest = home.path().join("a.conf");
        let text = format!("{{src: a.tera, dest: {}, keys: [/a]}}", dest.display());
        let resource = resource::parse("a.yaml", &text, &Default::default()).unwrap();
        let edits = Edits::open(Some(home.path()));
        for number in 0..=COPIES_MAX + 2 {
            fs::write(&dest, number.to_string()).unwrap();
            edits
                .overwrite(&resource, || fs::write(&dest, "rendered"))
                .unwrap();
        }
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let folder = home.path().join("edited");
        assert_eq!(mode(&folder), 0o700);
        let mut kept = Vec::new();
        for copy in fs::read_dir(folder).unwrap() {
            let copy = copy.unwrap().path();
            assert_eq!(mode(&copy), 0o600);
            kept.push(fs::read_to_string(copy).unwrap().parse::<usize>().unwrap());
        }
        kept.sort_unstable();
        // The file that confd found at first is no edit, and stays.
        assert_eq!(kept.remove(0), 0);
        assert_eq!(kept, (3..=COPIES_MAX + 2).collect::<Vec<_>>());
    }
}
