//! The folders of the grants on this host. A container that mounts one writable may put anything there, so muster opens
//! nothing in it. Each file is made in a folder that no container sees, and then renamed into place.
//!
//! The sockets are hard links, so a repair needs no new listener.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use catalog::grant::{SOCKETS_FOLDER, STORE_SOCKET};
use catalog::relay::services::socket_file;
use catalog::usage::{NOTICE_FILE, Notice};

/// Entries of one folder that are searched for old sockets. A container may add any number, and an old socket is dead.
const ENTRIES_MAX: usize = 256;
/// The name of the next file, before it is renamed.
const STAGED: &str = "staged";

/// In the folder of the sockets, followed by a grant's name. Says that this host has had the grant, whose folder stays.
const FORMER_PREFIX: &str = "former-";

/// Tells whether a file was touched.
type Stamp = (u64, i64, i64);

#[derive(Default)]
pub(crate) struct Folders {
    root: PathBuf,
    /// The notice that was last written, by the grant's name.
    notices: BTreeMap<String, (Notice, Option<Stamp>)>,
    /// The inode that each socket's path was last linked to.
    links: BTreeMap<PathBuf, u64>,
    /// The grants in whose folder a container has replaced a socket.
    tampered: BTreeSet<String>,
}

/// Makes the folder of all grants, and closes it to other users. Docker may have made it first.
pub(crate) fn create(root: &Path) -> io::Result<()> {
    let sockets = root.join(SOCKETS_FOLDER);
    fs::create_dir_all(&sockets)?;
    own(root, 0o700).and_then(|()| own(&sockets, 0o700))
}

impl Folders {
    /// `earlier` names the grants that had a folder before this start.
    pub(crate) fn new(root: PathBuf, earlier: impl Iterator<Item = String>) -> Self {
        Self {
            root,
            notices: earlier.map(|name| (name, Default::default())).collect(),
            ..Self::default()
        }
    }

    /// Gives each grant its files, and empties the folders of former grants. Returns the problems by the grant's name.
    pub(crate) fn arrange(&mut self, wanted: &[Notice]) -> BTreeMap<String, String> {
        let is_former = |name: &String| wanted.iter().all(|one| one.grant != *name);
        for (name, _) in self.notices.extract_if(.., |name, _| is_former(name)) {
            // The folder stays, so that a container that has mounted it can be granted again. Its sockets are dead.
            let folder = self.root.join(&name);
            let _ = remove_sockets(&folder, &BTreeMap::new());
            let _ = fs::remove_file(folder.join(NOTICE_FILE));
            // Without the mark, the folder is reported as awaited, which harms nothing.
            let _ = fs::write(former_mark(&self.root, &name), "");
            self.links.retain(|path, _| !path.starts_with(&folder));
            self.tampered.remove(&name);
        }
        let mut problems = BTreeMap::new();
        for notice in wanted {
            let (name, arranged) = (&notice.grant, self.arrange_one(notice));
            let folder = self.root.join(name);
            let problem = match arranged {
                Err(error) => format!(
                    "cannot fill {}: {error}; muster's user must own this folder and its parent",
                    folder.display()
                ),
                Ok(()) if self.tampered.contains(name) => {
                    format!(
                        "a socket in {} was removed or replaced, and muster has restored it; mount the folder with :ro",
                        folder.display()
                    )
                }
                Ok(()) => continue,
            };
            problems.insert(name.clone(), problem);
        }
        problems
    }

    /// Whether a container waits for a grant that this host has never had: Docker makes a folder that is to be mounted.
    pub(crate) fn is_awaited(&self, name: &str) -> bool {
        !name.is_empty() && self.root.join(name).is_dir() && !former_mark(&self.root, name).exists()
    }

    fn arrange_one(&mut self, notice: &Notice) -> io::Result<()> {
        create(&self.root)?;
        let (name, sockets) = (&notice.grant, self.root.join(SOCKETS_FOLDER));
        // The operator's links use the sockets where they are bound.
        if name.is_empty() {
            return self.write_notice(&sockets, notice);
        }
        let folder = self.root.join(name);
        fs::create_dir_all(&folder)?;
        own(&folder, 0o755)?;
        // Before the sockets, so that an agent that has connected knows its host. They are linked even on a full disk.
        let written = self.write_notice(&folder, notice);
        let services = notice
            .services
            .keys()
            .map(|one| (one.file(), one.to_string()));
        let files = BTreeMap::from_iter(services.chain([(STORE_SOCKET.to_owned(), String::new())]));
        remove_sockets(&folder, &files)?;
        self.links.retain(|path, _| {
            !path.starts_with(&folder) || files.keys().any(|file| path.ends_with(file))
        });
        for (file, purpose) in &files {
            self.link(
                name,
                &sockets.join(socket_file(name, purpose)),
                folder.join(file),
            )?;
        }
        written
    }

    fn write_notice(&mut self, folder: &Path, notice: &Notice) -> io::Result<()> {
        let (path, staged) = (folder.join(NOTICE_FILE), self.staged());
        let stamp = || {
            fs::symlink_metadata(&path)
                .ok()
                .map(|file| (file.ino(), file.ctime(), file.ctime_nsec()))
        };
        let last = self.notices.entry(notice.grant.clone()).or_default();
        if last.0 != *notice || last.1.is_none() || last.1 != stamp() {
            fs::write(&staged, serde_json::to_vec(notice)?)?;
            own(&staged, 0o644)?;
            replace(&staged, &path)?;
            *last = (notice.clone(), stamp());
        }
        Ok(())
    }

    fn link(&mut self, name: &str, socket: &Path, path: PathBuf) -> io::Result<()> {
        // The relay may not have bound it yet.
        let Ok(inode) = fs::metadata(socket).map(|file| file.ino()) else {
            return Ok(());
        };
        own(socket, 0o666)?;
        if !fs::symlink_metadata(&path).is_ok_and(|file| file.ino() == inode) {
            if self.links.get(&path) == Some(&inode) {
                self.tampered.insert(name.to_owned());
            }
            let staged = self.staged();
            fs::hard_link(socket, &staged)?;
            replace(&staged, &path)?;
        }
        self.links.insert(path, inode);
        Ok(())
    }

    /// A free name for the next file.
    fn staged(&self) -> PathBuf {
        let path = self.root.join(SOCKETS_FOLDER).join(STAGED);
        // Exists only after a failure.
        let _ = fs::remove_file(&path);
        path
    }
}

fn former_mark(root: &Path, name: &str) -> PathBuf {
    root.join(SOCKETS_FOLDER)
        .join(format!("{FORMER_PREFIX}{name}"))
}

/// Gives a file that no container can replace to this user, with this mode.
fn own(path: &Path, mode: u32) -> io::Result<()> {
    let (file, user) = (fs::metadata(path)?, rustix::process::geteuid().as_raw());
    if file.uid() != user {
        std::os::unix::fs::chown(path, Some(user), None)?;
    }
    if file.mode() & 0o7777 != mode {
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// A folder that is in the way is renamed, not deleted: it may be of any size.
fn replace(staged: &Path, path: &Path) -> io::Result<()> {
    if let Some(folder) = fs::symlink_metadata(path).ok().filter(fs::Metadata::is_dir) {
        fs::rename(path, path.with_extension(format!("moved-{}", folder.ino())))?;
    }
    fs::rename(staged, path)
}

fn remove_sockets(folder: &Path, kept: &BTreeMap<String, String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)?.take(ENTRIES_MAX).flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_socket())
            && !kept.contains_key(&*entry.file_name().to_string_lossy())
        {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
