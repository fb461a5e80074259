//! Pure: Chooses the certificates that a host is served with.

use std::collections::BTreeMap;

use catalog::certificate::{is_untrusted_key, names_for};

use crate::bundle::Bundle;

/// Bundles by the names that they have, so that a choice does not depend on their number.
#[derive(Debug, Default)]
pub struct Index<'a> {
    by_name: BTreeMap<&'a str, Vec<&'a Bundle>>,
}

impl<'a> Index<'a> {
    pub fn new(bundles: impl IntoIterator<Item = &'a Bundle>) -> Self {
        let mut index = Self::default();
        for bundle in bundles {
            for name in &bundle.leaf.names {
                index.by_name.entry(name).or_default().push(bundle);
            }
        }
        index
    }

    /// For each kind of key, the bundle that is valid at `now` and lasts longest; ECDSA first. One that no client trusts
    /// comes after all others. If none is valid, the one that ends last: a client's clock may be right where ours is wrong.
    #[must_use]
    pub fn choose(&self, host: &str, now: i64) -> Vec<&'a Bundle> {
        let names = names_for(host);
        let covering = names
            .iter()
            .rev()
            .filter_map(|name| self.by_name.get(name.as_str()))
            .flatten();
        let class = |one: &Bundle| {
            let is_trusted = one.leaf.may_be_trusted() && !is_untrusted_key(&one.origin);
            (one.leaf.is_valid_at(now), is_trusted)
        };
        let mut ranked: Vec<&Bundle> = covering.copied().collect();
        ranked.sort_by_key(|one| (class(one), one.leaf.not_after));
        let Some(&best) = ranked.last() else {
            return Vec::new();
        };
        if !best.leaf.is_valid_at(now) {
            return vec![best];
        }
        let mut by_kind = BTreeMap::new();
        for one in ranked.into_iter().filter(|one| class(one) == class(best)) {
            by_kind.insert(one.leaf.key_kind, one);
        }
        by_kind.into_values().collect()
    }

    /// The first time after `now` at which a choice may change.
    #[must_use]
    pub fn next_change(&self, now: i64) -> Option<i64> {
        let all = self.by_name.values().flatten();
        let times = all.flat_map(|one| [one.leaf.not_before, one.leaf.not_after + 1]);
        times.filter(|time| *time > now).min()
    }
}
