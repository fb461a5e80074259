//! The last known value of a key in the store.
//! It shares its allocation with the wanted value while the two are equal.

use std::sync::Arc;

use crate::decide::plan::Held;

/// Compact form of [`Held`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) value: Arc<[u8]>,
    mod_revision: i64,
    /// Whether the key is attached to our lease.
    pub(super) leased: bool,
}

impl Stored {
    /// A value that this agent wrote at `mod_revision`.
    pub(super) fn written(value: Arc<[u8]>, mod_revision: i64) -> Self {
        Self {
            value,
            mod_revision,
            leased: true,
        }
    }

    pub(super) fn held(&self) -> Held {
        Held {
            value: self.value.to_vec(),
            mod_revision: self.mod_revision,
            leased: self.leased,
        }
    }
}

impl From<Held> for Stored {
    fn from(held: Held) -> Self {
        Self {
            value: held.value.into(),
            mod_revision: held.mod_revision,
            leased: held.leased,
        }
    }
}
