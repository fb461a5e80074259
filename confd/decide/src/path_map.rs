//! Pure: A sorted map from paths that is cheap to clone and to compare with an earlier clone.
//!
//! Each replaced file saves a copy of the manifest, so a plain map would make a change of all files quadratic. The entries
//! lie in pages that clones share, and a change copies one page.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Entries of a page before it is split. With 16, a change copies little, and 10,000 files have about a thousand pages.
const PAGE_ENTRIES_MAX: usize = 16;

type Page<V> = Arc<BTreeMap<PathBuf, V>>;

#[derive(Debug, Clone)]
pub(crate) struct PathMap<V> {
    /// Invariant: no page is empty, and the pages are in key order.
    pages: Vec<Page<V>>,
}

impl<V> Default for PathMap<V> {
    fn default() -> Self {
        Self { pages: Vec::new() }
    }
}

impl<V: Clone + Default + PartialEq> PathMap<V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.pages.iter().map(|page| page.len()).sum()
    }

    pub(crate) fn get(&self, path: &Path) -> Option<&V> {
        self.pages.get(self.page_of(path))?.get(path)
    }

    pub(crate) fn get_mut(&mut self, path: &Path) -> Option<&mut V> {
        let at = self.page_of(path);
        let page = self
            .pages
            .get_mut(at)
            .filter(|page| page.contains_key(path))?;
        Arc::make_mut(page).get_mut(path)
    }

    /// The value of `path`, which is created if it is missing.
    pub(crate) fn or_default(&mut self, path: &Path) -> &mut V {
        if self.pages.is_empty() {
            self.pages.push(Page::default());
        }
        let mut at = self.page_of(path);
        if self.pages[at].len() >= PAGE_ENTRIES_MAX
            && let Some(middle) = self.pages[at].keys().nth(PAGE_ENTRIES_MAX / 2).cloned()
        {
            let upper = Arc::make_mut(&mut self.pages[at]).split_off(&middle);
            self.pages.insert(at + 1, Arc::new(upper));
            at = self.page_of(path);
        }
        let page = Arc::make_mut(&mut self.pages[at]);
        page.entry(path.to_owned()).or_default()
    }

    pub(crate) fn remove(&mut self, path: &Path) -> Option<V> {
        let at = self.page_of(path);
        let page = self
            .pages
            .get_mut(at)
            .filter(|page| page.contains_key(path))?;
        let removed = Arc::make_mut(page).remove(path);
        if page.is_empty() {
            self.pages.remove(at);
        }
        removed
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&PathBuf, &V)> {
        self.pages.iter().flat_map(|page| page.iter())
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        let pages = self.pages.iter_mut();
        pages.flat_map(|page| Arc::make_mut(page).values_mut())
    }

    /// The entries that differ from `earlier`; `None` for a removed one. Skips the pages that both share.
    pub(crate) fn changes_since(&self, earlier: &Self) -> BTreeMap<PathBuf, Option<V>> {
        let (mut old, mut new) = (
            earlier.pages.iter().peekable(),
            self.pages.iter().peekable(),
        );
        let mut paths = BTreeSet::<&PathBuf>::new();
        loop {
            let differing = match (old.peek(), new.peek()) {
                (None, None) => break,
                (Some(before), Some(after)) if Arc::ptr_eq(before, after) => {
                    old.next().and(new.next()).and(None)
                }
                (Some(before), Some(after)) if last_path(before) <= last_path(after) => old.next(),
                (Some(_), None) => old.next(),
                (_, Some(_)) => new.next(),
            };
            paths.extend(differing.into_iter().flat_map(|page| page.keys()));
        }
        let values = paths.into_iter().map(|path| (path, self.get(path)));
        let changed = values.filter(|(path, value)| *value != earlier.get(path));
        changed
            .map(|(path, value)| (path.clone(), value.cloned()))
            .collect()
    }

    /// Applies the result of [`Self::changes_since`].
    pub(crate) fn apply(&mut self, changes: impl IntoIterator<Item = (PathBuf, Option<V>)>) {
        for (path, value) in changes {
            match value {
                Some(value) => *self.or_default(&path) = value,
                None => drop(self.remove(&path)),
            }
        }
    }

    /// The index of the only page that may hold `path`.
    fn page_of(&self, path: &Path) -> usize {
        let at = self
            .pages
            .partition_point(|page| last_path(page) < Some(path));
        at.min(self.pages.len().saturating_sub(1))
    }
}

fn last_path<V>(page: &Page<V>) -> Option<&Path> {
    page.keys().next_back().map(PathBuf::as_path)
}

impl<V: Clone + Default + PartialEq> PartialEq for PathMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<V: Clone + Default + Eq> Eq for PathMap<V> {}

impl<V: Clone + Default + PartialEq + Serialize> Serialize for PathMap<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, V: Clone + Default + PartialEq + Deserialize<'de>> Deserialize<'de> for PathMap<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut map = Self::default();
        map.apply(BTreeMap::<PathBuf, Option<V>>::deserialize(deserializer)?);
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Changes = Vec<(PathBuf, Option<u8>)>;

    fn changes() -> impl Strategy<Value = Changes> {
        let path = (0..150_u8).prop_map(|number| PathBuf::from(format!("/sites/{number}")));
        prop::collection::vec((path, prop::option::weighted(0.7, 0..3_u8)), 0..200)
    }

    proptest! {
        #[test]
        fn it_acts_like_a_plain_map_and_its_changes_rebuild_it(first in changes(), second in changes()) {
            let mut map = PathMap::default();
            map.apply(first.clone());
            let mut earlier = map.clone();
            map.apply(second.clone());
            let mut plain: BTreeMap<_, _> = first.into_iter().chain(second).collect();
            prop_assert!(plain.iter().all(|(path, value)| map.get(path) == value.as_ref()));
            plain.retain(|_, value| value.is_some());
            prop_assert!(map.iter().map(|(path, _)| path).eq(plain.keys()));
            earlier.apply(map.changes_since(&earlier));
            prop_assert_eq!(&earlier, &map);
            prop_assert!(map.changes_since(&earlier).is_empty());
        }
    }
}
