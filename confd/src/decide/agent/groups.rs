//! Pure: Reload groups. Resources with the same reload command or driver share one reload.
//!
//! A reload waits for other members that are about to reload, then runs once for all of them. If it fails, any of their
//! files may be the cause, so all roll back and each is retried in isolation (`reconciler/group.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use super::reconciler::Reconciler;
use super::{Effect, Machine};

/// Longest wait for other members. 2 s: their files are normally milliseconds apart, and a stuck check must not block
/// the whole group.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Waiting and running reloads, by group.
#[derive(Debug, Default)]
pub(super) struct Groups {
    waiting: BTreeMap<String, Waiting>,
    running: BTreeMap<String, Running>,
}

#[derive(Debug)]
struct Waiting {
    since: Duration,
    reloads: Vec<Reload>,
}

/// One resource's request for a reload.
#[derive(Debug)]
pub(super) struct Reload {
    pub(super) name: String,
    pub(super) pass: u64,
    pub(super) effect: Effect,
    /// Ignore `min_reload_interval`, because the service may be running on rejected content.
    pub(super) is_urgent: bool,
}

#[derive(Debug)]
struct Running {
    /// The resource whose effect is performed.
    name: String,
    /// The other resources and passes that share the result.
    others: Vec<(String, u64)>,
}

impl Groups {
    /// Queues a reload.
    pub(super) fn enqueue(&mut self, now: Duration, group: String, reload: Reload) {
        let waiting = self.waiting.entry(group).or_insert_with(|| Waiting {
            since: now,
            reloads: Vec::new(),
        });
        waiting.reloads.push(reload);
    }

    /// Whether the resource's reload has not started yet.
    pub(super) fn is_waiting(&self, name: &str) -> bool {
        let mut reloads = self.waiting.values().flat_map(|waiting| &waiting.reloads);
        reloads.any(|reload| reload.name == name)
    }

    /// The number of passes that are only waiting, and so do not count towards the concurrency limit.
    pub(super) fn waiting_count(&self) -> usize {
        let waiting = self.waiting.values().map(|waiting| waiting.reloads.len());
        let sharing = self.running.values().map(|running| running.others.len());
        waiting.sum::<usize>() + sharing.sum::<usize>()
    }

    /// Starts the reloads that are ready. `expects_member` returns whether a member that is not queued yet is about to reload;
    /// `earliest_reload` returns the earliest time of a group's next reload.
    pub(super) fn release(
        &mut self,
        now: Duration,
        effects: &mut Vec<Effect>,
        expects_member: impl Fn(&str, &dyn Fn(&str) -> bool) -> bool,
        earliest_reload: impl Fn(&str) -> Option<Duration>,
    ) {
        let Self { waiting, running } = self;
        let ready = |group: &String, waiting: &mut Waiting| {
            let waits = |name: &str| waiting.reloads.iter().any(|reload| reload.name == name);
            let is_late = now >= waiting.since + WAIT_MAX;
            let is_held = waiting
                .not_before(earliest_reload(group))
                .is_some_and(|earliest_reload| now < earliest_reload);
            !running.contains_key(group) && !is_held && (is_late || !expects_member(group, &waits))
        };
        let started: Vec<_> = waiting.extract_if(.., ready).collect();
        for (group, waiting) in started {
            let mut reloads = waiting.reloads.into_iter();
            if let Some(first) = reloads.next() {
                effects.push(first.effect);
                let others = reloads.map(|reload| (reload.name, reload.pass)).collect();
                let name = first.name;
                running.insert(group, Running { name, others });
            }
        }
    }

    /// Ends the reload performed for `name`, and returns the other passes that share its result.
    pub(super) fn finish(&mut self, name: &str) -> Vec<(String, u64)> {
        let mut ended = self
            .running
            .extract_if(.., |_, running| running.name == name);
        ended
            .next()
            .map_or_else(Vec::new, |(_, ended)| ended.others)
    }

    /// When to call [`Groups::release`] again, given the time of the last call.
    pub(super) fn due(
        &self,
        scheduled_at: Duration,
        earliest_reload: impl Fn(&str) -> Option<Duration>,
    ) -> Option<Duration> {
        let idle = self.waiting.iter();
        idle.filter(|(group, _)| !self.running.contains_key(*group))
            .map(|(group, waiting)| {
                let earliest_reload = waiting
                    .not_before(earliest_reload(group))
                    .filter(|earliest_reload| *earliest_reload > scheduled_at);
                earliest_reload.unwrap_or(waiting.since + WAIT_MAX)
            })
            .min()
    }
}

impl Waiting {
    /// Returns `earliest_reload`, unless an urgent reload overrides it.
    fn not_before(&self, earliest_reload: Option<Duration>) -> Option<Duration> {
        earliest_reload.filter(|_| !self.reloads.iter().any(|reload| reload.is_urgent))
    }
}

impl Machine {
    /// Starts the reloads of groups that expect no further members.
    pub(super) fn start_group_reloads(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let reconcilers = &self.reconcilers;
        let expects_member = |group: &str, waits: &dyn Fn(&str) -> bool| {
            let members = || {
                let all = reconcilers.iter();
                all.filter(|(_, reconciler)| reconciler.group() == Some(group))
            };
            // No other member starts beside an isolated pass.
            !members().any(|(_, member)| member.is_isolated() && member.is_busy())
                && members().any(|(name, member)| member.may_reload_soon(now) && !waits(name))
        };
        let earliest_reload = |group: &str| not_before(reconcilers, group);
        self.groups
            .release(now, effects, expects_member, earliest_reload);
    }

    /// The earliest time of the group's next reload.
    pub(super) fn not_before(&self, group: &str) -> Option<Duration> {
        not_before(&self.reconcilers, group)
    }

    /// Records the start of a reload. The group's longest `min_reload_interval` applies to all its members.
    pub(super) fn reload_started(&mut self, now: Duration, name: &str) {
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

fn not_before(reconcilers: &BTreeMap<String, Reconciler>, group: &str) -> Option<Duration> {
    let members = reconcilers
        .values()
        .filter(|reconciler| reconciler.group() == Some(group));
    members
        .filter_map(|reconciler| reconciler.schedule.not_before)
        .max()
}
