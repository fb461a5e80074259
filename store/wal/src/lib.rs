//! The write-ahead log and snapshot files, on top of the [`disk::Disk`] trait.
//!
//! Blocking and single-writer. Stores numbered entries, votes and snapshot marks without interpreting them: it knows no
//! raft types, commands or keys. Start reading at [`wal::Wal`]. `format.rs` describes the file format and how a torn
//! tail is distinguished from corruption.

mod checksum;
pub mod disk;
pub mod error;
mod folder;
mod format;
pub mod record;
mod recovery;
mod replay;
mod reserve;
pub mod sim;
pub mod snapshot;
mod terms;
pub mod wal;

pub use crate::disk::{Disk, DiskFile, RealDisk};
pub use crate::error::{OpenError, WalError};
pub use crate::record::{Entry, Record, Vote};
pub use crate::snapshot::{RecoveredSnapshot, SnapshotReader, SnapshotWriter};
pub use crate::wal::{
    ENTRY_BYTES_MAX, Identity, Inspection, Recovered, RestoreError, TornTail, Wal, WalConfig,
};
