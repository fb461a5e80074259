//! Implements [`Disk`] on the real file system.
//! Uses `flock`, `fallocate` and `fdatasync`; only the owner can access the files it creates.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, FlockOperation, SeekFrom};

use super::{Disk, DiskFile};

/// Owner only: the log holds every value and every password hash.
const FILE_MODE: u32 = 0o600;
/// As [`FILE_MODE`].
const DIR_MODE: u32 = 0o700;

#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

#[derive(Debug)]
pub struct RealFile(File);

/// An advisory lock (`flock`), which the system releases when the process ends, however it ends.
#[derive(Debug)]
pub struct RealLock(File);

impl Drop for RealLock {
    /// Closing is not enough: a child process shares the descriptor between its fork and its exec.
    fn drop(&mut self) {
        let _ = rustix::fs::flock(&self.0, FlockOperation::Unlock);
    }
}

impl Disk for RealDisk {
    type File = RealFile;
    type Lock = RealLock;

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        use std::os::unix::fs::DirBuilderExt;
        if path.is_dir() {
            return Ok(());
        }
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(DIR_MODE)
            .create(path)?;
        // Any ancestor may be new. Syncing the existing ones too is cheap.
        path.ancestors()
            .skip(1)
            .filter(|p| !p.as_os_str().is_empty())
            .try_for_each(|p| self.sync_dir(p))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            // The log never creates non-UTF-8 names.
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn create(&self, path: &Path) -> io::Result<RealFile> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(FILE_MODE)
            .open(path)?;
        Ok(RealFile(file))
    }

    fn open(&self, path: &Path) -> io::Result<RealFile> {
        Ok(RealFile(
            OpenOptions::new().read(true).write(true).open(path)?,
        ))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Option<RealLock>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .open(path)?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(RealLock(file))),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

impl DiskFile for RealFile {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(buffer, offset)
    }

    fn preallocate(&self, bytes: u64) -> io::Result<bool> {
        match rustix::fs::fallocate(&self.0, FallocateFlags::empty(), 0, bytes) {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {
                self.0.set_len(bytes).map(|()| false)
            }
            Err(error) => Err(error.into()),
        }
    }

    fn written_to(&self, offset: u64) -> io::Result<u64> {
        // Blocks that were allocated and never written count as a hole (lseek(2)), unless they were read into memory.
        rustix::fs::fadvise(&self.0, 0, None, Advice::DontNeed)?;
        Ok(rustix::fs::seek(&self.0, SeekFrom::Hole(offset))?)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(rustix::fs::fdatasync(&self.0)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lock = RealDisk.lock(file.path()).unwrap().unwrap();
        let _inherited = lock.0.try_clone().unwrap();
        assert!(RealDisk.lock(file.path()).unwrap().is_none());
        drop(lock);
        assert!(RealDisk.lock(file.path()).unwrap().is_some());
    }
}
