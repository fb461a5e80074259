//! The last known value of a key in the store.
//! It shares its allocation with the wanted value while the two are equal.

use std::sync::Arc;

use crate::decide::plan::StoredKey;

/// Compact form of [`StoredKey`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CompactStoredKey {
    pub(super) value: Arc<[u8]>,
    mod_revision: i64,
    /// Whether the key is attached to our lease.
    pub(super) leased: bool,
}

impl CompactStoredKey {
    /// A value that this agent wrote at `mod_revision`.
    pub(super) fn written(value: Arc<[u8]>, mod_revision: i64) -> Self {
        Self {
            value,
            mod_revision,
            leased: true,
        }
    }

    pub(super) fn expand(&self) -> StoredKey {
        StoredKey {
            value: self.value.to_vec(),
            mod_revision: self.mod_revision,
            leased: self.leased,
        }
    }
}

impl From<StoredKey> for CompactStoredKey {
    fn from(stored: StoredKey) -> Self {
        Self {
            value: stored.value.into(),
            mod_revision: stored.mod_revision,
            leased: stored.leased,
        }
    }
}
