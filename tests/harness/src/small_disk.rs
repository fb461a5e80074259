//! A file system of a few megabytes, in a file, that can be filled to the last byte and emptied again. Needs root, as
//! itself or through sudo.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::programs;

/// The prefix of the folder names; the owner's process id and its [`namespace`] follow. The tests of earlier releases remove a
/// disk whose first number is no process.
const PREFIX: &str = "muster-disk-";

/// The file that fills the disk.
const BALLAST: &str = "ballast";

/// Unmounted when dropped; the mounts of a killed run are removed at the next start.
pub struct SmallDisk {
    folder: TempDir,
}

impl SmallDisk {
    /// An empty ext4 file system of so many mebibytes.
    ///
    /// # Panics
    /// When it cannot be made or mounted: it needs root or sudo without a password.
    #[track_caller]
    #[must_use]
    pub fn new(mebibytes: u64) -> Self {
        remove_leftovers();
        let folder = tempfile::Builder::new()
            .prefix(&format!("{PREFIX}{}-{}-", std::process::id(), namespace()))
            .tempdir()
            .expect("temporary folder");
        let image = folder.path().join("image");
        let file = std::fs::File::create(&image).expect("make the image");
        file.set_len(mebibytes << 20).expect("size the image");
        let (user, group) = (rustix::process::geteuid(), rustix::process::getegid());
        let owner = format!("root_owner={}:{}", user.as_raw(), group.as_raw());
        // No blocks are reserved for root: a full disk is full for every user.
        run(Command::new(programs::system("mkfs.ext4"))
            .args(["-q", "-F", "-m", "0", "-E", &owner])
            .arg(&image));
        let disk = Self { folder };
        std::fs::create_dir(disk.mount()).expect("make the mount point");
        run(programs::as_root("mount")
            .args(["-o", "loop"])
            .arg(&image)
            .arg(disk.mount()));
        disk
    }

    /// Where it is mounted.
    #[must_use]
    pub fn mount(&self) -> PathBuf {
        self.folder.path().join("mount")
    }

    /// Fills the disk.
    ///
    /// # Panics
    /// When it cannot.
    #[track_caller]
    pub fn fill(&self) {
        let mount = self.mount();
        let free = || {
            let state = rustix::fs::statvfs(&mount).expect("read the free space");
            state.f_bavail * state.f_frsize
        };
        let file = std::fs::File::options()
            .create(true)
            .append(true)
            .open(mount.join(BALLAST))
            .expect("open the ballast");
        // Some of the space goes to metadata, so filling it takes a few attempts.
        let mut bytes = file.metadata().expect("read the ballast's size").len();
        let mut more = free();
        while more > 0 {
            let flags = rustix::fs::FallocateFlags::empty();
            match rustix::fs::fallocate(&file, flags, bytes, more) {
                Ok(()) => {
                    bytes += more;
                    more = free();
                }
                Err(_) => more /= 2,
            }
        }
    }

    /// Takes away the right to write, from root as well.
    ///
    /// # Panics
    /// When it cannot.
    #[track_caller]
    pub fn forbid_writing(&self) {
        run(programs::as_root("mount")
            .args(["-o", "remount,ro"])
            .arg(self.mount()));
    }

    /// Frees the space again.
    ///
    /// # Panics
    /// When it cannot.
    #[track_caller]
    pub fn empty(&self) {
        std::fs::remove_file(self.mount().join(BALLAST)).expect("remove the ballast");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount(&self.mount());
    }
}

/// Lazily: a process that is on its way out may still have files open there.
fn unmount(mount: &Path) {
    let _ = programs::as_root("umount")
        .arg("--lazy")
        .arg(mount)
        .status();
}

/// A process id means nothing in another PID namespace.
fn namespace() -> String {
    let file = rustix::fs::stat("/proc/self/ns/pid");
    file.map_or(0, |file| file.st_ino).to_string()
}

fn remove_leftovers() {
    let own = namespace();
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    for mount in mounts.lines().filter_map(|line| line.split(' ').nth(1)) {
        let owner = mount
            .split('/')
            .find_map(|part| part.strip_prefix(PREFIX))
            .and_then(|rest| rest.split_once(&format!("-{own}-")))
            .map(|(owner, _)| owner);
        if owner.is_some_and(|owner| !Path::new("/proc").join(owner).exists()) {
            unmount(Path::new(mount));
            if let Some(folder) = Path::new(mount).parent() {
                let _ = std::fs::remove_dir_all(folder);
            }
        }
    }
}

#[track_caller]
fn run(command: &mut Command) {
    let output = command
        .output()
        .unwrap_or_else(|cause| panic!("run {command:?}: {cause}"));
    assert!(
        output.status.success(),
        "{command:?}: {}\nhint: mounting is root's; run as root, or allow sudo",
        String::from_utf8_lossy(&output.stderr).trim()
    );
}
