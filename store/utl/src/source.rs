//! Opens a snapshot file and verifies its type and checksum.
//! `store-bolt` parses the contents.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use agent::Failure;
use sha2::{Digest as _, Sha256};
use store_bolt::etcd::{DIGEST_BYTES, Imported, import};
use store_bolt::{Source, Tree, TreeError};
use store_machine::Limits;
use store_machine::snapshot::SnapshotState;

use crate::progress::Progress;
use crate::table::size;

/// Every page size is a multiple of this, so the remainder of the file size shows whether a checksum is appended.
const SECTOR_BYTES: u64 = 512;

/// Read buffer size for computing the checksum.
const READ_BYTES: usize = 1 << 20;

pub(crate) struct SnapshotFile {
    pub(crate) path: PathBuf,
    pub(crate) tree: Tree<Bytes>,
}

/// The bytes of an open file.
pub(crate) struct Bytes {
    file: File,
    bytes: u64,
}

impl Source for Bytes {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }
}

/// How to treat the appended checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Digest {
    /// It must be present and match.
    Required,
    /// The same, for a command without `--skip-hash-check`.
    Enforced,
    /// It must match if present. A file copied from a data folder has no checksum.
    IfPresent,
    Ignored,
}

/// Opens a snapshot. Fails if the file is unreadable, truncated, corrupted or not a snapshot.
pub(crate) fn open(
    path: &Path,
    digest: Digest,
    progress: Progress,
) -> Result<SnapshotFile, Failure> {
    let display = path.display();
    let file = File::open(path).map_err(|cause| match cause.kind() {
        // etcdutl's text.
        io::ErrorKind::NotFound => {
            Failure::new(format!("stat {display}: no such file or directory"))
        }
        _ => Failure::new(format!("open {display}: {cause}")),
    })?;
    let bytes = file
        .metadata()
        .map_err(|cause| Failure::during(&format!("read {display}"), &cause))?
        .len();
    let source = Bytes { file, bytes };
    check_kind(path, &source)?;
    let tree = Tree::open(source).map_err(|error| unreadable(path, &error.into()))?;
    if digest != Digest::Ignored {
        check_digest(path, tree.source(), digest, progress).map_err(|failure| match digest {
            Digest::Enforced => failure.hint("nothing was changed; use another backup"),
            _ => failure,
        })?;
    }
    Ok(SnapshotFile {
        path: path.to_owned(),
        tree,
    })
}

/// Rejects files that are easily mistaken for a snapshot, with a specific message.
fn check_kind(path: &Path, source: &Bytes) -> Result<(), Failure> {
    let mut head = [0; 8];
    let read = source.bytes.min(8) as usize;
    let _ = source.read_at(&mut head[..read], 0);
    let description = match &head {
        b"muster s" => "an internal file of a data folder",
        _ if source.bytes == 0 => "empty",
        _ => return Ok(()),
    };
    Err(Failure::new(format!(
        "read {}: expected a snapshot, but the file is {description}",
        path.display()
    ))
    .hint("take a snapshot of a running member with `etcdctl snapshot save`"))
}

fn check_digest(
    path: &Path,
    source: &Bytes,
    digest: Digest,
    mut progress: Progress,
) -> Result<(), Failure> {
    let display = path.display();
    if source.bytes % SECTOR_BYTES != DIGEST_BYTES {
        if digest == Digest::IfPresent {
            return Ok(());
        }
        return Err(Failure::new(format!(
            "snapshot missing hash but --skip-hash-check=false: {display} has {} bytes, expected a multiple of \
             {SECTOR_BYTES} and {DIGEST_BYTES} more",
            source.bytes
        ))
        .hint(
            "copy the file again if it was truncated; a file from a data folder has no checksum and needs \
             --skip-hash-check",
        ));
    }
    let failed = |cause: io::Error| Failure::during(&format!("read {display}"), &cause);
    let content = source.bytes - DIGEST_BYTES;
    let mut computed = Sha256::new();
    let mut buffer = vec![0; READ_BYTES];
    let mut offset = 0;
    while offset < content {
        let length = (content - offset).min(READ_BYTES as u64) as usize;
        source
            .read_at(&mut buffer[..length], offset)
            .map_err(failed)?;
        computed.update(&buffer[..length]);
        offset += length as u64;
        let name = || format!("{} to check", size(content.cast_signed()));
        progress.show(offset, content, name);
    }
    progress.clear();
    let computed = computed.finalize();
    let mut stored = [0; DIGEST_BYTES as usize];
    source.read_at(&mut stored, content).map_err(failed)?;
    if stored[..] == computed[..] {
        return Ok(());
    }
    Err(Failure::new(format!(
        "expected sha256 {}, got {}: {display} has changed since it was saved",
        hex::encode(stored),
        hex::encode(computed)
    ))
    .hint("use another copy of the snapshot, or pass --skip-hash-check to restore this one if it is still readable"))
}

/// The error for a file that is damaged or not a snapshot.
pub(crate) fn unreadable(path: &Path, error: &store_bolt::etcd::ImportError) -> Failure {
    let operation = format!("read snapshot {}", path.display());
    Failure::during(&operation, error).hint(error.hint())
}

impl SnapshotFile {
    /// Loads the snapshot into a machine. `change` can modify all state except the keys.
    pub(crate) fn import(
        &self,
        change: impl FnOnce(&mut SnapshotState),
    ) -> Result<Imported, Failure> {
        let limits = Limits {
            quota_bytes: u64::MAX,
        };
        import(&self.tree, limits, change).map_err(|error| unreadable(&self.path, &error))
    }

    pub(crate) fn unreadable(&self, error: TreeError) -> Failure {
        unreadable(&self.path, &error.into())
    }
}
