//! Reads `member/snap`: snapshots of the key tree at a log index.
//! A damaged snapshot is skipped in favour of an older one.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use agent::Failure;
use bytes::Bytes;
use prost::Message as _;

use super::message::{Snapshot, SnapshotFile};

/// The starting point for replaying the log.
#[derive(Default)]
pub(super) struct Start {
    pub(super) index: u64,
    pub(super) term: u64,
    /// The tree as JSON, and its file. `None` if there is no snapshot.
    pub(super) tree: Option<(Bytes, PathBuf)>,
}

/// Returns the newest valid snapshot and the errors of any newer ones. Names are `<term>-<index>.snap` with 16 hex
/// digits each, so they sort by age.
pub(super) fn newest(dir: &Path) -> Result<(Start, Vec<String>), Failure> {
    let failed = |cause: io::Error| Failure::during(&format!("read {}", dir.display()), &cause);
    let mut skipped = Vec::new();
    let mut files = Vec::new();
    match fs::read_dir(dir) {
        Ok(found) => {
            for entry in found {
                let path = entry.map_err(failed)?.path();
                if path
                    .extension()
                    .is_some_and(|extension| extension == "snap")
                {
                    files.push(path);
                }
            }
        }
        // The folder may not exist if etcd never took a snapshot.
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
        Err(cause) => return Err(failed(cause)),
    }
    files.sort_unstable();
    for path in files.into_iter().rev() {
        match open(&path) {
            Ok(start) => return Ok((start, skipped)),
            Err(reason) => skipped.push(format!("{}: {reason}", path.display())),
        }
    }
    Ok((Start::default(), skipped))
}

fn open(path: &Path) -> Result<Start, String> {
    let bytes = fs::read(path).map_err(|cause| cause.to_string())?;
    let file = SnapshotFile::decode(Bytes::from(bytes)).map_err(|_| "not a snapshot file")?;
    let computed = crc32c::crc32c(&file.data);
    if file.data.is_empty() || computed != file.crc {
        return Err(format!(
            "checksum mismatch: stored {:08x}, computed {computed:08x}",
            file.crc
        ));
    }
    let snapshot = Snapshot::decode(file.data).map_err(|_| "invalid snapshot data")?;
    let metadata = snapshot.metadata.unwrap_or_default();
    Ok(Start {
        index: metadata.index,
        term: metadata.term,
        tree: Some((snapshot.data, path.to_owned())),
    })
}
