//! Sums the weights that a range of keys had at an earlier time.
//!
//! A subtree whose weights have not changed since then contributes its stored total. The cost therefore depends on the
//! keys created or deleted in the range since, not on the keys that it holds.

use std::ops::ControlFlow;

use super::{KeyMap, Node, Weighted};

/// Entries summed per unit of budget: no key is assembled and no record is read.
const ENTRIES_PER_UNIT: usize = 8;

/// A sum in progress.
pub(crate) struct Tally<'a, F> {
    /// The time of interest; see [`KeyMap::update_at`].
    pub(crate) at: i64,
    /// Returns an entry's weight at that time.
    pub(crate) weigh: F,
    pub(crate) sum: &'a mut u64,
    pub(crate) budget: &'a mut usize,
}

impl<V: Weighted + Default> KeyMap<V> {
    /// Adds the keys in `from..before` to `tally`. If the budget ends first, breaks with the key at which to resume.
    pub(crate) fn tally(
        &self,
        from: &[u8],
        before: Option<&[u8]>,
        tally: &mut Tally<'_, impl Fn(&V) -> u64>,
    ) -> ControlFlow<Vec<u8>> {
        self.root.tally(Some(from), before, tally)
    }
}

impl<V: Weighted + Default> Node<V> {
    /// A bound is `None` if it lies outside this node.
    fn tally(
        &self,
        from: Option<&[u8]>,
        before: Option<&[u8]>,
        tally: &mut Tally<'_, impl Fn(&V) -> u64>,
    ) -> ControlFlow<Vec<u8>> {
        match self {
            Self::Leaf(leaf) => {
                let position = |key| leaf.keys.search(key).unwrap_or_else(|position| position);
                let first = from.map_or(0, position);
                let end = before.map_or(leaf.values.len(), position);
                if first >= end {
                    return ControlFlow::Continue(());
                }
                if *tally.budget == 0 {
                    return ControlFlow::Break(leaf.keys.key(first));
                }
                let values = &leaf.values[first..end];
                *tally.sum += values.iter().map(&tally.weigh).sum::<u64>();
                let cost = values.len().div_ceil(ENTRIES_PER_UNIT);
                *tally.budget = tally.budget.saturating_sub(cost);
            }
            Self::Inner(inner) => {
                let first = from.map_or(0, |key| inner.child_of(key));
                let last = before.map_or(inner.children.len() - 1, |key| inner.child_of(key));
                for (position, child) in
                    inner.children.iter().enumerate().take(last + 1).skip(first)
                {
                    let from = from.filter(|_| position == first);
                    let before = before.filter(|_| position == last);
                    if from.is_none() && before.is_none() && child.changed <= tally.at {
                        *tally.sum += child.weight;
                    } else {
                        child.node.tally(from, before, tally)?;
                    }
                }
            }
        }
        ControlFlow::Continue(())
    }
}
