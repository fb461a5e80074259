//! bbolt's page layout, as defined in go.etcd.io/bbolt (`page.go`, `db.go`, `bucket.go`). Numbers are little-endian.
//!
//! ```text
//! page      id 8 | flags 2 | count 2 | overflow 4 | content, over 1 + overflow pages
//! branch    count × (position 4 | key length 4 | page 8), keys
//! leaf      count × (flags 4 | position 4 | key length 4 | value length 4), keys and values
//!           a position counts from the beginning of its own element
//! meta      magic 4 | version 4 | page size 4 | flags 4 | root bucket 16 | freelist 8 | pages 8 | transaction 8 |
//!           FNV-1a of all that, 8
//! bucket    root page 8 | sequence 8; with root page 0 its only page, a leaf, follows
//! ```

use std::hash::Hasher as _;

/// Size of a page header.
pub(crate) const HEAD_BYTES: usize = 16;
/// An element of a branch or leaf.
pub(crate) const ELEMENT_BYTES: usize = 16;
/// Content of a meta page.
pub(crate) const META_BYTES: usize = 64;
/// Size of a bucket header, which is stored as a value in the parent bucket.
pub(crate) const BUCKET_BYTES: usize = 16;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// The accepted range of page sizes. bbolt uses the system's page size.
const PAGE_BYTES_MIN: u32 = 512;
const PAGE_BYTES_MAX: u32 = 64 << 10;

/// Page and element flags.
pub(crate) mod flag {
    pub(crate) const BRANCH: u16 = 0x01;
    pub(crate) const LEAF: u16 = 0x02;
    pub(crate) const META: u16 = 0x04;
    pub(crate) const FREELIST: u16 = 0x10;
    /// Marks a leaf element whose value is a bucket.
    pub(crate) const BUCKET: u32 = 0x01;
}

pub(crate) fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// A page header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageHeader {
    pub(crate) id: u64,
    pub(crate) flags: u16,
    pub(crate) count: u16,
    /// Number of additional pages that this page occupies.
    pub(crate) overflow: u32,
}

impl PageHeader {
    pub(crate) fn encode(self) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        bytes[..8].copy_from_slice(&self.id.to_le_bytes());
        bytes[8..10].copy_from_slice(&self.flags.to_le_bytes());
        bytes[10..12].copy_from_slice(&self.count.to_le_bytes());
        bytes[12..].copy_from_slice(&self.overflow.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            id: u64_at(bytes, 0)?,
            flags: u16_at(bytes, 8)?,
            count: u16_at(bytes, 10)?,
            overflow: u32_at(bytes, 12)?,
        })
    }
}

/// A meta page, the entry point of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) page_bytes: u32,
    /// Root page of the root bucket.
    pub(crate) root: u64,
    pub(crate) freelist: u64,
    /// Total number of pages, including free ones.
    pub(crate) pages: u64,
    /// Of the two meta pages, the one with the higher transaction id is current.
    pub(crate) transaction: u64,
}

/// Why a meta page is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetaError {
    /// The magic number is wrong.
    BadMagic,
    /// Written by a machine of the other byte order.
    ByteOrder,
    /// The format version is not supported.
    Version(u32),
    /// The checksum or page size is invalid.
    Damaged,
}

impl Meta {
    pub(crate) fn encode(self) -> [u8; META_BYTES] {
        let mut bytes = [0; META_BYTES];
        bytes[..4].copy_from_slice(&MAGIC.to_le_bytes());
        bytes[4..8].copy_from_slice(&VERSION.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.page_bytes.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.root.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.freelist.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.pages.to_le_bytes());
        bytes[48..56].copy_from_slice(&self.transaction.to_le_bytes());
        let checksum = fnv_1a(&bytes[..56]);
        bytes[56..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Reads the content of a meta page.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, MetaError> {
        match u32_at(bytes, 0) {
            Some(MAGIC) => {}
            Some(magic) if magic.swap_bytes() == MAGIC => return Err(MetaError::ByteOrder),
            _ => return Err(MetaError::BadMagic),
        }
        match u32_at(bytes, 4) {
            Some(VERSION) => {}
            Some(other) => return Err(MetaError::Version(other)),
            None => return Err(MetaError::Damaged),
        }
        let read = || {
            let sum = fnv_1a(bytes.get(..56)?);
            let page_bytes = u32_at(bytes, 8)?;
            let valid = sum == u64_at(bytes, 56)?
                && page_bytes.is_power_of_two()
                && (PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&page_bytes);
            valid.then_some(Self {
                page_bytes,
                root: u64_at(bytes, 16)?,
                freelist: u64_at(bytes, 32)?,
                pages: u64_at(bytes, 40)?,
                transaction: u64_at(bytes, 48)?,
            })
        };
        read().ok_or(MetaError::Damaged)
    }
}

/// The 64-bit checksum of Fowler, Noll and Vo, variant 1a.
fn fnv_1a(bytes: &[u8]) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(bytes);
    hasher.finish()
}
