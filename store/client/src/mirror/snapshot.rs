//! An immutable sorted map of keys at one revision, cheap to clone and cheap to derive the next one from.
//!
//! Entries are stored in bounded pages, and a spine lists the pages. Both are copy-on-write. A clone costs one
//! reference count. A change while a clone exists copies one page and the spine (10,000 keys: 5 KiB and about 200
//! pointers); otherwise it is made in place.

use std::sync::Arc;

use bytes::Bytes;

/// Entries of a page before it is split. 64: a page copy (64 × 80 bytes) costs about as much as copying the spine of a
/// 10,000-key snapshot, so neither dominates at the sizes an agent mirrors.
const PAGE_ENTRIES_MAX: usize = 64;

/// The value and revisions of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyState {
    pub value: Bytes,
    /// Revision that created the key (the fencing token of a lock).
    pub create_revision: i64,
    /// Revision of the last write to the key. Invariant: at most the revision of the snapshot that holds it.
    pub mod_revision: i64,
}

type Page = Vec<(Bytes, KeyState)>;

/// All mirrored keys as they were at one revision.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    revision: i64,
    /// Invariant: no page is empty, pages and the entries in them are in key order without duplicates.
    pages: Arc<Vec<Arc<Page>>>,
    len: usize,
}

impl Snapshot {
    /// Builds a snapshot from entries in any order. For duplicate keys the last entry wins.
    pub fn from_entries(revision: i64, mut entries: Vec<(Bytes, KeyState)>) -> Self {
        if !entries.is_sorted_by(|a, b| a.0 < b.0) {
            entries.reverse();
            entries.sort_by(|a, b| a.0.cmp(&b.0));
            entries.dedup_by(|later, kept| later.0 == kept.0);
        }
        let len = entries.len();
        let mut pages = Vec::with_capacity(len.div_ceil(PAGE_ENTRIES_MAX));
        let mut rest = entries.into_iter();
        loop {
            let page: Page = rest.by_ref().take(PAGE_ENTRIES_MAX).collect();
            if page.is_empty() {
                break;
            }
            pages.push(Arc::new(page));
        }
        Self {
            revision,
            pages: Arc::new(pages),
            len,
        }
    }

    /// The store revision that this snapshot reflects.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Whether both are unchanged clones of one snapshot. It compares no entries.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.revision == other.revision && Arc::ptr_eq(&self.pages, &other.pages)
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, key: &[u8]) -> Option<&KeyState> {
        let page = self.pages.get(self.page_of(key))?;
        let at = page
            .binary_search_by(|(stored, _)| stored.as_ref().cmp(key))
            .ok()?;
        Some(&page[at].1)
    }

    /// All entries in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &KeyState)> {
        self.pages
            .iter()
            .flat_map(|page| page.iter().map(|(key, entry)| (key, entry)))
    }

    /// All keys with their values, in key order.
    pub fn values(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.iter().map(|(key, entry)| (&key[..], &entry.value[..]))
    }

    /// Entries whose key is at least `start`, in key order. Finding the first costs O(log n).
    pub fn iter_from<'a>(
        &'a self,
        start: &[u8],
    ) -> impl Iterator<Item = (&'a Bytes, &'a KeyState)> + use<'a> {
        let first = self.page_of(start);
        let skip = self.pages.get(first).map_or(0, |page| {
            page.partition_point(|(key, _)| key.as_ref() < start)
        });
        let pages = self.pages.get(first..).unwrap_or_default();
        pages
            .iter()
            .flat_map(|page| page.iter())
            .skip(skip)
            .map(|(key, entry)| (key, entry))
    }

    /// Entries whose key begins with `prefix`, in key order.
    pub fn prefix<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a Bytes, &'a KeyState)> {
        self.iter_from(prefix)
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// The keys whose entries differ between the two snapshots, in key order. Skips the pages that both share, so the cost
    /// follows the changes if one snapshot was derived from the other.
    pub fn differing_keys<'a>(&'a self, other: &'a Self) -> Vec<&'a Bytes> {
        let last_key = |page: &'a Arc<Page>| page.last().map(|(key, _)| key);
        let (mut left, mut right) = (self.pages.iter().peekable(), other.pages.iter().peekable());
        let (mut own, mut others) = (Vec::<&Arc<Page>>::new(), Vec::<&Arc<Page>>::new());
        loop {
            match (left.peek().copied(), right.peek().copied()) {
                (None, None) => break,
                (Some(mine), Some(theirs)) if Arc::ptr_eq(mine, theirs) => {
                    left.next();
                    right.next();
                }
                (Some(mine), Some(theirs)) if last_key(mine) <= last_key(theirs) => {
                    own.extend(left.next());
                }
                (Some(_), None) => own.extend(left.next()),
                (_, Some(_)) => others.extend(right.next()),
            }
        }
        let mut others = others.into_iter().flat_map(|page| page.iter()).peekable();
        let mut keys = Vec::new();
        for (key, state) in own.into_iter().flat_map(|page| page.iter()) {
            while let Some((only_other, _)) = others.next_if(|(other, _)| other < key) {
                keys.push(only_other);
            }
            let same_key = others.next_if(|(other, _)| other == key);
            if same_key.is_none_or(|(_, other)| other != state) {
                keys.push(key);
            }
        }
        keys.extend(others.map(|(key, _)| key));
        keys
    }

    pub(super) fn set_revision(&mut self, revision: i64) {
        self.revision = revision;
    }

    /// Sets a key and returns its previous entry.
    pub fn insert(&mut self, key: Bytes, entry: KeyState) -> Option<KeyState> {
        let at = self.page_of(&key);
        let pages = Arc::make_mut(&mut self.pages);
        // A key after all others goes into the last page.
        let at = if at == pages.len() {
            at.saturating_sub(1)
        } else {
            at
        };
        let Some(page) = pages.get_mut(at) else {
            pages.push(Arc::new(vec![(key, entry)]));
            self.len += 1;
            return None;
        };
        let page = Arc::make_mut(page);
        match page.binary_search_by(|(stored, _)| stored.cmp(&key)) {
            Ok(found) => Some(std::mem::replace(&mut page[found].1, entry)),
            Err(free) => {
                page.insert(free, (key, entry));
                self.len += 1;
                if page.len() > PAGE_ENTRIES_MAX {
                    let upper = page.split_off(page.len() / 2);
                    pages.insert(at + 1, Arc::new(upper));
                }
                None
            }
        }
    }

    /// Removes a key and returns its entry.
    pub fn remove(&mut self, key: &[u8]) -> Option<KeyState> {
        let at = self.page_of(key);
        // Search first: deleting an absent key must not copy a shared page.
        let found = self
            .pages
            .get(at)?
            .binary_search_by(|(stored, _)| stored.as_ref().cmp(key))
            .ok()?;
        let pages = Arc::make_mut(&mut self.pages);
        let page = Arc::make_mut(&mut pages[at]);
        let (_, entry) = page.remove(found);
        self.len -= 1;
        if page.is_empty() {
            pages.remove(at);
        } else if !join_with_next(pages, at)
            && let Some(before) = at.checked_sub(1)
        {
            join_with_next(pages, before);
        }
        Some(entry)
    }

    /// Index of the only page that may hold `key`; the page count if `key` sorts after all pages.
    fn page_of(&self, key: &[u8]) -> usize {
        self.pages
            .partition_point(|page| page.last().is_some_and(|(last, _)| last.as_ref() < key))
    }
}

/// Merges a page with the next if together they are at most half full. This keeps the spine short after mass deletes
/// and cannot cause an immediate split.
fn join_with_next(pages: &mut Vec<Arc<Page>>, at: usize) -> bool {
    let small = pages
        .get(at + 1)
        .is_some_and(|next| pages[at].len() + next.len() <= PAGE_ENTRIES_MAX / 2);
    if small {
        let next = pages.remove(at + 1);
        Arc::make_mut(&mut pages[at]).extend(next.iter().cloned());
    }
    small
}

#[cfg(test)]
#[path = "snapshot_tests.rs"]
mod tests;
