//! The folder of the proxy's files, and the lock that gives it to one muster at a time. The lock comes before anything
//! that could disturb a running proxy.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use confd_templates::render::hash::ContentHash;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::sockets::RELAY_FOLDER;

/// The parent of root's folders. Unprivileged workers may lack access to the state directory.
const ROOT_PARENT: &str = "/run/muster";
const LOCK_NAME: &str = "lock";
/// Time for a muster that is shutting down to release the lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    #[error("create the proxy's folder {}", folder.display())]
    Create {
        /// The last one that was tried.
        folder: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("another muster runs the proxy for the state folder {}", .0.display())]
    Locked(PathBuf),
    #[error("no muster runs a proxy for the state folder {}", .0.display())]
    Unused(PathBuf),
}

impl FolderError {
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::Create { .. } => "choose a writable folder with --state-dir",
            Self::Unused(_) => "try again once muster has started",
            Self::Locked(_) => {
                "stop it first, or choose another folder with --data-dir (up) or --state-dir (confd); if it is a service that should join a fleet, set MUSTER_JOIN in /etc/default/muster or .env and restart it"
            }
        }
    }
}

/// Dropping a locked folder releases the lock, and removes the folder if it has no other files.
#[derive(Debug)]
pub(crate) struct Folder {
    path: PathBuf,
    /// `None` for the folder of another muster, which must not be changed.
    lock: Option<File>,
}

impl Folder {
    /// Creates and locks the folder that belongs to this state directory.
    pub(crate) fn lock(state_dir: Option<&Path>) -> Result<Self, FolderError> {
        let state_dir = resolved(state_dir.unwrap_or(Path::new("")));
        let mut failure = (state_dir.clone(), ErrorKind::NotFound.into());
        for path in candidates(&state_dir) {
            match lock(&path) {
                Ok(lock @ Some(_)) => return Ok(Self { path, lock }),
                Ok(None) => return Err(FolderError::Locked(state_dir)),
                Err(source) => failure = (path, source),
            }
        }
        let (folder, source) = failure;
        Err(FolderError::Create { folder, source })
    }

    /// The folder that a running muster has locked for this state directory.
    pub(crate) fn of_running(state_dir: Option<&Path>) -> Result<Self, FolderError> {
        let state_dir = resolved(state_dir.unwrap_or(Path::new("")));
        let path = candidates(&state_dir).find(|path| path.join(LOCK_NAME).exists());
        let path = path.ok_or(FolderError::Unused(state_dir))?;
        Ok(Self { path, lock: None })
    }

    pub(crate) fn is_own(&self) -> bool {
        self.lock.is_some()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the files after the proxy has stopped. The next start writes them again.
    pub(crate) fn clear(&self) {
        let entries = fs::read_dir(&self.path).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.file_name() != LOCK_NAME) {
            let path = entry.path();
            let removed = match entry.file_name() == RELAY_FOLDER {
                true => fs::remove_dir(&path),
                false => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
            };
            if let Err(error) = removed {
                tracing::debug!(%error, path = %path.display(), "failed to remove a file of the proxy");
            }
        }
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.is_own() {
            // A lock file that stays is harmless, and the folder of a running proxy must stay.
            let _ = fs::remove_file(self.path.join(LOCK_NAME));
            let _ = fs::remove_dir(&self.path);
        }
    }
}

/// One spelling for each folder, also for one that does not exist yet.
fn resolved(folder: &Path) -> PathBuf {
    let folder = std::path::absolute(folder).unwrap_or_default();
    let found = folder.ancestors().find_map(|start| {
        let rest = folder.strip_prefix(start).ok()?;
        Some(start.canonicalize().ok()?.join(rest).components().collect())
    });
    found.unwrap_or(folder)
}

/// The folders for this state directory, in order of preference.
fn candidates(state_dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let name = ContentHash::of(state_dir.as_os_str().as_encoded_bytes()).to_string();
    let name = format!("proxy-{}", name.get(..12).unwrap_or(&name));
    let variable = |variable: &str, rest: &str| {
        let base = std::env::var_os(variable).map(PathBuf::from);
        base.filter(|base| base.is_absolute())
            .map(|base| base.join(rest).join(&name))
    };
    let all = [
        geteuid()
            .is_root()
            .then(|| Path::new(ROOT_PARENT).join(&name)),
        Some(state_dir.join("proxy")),
        variable("XDG_RUNTIME_DIR", "muster"),
        variable("HOME", ".local/state/muster"),
    ];
    all.into_iter().flatten()
}

/// Returns `None` if another process keeps the lock.
fn lock(folder: &Path) -> io::Result<Option<File>> {
    let (path, end) = (folder.join(LOCK_NAME), Instant::now() + LOCK_TIMEOUT);
    while Instant::now() < end {
        let mut options = File::options();
        options.write(true).create(true).truncate(false).mode(0o600);
        let file = match create(folder).and_then(|()| options.open(&path)) {
            // The last holder has just removed the folder.
            Err(error)
                if error.kind() == ErrorKind::NotFound
                    && folder.parent().is_some_and(Path::is_dir) =>
            {
                continue;
            }
            file => file?,
        };
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            // The last holder removes the file before it releases the lock.
            Ok(()) if file.metadata()?.nlink() > 0 => return Ok(Some(file)),
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => std::thread::sleep(POLL_INTERVAL),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

/// Creates the folder so that workers of another user can enter it, whatever the umask is.
fn create(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let parent = folder.parent().filter(|one| *one == Path::new(ROOT_PARENT));
    let mut folders = parent.into_iter().chain([folder]);
    folders.try_for_each(|folder| fs::set_permissions(folder, fs::Permissions::from_mode(0o755)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_has_a_folder_of_its_own_that_goes_with_its_lock() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let folders = [&one, &other].map(|home| Folder::lock(Some(home.path())).unwrap());
        let paths = folders.each_ref().map(|folder| folder.path().to_owned());
        assert_ne!(paths[0], paths[1]);
        assert_eq!(
            Folder::of_running(Some(one.path())).unwrap().path(),
            paths[0]
        );
        assert!(paths[0].join(LOCK_NAME).exists());
        drop(folders);
        assert!(!paths[0].exists() && !paths[1].exists());
    }

    #[test]
    fn every_spelling_of_a_state_folder_names_one_proxy() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path().canonicalize().unwrap();
        fs::create_dir(home.join("real")).unwrap();
        std::os::unix::fs::symlink("real", home.join("link")).unwrap();
        for spelling in ["real/new", "link/new/", "real/../link/./new"] {
            let found = resolved(&home.join(spelling));
            assert_eq!(found.as_os_str(), home.join("real/new").as_os_str());
        }
    }
}
