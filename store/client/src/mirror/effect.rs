//! The mirror's outputs: effects that `driver.rs` performs, and events for the consumer.
//! The inputs are in `input.rs`.

use bytes::Bytes;

use super::ranges::KeyRange;
use super::snapshot::{KeyState, Snapshot};

/// An action that the driver must perform.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Read a page of a range.
    Read {
        range: KeyRange,
        /// The revision to read at; `None` for a linearizable read of the latest.
        at: Option<i64>,
        /// Keys to return at most.
        limit: i64,
    },
    /// Create a watch with fragments and progress notifications. Open the stream first if necessary.
    Watch {
        /// The index that identifies this watch in later inputs.
        watch: usize,
        range: KeyRange,
        /// First revision to be sent.
        from: i64,
    },
    /// Send a progress request on the stream.
    RequestProgress,
    /// Drop the stream and its watches. Later messages from it must not reach the mirror.
    CloseStream,
    /// Deliver an event to the consumer.
    Emit(Event),
}

/// The reason for a full listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// The initial listing.
    First,
    /// The history needed to resume was compacted.
    Compacted,
    /// The response came from another cluster.
    OtherCluster,
    /// The store's revision is lower than the mirror's (a restore from backup, or a lagging member).
    StoreBehind,
    /// The watch has resumed after an outage, in which the store may have been replaced.
    Reconnected,
}

impl Cause {
    pub const ALL: [Self; 5] = [
        Self::First,
        Self::Compacted,
        Self::OtherCluster,
        Self::StoreBehind,
        Self::Reconnected,
    ];

    /// The metric label.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::First => "first",
            Self::Compacted => "compacted",
            Self::OtherCluster => "other_cluster",
            Self::StoreBehind => "store_behind",
            Self::Reconnected => "reconnected",
        }
    }
}

/// An update for the consumer.
#[derive(Debug, Clone)]
pub enum Event {
    /// All ranges were read at one revision. `changes` is relative to the previous snapshot and includes deletes, so
    /// the consumer needs no special case.
    Listed {
        snapshot: Snapshot,
        /// Differences from the previous snapshot, in key order.
        changes: Vec<Change>,
        cause: Cause,
    },
    /// Complete revisions were applied. `changes` is empty if the store only reported progress.
    Advanced {
        snapshot: Snapshot,
        /// Net differences from the previous snapshot, in key order.
        changes: Vec<Change>,
    },
}

impl Event {
    pub fn snapshot(&self) -> &Snapshot {
        let (Self::Listed { snapshot, .. } | Self::Advanced { snapshot, .. }) = self;
        snapshot
    }

    pub fn changes(&self) -> &[Change] {
        let (Self::Listed { changes, .. } | Self::Advanced { changes, .. }) = self;
        changes
    }
}

/// The net difference of one key between two snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub key: Bytes,
    /// Before, `None` if the key did not exist.
    pub before: Option<KeyState>,
    /// After, `None` if the key no longer exists. Invariant: not both are `None`.
    pub after: Option<KeyState>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    Created,
    /// The value changed.
    Modified,
    /// The same value was written again, so readers can ignore it.
    Rewritten,
    Deleted,
}

impl Change {
    /// Classifies the change by existence and value.
    pub fn kind(&self) -> ChangeKind {
        match (&self.before, &self.after) {
            (None, _) => ChangeKind::Created,
            (_, None) => ChangeKind::Deleted,
            (Some(before), Some(after)) if before.value == after.value => ChangeKind::Rewritten,
            _ => ChangeKind::Modified,
        }
    }
}
