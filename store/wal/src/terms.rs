//! Tracks the term of every log entry by storing only the indexes at which the term changes.
//!
//! Used to decide whether a snapshot continues this log or replaces it, without keeping the entries.

use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Terms {
    /// Where a term begins: (index, term), both ascending.
    starts: VecDeque<(u64, u64)>,
    /// Index of the next entry; `None` for a new log, which accepts any index.
    next: Option<u64>,
}

impl Terms {
    /// Returns the highest index that the next entry may have; `None` if any index is allowed.
    pub(crate) const fn next_index(&self) -> Option<u64> {
        self.next
    }

    /// Term of an entry, if it is in the log.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if self.next.is_none_or(|next| index >= next) {
            return None;
        }
        let above = self.starts.partition_point(|(begin, _)| *begin <= index);
        Some(self.starts.get(above.checked_sub(1)?)?.1)
    }

    /// Records an entry, replacing all entries from `index` on.
    pub(crate) fn push(&mut self, index: u64, term: u64) {
        while self.starts.back().is_some_and(|(begin, _)| *begin >= index) {
            self.starts.pop_back();
        }
        if self.starts.back().is_none_or(|(_, last)| *last != term) {
            self.starts.push_back((index, term));
        }
        self.next = Some(index + 1);
    }

    /// Clears the log; the next entry is `index`.
    pub(crate) fn restart(&mut self, index: u64) {
        self.starts.clear();
        self.next = Some(index);
    }

    /// Drops the terms that only cover entries below `index`.
    pub(crate) fn compact(&mut self, index: u64) {
        while self.starts.get(1).is_some_and(|(begin, _)| *begin <= index) {
            self.starts.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares with a map that stores every entry.
        #[test]
        fn terms_match_a_map_of_every_entry(steps in prop::collection::vec((0..8_u8, 0..6_u64), 0..60)) {
            let mut terms = Terms::default();
            let mut map = BTreeMap::new();
            let (mut next, mut term, mut floor) = (1, 1, 0);
            terms.restart(1);
            for (what, number) in steps {
                match what {
                    0 => {
                        next += number;
                        map.clear();
                        terms.restart(next);
                        floor = next;
                    }
                    1 => {
                        floor = floor.max(next.saturating_sub(number));
                        terms.compact(floor);
                    }
                    _ => {
                        term += u64::from(number == 1);
                        let index = (next - number.min(next - 1)).max(floor).max(1);
                        map.split_off(&index);
                        map.insert(index, term);
                        terms.push(index, term);
                        next = index + 1;
                    }
                }
                for index in floor..next + 2 {
                    prop_assert_eq!(terms.term_at(index), map.get(&index).copied(), "entry {}", index);
                }
                prop_assert_eq!(terms.next_index(), Some(next));
            }
        }
    }
}
