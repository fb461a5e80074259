//! Replaces a file in one step, so that a reader sees the old or the new content. A *durable* write also outlasts a power cut: it
//! syncs the content, renames the file, and then syncs the folder.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use tempfile::NamedTempFile;

/// For a file that only its owner may read, such as saved records with their password hashes.
pub const PRIVATE: u32 = 0o600;
/// For a file that all may read, unless the umask forbids that.
pub const PUBLIC: u32 = 0o644;
/// With a fixed name, crashes leave at most one such file.
const STAGED: &str = "new";

/// A durable write of a private file.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    commit(stage(path, PRIVATE, content)?, path)
}

/// For a file that must not wait for the disk, and that a start writes again.
pub fn replace_unsynced(path: &Path, mode: u32, content: &[u8]) -> io::Result<()> {
    let (staged, mut options) = (path.with_added_extension(STAGED), File::options());
    options.write(true).create(true).truncate(true).mode(mode);
    options.open(&staged)?.write_all(content)?;
    fs::rename(staged, path)
}

/// Writes `PATH.new`, which is deleted on drop.
pub fn stage(path: &Path, mode: u32, content: &[u8]) -> io::Result<NamedTempFile> {
    let staged = path.with_added_extension(STAGED);
    // Left by a crash, if it exists. Any other failure recurs in the next step.
    let _ = fs::remove_file(&staged);
    let file = tempfile::Builder::new()
        .prefix(staged.file_name().unwrap_or_default())
        .rand_bytes(0)
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(folder_of(path))?;
    file.as_file().write_all(content)?;
    Ok(file)
}

/// Ends a durable write. `staged` must be in the folder of `path`.
pub fn commit(staged: NamedTempFile, path: &Path) -> io::Result<()> {
    staged.as_file().sync_all()?;
    staged.persist(path)?;
    sync_name(path)
}

/// Like [`commit`], but keeps a file that exists, even if another process has just created it.
pub fn commit_new(staged: NamedTempFile, path: &Path) -> io::Result<()> {
    staged.as_file().sync_all()?;
    match staged.persist_noclobber(path) {
        Err(failed) if failed.error.kind() != io::ErrorKind::AlreadyExists => Err(failed.error),
        _ => sync_name(path),
    }
}

/// Makes the name of a new file or folder durable.
pub fn sync_name(path: &Path) -> io::Result<()> {
    File::open(folder_of(path))?.sync_all()
}

/// The folder that holds a file; `.` for a bare name.
#[must_use]
pub fn folder_of(path: &Path) -> &Path {
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    folder.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_private_and_leaves_only_its_file_whatever_a_crash_has_left() {
        let home = tempfile::tempdir().unwrap();
        let (path, other) = (home.path().join("a.json"), home.path().join("other"));
        fs::write(&other, "kept").unwrap();
        std::os::unix::fs::symlink(&other, home.path().join("a.json.new")).unwrap();
        replace(&path, b"first").unwrap();
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            PRIVATE
        );
        commit_new(stage(&path, PRIVATE, b"second").unwrap(), &path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"first");
        assert_eq!(fs::read(&other).unwrap(), b"kept");
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 2);
    }
}
