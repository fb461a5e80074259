//! The file system operations that the log needs.
//! They are traits so that tests and the simulator can substitute an in-memory disk.

use std::io;
use std::path::Path;

/// A file system. Clones are cheap and refer to the same files.
///
/// Durability: bytes are durable after [`DiskFile::sync_data`], names after [`Disk::sync_dir`];
/// until then a power cut may keep, lose or tear each write, and keep or lose each name.
pub trait Disk: Clone + Send + 'static {
    type File: DiskFile;
    /// Releases the lock when dropped.
    type Lock: Send + 'static;

    /// Durably creates the folder and its parents. Succeeds if it already exists.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Returns the sorted file names (not paths) in `dir`.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Creates a file, or truncates an existing one.
    fn create(&self, path: &Path) -> io::Result<Self::File>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Self::File>;
    /// Renames a file atomically, replacing any file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the folder's entries durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Takes an exclusive lock on the file at `path`. Returns `None` if another process holds it.
    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>>;
}

/// An open file.
pub trait DiskFile: Send + 'static {
    /// Returns the file's length.
    fn bytes(&self) -> io::Result<u64>;
    /// Fills `buffer` from `offset` on.
    ///
    /// # Errors
    /// `UnexpectedEof` when the file is shorter.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `buffer`, in one system call if possible. After an error, part of it may have been written.
    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<()>;
    /// Extends the file to `bytes` and allocates its blocks, so that writes within it cannot run out of space. That
    /// holds for file systems that overwrite in place (ext4, xfs), not for copy-on-write ones. Returns false if
    /// preallocation is unsupported; the space must then be reserved by writing.
    ///
    /// # Errors
    /// `StorageFull` if there is not enough space. The file may then have grown partly.
    fn preallocate(&self, bytes: u64) -> io::Result<bool>;
    /// Returns the offset of the first hole at or after `offset`, or the file's length if holes cannot be detected.
    fn written_to(&self, _offset: u64) -> io::Result<u64> {
        self.bytes()
    }
    /// Makes everything written, and the length, durable.
    ///
    /// # Errors
    /// After an error, any write since the last successful sync may be lost.
    fn sync_data(&self) -> io::Result<()>;
}

mod real;
pub use real::{RealDisk, RealFile, RealLock};
