//! The hash behind generated ids and indexes. They are stored in keys, so its results must never change.

/// 64-bit FNV-1a.
#[must_use]
pub fn fnv_1a(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
