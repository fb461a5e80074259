//! An interval tree that finds the ranges containing a key: a treap ordered by start, with each subtree's highest end.
//!
//! A lookup visits O(log n) nodes plus the matches; about 15 nodes for 10,000 disjoint prefixes. Priorities are a
//! hashed counter, so the tree's shape is deterministic.

use bytes::Bytes;
use store_machine::checksum::split_mix;

/// Exclusive end of a range; `Open` sorts above every key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum End {
    Key(Bytes),
    Open,
}

impl End {
    fn is_above(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(end) => end.as_ref() > key,
            Self::Open => true,
        }
    }
}

/// No node.
const NIL: u32 = u32::MAX;

#[derive(Debug)]
struct Node {
    start: Bytes,
    end: End,
    /// Highest end in this node and below it.
    end_max: End,
    value: u32,
    /// Lower than those of its children.
    priority: u64,
    left: u32,
    right: u32,
}

/// A map from key ranges to `u32` values.
#[derive(Debug)]
pub(crate) struct Intervals {
    nodes: Vec<Node>,
    free: Vec<u32>,
    root: u32,
    /// State of the generator of node priorities.
    random: u64,
}

impl Default for Intervals {
    fn default() -> Self {
        Self {
            nodes: Vec::new(),
            free: Vec::new(),
            root: NIL,
            random: 0,
        }
    }
}

impl Intervals {
    /// The number stored for exactly this range.
    pub(crate) fn get(&self, start: &[u8], end: &End) -> Option<u32> {
        let mut at = self.root;
        while at != NIL {
            let node = &self.nodes[at as usize];
            at = match (start, end).cmp(&(node.start.as_ref(), &node.end)) {
                std::cmp::Ordering::Less => node.left,
                std::cmp::Ordering::Equal => return Some(node.value),
                std::cmp::Ordering::Greater => node.right,
            };
        }
        None
    }

    /// Inserts a range, which must not be present yet.
    pub(crate) fn insert(&mut self, start: Bytes, end: End, value: u32) {
        let (left, right) = self.split(self.root, &start, &end);
        let priority = split_mix(&mut self.random);
        let node = Node {
            start,
            end_max: end.clone(),
            end,
            value,
            priority,
            left: NIL,
            right: NIL,
        };
        let at = match self.free.pop() {
            Some(at) => {
                self.nodes[at as usize] = node;
                at
            }
            None => {
                self.nodes.push(node);
                // 4 billion ranges do not fit into memory.
                u32::try_from(self.nodes.len() - 1).unwrap_or(NIL)
            }
        };
        let left = self.merge(left, at);
        self.root = self.merge(left, right);
    }

    /// Removes a range; nothing happens if it is not there.
    pub(crate) fn remove(&mut self, start: &[u8], end: &End) {
        self.root = self.remove_below(self.root, start, end);
    }

    fn remove_below(&mut self, at: u32, start: &[u8], end: &End) -> u32 {
        if at == NIL {
            return NIL;
        }
        let node = &self.nodes[at as usize];
        let (left, right) = (node.left, node.right);
        match (start, end).cmp(&(node.start.as_ref(), &node.end)) {
            std::cmp::Ordering::Less => {
                self.nodes[at as usize].left = self.remove_below(left, start, end);
            }
            std::cmp::Ordering::Greater => {
                self.nodes[at as usize].right = self.remove_below(right, start, end);
            }
            std::cmp::Ordering::Equal => {
                self.free.push(at);
                // Release the keys now, because the slot may stay unused for a long time.
                let node = &mut self.nodes[at as usize];
                node.start = Bytes::new();
                node.end = End::Open;
                node.end_max = End::Open;
                return self.merge(left, right);
            }
        }
        self.refresh(at);
        at
    }

    /// Calls `found` with the number of every range that contains the key, lowest start first.
    pub(crate) fn containing(&self, key: &[u8], found: &mut impl FnMut(u32)) {
        self.containing_below(self.root, key, found);
    }

    fn containing_below(&self, mut at: u32, key: &[u8], found: &mut impl FnMut(u32)) {
        while at != NIL {
            let node = &self.nodes[at as usize];
            if !node.end_max.is_above(key) {
                return;
            }
            self.containing_below(node.left, key, found);
            if node.start.as_ref() > key {
                return;
            }
            if node.end.is_above(key) {
                found(node.value);
            }
            at = node.right;
        }
    }

    /// Splits a tree into the ranges that sort before `(start, end)` and the rest.
    fn split(&mut self, at: u32, start: &Bytes, end: &End) -> (u32, u32) {
        if at == NIL {
            return (NIL, NIL);
        }
        let node = &self.nodes[at as usize];
        if (&node.start, &node.end) < (start, end) {
            let (left, right) = self.split(node.right, start, end);
            self.nodes[at as usize].right = left;
            self.refresh(at);
            (at, right)
        } else {
            let (left, right) = self.split(node.left, start, end);
            self.nodes[at as usize].left = right;
            self.refresh(at);
            (left, at)
        }
    }

    /// Merges two trees. All of `left` must sort before all of `right`.
    fn merge(&mut self, left: u32, right: u32) -> u32 {
        if left == NIL {
            return right;
        }
        if right == NIL {
            return left;
        }
        if self.nodes[left as usize].priority < self.nodes[right as usize].priority {
            self.nodes[left as usize].right = self.merge(self.nodes[left as usize].right, right);
            self.refresh(left);
            left
        } else {
            self.nodes[right as usize].left = self.merge(left, self.nodes[right as usize].left);
            self.refresh(right);
            right
        }
    }

    fn refresh(&mut self, at: u32) {
        let node = &self.nodes[at as usize];
        let mut end_max = &node.end;
        for child in [node.left, node.right] {
            if child != NIL {
                end_max = end_max.max(&self.nodes[child as usize].end_max);
            }
        }
        if *end_max != node.end_max {
            let end_max = end_max.clone();
            self.nodes[at as usize].end_max = end_max;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(0_u8..3, 0..4)
    }

    fn end() -> impl Strategy<Value = End> {
        prop_oneof![
            Just(End::Open),
            key().prop_map(|k| End::Key(Bytes::from(k)))
        ]
    }

    proptest! {
        /// Compares the tree with a linear search.
        #[test]
        fn lookups_match_a_linear_search(
            steps in prop::collection::vec((any::<bool>(), key(), end()), 0..80),
            keys in prop::collection::vec(key(), 1..20),
        ) {
            let mut tree = Intervals::default();
            let mut list: Vec<(Vec<u8>, End, u32)> = Vec::new();
            for (n, (add, start, end)) in steps.into_iter().enumerate() {
                let there = list.iter().position(|(s, e, _)| (s, e) == (&start, &end));
                prop_assert_eq!(tree.get(&start, &end), there.map(|at| list[at].2));
                match there {
                    None if add => {
                        tree.insert(Bytes::from(start.clone()), end.clone(), n as u32);
                        list.push((start, end, n as u32));
                    }
                    Some(at) if !add => {
                        tree.remove(&start, &end);
                        list.remove(at);
                    }
                    _ => {}
                }
            }
            list.sort();
            for key in keys {
                let mut found = Vec::new();
                tree.containing(&key, &mut |n| found.push(n));
                let expected: Vec<_> = list
                    .iter()
                    .filter(|(start, end, _)| *start <= key && end.is_above(&key))
                    .map(|(_, _, n)| *n)
                    .collect();
                prop_assert_eq!(found, expected);
            }
        }
    }

    #[test]
    fn a_look_up_walks_few_of_many_disjoint_ranges() {
        let mut tree = Intervals::default();
        for n in 0..10_000_u32 {
            let end = End::Key(Bytes::from(format!("/services/{n:05}0")));
            tree.insert(Bytes::from(format!("/services/{n:05}/")), end, n);
        }
        fn depth(tree: &Intervals, at: u32) -> usize {
            if at == NIL {
                return 0;
            }
            let node = &tree.nodes[at as usize];
            1 + depth(tree, node.left).max(depth(tree, node.right))
        }
        // 13.3 would be perfect balance; a treap stays within a small factor of it.
        assert!(depth(&tree, tree.root) < 45, "{}", depth(&tree, tree.root));
    }
}
