//! Creates a new data folder from a snapshot.
//! The restore is atomic: no store can start on the folder until it has completed.

use std::path::PathBuf;

use bytes::Bytes;

use super::open::{create_first_segment, segment_bytes};
use super::{Wal, WalConfig};
use crate::disk::Disk;
use crate::error::{OpenError, WalError};
use crate::folder::Folder;
use crate::record::{Record, Vote};
use crate::reserve::SLICE_BYTES;
use crate::wal::Identity;

/// Why a restore failed. Unless the folder was already in use, it contains at most an interrupted restore, on which no
/// store starts.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    #[error("folder {} is not empty: it contains {found:?}", .dir.display())]
    Occupied {
        dir: PathBuf,
        /// The name of one file in the folder.
        found: String,
    },
    #[error("create the data folder")]
    Folder(#[from] OpenError),
    #[error("write the snapshot")]
    Write(#[from] WalError),
}

impl RestoreError {
    /// Returns advice for the operator.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Occupied { .. } => {
                Some("choose a folder that is empty or does not exist yet".to_owned())
            }
            Self::Folder(error) => error.hint(),
            Self::Write(error) => error.hint(),
        }
    }
}

impl<D: Disk> Wal<D> {
    /// Returns the name of a file that prevents a restore. Returns `None` if the folder is missing, empty or contains
    /// an interrupted restore.
    pub fn conflicting_file(disk: &D, config: &WalConfig) -> Result<Option<String>, OpenError> {
        Folder::with_log(config.dir.clone(), config.log_dir.clone()).conflicting_file(disk)
    }

    /// Creates a data folder whose log starts with a snapshot at `index` and `term`, followed by `vote`. `chunks`
    /// yields the snapshot's content.
    pub fn restore(
        disk: &D,
        config: WalConfig,
        identity: Identity,
        (index, term): (u64, u64),
        meta: &[u8],
        vote: Vote,
        chunks: &mut dyn FnMut() -> Option<Bytes>,
    ) -> Result<(), RestoreError> {
        let segment_bytes = segment_bytes(&config);
        if let Some(found) = Self::conflicting_file(disk, &config)? {
            let dir = config.dir;
            return Err(RestoreError::Occupied { dir, found });
        }
        let folder = Folder::with_log(config.dir, config.log_dir);
        let locks = folder.create_and_lock(disk)?;
        folder.begin_restore(disk, identity)?;
        create_first_segment(disk, &folder, identity, (segment_bytes, SLICE_BYTES))?;
        let settings = (identity, segment_bytes, config.snapshots_max);
        let (mut wal, _) = Self::read(disk.clone(), folder.clone(), locks, settings)?;
        let mut writer = wal.snapshot_begin(index, term, meta)?;
        while let Some(chunk) = chunks() {
            writer.write(&chunk)?;
        }
        wal.snapshot_finish(writer)?;
        wal.append(&[Record::Vote(vote)])?;
        wal.sync()?;
        folder.commit_restore(disk)?;
        Ok(())
    }
}
