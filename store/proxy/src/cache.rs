//! [pure] Caches responses to serializable range requests until a key in the range changes. An entry is private to the
//! identity that read it, has a maximum age, and is served only once a watcher covers its range.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

/// 2048: in the worst case each entry needs one upstream watcher.
const ENTRIES_MAX: usize = 2048;
/// 64 MiB over all entries.
const BYTES_MAX: usize = 64 << 20;
/// 1 MiB: larger responses are not worth their memory.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// 10 s: bounds how long a user can still read after losing the permission.
const AGE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CacheKey {
    /// The caller's token, as received.
    pub(crate) identity: Bytes,
    /// The encoded request.
    pub(crate) request: Bytes,
}

#[derive(Debug)]
struct CacheEntry {
    response: Bytes,
    key: Bytes,
    end: Bytes,
    /// ID of the entry, also used as its watch ID.
    number: u64,
    /// Whether a watcher covers the range from the response's revision.
    watched: bool,
    expires_at: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Cache {
    entries: BTreeMap<CacheKey, CacheEntry>,
    by_number: BTreeMap<u64, CacheKey>,
    /// Entry IDs, oldest first. May include removed entries.
    order: VecDeque<u64>,
    bytes: usize,
    next: u64,
    /// Number of writes that have passed through the proxy.
    writes: u64,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
}

/// Whether two ranges in etcd's `(key, range_end)` form share a key.
fn overlap(candidate: (&[u8], &[u8]), other: (&[u8], &[u8])) -> bool {
    // Whether the range extends to `other` or beyond.
    let reaches = |(key, end): (&[u8], &[u8]), other: &[u8]| match end {
        b"" => key >= other,
        b"\0" => true,
        end => end > other,
    };
    reaches(candidate, other.0) && reaches(other, candidate.0)
}

impl Cache {
    /// Returns the cached response if it is watched and not expired.
    pub(crate) fn get(&mut self, now: Duration, cache_key: &CacheKey) -> Option<Bytes> {
        let cached = self.entries.get(cache_key);
        let cached = cached.filter(|entry| entry.watched && now < entry.expires_at);
        let response = cached.map(|entry| entry.response.clone());
        match response {
            Some(_) => self.hits += 1,
            None => self.misses += 1,
        }
        response
    }

    /// The write counter. Read it before sending a request upstream, and pass it to [`Cache::insert`].
    pub(crate) fn write_count(&self) -> u64 {
        self.writes
    }

    /// Stores a response. Returns the new entry's ID and the IDs of evicted entries. Stores nothing if the response is
    /// too large or already cached, or if there was a write since the request was sent: the response may predate that
    /// write, and clients must read their own writes.
    pub(crate) fn insert(
        &mut self,
        (now, writes_before): (Duration, u64),
        cache_key: CacheKey,
        (key, end): (Bytes, Bytes),
        response: Bytes,
    ) -> (Option<u64>, Vec<u64>) {
        if response.len() > RESPONSE_BYTES_MAX || writes_before != self.writes {
            return (None, Vec::new());
        }
        let mut evicted = Vec::new();
        if let Some(old) = self.entries.get(&cache_key) {
            if now < old.expires_at {
                return (None, evicted);
            }
            evicted.push(old.number);
            self.invalidate(old.number);
        }
        self.next += 1;
        let number = self.next;
        self.bytes += response.len() + cache_key.request.len();
        self.order.push_back(number);
        self.by_number.insert(number, cache_key.clone());
        self.entries.insert(
            cache_key,
            CacheEntry {
                response,
                key,
                end,
                number,
                watched: false,
                expires_at: now + AGE_MAX,
            },
        );
        while self.entries.len() > ENTRIES_MAX || self.bytes > BYTES_MAX {
            let Some(oldest) = self.order.pop_front() else {
                break;
            };
            if self.invalidate(oldest) {
                evicted.push(oldest);
            }
        }
        (Some(number), evicted)
    }

    /// Marks an entry as covered by a watcher, which allows serving it.
    pub(crate) fn mark_watched(&mut self, number: u64) {
        let cache_key = self.by_number.get(&number);
        if let Some(entry) = cache_key.and_then(|cache_key| self.entries.get_mut(cache_key)) {
            entry.watched = true;
        }
    }

    /// Removes an entry whose range has changed or is no longer watched. Returns whether it existed.
    pub(crate) fn invalidate(&mut self, number: u64) -> bool {
        let Some(cache_key) = self.by_number.remove(&number) else {
            return false;
        };
        if let Some(entry) = self.entries.remove(&cache_key) {
            self.bytes -= entry.response.len() + cache_key.request.len();
        }
        true
    }

    /// Invalidates the entries that overlap a range written through the proxy. Returns their IDs.
    pub(crate) fn invalidate_range(&mut self, key: &[u8], end: &[u8]) -> Vec<u64> {
        self.count_write();
        let touched = self
            .entries
            .values()
            .filter(|entry| overlap((&entry.key, &entry.end), (key, end)))
            .map(|entry| entry.number);
        let touched: Vec<u64> = touched.collect();
        for number in &touched {
            self.invalidate(*number);
        }
        touched
    }

    /// Counts a write, so that responses in flight are not cached.
    fn count_write(&mut self) {
        self.writes += 1;
    }

    /// Removes the expired entries and returns their IDs.
    pub(crate) fn expire(&mut self, now: Duration) -> Vec<u64> {
        let old = self
            .entries
            .values()
            .filter(|entry| entry.expires_at <= now);
        let old: Vec<u64> = old.map(|entry| entry.number).collect();
        for number in &old {
            self.invalidate(*number);
        }
        self.order
            .retain(|number| self.by_number.contains_key(number));
        old
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const T0: Duration = Duration::ZERO;

    fn cache_key(identity: &str, request: &str) -> CacheKey {
        CacheKey {
            identity: identity.to_owned().into(),
            request: request.to_owned().into(),
        }
    }

    fn keep(cache: &mut Cache, identity: &str, key: &str) -> Option<u64> {
        let range = (key.to_owned().into(), Bytes::new());
        let (number, _) = cache.insert(
            (T0, cache.write_count()),
            cache_key(identity, key),
            range,
            "answer".into(),
        );
        number
    }

    #[test]
    fn a_cached_response_is_served_to_its_owner_while_watched_and_fresh() {
        let mut cache = Cache::default();
        let number = keep(&mut cache, "me", "k").unwrap();
        assert_eq!(cache.get(T0, &cache_key("me", "k")), None);
        cache.mark_watched(number);
        assert_eq!(cache.get(T0, &cache_key("me", "k")), Some("answer".into()));
        assert_eq!(cache.get(T0, &cache_key("you", "k")), None);
        assert_eq!(cache.get(AGE_MAX, &cache_key("me", "k")), None);
        assert_eq!((cache.hits, cache.misses), (1, 3));
        assert_eq!(keep(&mut cache, "me", "k"), None);
        assert_eq!(cache.expire(AGE_MAX), [number]);
        assert_eq!((cache.len(), cache.bytes), (0, 0));
    }

    #[test]
    fn an_invalidated_entry_is_never_served_again() {
        let mut cache = Cache::default();
        let number = keep(&mut cache, "me", "k").unwrap();
        assert!(cache.invalidate(number));
        assert!(!cache.invalidate(number));
        // Late updates for the entry are ignored.
        cache.mark_watched(number);
        assert_eq!(cache.get(T0, &cache_key("me", "k")), None);
        let again = keep(&mut cache, "me", "k").unwrap();
        assert_eq!(cache.invalidate_range(b"a", b"j"), [0_u64; 0]);
        assert_eq!(cache.invalidate_range(b"a", b"z"), [again]);
    }

    #[test]
    fn a_response_that_may_predate_a_write_is_not_cached() {
        let mut cache = Cache::default();
        let asked = cache.write_count();
        cache.count_write();
        let range = (Bytes::from_static(b"k"), Bytes::new());
        let kept = cache.insert((T0, asked), cache_key("me", "k"), range, "old".into());
        assert_eq!(kept, (None, vec![]));
        assert!(keep(&mut cache, "me", "k").is_some());
    }

    #[test]
    fn entry_count_and_response_size_are_bounded() {
        let mut cache = Cache::default();
        let all: Vec<u64> = (0..ENTRIES_MAX + 3)
            .filter_map(|at| keep(&mut cache, "me", &at.to_string()))
            .collect();
        assert_eq!(cache.len(), ENTRIES_MAX);
        assert!(!cache.invalidate(all[2]));
        assert!(cache.invalidate(all[3]));
        let large = Bytes::from(vec![0; RESPONSE_BYTES_MAX + 1]);
        let range = (Bytes::from_static(b"k"), Bytes::new());
        let kept = cache.insert((T0, 0), cache_key("me", "k"), range, large);
        assert_eq!(kept, (None, vec![]));
    }

    /// The reference model of `overlap`: the keys of a small world, one by one.
    fn keys(key: u8, end: Option<u8>) -> Vec<u8> {
        (1..8)
            .filter(|at| match end {
                None => *at == key,
                Some(0) => *at >= key,
                Some(end) => *at >= key && *at < end,
            })
            .collect()
    }

    proptest! {
        #[test]
        fn ranges_overlap_when_they_have_a_key_in_common(
            one in 1_u8..8, other in 1_u8..8,
            ends in (proptest::option::of(0_u8..9), proptest::option::of(0_u8..9))
        ) {
            // A range that ends where it begins, or before, is refused upstream.
            prop_assume!(ends.0.is_none_or(|end| end == 0 || end > one));
            prop_assume!(ends.1.is_none_or(|end| end == 0 || end > other));
            let bytes = |end: Option<u8>| end.map_or(Vec::new(), |end| vec![end]);
            let (end, other_end) = (bytes(ends.0), bytes(ends.1));
            let common = keys(one, ends.0).iter().any(|key| keys(other, ends.1).contains(key));
            prop_assert_eq!(overlap((&[one], &end), (&[other], &other_end)), common);
        }
    }
}
