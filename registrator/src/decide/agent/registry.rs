//! The agent's writes: which container owns which key, and one guarded transaction per container at a time. Every
//! failed guard corrects the cached keys (`held`), so a stale cache costs a round trip and never loses a key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::decided::CompactEvaluation;
use super::effect::{Effect, Level, RegistryRequest};
use super::input::{Now, Restricted, Token};
use super::stored::Stored;
use super::timers::Timer;
use super::tracked::{Halted, Inspection, Tracked};
use super::{Agent, COMMITS_MAX, millis, note};
use crate::decide::plan::{Held, Txn, plan};
use crate::rules::container::Run;

/// Id of the placeholder container that owns keys left on our lease by an earlier process. No real container has an
/// empty id.
const LEFT_OVER: &str = "";

/// 20 s: longer than a store keeps a proposal pending (etcd: 5 s plus two election timeouts), so the outcome of a
/// failed request is visible by then.
const RECHECK_MS: u64 = 20_000;

/// A transaction in flight.
#[derive(Clone, Debug)]
pub(super) struct PendingCommit {
    container: String,
    txn: Txn,
    /// The reason to log for deleted keys.
    why: String,
}

impl Agent {
    pub(super) fn leased(
        &mut self,
        now: Now,
        lease: i64,
        adopted: bool,
        held: Vec<(String, Held)>,
        effects: &mut Vec<Effect>,
    ) {
        if !std::mem::take(&mut self.reloading) {
            self.counts.sessions += 1;
            let how = if adopted { "adopted" } else { "granted" };
            let keys = held.len();
            note(
                effects,
                Level::Info,
                "store",
                format!("lease {lease:x} {how}, {keys} keys on it"),
            );
        }
        self.reload_due = false;
        self.lease = Some(lease);
        let held = held.into_iter();
        self.held = held.map(|(key, held)| (key.into(), held.into())).collect();
        self.abandon_commits();
        let owners = std::mem::take(&mut self.owners);
        for (key, id) in owners {
            let wanted = |id: &Arc<str>| {
                self.containers
                    .get(id)
                    .is_some_and(|tracked| tracked.decided.wanted.contains_key(&key))
            };
            if wanted(&id) || self.held.contains_key(&key) {
                self.owners.insert(key, id);
            } else if let Some(tracked) = self.containers.get_mut(&id) {
                tracked.claims.remove(&key);
            }
        }
        if self.synced {
            self.claim_left_over();
        }
        self.adopt_check_results(now, effects);
        let ids: Vec<Arc<str>> = self.containers.keys().cloned().collect();
        for id in ids {
            self.queue_write(&id);
        }
        if std::mem::take(&mut self.unsure) {
            self.timers
                .set(Timer::Recheck, now.mono_ms.saturating_add(RECHECK_MS));
        }
    }

    /// Handles a denied read. The last known data is kept: a denial does not mean that the data is gone.
    pub(super) fn read_denied(&mut self, what: Restricted, why: String, effects: &mut Vec<Effect>) {
        if what == Restricted::Keys {
            self.checking = None;
            self.reloading = false;
        }
        if self.denied.get(&what) != Some(&why) {
            // If the user never had access, that may be intended.
            let level = match what == Restricted::Keys || self.knows_overrides {
                true => Level::Warn,
                false => Level::Info,
            };
            let text = format!("{what} cannot be read, keeping the last known state: {why}");
            note(effects, level, "store", text);
            self.denied.insert(what, why);
        }
    }

    pub(super) fn store_is_down(&mut self, why: String, standby: bool, effects: &mut Vec<Effect>) {
        if self.lease.take().is_some() || self.store_down != why {
            note(
                effects,
                Level::Warn,
                "store",
                format!("not reachable, trying again: {why}"),
            );
        }
        self.store_down = why;
        self.standby = standby;
        self.checking = None;
        self.reloading = false;
        self.unsure |= !self.in_flight.is_empty();
        self.abandon_commits();
    }

    fn abandon_commits(&mut self) {
        for flight in std::mem::take(&mut self.in_flight).into_values() {
            if let Some(tracked) = self.containers.get_mut(flight.container.as_str()) {
                tracked.commit = None;
            }
            self.queue_write(&flight.container);
        }
    }

    pub(super) fn queue_write(&mut self, id: &str) {
        if let Some(tracked) = self.containers.get_mut(id)
            && !tracked.queued
        {
            tracked.queued = true;
            self.to_write.push_back(Arc::clone(&tracked.id));
        }
    }

    /// Takes every wanted key that is free, or whose owner does not want it any more; waits for the others.
    pub(super) fn claim(&mut self, id: &str) {
        let Some(tracked) = self.containers.get(id) else {
            return;
        };
        #[cfg(test)]
        {
            self.claims_tried += 1;
        }
        let own = Arc::clone(&tracked.id);
        let keys: Vec<Arc<str>> = tracked.decided.wanted.keys().cloned().collect();
        let mut contested = BTreeSet::new();
        for key in keys {
            let taken = match self.owners.get(&key) {
                Some(owner) if *owner == own => continue,
                None => false,
                Some(owner) => self.containers.get(owner).is_some_and(|other| {
                    other.commit.is_some() || other.decided.wanted.contains_key(&key)
                }),
            };
            if taken {
                contested.insert(key);
                continue;
            }
            if let Some(former) = self.owners.insert(Arc::clone(&key), Arc::clone(&own))
                && let Some(other) = self.containers.get_mut(&former)
            {
                other.claims.remove(&key);
            }
            if let Some(tracked) = self.containers.get_mut(id) {
                tracked.claims.insert(key, ());
            }
        }
        self.wait_for(id, &contested);
    }

    /// Puts a container into the queues of those keys, and takes it out of all others.
    fn wait_for(&mut self, id: &str, contested: &BTreeSet<Arc<str>>) {
        let Some(tracked) = self.containers.get_mut(id) else {
            return;
        };
        let own = Arc::clone(&tracked.id);
        let before = std::mem::take(&mut tracked.contested);
        tracked.contested.clone_from(contested);
        for key in contested.difference(&before) {
            let waiting = self.contenders.entry(key.clone()).or_default();
            waiting.insert(Arc::clone(&own));
        }
        for key in before.difference(contested) {
            if let Some(waiting) = self.contenders.get_mut(key) {
                waiting.remove(id);
                if waiting.is_empty() {
                    self.contenders.remove(key);
                }
            }
            // This container may have been first in the queue.
            self.wake(key);
        }
    }

    /// Assigns the lease's unowned keys to the placeholder container, which deletes them.
    pub(super) fn claim_left_over(&mut self) {
        let unclear: Vec<&Tracked> = self
            .containers
            .values()
            .filter(|tracked| tracked.decided.is_invalid())
            .map(|tracked| &**tracked)
            .collect();
        let free: Vec<Arc<str>> = self
            .held
            .iter()
            .filter(|(key, _)| !self.owners.contains_key(*key))
            .filter(|(key, held)| {
                !unclear
                    .iter()
                    .any(|tracked| names(key, &held.value, tracked))
            })
            .map(|(key, _)| Arc::clone(key))
            .collect();
        if free.is_empty() {
            return;
        }
        let tracked = self.track(LEFT_OVER);
        "left over".clone_into(&mut tracked.name);
        tracked.halted = Some(Halted::LeftOver);
        tracked.decided = CompactEvaluation::skipped(&Halted::LeftOver.to_string());
        let own = Arc::clone(&tracked.id);
        tracked
            .claims
            .extend(free.iter().cloned().map(|key| (key, ())));
        for key in free {
            self.owners.insert(key, Arc::clone(&own));
        }
        self.queue_write(LEFT_OVER);
    }

    /// Requests the lease's key list, to detect keys that another client deleted or overwrote. Costs one lease call per
    /// resync and no range read.
    pub(super) fn check_lease(&mut self, effects: &mut Vec<Effect>) {
        if self.lease.is_some() && self.in_flight.is_empty() && !self.reloading {
            self.checking = Some(self.ordered);
            effects.push(Effect::Registry(RegistryRequest::ListKeys));
        }
    }

    pub(super) fn on_lease(&mut self, keys: &[String]) {
        self.denied.remove(&Restricted::Keys);
        let asked = self.checking.take();
        if asked != Some(self.ordered) || !self.in_flight.is_empty() {
            return; // A transaction overlapped the request; wait for the next check.
        }
        let found: BTreeSet<&str> = keys.iter().map(String::as_str).collect();
        let known = self.held.iter().filter(|(_, held)| held.leased);
        let known: BTreeSet<&str> = known.map(|(key, _)| &**key).collect();
        self.reload_due |= found != known;
    }

    pub(super) fn start_transactions(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.lease.is_none() {
            return;
        }
        if self.reload_due && self.in_flight.is_empty() && !self.reloading {
            self.reload_due = false;
            self.reloading = true;
            effects.push(Effect::Registry(RegistryRequest::Reload));
        }
        while !self.reloading && !self.reload_due && self.in_flight.len() < COMMITS_MAX {
            let Some(id) = self.to_write.pop_front() else {
                return;
            };
            self.write(now, &id, effects);
        }
    }

    /// Starts the container's next transaction, if it needs one.
    fn write(&mut self, now: Now, id: &str, effects: &mut Vec<Effect>) {
        let Some(tracked) = self.containers.get_mut(id) else {
            return;
        };
        tracked.queued = false;
        if tracked.commit.is_some() {
            return; // Its outcome queues the container again.
        }
        if !tracked.contested.is_empty() {
            self.claim(id);
        }
        let Some(tracked) = self.containers.get(id) else {
            return;
        };
        // Delete nothing while a setting is invalid: the keys may still be wanted.
        let stays =
            |key: &str| tracked.decided.is_invalid() && !tracked.decided.wanted.contains_key(key);
        let held: BTreeMap<String, Held> = tracked
            .claims
            .keys()
            .filter(|key| !stays(key))
            .filter_map(|key| Some((key.to_string(), self.held.get(key)?.held())))
            .collect();
        let Some(txn) = plan(&tracked.wanted(), &held).into_iter().next() else {
            self.settle(now, id);
            return;
        };
        let why = tracked.decided.deletion_reason();
        let token = self.token();
        self.ordered += 1;
        if let Some(tracked) = self.containers.get_mut(id) {
            tracked.commit = Some(token);
        }
        let flight = PendingCommit {
            container: id.to_owned(),
            txn: txn.clone(),
            why,
        };
        self.in_flight.insert(token, flight);
        effects.push(Effect::Registry(RegistryRequest::Commit { token, txn }));
    }

    /// Called when the store is up to date for a container. Releases unused keys, and forgets the container if it has
    /// stopped.
    fn settle(&mut self, now: Now, id: &str) {
        let Some(tracked) = self.containers.get_mut(id) else {
            return;
        };
        share(&mut tracked.decided, &mut self.held);
        let wanted = &tracked.decided.wanted;
        let free: Vec<Arc<str>> = tracked
            .claims
            .keys()
            .filter(|key| {
                let ours = self.held.get(*key).is_some_and(|held| held.leased);
                !wanted.contains_key(*key) && !ours
            })
            .cloned()
            .collect();
        for key in &free {
            tracked.claims.remove(key);
            self.owners.remove(key);
            self.held.remove(key);
        }
        let at_rest = tracked.inspection == Inspection::Idle;
        if at_rest {
            tracked.started_nanos = None;
            let leaving = tracked
                .leaves_by_ms()
                .is_some_and(|by_ms| by_ms > now.mono_ms);
            let ended = tracked.kept_until_ms.is_none()
                && (tracked.halted == Some(Halted::Removed)
                    || id == LEFT_OVER
                    || tracked
                        .seen
                        .as_ref()
                        .is_none_or(|seen| seen.run == Run::Stopped));
            if ended && !leaving && tracked.claims.is_empty() {
                self.containers.remove(id);
                self.timers.clear(&Timer::Drained(id.to_owned()));
                self.timers.clear(&Timer::Retry(id.to_owned()));
                self.timers.clear(&Timer::Reevaluate(id.to_owned()));
                self.timers.clear(&Timer::Reinspect(id.to_owned()));
                self.followers.remove(id);
            }
        }
        for key in &free {
            self.wake(key);
        }
    }

    /// Queues the first container that waits for `key`, after the key was released or its owner's transaction ended.
    /// That container wakes the next one when it releases the key.
    fn wake(&mut self, key: &str) {
        let first = self.contenders.get(key).and_then(|waiting| waiting.first());
        if let Some(first) = first.cloned() {
            self.queue_write(&first);
        }
    }

    pub(super) fn committed(
        &mut self,
        now: Now,
        token: Token,
        revision: i64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(flight) = self.finish_commit(token) else {
            return;
        };
        self.counts.commits += 1;
        let mut put = Vec::new();
        let mut deleted = Vec::new();
        for write in flight.txn.writes {
            match write.value {
                Some(value) => {
                    let stored = Stored::written(value.into_bytes().into(), revision);
                    self.held.insert(write.key.as_str().into(), stored);
                    put.push(write.key);
                }
                None => {
                    self.held.remove(write.key.as_str());
                    deleted.push(write.key);
                }
            }
        }
        self.counts.puts += put.len() as u64;
        self.counts.deletes += deleted.len() as u64;
        if let Some(tracked) = self.containers.get_mut(flight.container.as_str()) {
            tracked.fault = None;
            tracked.backoff.reset();
            if !put.is_empty() {
                let mut text = format!("registered {}", put.join(" "));
                if let Some(started) = tracked.started_nanos.take() {
                    let took = now.wall_nanos.saturating_sub(started);
                    self.latency.record(took);
                    text = format!("{text}, {} ms after its start", took.max(0) / 1_000_000);
                }
                note(effects, Level::Info, &tracked.name, text);
            }
            if !deleted.is_empty() {
                let text = format!("deregistered {}: {}", deleted.join(" "), flight.why);
                note(effects, Level::Info, &tracked.name, text);
            }
        }
        self.queue_write(&flight.container);
    }

    pub(super) fn conflicted(
        &mut self,
        token: Token,
        actual: Vec<(String, Option<Held>)>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(flight) = self.finish_commit(token) else {
            return;
        };
        self.counts.conflicts += 1;
        let wanted = |key: &String| {
            self.containers
                .get(flight.container.as_str())
                .is_some_and(|tracked| tracked.decided.wanted.contains_key(key.as_str()))
        };
        for (key, found) in actual {
            match found {
                None => {
                    self.held.remove(key.as_str());
                }
                Some(held) if held.leased => {
                    self.held.insert(key.into(), held.into());
                }
                // The key belongs to another writer. Overwrite it only if one of our containers wants it.
                Some(held) if wanted(&key) => {
                    let text = format!("{key} was written by another client, taking it over");
                    note(effects, Level::Warn, &flight.container, text);
                    self.held.insert(key.into(), held.into());
                }
                Some(_) => {
                    self.held.remove(key.as_str());
                }
            }
        }
        self.queue_write(&flight.container);
    }

    pub(super) fn commit_failed(
        &mut self,
        now: Now,
        token: Token,
        why: String,
        effects: &mut Vec<Effect>,
    ) {
        let Some(flight) = self.finish_commit(token) else {
            return;
        };
        self.counts.failures += 1;
        // The transaction may still commit. Read the lease's keys again once that is no longer possible.
        self.timers
            .set(Timer::Recheck, now.mono_ms.saturating_add(RECHECK_MS));
        if let Some(tracked) = self.containers.get_mut(flight.container.as_str()) {
            let wait = millis(tracked.backoff.delay());
            if tracked.fault.as_ref() != Some(&why) {
                note(
                    effects,
                    Level::Warn,
                    &tracked.name,
                    format!("write to the store: {why}"),
                );
                tracked.fault = Some(why);
            }
            self.retry_in(now, &flight.container, wait);
        }
    }

    fn finish_commit(&mut self, token: Token) -> Option<PendingCommit> {
        let flight = self.in_flight.remove(&token)?;
        if let Some(tracked) = self.containers.get_mut(flight.container.as_str()) {
            tracked.commit = None;
        }
        for write in &flight.txn.writes {
            self.wake(&write.key);
        }
        Some(flight)
    }
}

/// Whether a key or its value names the container: by its id, as instances and records do, or by its name between colons,
/// as the ids of gliderlabs registrator do.
fn names(key: &str, value: &[u8], tracked: &Tracked) -> bool {
    let short_id = tracked.id.get(..12).unwrap_or(&tracked.id);
    let of_registrator = format!(":{}:", tracked.name);
    let value = String::from_utf8_lossy(value);
    [key, &value]
        .iter()
        .any(|text| text.contains(short_id) || text.contains(&of_registrator))
}

/// Makes equal wanted and stored values share one allocation. They are equal for most of a container's life.
fn share(decided: &mut CompactEvaluation, held: &mut BTreeMap<Arc<str>, Stored>) {
    let keys: Vec<Arc<str>> = decided.wanted.keys().cloned().collect();
    for key in keys {
        let Some((_, stored)) = held.get_key_value(&key) else {
            continue;
        };
        let same = decided.same(&key, &stored.value);
        if same.is_none_or(|value| Arc::ptr_eq(value, &stored.value)) {
            continue;
        }
        decided.agree(&key, &stored.value);
        if let Some(stored) = held.remove(&key) {
            held.insert(key, stored);
        }
    }
}
