//! Sorted keys packed into one buffer, with their common prefix stored once. A search first compares the four bytes
//! after the prefix, so it touches few cache lines. A key costs its suffix plus eight bytes.
//!
//! ```text
//! /services/api/1   /services/api/2   /services/web/1      prefix "/services/"
//!           api/1             api/2             web/1      suffixes
//!           api/              api/              web/       heads
//! ```

use std::cmp::Ordering;

/// Capacity increment for the offsets: small enough that a half-full node wastes little, large enough that reallocation
/// is rare.
const ENDS_STEP: usize = 16;

/// Minimum capacity increment for the suffix buffer, in bytes.
const SUFFIXES_STEP: usize = 64;

/// A sorted run of keys.
#[derive(Clone, Debug, Default)]
pub(super) struct PackedKeys {
    /// A prefix common to all keys, not necessarily the longest.
    prefix: Vec<u8>,
    /// The keys' suffixes after `prefix`, concatenated.
    suffixes: Vec<u8>,
    /// End offset of each suffix in `suffixes`.
    ends: Vec<u32>,
    /// The [`head`] of each suffix. Non-decreasing.
    heads: Vec<u32>,
}

/// Returns the first four bytes as a zero-padded number. Unequal heads compare like their suffixes.
fn head(suffix: &[u8]) -> u32 {
    match suffix.first_chunk() {
        Some(bytes) => u32::from_be_bytes(*bytes),
        None => suffix.iter().enumerate().fold(0, |head, (position, byte)| {
            head | u32::from(*byte) << (24 - 8 * position)
        }),
    }
}

/// Returns the length of the longest common prefix.
fn common(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

impl PackedKeys {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Replaces the contents of `full_key` with the key at `position`.
    pub(super) fn read(&self, position: usize, full_key: &mut Vec<u8>) {
        full_key.clear();
        full_key.extend_from_slice(&self.prefix);
        full_key.extend_from_slice(self.suffix(position));
    }

    pub(super) fn key(&self, position: usize) -> Vec<u8> {
        [&self.prefix, self.suffix(position)].concat()
    }

    fn suffix(&self, position: usize) -> &[u8] {
        &self.suffixes[self.start(position)..self.ends[position] as usize]
    }

    fn start(&self, position: usize) -> usize {
        position
            .checked_sub(1)
            .map_or(0, |before| self.ends[before] as usize)
    }

    /// Returns `Ok` with the position of `key`, or `Err` with its insertion point.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some((key_prefix, suffix)) = key.split_at_checked(self.prefix.len()) else {
            // A key shorter than the prefix sorts before or after all stored keys.
            return Err(if *key <= *self.prefix { 0 } else { self.len() });
        };
        match key_prefix.cmp(&self.prefix) {
            Ordering::Less => return Err(0),
            Ordering::Greater => return Err(self.len()),
            Ordering::Equal => {}
        }
        let head = head(suffix);
        let low = self.heads.partition_point(|other| *other < head);
        if self.heads.get(low) != Some(&head) {
            return Err(low);
        }
        self.search_equal_heads(suffix, low, head)
    }

    /// Finishes a search among the keys, starting at `low`, whose head equals `head`.
    fn search_equal_heads(&self, suffix: &[u8], mut low: usize, head: u32) -> Result<usize, usize> {
        let mut high = low + self.heads[low..].partition_point(|other| *other == head);
        while low < high {
            let middle = low.midpoint(high);
            match self.suffix(middle).cmp(suffix) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    pub(super) fn insert(&mut self, position: usize, key: &[u8]) {
        if self.ends.is_empty() {
            self.prefix = key.to_vec();
        }
        let shared = common(key, &self.prefix);
        if shared < self.prefix.len() {
            self.set_prefix_len(shared);
        }
        let suffix = &key[shared..];
        let start = self.start(position);
        let len = self.suffixes.len();
        if self.suffixes.capacity() < len + suffix.len() {
            // Grow by an eighth: doubling would leave a quarter of all key memory unused.
            let additional = (len / 8).max(suffix.len() * 4).max(SUFFIXES_STEP);
            self.suffixes.reserve_exact(additional);
        }
        self.suffixes.extend_from_slice(suffix);
        if start < len {
            self.suffixes.copy_within(start..len, start + suffix.len());
            self.suffixes[start..start + suffix.len()].copy_from_slice(suffix);
        }
        if self.ends.len() == self.ends.capacity() {
            self.ends.reserve_exact(ENDS_STEP);
            self.heads.reserve_exact(ENDS_STEP);
        }
        self.ends.insert(position, start as u32);
        for end in &mut self.ends[position..] {
            *end += suffix.len() as u32;
        }
        self.heads.insert(position, head(suffix));
    }

    /// Repacks the keys with a prefix of length `bytes`, which all of them must share.
    fn set_prefix_len(&mut self, bytes: usize) {
        let mut shared = Self {
            suffixes: Vec::with_capacity(
                self.suffixes.len() + self.len() * self.prefix.len() - self.len() * bytes,
            ),
            ends: Vec::with_capacity(self.ends.capacity()),
            heads: Vec::with_capacity(self.heads.capacity()),
            prefix: Vec::new(),
        };
        let mut full_key = Vec::new();
        for position in 0..self.len() {
            self.read(position, &mut full_key);
            shared.push(&full_key[bytes..]);
        }
        full_key.truncate(bytes);
        full_key.shrink_to_fit();
        shared.prefix = full_key;
        *self = shared;
    }

    /// Appends the suffix of a key that sorts after all others.
    fn push(&mut self, suffix: &[u8]) {
        self.suffixes.extend_from_slice(suffix);
        self.ends.push(self.suffixes.len() as u32);
        self.heads.push(head(suffix));
    }

    pub(super) fn remove(&mut self, position: usize) {
        let range = self.start(position)..self.ends[position] as usize;
        let len = range.len() as u32;
        self.suffixes.drain(range);
        self.ends.remove(position);
        self.heads.remove(position);
        for end in &mut self.ends[position..] {
            *end -= len;
        }
    }

    /// Keeps the keys before `position` and returns the rest. Both halves drop spare capacity and get their longest
    /// common prefix.
    pub(super) fn split_off(&mut self, position: usize) -> Self {
        let start = self.start(position);
        let mut other = Self {
            prefix: self.prefix.clone(),
            suffixes: self.suffixes.split_off(start),
            ends: self.ends.split_off(position),
            heads: self.heads.split_off(position),
        };
        for end in &mut other.ends {
            *end -= start as u32;
        }
        for half in [&mut *self, &mut other] {
            half.suffixes.shrink_to_fit();
            half.ends.shrink_to_fit();
            half.heads.shrink_to_fit();
            half.extend_prefix();
        }
        other
    }

    /// Extends the prefix to the longest common one, which is that of the first and last keys.
    fn extend_prefix(&mut self) {
        if let Some(last) = self.len().checked_sub(1) {
            let more = common(self.suffix(0), self.suffix(last));
            if more > 0 {
                self.set_prefix_len(self.prefix.len() + more);
            }
        }
    }

    /// Appends `other`, whose keys must all sort after these.
    pub(super) fn append(&mut self, other: &Self) {
        if self.ends.is_empty() {
            self.clone_from(other);
            return;
        }
        let shared = common(&self.prefix, &other.prefix);
        if shared < self.prefix.len() {
            self.set_prefix_len(shared);
        }
        let more = &other.prefix[shared..];
        self.suffixes
            .reserve_exact(other.suffixes.len() + other.len() * more.len());
        self.ends.reserve_exact(other.len());
        self.heads.reserve_exact(other.len());
        for position in 0..other.len() {
            self.push(&[more, other.suffix(position)].concat());
        }
    }
}
