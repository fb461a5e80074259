//! The hash behind generated ids and indexes. They are stored in keys, so its results must never change.

use std::hash::Hasher as _;

pub use hex::encode as hex;

/// 64-bit FNV-1a.
#[must_use]
pub fn fnv_1a(bytes: impl Iterator<Item = u8>) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    bytes.for_each(|byte| hasher.write_u8(byte));
    hasher.finish()
}
