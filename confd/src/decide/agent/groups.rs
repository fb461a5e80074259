//! Pure: Resources whose service is told in the same way are a group: for all their files of a pass it is told once.
//!
//! A reload waits while others of its group are on the way to one, and then counts for all who wait. If the service does
//! not take it, nobody knows whose file is to blame: all go back, and each comes again without the others (`reconciler.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use super::reconciler::Reconciler;
use super::{Effect, Machine};

/// Longest a reload waits for others on their way to it. 2 s: files of one pass are milliseconds apart, and one whose
/// check hangs must not hold up the rest.
const PATIENCE: Duration = Duration::from_secs(2);

/// Reloads that wait or are under way, by group.
#[derive(Debug, Default)]
pub(super) struct Groups {
    waiting: BTreeMap<String, Waiting>,
    telling: BTreeMap<String, Telling>,
}

#[derive(Debug)]
struct Waiting {
    since: Duration,
    reloads: Vec<Reload>,
}

/// A reload that wants to begin.
#[derive(Debug)]
pub(super) struct Reload {
    /// Whose it is.
    pub(super) name: String,
    /// The pass it belongs to.
    pub(super) pass: u64,
    /// What performs it.
    pub(super) effect: Effect,
    /// The service may run on content that it did not take: no interval holds it back.
    pub(super) is_urgent: bool,
}

#[derive(Debug)]
struct Telling {
    /// Whose reload is performed.
    name: String,
    /// For whom it counts as well.
    others: Vec<(String, u64)>,
}

impl Groups {
    /// A reload wants to begin.
    pub(super) fn wait(&mut self, now: Duration, group: String, reload: Reload) {
        let waiting = self.waiting.entry(group).or_insert_with(|| Waiting {
            since: now,
            reloads: Vec::new(),
        });
        waiting.reloads.push(reload);
    }

    /// How many passes wait here; they cost nothing meanwhile.
    pub(super) fn idle(&self) -> usize {
        let waiting = self.waiting.values().map(|waiting| waiting.reloads.len());
        let told = self.telling.values().map(|telling| telling.others.len());
        waiting.sum::<usize>() + told.sum::<usize>()
    }

    /// Begins the reloads that need not wait any longer. `expects` says whether somebody of a group, other than those who
    /// wait, is on the way to its reload, and `gate` before when a group has no other reload.
    pub(super) fn release(
        &mut self,
        now: Duration,
        effects: &mut Vec<Effect>,
        expects: impl Fn(&str, &dyn Fn(&str) -> bool) -> bool,
        gate: impl Fn(&str) -> Option<Duration>,
    ) {
        let Self { waiting, telling } = self;
        let ready = |group: &String, waiting: &mut Waiting| {
            let waits = |name: &str| waiting.reloads.iter().any(|reload| reload.name == name);
            let is_late = now >= waiting.since + PATIENCE;
            let is_held = waiting.gate(gate(group)).is_some_and(|gate| now < gate);
            !telling.contains_key(group) && !is_held && (is_late || !expects(group, &waits))
        };
        let begun: Vec<_> = waiting.extract_if(.., ready).collect();
        for (group, waiting) in begun {
            let mut reloads = waiting.reloads.into_iter();
            if let Some(first) = reloads.next() {
                effects.push(first.effect);
                let others = reloads.map(|reload| (reload.name, reload.pass)).collect();
                let name = first.name;
                telling.insert(group, Telling { name, others });
            }
        }
    }

    /// A reload ended: for whom else it counts.
    pub(super) fn told(&mut self, name: &str) -> Vec<(String, u64)> {
        let mut ended = self
            .telling
            .extract_if(.., |_, telling| telling.name == name);
        ended
            .next()
            .map_or_else(Vec::new, |(_, ended)| ended.others)
    }

    /// When [`Groups::release`], last asked at `looked`, is due if no reload ends before.
    pub(super) fn due(
        &self,
        looked: Duration,
        gate: impl Fn(&str) -> Option<Duration>,
    ) -> Option<Duration> {
        let idle = self.waiting.iter();
        idle.filter(|(group, _)| !self.telling.contains_key(*group))
            .map(|(group, waiting)| {
                let gate = waiting.gate(gate(group)).filter(|gate| *gate > looked);
                gate.unwrap_or(waiting.since + PATIENCE)
            })
            .min()
    }
}

impl Waiting {
    /// The gate, if it holds these back.
    fn gate(&self, gate: Option<Duration>) -> Option<Duration> {
        gate.filter(|_| !self.reloads.iter().any(|reload| reload.is_urgent))
    }
}

impl Machine {
    /// Tells services for whose group nobody else is on the way.
    pub(super) fn tell_groups(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let reconcilers = &self.reconcilers;
        let expects = |group: &str, waits: &dyn Fn(&str) -> bool| {
            reconcilers.iter().any(|(name, reconciler)| {
                reconciler.group() == Some(group) && reconciler.may_reload_soon(now) && !waits(name)
            })
        };
        let gate = |group: &str| gate(reconcilers, group);
        self.groups.release(now, effects, expects, gate);
    }

    /// Before when a group has no other reload.
    pub(super) fn gate(&self, group: &str) -> Option<Duration> {
        gate(&self.reconcilers, group)
    }

    /// A service is being told: the longest interval of all that share the reload holds for each of them.
    pub(super) fn telling(&mut self, now: Duration, name: &str) {
        let Some(reconciler) = self.reconcilers.get_mut(name) else {
            return;
        };
        reconciler.status.reload_started = now;
        let group = reconciler.group().map(str::to_owned);
        let shares = |(other, reconciler): &(&String, &mut Reconciler)| {
            *other == name || group.is_some() && reconciler.group() == group.as_deref()
        };
        let mut sharing: Vec<&mut Reconciler> = self
            .reconcilers
            .iter_mut()
            .filter(shares)
            .map(|(_, reconciler)| reconciler)
            .collect();
        let intervals = sharing
            .iter()
            .map(|reconciler| reconciler.resource().min_reload_interval);
        let interval = intervals.max().unwrap_or_default();
        for reconciler in &mut sharing {
            reconciler.schedule.not_before = (!interval.is_zero()).then(|| now + interval);
        }
    }
}

fn gate(reconcilers: &BTreeMap<String, Reconciler>, group: &str) -> Option<Duration> {
    let members = reconcilers
        .values()
        .filter(|reconciler| reconciler.group() == Some(group));
    members
        .filter_map(|reconciler| reconciler.schedule.not_before)
        .max()
}
