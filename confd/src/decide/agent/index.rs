//! Pure: The reconcilers, and indexes of them, so that the cost of a step does not depend on the number of files.
//!
//! Every mutable access marks its reconciler. [`Reconcilers::refresh`] then compares the marked ones with their entries.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::reconciler::{Activity, Lag, Reconciler};
use crate::decide::plan::Manifest;
use crate::decide::reader::Reader;

/// Most passes that render or write at a time. Waiting for a command takes none of these places.
pub(super) const PASSES_MAX: usize = 8;
/// Most passes of one `for_each` at a time. A first start with hundreds of files must not fork hundreds of checks.
const FAMILY_PASSES_MAX: usize = 16;
/// The same for all resources together.
const ALL_PASSES_MAX: usize = 8 * FAMILY_PASSES_MAX;
/// Of many separate resources that are behind in the same way, this many become holders. They have the same keys, so more would
/// only lengthen the status, and each would be compared with each.
const ALIKE_HOLDERS_MAX: usize = 3;

/// A resource, or all files of a `for_each`.
type Family = Arc<str>;
type Group = Arc<str>;
type Queue = BTreeSet<(Duration, String)>;

/// The resources that hold others back in the same way, if their [`Lag`] is equal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Alike {
    Family(Family),
    /// Separate resources of one program.
    Program(Reader),
}

impl Alike {
    /// How many of them are looked at, apart from the resource that asks.
    pub(super) fn holders_max(&self) -> usize {
        match self {
            Self::Family(_) => 1,
            Self::Program(_) => ALIKE_HOLDERS_MAX,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Reconcilers {
    all: BTreeMap<String, Reconciler>,
    marked: BTreeSet<String>,
    are_all_marked: bool,
    entries: BTreeMap<String, Entry>,
    pub(super) index: Index,
}

/// What the indexes know of one reconciler.
#[derive(Debug, PartialEq)]
struct Entry {
    family: Family,
    group: Option<Group>,
    due: Option<Duration>,
    activity: Activity,
    may_reload_from: Option<Duration>,
    is_isolated: bool,
    is_held: bool,
    is_ahead: bool,
    is_rejected: bool,
    awaits_peers_until: Option<Duration>,
    behind: Option<(Lag, Alike)>,
    inputs_version: u64,
}

#[derive(Debug, Default)]
pub(super) struct Index {
    due: Queue,
    due_by_family: BTreeMap<Family, Queue>,
    /// The first entry of each of those queues.
    first_due: BTreeSet<(Duration, Family)>,
    /// See [`Activity::Working`].
    working: Queue,
    /// The passes that work or wait for a command of their own.
    running: BTreeMap<Family, BTreeSet<String>>,
    /// Their number, counting at most [`FAMILY_PASSES_MAX`] of each family.
    running_count: usize,
    pub(super) busy: BTreeSet<String>,
    pub(super) isolated: BTreeSet<String>,
    pub(super) busy_isolated: BTreeSet<String>,
    members: BTreeMap<Group, BTreeSet<String>>,
    /// The members that a shared reload waits for, from these times on.
    expected: BTreeMap<Group, Queue>,
    pub(super) held: BTreeSet<String>,
    /// See [`Reconciler::is_ahead`].
    pub(super) ahead: BTreeSet<String>,
    pub(super) awaiting_peers: Queue,
    pub(super) rejected: BTreeMap<Family, BTreeSet<String>>,
    /// The failing ones come last.
    pub(super) behind: BTreeMap<(Lag, Alike), BTreeSet<String>>,
    /// What `holds.rs` has yet to look at.
    pub(super) review: Review,
    /// Increases when a file has new inputs to save.
    pub(super) inputs_version: u64,
}

#[derive(Debug, Default)]
pub(super) struct Review {
    pub(super) names: BTreeSet<String>,
    /// A holder has come or gone.
    pub(super) has_new_lag: bool,
    /// It was a failing resource.
    pub(super) has_new_failure: bool,
}

impl Deref for Reconcilers {
    type Target = BTreeMap<String, Reconciler>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl Reconcilers {
    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Reconciler> {
        let reconciler = self.all.get_mut(name)?;
        if !self.are_all_marked && !self.marked.contains(name) {
            self.marked.insert(name.to_owned());
        }
        Some(reconciler)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&String, &mut Reconciler)> {
        self.are_all_marked = true;
        self.all.iter_mut()
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Reconciler> {
        self.iter_mut().map(|(_, reconciler)| reconciler)
    }

    pub(super) fn insert(&mut self, name: String, reconciler: Reconciler) {
        self.marked.insert(name.clone());
        self.all.insert(name, reconciler);
    }

    pub(super) fn is_fresh(&self) -> bool {
        self.marked.is_empty() && !self.are_all_marked
    }

    /// Calls `update` for the marked reconcilers, and brings the indexes up to date. Drops the removed ones that are idle.
    pub(super) fn refresh(&mut self, manifest: &Manifest, mut update: impl FnMut(&mut Reconciler)) {
        let Self {
            all,
            entries,
            index,
            ..
        } = self;
        let mut dropped = Vec::new();
        let mut refresh = |name: &String, reconciler: &mut Reconciler| {
            update(reconciler);
            let new = (!reconciler.can_be_dropped()).then(|| Entry::of(reconciler, manifest));
            if entries.get(name) == new.as_ref() && new.is_some() {
                return;
            }
            let old = entries.remove(name);
            index.replace(name, old.as_ref(), new.as_ref());
            match new {
                Some(new) => drop(entries.insert(name.clone(), new)),
                None => dropped.push(name.clone()),
            }
        };
        let marked = mem::take(&mut self.marked);
        if mem::take(&mut self.are_all_marked) {
            all.iter_mut()
                .for_each(|(name, reconciler)| refresh(name, reconciler));
        } else {
            for name in &marked {
                if let Some(reconciler) = all.get_mut(name) {
                    refresh(name, reconciler);
                }
            }
        }
        for name in dropped {
            all.remove(&name);
        }
    }
}

impl Entry {
    fn of(reconciler: &Reconciler, manifest: &Manifest) -> Self {
        Self {
            family: reconciler.family().clone(),
            group: reconciler.group(),
            due: reconciler.due(),
            activity: reconciler.activity(),
            may_reload_from: reconciler.may_reload_from(),
            is_isolated: reconciler.is_isolated(),
            is_held: reconciler.is_held(),
            is_ahead: reconciler.is_ahead(),
            is_rejected: reconciler.has_proven_rejection(manifest),
            awaits_peers_until: reconciler.awaits_peers_until(),
            behind: reconciler.lag().map(|lag| {
                if reconciler.is_like_its_program(lag) {
                    (lag, Alike::Program(reconciler.reader().clone()))
                } else {
                    (lag, Alike::Family(reconciler.family().clone()))
                }
            }),
            inputs_version: reconciler.inputs_version(),
        }
    }
}

impl Index {
    fn replace(&mut self, name: &str, old: Option<&Entry>, new: Option<&Entry>) {
        let saved = |entry: Option<&Entry>| {
            entry.map(|entry| {
                (
                    entry.inputs_version,
                    (entry.behind.as_ref()).is_some_and(|(lag, _)| lag.is_failing),
                )
            })
        };
        self.inputs_version += u64::from(saved(old) != saved(new));
        let keys = [old, new].map(|entry| entry?.behind.as_ref());
        // A resource is no holder of its own, so one more counts for a program.
        let holders = |index: &Self| {
            keys.map(|key| {
                let count = index.behind.get(key?)?.len();
                Some(match key?.1 {
                    Alike::Family(_) => 1,
                    Alike::Program(_) => count.min(ALIKE_HOLDERS_MAX + 1),
                })
            })
        };
        let before = holders(self);
        old.into_iter()
            .for_each(|entry| self.set(name, entry, false));
        new.into_iter()
            .for_each(|entry| self.set(name, entry, true));
        for (key, (before, after)) in keys.into_iter().zip(before.into_iter().zip(holders(self))) {
            if let Some((lag, _)) = key.filter(|_| before != after) {
                self.review.has_new_lag = true;
                self.review.has_new_failure |= lag.is_failing;
            }
        }
        self.review.names.insert(name.to_owned());
    }

    /// Adds an entry to the indexes, or removes it.
    fn set(&mut self, name: &str, entry: &Entry, is_in: bool) {
        let (own, family) = (|| name.to_owned(), &entry.family);
        if let Some(due) = entry.due {
            let first =
                |index: &Self| Some((index.due_by_family.get(family)?.first()?.0, family.clone()));
            if let Some(first) = first(self) {
                self.first_due.remove(&first);
            }
            set_in(&mut self.due_by_family, family, (due, own()), is_in);
            set(&mut self.due, (due, own()), is_in);
            let first = first(self);
            self.first_due.extend(first);
        }
        if let Activity::Working(until) = entry.activity {
            set(&mut self.working, (until, own()), is_in);
        }
        if matches!(entry.activity, Activity::Working(_) | Activity::Waiting) {
            self.running_count -= self.running_in(family).min(FAMILY_PASSES_MAX);
            set_in(&mut self.running, family, own(), is_in);
            self.running_count += self.running_in(family).min(FAMILY_PASSES_MAX);
        }
        if let Some(group) = &entry.group {
            set_in(&mut self.members, group, own(), is_in);
            if let Some(from) = entry.may_reload_from {
                set_in(&mut self.expected, group, (from, own()), is_in);
            }
        }
        if entry.is_rejected {
            set_in(&mut self.rejected, family, own(), is_in);
        }
        if let Some(until) = entry.awaits_peers_until {
            set(&mut self.awaiting_peers, (until, own()), is_in);
        }
        if let Some(key) = &entry.behind {
            set_in(&mut self.behind, key, own(), is_in);
        }
        let is_busy = entry.activity != Activity::Idle;
        for (names, applies) in [
            (&mut self.busy, is_busy),
            (&mut self.isolated, entry.is_isolated),
            (&mut self.busy_isolated, is_busy && entry.is_isolated),
            (&mut self.held, entry.is_held),
            (&mut self.ahead, entry.is_ahead),
        ] {
            if applies {
                set(names, own(), is_in);
            }
        }
    }

    fn running_in(&self, family: &str) -> usize {
        self.running.get(family).map_or(0, BTreeSet::len)
    }

    /// The next pass to start, if there is a place for it: the oldest, but first that of a resource which has none running.
    pub(super) fn next_due(
        &self,
        now: Duration,
        may_start: impl Fn(&str) -> bool,
    ) -> Option<&String> {
        let working = self
            .working
            .iter()
            .rev()
            .take_while(|(until, _)| *until > now);
        if working.count() >= PASSES_MAX || self.running_count >= ALL_PASSES_MAX {
            return None;
        }
        [1, FAMILY_PASSES_MAX].into_iter().find_map(|running_max| {
            let families = self.first_due.iter().take_while(|(due, _)| *due <= now);
            let mut families = families.filter(|(_, family)| self.running_in(family) < running_max);
            families.find_map(|(_, family)| {
                let due = self.due_by_family.get(family)?.iter();
                let due = due.take_while(|(due, _)| *due <= now);
                due.map(|(_, name)| name).find(|name| may_start(name))
            })
        })
    }

    /// The first time after `now` at which a pass becomes due or stops waiting, or a slow render frees its place for one.
    pub(super) fn next_change(&self, now: Duration) -> Option<Duration> {
        let first_after = |queue: &Queue| {
            let later = (now + Duration::from_nanos(1), String::new());
            let mut later = queue.range((Excluded(later), Unbounded));
            later
                .next()
                .map(|(at, _)| *at)
                .filter(|at| *at < Duration::MAX)
        };
        let waits = self.due.first().is_some_and(|(due, _)| *due <= now);
        let slow = first_after(&self.working).filter(|_| waits);
        let times = [
            first_after(&self.due),
            slow,
            first_after(&self.awaiting_peers),
        ];
        times.into_iter().flatten().min()
    }

    pub(super) fn working(&self) -> impl Iterator<Item = &String> {
        self.working.iter().map(|(_, name)| name)
    }

    pub(super) fn members(&self, group: &str) -> impl Iterator<Item = &String> + use<'_> {
        self.members.get(group).into_iter().flatten()
    }

    /// Whether a member of the group is about to reload.
    pub(super) fn expects_member(&self, group: &str, now: Duration) -> bool {
        let first = self.expected.get(group).and_then(BTreeSet::first);
        first.is_some_and(|(from, _)| *from <= now)
    }
}

fn set<T: Ord>(items: &mut BTreeSet<T>, item: T, is_in: bool) {
    if is_in {
        items.insert(item);
    } else {
        items.remove(&item);
    }
}

/// Like [`set`], for one of several sets. No empty set remains.
fn set_in<K: Ord + Clone, T: Ord>(
    sets: &mut BTreeMap<K, BTreeSet<T>>,
    key: &K,
    item: T,
    is_in: bool,
) {
    let items = sets.entry(key.clone()).or_default();
    set(items, item, is_in);
    if items.is_empty() {
        sets.remove(key);
    }
}
