//! Pure: Partitions the units into programs, and knows whose pass is due next.
//!
//! Files belong to one program if they share a reload, are for the same kind of proxy, or are read by the `--exec` service
//! (`reader.rs`). Any other file is a program of its own. No reconciler reads another's state.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::reconciler::Reconciler;
use super::unit::{Holder, Unit};
use crate::reader::Reader;

/// What files can have in common. A program is named after the first link of its files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Link {
    Exec,
    Proxy(&'static str),
    Reload(Arc<str>),
    File(Arc<str>),
}

impl Link {
    pub(super) fn of(reader: &Reader, is_exec: bool) -> Vec<Self> {
        let proxy = reader.proxy.map(|proxy| Self::Proxy(proxy.name()));
        let reload = reader
            .reload
            .as_deref()
            .map(|name| Self::Reload(name.into()));
        let links = [is_exec.then_some(Self::Exec), proxy, reload];
        links.into_iter().flatten().collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Programs {
    /// Each with its entry in `due`.
    all: BTreeMap<Link, (Reconciler, Option<Duration>)>,
    of_unit: BTreeMap<String, Link>,
    due: BTreeSet<(Duration, Link)>,
    failing: BTreeSet<Link>,
    /// The programs that have changed since [`Self::refresh`], so that a step need not visit all.
    touched: BTreeSet<Link>,
    /// Some of their units have had an event.
    has_event: bool,
    /// A unit belongs to another program, and moves when its pass has ended.
    pub(super) is_outdated: bool,
}

impl Programs {
    pub(super) fn len(&self) -> usize {
        self.of_unit.len()
    }

    pub(super) fn link(&self, name: &str) -> Option<&Link> {
        self.of_unit.get(name)
    }

    pub(super) fn get(&self, link: &Link) -> Option<&Reconciler> {
        Some(&self.all.get(link)?.0)
    }

    pub(super) fn get_mut(&mut self, link: &Link) -> Option<&mut Reconciler> {
        let (reconciler, _) = self.all.get_mut(link)?;
        self.touched.insert(link.clone());
        Some(reconciler)
    }

    /// For a change that makes no pass due.
    pub(super) fn get_quietly(&mut self, link: &Link) -> Option<&mut Reconciler> {
        Some(&mut self.all.get_mut(link)?.0)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Link, &Reconciler)> {
        self.all
            .iter()
            .map(|(link, (reconciler, _))| (link, reconciler))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Reconciler> {
        self.touched = self.all.keys().cloned().collect();
        self.has_event = true;
        self.all.values_mut().map(|(reconciler, _)| reconciler)
    }

    pub(super) fn unit(&self, name: &str) -> Option<&Unit> {
        self.get(self.link(name)?)?.units.get(name)
    }

    pub(super) fn unit_mut(&mut self, name: &str) -> Option<&mut Unit> {
        let link = self.link(name)?.clone();
        self.has_event = true;
        self.get_mut(&link)?.units.get_mut(name)
    }

    /// Like [`Self::get_quietly`].
    pub(super) fn unit_quietly(&mut self, name: &str) -> Option<&mut Unit> {
        let (reconciler, _) = self.all.get_mut(self.of_unit.get(name)?)?;
        reconciler.units.get_mut(name)
    }

    pub(super) fn units(&self) -> impl Iterator<Item = (&String, &Unit)> {
        self.iter().flat_map(|(_, reconciler)| &reconciler.units)
    }

    pub(super) fn units_mut(&mut self) -> impl Iterator<Item = (&String, &mut Unit)> {
        self.iter_mut().flat_map(|reconciler| &mut reconciler.units)
    }

    /// The unit is a program of its own until [`Self::regroup`].
    pub(super) fn add(&mut self, name: &str, unit: Unit) {
        self.insert(&Link::File(name.into()), name.to_owned(), unit);
        self.is_outdated = true;
    }

    fn insert(&mut self, link: &Link, name: String, unit: Unit) {
        let (reconciler, _) = self.all.entry(link.clone()).or_default();
        reconciler.units.insert(name.clone(), unit);
        self.of_unit.insert(name, link.clone());
        self.touched.insert(link.clone());
    }

    /// Moves each unit to its program, unless it takes part in a pass. The resources that have never loaded hold their programs back.
    pub(super) fn regroup(&mut self, now: Duration, unloaded: Vec<(Vec<Link>, Holder)>) {
        let links: Vec<(String, Vec<Link>)> = self
            .units()
            .map(|(name, unit)| {
                let is_exec = unit.exec.state.is_enabled();
                let links = unit.readers().flat_map(|reader| Link::of(&reader, false));
                (
                    name.clone(),
                    links.chain(is_exec.then_some(Link::Exec)).collect(),
                )
            })
            .collect();
        let mut joined = Joined::default();
        links.iter().for_each(|(_, links)| joined.join(links));
        self.is_outdated = false;
        for (name, links) in links {
            let own = || Link::File(name.as_str().into());
            let wanted = links.first().map_or_else(own, |link| joined.first(link));
            let Some(link) = self.link(&name).filter(|link| **link != wanted).cloned() else {
                continue;
            };
            if self.unit(&name).is_some_and(Unit::is_busy) {
                self.is_outdated = true;
            } else if let Some(mut unit) =
                self.get_mut(&link).and_then(|old| old.units.remove(&name))
            {
                // The other program's timer may have had its retry.
                unit.schedule.make_urgent(now);
                self.insert(&wanted, name, unit);
            }
        }
        self.iter_mut()
            .for_each(|reconciler| reconciler.unloaded.clear());
        for (links, holder) in unloaded {
            let programs: BTreeSet<Link> = links.iter().map(|link| joined.first(link)).collect();
            for link in programs {
                if let Some(reconciler) = self.get_mut(&link) {
                    reconciler.unloaded.push(holder.clone());
                }
            }
        }
    }

    pub(super) fn is_fresh(&self) -> bool {
        self.touched.is_empty()
    }

    /// Brings the times up to date, and drops the removed units that are idle. See [`Unit::lacks_keys`].
    pub(super) fn refresh(&mut self, is_partial: bool) {
        let has_event = mem::take(&mut self.has_event);
        for link in mem::take(&mut self.touched) {
            let Some((reconciler, due)) = self.all.get_mut(&link) else {
                continue;
            };
            if has_event || !reconciler.is_busy() {
                for (name, _) in reconciler
                    .units
                    .extract_if(.., |_, unit| unit.can_be_dropped())
                {
                    self.of_unit.remove(&name);
                }
                reconciler.review_changes();
            }
            let is_gone = reconciler.units.is_empty() && !reconciler.is_busy();
            let next = reconciler.due(is_partial).filter(|_| !is_gone);
            if next != *due {
                if let Some(before) = mem::replace(due, next) {
                    self.due.remove(&(before, link.clone()));
                }
                self.due.extend(next.map(|next| (next, link.clone())));
            }
            if reconciler.has_failure() && !is_gone {
                self.failing.insert(link.clone());
            } else {
                self.failing.remove(&link);
            }
            if is_gone {
                self.all.remove(&link);
            }
        }
    }

    /// The programs in the order in which their passes are due.
    pub(super) fn due(&self) -> impl Iterator<Item = &(Duration, Link)> {
        self.due.iter()
    }

    pub(super) fn has_failure(&self) -> bool {
        !self.failing.is_empty()
    }
}

/// Each link that leads to an earlier one of the same program.
#[derive(Default)]
struct Joined(BTreeMap<Link, Link>);

impl Joined {
    fn first(&self, link: &Link) -> Link {
        let earlier = std::iter::successors(Some(link), |link| self.0.get(link));
        earlier.last().unwrap_or(link).clone()
    }

    fn join(&mut self, links: &[Link]) {
        let mut firsts: BTreeSet<Link> = links.iter().map(|link| self.first(link)).collect();
        if let Some(first) = firsts.pop_first() {
            self.0
                .extend(firsts.into_iter().map(|link| (link, first.clone())));
        }
    }
}
