//! Filters, sorts and limits the result of a range, as etcd documents for `RangeRequest`.
//!
//! The methods are public so that callers that read a range in pages can apply the same steps.

use std::cmp::Ordering;

use crate::reply::KeyValue;
use crate::request::{RangeRequest, SortOrder, SortTarget};

impl RangeRequest {
    /// Returns the most pairs that a scan must collect: none for `count_only`, all if filters or a sort precede the
    /// limit, otherwise the limit plus one, to detect `more`. A read in `pages` only ascends.
    ///
    /// With a sort target but no sort order, the limit applies before the sort. etcd treats such a request as unsorted
    /// when it limits the read (`rangeLimit`) and as ascending when it sorts.
    #[must_use]
    pub fn walk_limit(&self, pages: bool) -> usize {
        if self.count_only {
            return 0;
        }
        let natural = self.sort_order == SortOrder::None
            || self.sort_target == SortTarget::Key && !(pages && self.descends());
        if self.limit == 0 || !natural || self.filters() {
            return usize::MAX;
        }
        usize::try_from(self.limit)
            .unwrap_or(usize::MAX)
            .saturating_add(1)
    }

    /// Whether the walk should go from the last key to the first.
    #[must_use]
    pub fn descends(&self) -> bool {
        self.sort_target == SortTarget::Key && self.sort_order == SortOrder::Descend
    }

    /// Whether the result needs an order other than ascending by key.
    #[must_use]
    pub fn sorts(&self) -> bool {
        self.sort_target != SortTarget::Key || self.sort_order == SortOrder::Descend
    }

    /// Filters, sorts and truncates `kvs`, which must be in key order or the requested order. Returns true if the limit
    /// removed any pair.
    pub fn finish(&self, kvs: &mut Vec<KeyValue>) -> bool {
        if self.filters() {
            kvs.retain(|kv| self.matches_filters(kv));
        }
        let more = self.sort_and_cut(kvs);
        if self.keys_only {
            for kv in kvs {
                kv.value = bytes::Bytes::new();
            }
        }
        more
    }

    /// Sorts `kvs`, given in key order, and truncates it to the limit. Returns true if pairs were removed.
    ///
    /// Can be called after each page to bound memory use. The sort is stable, so the result equals that of a single
    /// call on all pairs.
    pub fn sort_and_cut(&self, kvs: &mut Vec<KeyValue>) -> bool {
        sort(self, kvs);
        let limit = usize::try_from(self.limit).unwrap_or(usize::MAX);
        let more = limit > 0 && kvs.len() > limit;
        if more {
            kvs.truncate(limit);
        }
        more
    }

    /// Whether any revision filter is set.
    #[must_use]
    pub const fn filters(&self) -> bool {
        self.mod_revision_min != 0
            || self.mod_revision_max != 0
            || self.create_revision_min != 0
            || self.create_revision_max != 0
    }

    /// Whether `kv` passes the revision filters.
    #[must_use]
    pub fn matches_filters(&self, kv: &KeyValue) -> bool {
        let within = |number: i64, min: i64, max: i64| {
            (min == 0 || number >= min) && (max == 0 || number <= max)
        };
        within(
            kv.mod_revision.0,
            self.mod_revision_min,
            self.mod_revision_max,
        ) && within(
            kv.create_revision.0,
            self.create_revision_min,
            self.create_revision_max,
        )
    }
}

impl SortTarget {
    /// Compares two pairs by this field.
    pub(super) fn compare(self, a: &KeyValue, b: &KeyValue) -> Ordering {
        match self {
            Self::Key => a.key.cmp(&b.key),
            Self::Version => a.version.cmp(&b.version),
            Self::Create => a.create_revision.cmp(&b.create_revision),
            Self::Mod => a.mod_revision.cmp(&b.mod_revision),
            Self::Value => a.value.cmp(&b.value),
        }
    }
}

fn sort(request: &RangeRequest, kvs: &mut [KeyValue]) {
    let by = |a: &KeyValue, b: &KeyValue| request.sort_target.compare(a, b);
    // The sort is stable, so ties stay in key order on every member.
    match (request.sort_target, request.sort_order) {
        (SortTarget::Key, SortOrder::None | SortOrder::Ascend) => {}
        (_, SortOrder::None | SortOrder::Ascend) => kvs.sort_by(by),
        (_, SortOrder::Descend) => kvs.sort_by(|a, b| by(b, a)),
    }
}
