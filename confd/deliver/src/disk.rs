//! The few file operations that `files.rs` is built from, behind a trait so that tests can fail any of them.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Seek as _, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, XattrFlags, fallocate, getxattr, listxattr, setxattr};
use rustix::io::Errno;

/// The kernel's limit on a file's list of extended attribute names, and on one value (xattr(7)).
const XATTR_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stat {
    pub kind: Kind,
    /// Permission bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Size in bytes.
    pub len: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A regular file.
    File,
    Directory,
    /// A symbolic link (not followed).
    Link,
    /// A device, socket or pipe.
    Special,
}

/// The mode and owner to give a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attributes {
    /// Permission bits.
    pub mode: u32,
    /// Owner to set; `None` keeps the process's user.
    pub uid: Option<u32>,
    /// Group to set.
    pub gid: Option<u32>,
    /// Whether a denied `chown` is an error. True for a configured owner, false for one that is only being preserved.
    pub owner_required: bool,
}

/// Operations on files.
pub trait Disk: Send + Sync {
    /// Does not follow symlinks. Returns `None` if the path does not exist.
    fn stat(&self, path: &Path) -> io::Result<Option<Stat>>;
    /// Resolves all symlinks. A dangling link is `NotFound`.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf>;
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Creates a directory and its missing parents.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Creates a new file with these attributes and syncs it. Returns false if an optional `chown` was denied. After an
    /// error the file may exist.
    fn write_new(&self, path: &Path, content: &[u8], attributes: Attributes) -> io::Result<bool>;
    /// Overwrites an existing file in place, not atomically, and syncs it. After an error the old content is restored.
    /// If that fails too, the error reports it and has the kind `Other`.
    fn overwrite(&self, path: &Path, content: &[u8], attributes: Attributes) -> io::Result<bool>;
    /// Copies extended attributes and syncs the file. ACLs (`system.posix_acl_…`) also contain permission bits, so they
    /// are copied only with `with_access`. After an error some attributes may be set.
    fn copy_xattrs(&self, _from: &Path, _to: &Path, _with_access: bool) -> io::Result<()> {
        Ok(())
    }
    /// Atomically replaces `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Makes a directory's entries durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Succeeds if the file does not exist.
    fn remove(&self, path: &Path) -> io::Result<()>;
}

/// The real file system.
#[derive(Debug, Clone, Copy)]
pub struct OsDisk;

impl Disk for OsDisk {
    fn stat(&self, path: &Path) -> io::Result<Option<Stat>> {
        let meta = match fs::symlink_metadata(path) {
            Ok(meta) => meta,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let kind = match meta.file_type() {
            kind if kind.is_file() => Kind::File,
            kind if kind.is_dir() => Kind::Directory,
            kind if kind.is_symlink() => Kind::Link,
            _ => Kind::Special,
        };
        Ok(Some(Stat {
            kind,
            mode: meta.mode() & 0o7777,
            uid: meta.uid(),
            gid: meta.gid(),
            len: meta.len(),
        }))
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        fs::canonicalize(path)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn write_new(&self, path: &Path, content: &[u8], attributes: Attributes) -> io::Result<bool> {
        // Keep the file private until its owner is set.
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        fill(&mut file, content, attributes)
    }

    fn overwrite(&self, path: &Path, content: &[u8], attributes: Attributes) -> io::Result<bool> {
        let old = fs::read(path)?;
        let mut file = OpenOptions::new().write(true).open(path)?;
        // Reserve space first, so that a full disk fails before the old content is touched.
        let written = reserve(&file, content.len())
            .and_then(|()| fill(&mut file, content, attributes))
            .and_then(|owned| truncate(&file, content.len()).map(|()| owned));
        written.map_err(|error| match restore(&mut file, &old) {
            Ok(()) => error,
            Err(other) => io::Error::other(format!(
                "{error}; failed to restore the old content: {other}; the file is damaged until a pass succeeds"
            )),
        })
    }

    fn copy_xattrs(&self, from: &Path, to: &Path, with_access: bool) -> io::Result<()> {
        let names = xattr_names(from)?;
        if names.is_empty() {
            return Ok(());
        }
        let mut value = vec![0; XATTR_BYTES_MAX];
        for name in names {
            if !with_access && name.starts_with(b"system.posix_acl_") {
                continue;
            }
            let len = getxattr(from, &*name, &mut value[..])?;
            setxattr(to, &*name, &value[..len], XattrFlags::empty())?;
        }
        File::open(to)?.sync_all()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

/// The names of a file's extended attributes; empty if the file system does not support them.
fn xattr_names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut names = vec![0; XATTR_BYTES_MAX];
    let len = match listxattr(path, &mut names[..]) {
        Err(Errno::NOTSUP) => return Ok(Vec::new()),
        len => len?,
    };
    let names = names[..len].split(|byte| *byte == 0);
    Ok(names
        .filter(|name| !name.is_empty())
        .map(<[u8]>::to_vec)
        .collect())
}

/// Preallocates `len` bytes. Without `fallocate` support, a full disk is detected only while writing.
fn reserve(file: &File, len: usize) -> io::Result<()> {
    if len == 0 {
        return Ok(());
    }
    match fallocate(file, FallocateFlags::KEEP_SIZE, 0, len as u64) {
        Err(error @ (Errno::NOSPC | Errno::DQUOT)) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Truncates the file, dropping the rest of a longer old content and any unused preallocated space.
fn truncate(file: &File, len: usize) -> io::Result<()> {
    file.set_len(len as u64)?;
    file.sync_all()
}

/// Restores the old content. On most file systems its blocks are still allocated, so this needs no free space.
fn restore(file: &mut File, old: &[u8]) -> io::Result<()> {
    file.rewind()?;
    file.write_all(old)?;
    truncate(file, old.len())
}

fn fill(file: &mut File, content: &[u8], attributes: Attributes) -> io::Result<bool> {
    file.write_all(content)?;
    let meta = file.metadata()?;
    let uid = attributes.uid.filter(|uid| *uid != meta.uid());
    let gid = attributes.gid.filter(|gid| *gid != meta.gid());
    let mut owned = true;
    if uid.is_some() || gid.is_some() {
        match fchown(&*file, uid, gid) {
            Err(error)
                if error.kind() == ErrorKind::PermissionDenied && !attributes.owner_required =>
            {
                owned = false;
            }
            result => result?,
        }
    }
    // Set the mode last, because `chown` clears the set-id bits.
    file.set_permissions(Permissions::from_mode(attributes.mode))?;
    file.sync_all()?;
    Ok(owned)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd as _;

    use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};

    use super::*;

    const ATTRIBUTES: Attributes = Attributes {
        mode: 0o644,
        uid: None,
        gid: None,
        owner_required: false,
    };

    #[test]
    fn a_failed_overwrite_keeps_the_old_content() {
        // It may not grow: the first page can be written, the second cannot.
        let file = memfd_create("full", MemfdFlags::ALLOW_SEALING).unwrap();
        let mut file = File::from(file);
        file.write_all(&[b'o'; 4096]).unwrap();
        fcntl_add_seals(&file, SealFlags::GROW).unwrap();
        let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let long = vec![b'x'; 64 << 10];
        assert!(OsDisk.overwrite(&path, &long, ATTRIBUTES).is_err());
        assert_eq!(fs::read(&path).unwrap(), [b'o'; 4096]);
        for shorter in ["new", "", "\n"] {
            let written = OsDisk.overwrite(&path, shorter.as_bytes(), ATTRIBUTES);
            // Once it is shorter it cannot grow back.
            if written.is_ok() {
                assert_eq!(fs::read(&path).unwrap(), shorter.as_bytes());
            }
        }
    }
}
