//! An ordered map for millions of short byte-string keys: a B+ tree with packed keys, whose inner nodes store the total
//! weight of each subtree.
//!
//! With the weights, counting a range takes two descents instead of a scan (etcd issues 11057, 16510). `mvcc` uses the
//! map as its key index and `lease` for attached keys; it knows nothing about revisions.

mod packed;
mod tally;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use packed::PackedKeys;
pub(crate) use tally::Tally;

/// Maximum entries per leaf and children per inner node. A leaf of 64 short keys is a few KiB, so shifting it on insert
/// costs no more than the lookup's cache misses. A million keys need four levels.
const FANOUT_MAX: usize = 64;

/// A node smaller than this is merged with a neighbour if both fit. A quarter is far enough from half to avoid
/// alternating splits and merges.
const FANOUT_LOW: usize = FANOUT_MAX / 4;

/// Capacity increment for a leaf's values; see `packed`.
const VALUES_STEP: usize = 16;

/// An entry's contribution to [`KeyMap::weight`].
pub(crate) trait Weighted {
    /// Returns 0 or 1.
    fn weight(&self) -> u64;
}

impl Weighted for () {
    fn weight(&self) -> u64 {
        1
    }
}

/// `V::default()` serves only as a placeholder while a value is being updated.
#[derive(Clone)]
pub(crate) struct KeyMap<V> {
    root: Node<V>,
    weight: u64,
    /// The latest time of any update.
    changed: i64,
}

#[derive(Clone)]
enum Node<V> {
    Leaf(Box<Leaf<V>>),
    Inner(Box<Inner<V>>),
}

#[derive(Clone)]
struct Leaf<V> {
    keys: PackedKeys,
    values: Vec<V>,
}

#[derive(Clone)]
struct Inner<V> {
    /// The lower key bound of each child except the first.
    bounds: PackedKeys,
    children: Vec<Child<V>>,
}

#[derive(Clone)]
struct Child<V> {
    node: Node<V>,
    /// Total weight of the subtree.
    weight: u64,
    /// No entry of the subtree has changed its weight after this time.
    changed: i64,
}

/// The result of splitting a full node: the new right sibling and its lower bound. The parent sets its `changed`.
struct Split<V> {
    bound: Vec<u8>,
    right: Child<V>,
}

impl<V: Weighted + Default> KeyMap<V> {
    pub(crate) fn new() -> Self {
        Self {
            root: Node::Leaf(Box::new(Leaf::empty())),
            weight: 0,
            changed: 0,
        }
    }

    /// Sum of all weights.
    pub(crate) fn weight(&self) -> u64 {
        self.weight
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&V> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(leaf) => {
                    return leaf
                        .keys
                        .search(key)
                        .ok()
                        .map(|position| &leaf.values[position]);
                }
                Node::Inner(inner) => node = &inner.children[inner.child_of(key)].node,
            }
        }
    }

    /// Inserts, updates or removes the entry for `key`. `change` receives the current value and modifies it in place;
    /// `None` means absent.
    pub(crate) fn update<R>(&mut self, key: &[u8], change: impl FnOnce(&mut Option<V>) -> R) -> R {
        self.update_at(key, self.changed, change)
    }

    /// Like [`KeyMap::update`], and records a change of weight under `time` for [`KeyMap::tally`].
    pub(crate) fn update_at<R>(
        &mut self,
        key: &[u8],
        time: i64,
        change: impl FnOnce(&mut Option<V>) -> R,
    ) -> R {
        self.changed = self.changed.max(time);
        let weight = &mut self.weight;
        let (result, split) = self.root.update(key, self.changed, true, weight, change);
        if let Some(mut split) = split {
            split.right.changed = self.changed;
            let left = std::mem::replace(&mut self.root, Node::Leaf(Box::new(Leaf::empty())));
            let left = Child {
                node: left,
                weight: self.weight - split.right.weight,
                changed: self.changed,
            };
            let mut bounds = PackedKeys::default();
            bounds.insert(0, &split.bound);
            self.root = Node::Inner(Box::new(Inner {
                bounds,
                children: vec![left, split.right],
            }));
        }
        self.flatten();
        result
    }

    /// Collapses the root while it has at most one child.
    fn flatten(&mut self) {
        while let Node::Inner(inner) = &mut self.root
            && inner.children.len() <= 1
        {
            self.root = match inner.children.pop() {
                Some(only) => only.node,
                None => Node::Leaf(Box::new(Leaf::empty())),
            };
        }
    }

    /// Visits the entries in key order, starting at `from`, until `visit` breaks.
    pub(crate) fn walk(&self, from: &[u8], mut visit: impl FnMut(&[u8], &V) -> ControlFlow<()>) {
        let _ = self.root.walk(from, &mut Vec::new(), &mut visit);
    }

    /// Visits the entries before `before` (`None`: all) from the last to the first.
    pub(crate) fn walk_back(
        &self,
        before: Option<&[u8]>,
        mut visit: impl FnMut(&[u8], &V) -> ControlFlow<()>,
    ) {
        let _ = self.root.walk_back(before, &mut Vec::new(), &mut visit);
    }

    /// As [`KeyMap::walk`]; `visit` may change values but not their weights.
    pub(crate) fn walk_mut(
        &mut self,
        from: &[u8],
        mut visit: impl FnMut(&[u8], &mut V) -> ControlFlow<()>,
    ) {
        let _ = self.root.walk_mut(from, &mut Vec::new(), &mut visit);
    }
}

impl<V: Weighted + Default> Node<V> {
    /// Returns the number of entries or children.
    fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.values.len(),
            Self::Inner(inner) => inner.children.len(),
        }
    }

    /// `rightmost` is set for the last node of its level. `weight` is this node's weight and is updated.
    fn update<R>(
        &mut self,
        key: &[u8],
        time: i64,
        rightmost: bool,
        weight: &mut u64,
        change: impl FnOnce(&mut Option<V>) -> R,
    ) -> (R, Option<Split<V>>) {
        match self {
            Self::Leaf(leaf) => leaf.update(key, rightmost, weight, change),
            Self::Inner(inner) => inner.update(key, time, rightmost, weight, change),
        }
    }

    /// Like [`KeyMap::walk`]; `key` is a scratch buffer for assembling keys.
    fn walk(
        &self,
        from: &[u8],
        key: &mut Vec<u8>,
        visit: &mut impl FnMut(&[u8], &V) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Self::Leaf(leaf) => {
                let first = leaf.keys.search(from).unwrap_or_else(|position| position);
                for (position, value) in leaf.values.iter().enumerate().skip(first) {
                    leaf.keys.read(position, key);
                    visit(key, value)?;
                }
            }
            Self::Inner(inner) => {
                for child in &inner.children[inner.child_of(from)..] {
                    child.node.walk(from, key, visit)?;
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn walk_mut(
        &mut self,
        from: &[u8],
        key: &mut Vec<u8>,
        visit: &mut impl FnMut(&[u8], &mut V) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Self::Leaf(leaf) => {
                let first = leaf.keys.search(from).unwrap_or_else(|position| position);
                for (position, value) in leaf.values.iter_mut().enumerate().skip(first) {
                    leaf.keys.read(position, key);
                    visit(key, value)?;
                }
            }
            Self::Inner(inner) => {
                let first = inner.child_of(from);
                for child in &mut inner.children[first..] {
                    child.node.walk_mut(from, key, visit)?;
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn walk_back(
        &self,
        before: Option<&[u8]>,
        key: &mut Vec<u8>,
        visit: &mut impl FnMut(&[u8], &V) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Self::Leaf(leaf) => {
                let end = before.map_or(leaf.values.len(), |before| {
                    leaf.keys.search(before).unwrap_or_else(|position| position)
                });
                for (position, value) in leaf.values[..end].iter().enumerate().rev() {
                    leaf.keys.read(position, key);
                    visit(key, value)?;
                }
            }
            Self::Inner(inner) => {
                let last = before.map_or(inner.children.len() - 1, |before| inner.child_of(before));
                for child in inner.children[..=last].iter().rev() {
                    child.node.walk_back(before, key, visit)?;
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Merges in the right sibling, whose keys start at `bound`.
    fn join(&mut self, bound: &[u8], right: Self) {
        match (self, right) {
            (Self::Leaf(left), Self::Leaf(right)) => {
                left.keys.append(&right.keys);
                left.values.reserve_exact(right.values.len());
                left.values.extend(right.values);
            }
            (Self::Inner(left), Self::Inner(right)) => {
                left.bounds.insert(left.bounds.len(), bound);
                left.bounds.append(&right.bounds);
                left.children.extend(right.children);
            }
            // All leaves are equally deep, so neighbours are of one kind.
            (Self::Leaf(_), Self::Inner(_)) | (Self::Inner(_), Self::Leaf(_)) => {
                debug_assert!(false, "a leaf and an inner node are siblings");
            }
        }
    }
}

impl<V: Weighted + Default> Leaf<V> {
    fn empty() -> Self {
        Self {
            keys: PackedKeys::default(),
            values: Vec::new(),
        }
    }

    fn update<R>(
        &mut self,
        key: &[u8],
        rightmost: bool,
        weight: &mut u64,
        change: impl FnOnce(&mut Option<V>) -> R,
    ) -> (R, Option<Split<V>>) {
        let found = self.keys.search(key);
        let mut value = found
            .ok()
            .map(|position| std::mem::take(&mut self.values[position]));
        *weight -= value.as_ref().map_or(0, V::weight);
        let result = change(&mut value);
        *weight += value.as_ref().map_or(0, V::weight);
        match (found, value) {
            (Ok(position), Some(value)) => self.values[position] = value,
            (Ok(position), None) => {
                self.keys.remove(position);
                self.values.remove(position);
            }
            (Err(position), Some(value)) => {
                if self.values.len() == FANOUT_MAX {
                    return (
                        result,
                        Some(self.split_insert(position, key, value, rightmost)),
                    );
                }
                self.insert(position, key, value);
            }
            (Err(_), None) => {}
        }
        (result, None)
    }

    fn insert(&mut self, position: usize, key: &[u8], value: V) {
        self.keys.insert(position, key);
        if self.values.len() == self.values.capacity() {
            self.values.reserve_exact(VALUES_STEP);
        }
        self.values.insert(position, value);
    }

    /// Splits a full leaf and inserts an entry. An append to the end of the map splits after the last entry instead of
    /// in the middle, so that sequential inserts produce full leaves.
    fn split_insert(&mut self, position: usize, key: &[u8], value: V, rightmost: bool) -> Split<V> {
        let len = self.values.len();
        let middle = if rightmost && position == len {
            len
        } else {
            len / 2
        };
        let mut right = Self {
            keys: self.keys.split_off(middle),
            values: self.values.split_off(middle),
        };
        self.values.shrink_to_fit();
        if position < middle {
            self.insert(position, key, value);
        } else {
            right.insert(position - middle, key, value);
        }
        let weight = right.values.iter().map(V::weight).sum();
        let bound = right.keys.key(0);
        Split {
            bound,
            right: Child {
                node: Node::Leaf(Box::new(right)),
                weight,
                changed: 0,
            },
        }
    }
}

impl<V: Weighted + Default> Inner<V> {
    /// Returns the position of the child that covers `key`.
    fn child_of(&self, key: &[u8]) -> usize {
        match self.bounds.search(key) {
            Ok(position) => position + 1,
            Err(position) => position,
        }
    }

    fn update<R>(
        &mut self,
        key: &[u8],
        time: i64,
        rightmost: bool,
        weight: &mut u64,
        change: impl FnOnce(&mut Option<V>) -> R,
    ) -> (R, Option<Split<V>>) {
        let position = self.child_of(key);
        let rightmost = rightmost && position == self.children.len() - 1;
        let child = &mut self.children[position];
        let before = child.weight;
        let len_before = child.node.len();
        let (result, split) = child
            .node
            .update(key, time, rightmost, &mut child.weight, change);
        *weight = *weight - before + child.weight;
        if child.weight != before {
            child.changed = time;
        }
        if let Some(mut split) = split {
            split.right.changed = child.changed;
            child.weight -= split.right.weight;
            self.bounds.insert(position, &split.bound);
            self.children.insert(position + 1, split.right);
        } else if child.node.len() == 0 {
            self.remove_empty(position);
        } else if child.node.len() < len_before.min(FANOUT_LOW) {
            self.join_small(position);
        }
        (
            result,
            (self.children.len() > FANOUT_MAX).then(|| self.split(rightmost)),
        )
    }

    fn split(&mut self, rightmost: bool) -> Split<V> {
        // Split as for leaves, but give the new inner node at least two children.
        let middle = if rightmost {
            self.children.len() - 2
        } else {
            self.children.len() / 2
        };
        let children = self.children.split_off(middle);
        let bounds = self.bounds.split_off(middle);
        let bound = self.bounds.key(middle - 1);
        self.bounds.remove(middle - 1);
        self.children.shrink_to_fit();
        let weight = children.iter().map(|child| child.weight).sum();
        let right = Child {
            node: Node::Inner(Box::new(Self { bounds, children })),
            weight,
            changed: 0,
        };
        Split { bound, right }
    }

    /// Drops a child without entries; a neighbour takes over its range of keys. The node itself may
    /// be left without children, which its parent then drops in turn.
    fn remove_empty(&mut self, position: usize) {
        self.children.remove(position);
        if self.bounds.len() > 0 {
            self.bounds.remove(position.saturating_sub(1));
        }
    }

    /// Merges the undersized child at `position` with a sibling, if a quarter of the capacity stays free. The margin
    /// keeps the next inserts from splitting it again.
    fn join_small(&mut self, position: usize) {
        let fits = |left: usize| {
            left + 1 < self.children.len()
                && self.children[left].node.len() + self.children[left + 1].node.len()
                    <= FANOUT_MAX - FANOUT_LOW
        };
        let left = if fits(position) {
            position
        } else if position > 0 && fits(position - 1) {
            position - 1
        } else {
            return;
        };
        let right = self.children.remove(left + 1);
        let bound = self.bounds.key(left);
        self.bounds.remove(left);
        let child = &mut self.children[left];
        child.weight += right.weight;
        child.changed = child.changed.max(right.changed);
        child.node.join(&bound, right.node);
    }
}
