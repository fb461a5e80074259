//! Pure: Reload groups. Resources with the same reload command or driver share one reload.
//!
//! A reload waits for other members that are about to reload, then runs once for all of them. If it fails, any of their
//! files may be the cause, so all roll back and each is retried in isolation (`reconciler/group.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::reconciler::{Peers, Reconciler};
use super::{Done, Effect, FaultKind, Machine};

/// Longest wait for the next member. 2 s: their files are normally milliseconds apart, and a stuck check must not block
/// the whole group.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Waiting and running reloads, by group.
#[derive(Debug, Default)]
pub(super) struct Groups {
    waiting: BTreeMap<Arc<str>, Waiting>,
    running: BTreeMap<Arc<str>, Running>,
}

#[derive(Debug)]
struct Waiting {
    /// When the last member arrived.
    since: Duration,
    /// The end of `min_reload_interval`. It does not apply if the service may be running on rejected content.
    not_before: Option<Duration>,
    /// The reload of the first member, which is performed for all.
    effect: Effect,
    /// The members and their passes.
    members: Vec<(String, u64)>,
}

#[derive(Debug)]
struct Running {
    /// The resource whose effect is performed.
    name: String,
    /// The other resources and passes that share the result.
    others: Vec<(String, u64)>,
}

impl Groups {
    /// Ends the reload performed for `name`, and returns the other passes that share its result.
    pub(super) fn finish(&mut self, name: &str) -> Vec<(String, u64)> {
        let mut ended = self
            .running
            .extract_if(.., |_, running| running.name == name);
        ended
            .next()
            .map_or_else(Vec::new, |(_, ended)| ended.others)
    }

    /// When a waiting reload may start at the latest, given the time of the last attempt.
    pub(super) fn due(&self, scheduled_at: Duration) -> Option<Duration> {
        let idle = self.waiting.iter();
        idle.filter(|(group, _)| !self.running.contains_key(*group))
            .map(|(_, waiting)| {
                let not_before = waiting.not_before.filter(|at| *at > scheduled_at);
                not_before.unwrap_or(waiting.since + WAIT_MAX)
            })
            .min()
    }
}

impl Machine {
    /// Queues a reload that has a group. Returns any other effect.
    pub(super) fn enqueue_if_shared(&mut self, now: Duration, effect: Effect) -> Option<Effect> {
        let Effect::Reload { name, pass, .. } = &effect else {
            return Some(effect);
        };
        let Some(group) = self.reconcilers.get(name).and_then(Reconciler::group) else {
            return Some(effect);
        };
        let member = (name.clone(), *pass);
        let reconciler = self.reconcilers.get_mut(name)?;
        reconciler.set_queued(true);
        let is_urgent = reconciler.is_rolling_back();
        let all = &self.reconcilers;
        let waiting = self.groups.waiting.entry(group.clone()).or_insert_with(|| {
            let members = all.index.members(&group);
            Waiting {
                since: now,
                not_before: members
                    .filter_map(|name| all[name].schedule.not_before)
                    .max(),
                effect,
                members: Vec::new(),
            }
        });
        waiting.since = now;
        waiting.not_before.take_if(|_| is_urgent);
        waiting.members.push(member);
        None
    }

    /// Starts the reloads of groups that expect no further members.
    pub(super) fn start_group_reloads(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        self.refresh();
        let (Groups { waiting, running }, all) = (&mut self.groups, &self.reconcilers);
        let is_ready = |group: &Arc<str>, waiting: &mut Waiting| {
            // No other member starts beside an isolated pass.
            let mut isolated = all.index.busy_isolated.iter();
            let is_complete = !all.index.expects_member(group, now)
                || isolated.any(|name| all[name].group().as_ref() == Some(group));
            !running.contains_key(group)
                && waiting.not_before.is_none_or(|at| at <= now)
                && (is_complete || now >= waiting.since + WAIT_MAX)
        };
        let started: Vec<_> = waiting.extract_if(.., is_ready).collect();
        for (
            group,
            Waiting {
                effect,
                mut members,
                ..
            },
        ) in started
        {
            for (name, _) in &members {
                if let Some(reconciler) = self.reconcilers.get_mut(name) {
                    reconciler.set_queued(false);
                }
            }
            let (name, _) = members.remove(0);
            let running = Running {
                name,
                others: members,
            };
            self.groups.running.insert(group, running);
            effects.push(effect);
        }
    }

    /// Records the start of a reload. The group's longest `min_reload_interval` applies to all its members.
    pub(super) fn reload_started(&mut self, now: Duration, name: &str) {
        let Some(reconciler) = self.reconcilers.get_mut(name) else {
            return;
        };
        reconciler.status.reload_started = now;
        let group = reconciler.group();
        let (own, all) = (name.to_owned(), &self.reconcilers);
        let sharing = || {
            let members = group.iter().flat_map(|group| all.index.members(group));
            members.chain([&own])
        };
        let interval = sharing()
            .map(|name| all[name].resource().min_reload_interval)
            .max();
        let not_before = interval
            .filter(|interval| !interval.is_zero())
            .map(|interval| now + interval);
        let changed = sharing().filter(|name| all[*name].schedule.not_before != not_before);
        for name in changed.cloned().collect::<Vec<_>>() {
            if let Some(reconciler) = self.reconcilers.get_mut(&name) {
                reconciler.schedule.not_before = not_before;
            }
        }
    }

    /// The part that the rest of the group had in this result, which `sharing` passes share.
    pub(super) fn peers(&self, now: Duration, name: &str, done: &Done, sharing: usize) -> Peers {
        let (Done::Reloaded(Err(fault)) | Done::Verified(Err(fault))) = done else {
            return Peers::Uninvolved;
        };
        let index = &self.reconcilers.index;
        let others = self.in_group_of(name, index.busy.iter().chain(&index.isolated));
        let at_least = match self.reconcilers.get(name) {
            Some(first) if sharing > 1 => first.involvement().max(Peers::Involved),
            _ if fault.kind == FaultKind::Exit && self.has_other_suspect(now, name) => {
                Peers::Involved
            }
            _ => Peers::Uninvolved,
        };
        others
            .map(Reconciler::involvement)
            .fold(at_least, Peers::max)
    }

    /// Whether a pass must wait because it, or a running pass of its group, is isolated.
    pub(super) fn must_wait(&self, name: &str) -> bool {
        let index = &self.reconcilers.index;
        // The isolated pass may be waiting for this one.
        if index.ahead.contains(name) {
            return false;
        }
        let running = if index.isolated.contains(name) {
            // Changes go first, because each isolated pass may take as long as a rejection.
            let group = self.reconcilers[name].group();
            if group.is_some_and(|group| index.expects_member(&group, self.scheduled_at)) {
                return true;
            }
            &index.busy
        } else {
            &index.busy_isolated
        };
        self.in_group_of(name, running.iter()).next().is_some()
    }

    /// Call this after a step of an isolated pass. If it has blocked its group for a slow rejection, the files that wait for their
    /// turn follow their instances for a while, and then try their new inputs together again.
    pub(super) fn pause_isolation(&mut self, now: Duration, name: &str) {
        let reconciler = self.reconcilers.get(name);
        let Some(until) = reconciler.and_then(|one| one.pause_after(now, &self.manifest)) else {
            return;
        };
        let group = reconciler.and_then(Reconciler::group);
        for name in self.reconcilers.index.isolated.clone() {
            let other = self.reconcilers.get_mut(&name);
            if let Some(reconciler) =
                other.filter(|other| other.group() == group && !other.is_busy())
            {
                reconciler.postpone_isolation(until);
            }
        }
    }

    /// If this resource is about to try its earlier files on a failing service again, the rest of its group does so too.
    pub(super) fn end_excuses(&mut self, now: Duration, name: &str) {
        let all = &self.reconcilers;
        let Some(group) = all[name].group().filter(|_| all[name].is_excuse_over(now)) else {
            return;
        };
        let members: Vec<String> = all.index.members(&group).cloned().collect();
        let is_shared = members.len() > 1;
        for name in members {
            if let Some(reconciler) = self.reconcilers.get_mut(&name) {
                reconciler.end_excuse(now, is_shared);
            }
        }
    }

    /// Those of `names` that are other members of this resource's group.
    fn in_group_of<'a>(
        &'a self,
        name: &'a str,
        names: impl Iterator<Item = &'a String>,
    ) -> impl Iterator<Item = &'a Reconciler> {
        let group = self.reconcilers.get(name).and_then(Reconciler::group);
        let others = names.filter(move |other| *other != name);
        let others = others.filter_map(|other| self.reconcilers.get(other));
        others.filter(move |other| group.is_some() && other.group() == group)
    }
}
