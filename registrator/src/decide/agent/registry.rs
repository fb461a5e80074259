//! The agent's writes: which container owns which key, and one guarded transaction per container at a time. Every
//! failed guard corrects the cached keys (`stored`), so a stale cache costs a round trip and never loses a key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::compact_evaluation::CompactEvaluation;
use super::effect::{Effect, Level, RegistryRequest};
use super::input::{Now, Restricted, Token};
use super::stored::CompactStoredKey;
use super::timers::Timer;
use super::tracked::{Halted, Inspection, Tracked};
use super::{Agent, COMMITS_MAX, millis, note};
use crate::decide::plan::{StoredKey, Txn, plan};
use crate::rules::container::Run;

/// Id of the placeholder container that owns keys left on our lease by an earlier process. No real container has an
/// empty id.
const LEFTOVER: &str = "";

/// 20 s: longer than a store keeps a proposal pending (etcd: 5 s plus two election timeouts), so the outcome of a
/// failed request is visible by then.
const RECHECK_MS: u64 = 20_000;

/// A transaction in flight.
#[derive(Clone, Debug)]
pub(super) struct PendingCommit {
    container: String,
    txn: Txn,
    /// The reason to log for deleted keys.
    reason: String,
}

impl Agent {
    pub(super) fn on_leased(
        &mut self,
        now: Now,
        lease: i64,
        adopted: bool,
        stored: Vec<(String, StoredKey)>,
        effects: &mut Vec<Effect>,
    ) {
        if !std::mem::take(&mut self.reloading) {
            self.counts.sessions += 1;
            let action = if adopted { "adopted" } else { "granted" };
            let keys = stored.len();
            note(
                effects,
                Level::Info,
                "store",
                format!("lease {lease:x} {action}, {keys} keys on it"),
            );
        }
        self.reload_due = false;
        self.lease = Some(lease);
        let stored = stored.into_iter();
        self.stored = stored
            .map(|(key, stored)| (key.into(), stored.into()))
            .collect();
        self.abandon_commits();
        let owners = std::mem::take(&mut self.owners);
        for (key, id) in owners {
            let wanted = |id: &Arc<str>| {
                self.containers
                    .get(id)
                    .is_some_and(|tracked| tracked.evaluation.wanted.contains_key(&key))
            };
            if wanted(&id) || self.stored.contains_key(&key) {
                self.owners.insert(key, id);
            } else if let Some(tracked) = self.containers.get_mut(&id) {
                tracked.claims.remove(&key);
            }
        }
        if self.synced {
            self.claim_leftovers();
        }
        self.adopt_early_passes(now, effects);
        self.adopt_check_results(now, effects);
        self.keep_stored_routes(now, effects);
        self.evaluate_singles(now, effects);
        let ids: Vec<Arc<str>> = self.containers.keys().cloned().collect();
        for id in ids {
            self.queue_write(&id);
        }
        if std::mem::take(&mut self.has_unknown_outcome) {
            self.timers
                .set(Timer::Recheck, now.mono_ms.saturating_add(RECHECK_MS));
        }
    }

    /// Handles a denied read. The last known data is kept: a denial does not mean that the data is gone.
    pub(super) fn on_read_denied(
        &mut self,
        data: Restricted,
        reason: String,
        effects: &mut Vec<Effect>,
    ) {
        if data == Restricted::Keys {
            self.list_keys_mark = None;
            self.reloading = false;
        }
        if self.denied.get(&data) != Some(&reason) {
            // If the user never had access, that may be intended.
            let level = match self.had_access(data) {
                true => Level::Warn,
                false => Level::Info,
            };
            let text = format!("{data} cannot be read, keeping the last known state: {reason}");
            note(effects, level, "store", text);
            self.denied.insert(data, reason);
        }
    }

    pub(super) fn on_store_down(
        &mut self,
        reason: String,
        standby: bool,
        effects: &mut Vec<Effect>,
    ) {
        if self.lease.take().is_some() || self.store_down.as_ref() != Some(&reason) {
            let (subject, state) = match standby {
                true => ("agent", "standing by"),
                false => ("store", "not reachable, trying again"),
            };
            note(effects, Level::Warn, subject, format!("{state}: {reason}"));
        }
        self.store_down = Some(reason);
        self.standby = standby;
        self.list_keys_mark = None;
        self.reloading = false;
        self.has_unknown_outcome |= !self.in_flight.is_empty();
        self.abandon_commits();
    }

    fn abandon_commits(&mut self) {
        self.abandon_name_requests();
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
            self.claim_attempts += 1;
        }
        let own = Arc::clone(&tracked.id);
        let keys: Vec<Arc<str>> = tracked.evaluation.wanted.keys().cloned().collect();
        let mut contested = BTreeSet::new();
        for key in keys {
            let taken = match self.owners.get(&key) {
                Some(owner) if *owner == own => continue,
                None => false,
                Some(owner) => self.containers.get(owner).is_some_and(|other| {
                    other.commit.is_some() || other.evaluation.wanted.contains_key(&key)
                }),
            };
            if taken {
                contested.insert(key);
                continue;
            }
            if let Some(previous) = self.owners.insert(Arc::clone(&key), Arc::clone(&own))
                && let Some(other) = self.containers.get_mut(&previous)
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
            self.wake_contender(key);
        }
    }

    /// Assigns the lease's unowned keys to the placeholder container, which deletes them.
    pub(super) fn claim_leftovers(&mut self) {
        let invalid: Vec<&Tracked> = self
            .containers
            .values()
            .filter(|tracked| tracked.evaluation.is_invalid())
            .map(|tracked| &**tracked)
            .collect();
        let free: Vec<Arc<str>> = self
            .stored
            .iter()
            .filter(|(key, _)| !self.owners.contains_key(*key))
            .filter(|(key, stored)| {
                !invalid
                    .iter()
                    .any(|tracked| names(key, &stored.value, tracked))
            })
            .map(|(key, _)| Arc::clone(key))
            .collect();
        if free.is_empty() {
            return;
        }
        let tracked = self.track(LEFTOVER);
        "left over".clone_into(&mut tracked.name);
        tracked.halted = Some(Halted::Leftover);
        tracked.evaluation = CompactEvaluation::skipped(&Halted::Leftover.to_string());
        let own = Arc::clone(&tracked.id);
        tracked
            .claims
            .extend(free.iter().cloned().map(|key| (key, ())));
        for key in free {
            self.owners.insert(key, Arc::clone(&own));
        }
        self.queue_write(LEFTOVER);
    }

    /// Requests the lease's key list, to detect keys that another client deleted or overwrote. Costs one lease call per
    /// resync and no range read.
    pub(super) fn check_lease(&mut self, effects: &mut Vec<Effect>) {
        if self.lease.is_some() && self.in_flight.is_empty() && !self.reloading {
            self.list_keys_mark = Some(self.commits_started);
            effects.push(Effect::Registry(RegistryRequest::ListKeys));
        }
    }

    /// Compares the lease's keys, and their values where the registry sent them, with the cache.
    pub(super) fn on_lease_keys<'a>(
        &mut self,
        found: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
    ) {
        self.denied.remove(&Restricted::Keys);
        let mark = self.list_keys_mark.take();
        if mark != Some(self.commits_started) || !self.in_flight.is_empty() {
            return; // A transaction overlapped the request; wait for the next check.
        }
        let mut found: BTreeMap<_, _> = found.collect();
        let mut known = self.stored.iter().filter(|(_, stored)| stored.leased);
        let unchanged = known.all(|(key, stored)| {
            let value = found.remove(&**key);
            value.is_some_and(|value| value.is_none_or(|value| *value == *stored.value))
        });
        self.reload_due |= !unchanged || !found.is_empty();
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
        let has_keys = !tracked.evaluation.wanted.is_empty();
        if !tracked.contested.is_empty() {
            self.claim(id);
        }
        if has_keys && self.awaits_claim(id) {
            return; // The survey queues the container again.
        }
        let Some(tracked) = self.containers.get(id) else {
            return;
        };
        // Delete nothing while a setting is invalid: the keys may still be wanted.
        let is_retained = |key: &str| {
            tracked.evaluation.is_invalid() && !tracked.evaluation.wanted.contains_key(key)
        };
        let stored: BTreeMap<String, StoredKey> = tracked
            .claims
            .keys()
            .filter(|key| !is_retained(key))
            .filter_map(|key| Some((key.to_string(), self.stored.get(key)?.expand())))
            .collect();
        let Some(txn) = plan(&tracked.wanted(), &stored).into_iter().next() else {
            self.on_synced(now, id);
            return;
        };
        let reason = tracked.evaluation.deletion_reason();
        let token = self.token();
        self.commits_started += 1;
        if let Some(tracked) = self.containers.get_mut(id) {
            tracked.commit = Some(token);
        }
        let flight = PendingCommit {
            container: id.to_owned(),
            txn: txn.clone(),
            reason,
        };
        self.in_flight.insert(token, flight);
        effects.push(Effect::Registry(RegistryRequest::Commit { token, txn }));
    }

    /// Called when the store is up to date for a container. Releases unused keys, and forgets the container if it has
    /// stopped.
    fn on_synced(&mut self, now: Now, id: &str) {
        let Some(tracked) = self.containers.get_mut(id) else {
            return;
        };
        share_values(&mut tracked.evaluation, &mut self.stored);
        let wanted = &tracked.evaluation.wanted;
        let free: Vec<Arc<str>> = tracked
            .claims
            .keys()
            .filter(|key| {
                let ours = self.stored.get(*key).is_some_and(|stored| stored.leased);
                !wanted.contains_key(*key) && !ours
            })
            .cloned()
            .collect();
        for key in &free {
            tracked.claims.remove(key);
            self.owners.remove(key);
            self.stored.remove(key);
        }
        let is_idle = tracked.inspection == Inspection::Idle;
        if is_idle {
            tracked.started_nanos = None;
            let is_stopping = tracked
                .exit_deadline_ms()
                .is_some_and(|deadline_ms| deadline_ms > now.mono_ms);
            let ended = tracked.kept_until_ms.is_none()
                && (tracked.halted == Some(Halted::Removed)
                    || id == LEFTOVER
                    || tracked
                        .inspected
                        .as_ref()
                        .is_none_or(|inspected| inspected.run == Run::Stopped));
            if ended && !is_stopping && tracked.claims.is_empty() {
                self.containers.remove(id);
                self.timers.clear(&Timer::Drained(id.to_owned()));
                self.timers.clear(&Timer::Retry(id.to_owned()));
                self.timers.clear(&Timer::Reevaluate(id.to_owned()));
                self.timers.clear(&Timer::Reinspect(id.to_owned()));
                self.network_dependents.remove(id);
            }
        }
        for key in &free {
            self.wake_contender(key);
        }
    }

    /// Queues the first container that waits for `key`, after the key was released or its owner's transaction ended.
    /// That container wakes the next one when it releases the key.
    fn wake_contender(&mut self, key: &str) {
        let first = self.contenders.get(key).and_then(|waiting| waiting.first());
        if let Some(first) = first.cloned() {
            self.queue_write(&first);
        }
    }

    pub(super) fn on_committed(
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
                    let stored = CompactStoredKey::written(value.into_bytes().into(), revision);
                    self.stored.insert(write.key.as_str().into(), stored);
                    put.push(write.key);
                }
                None => {
                    self.stored.remove(write.key.as_str());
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
                    let elapsed = now.wall_nanos.saturating_sub(started);
                    self.latency.record(elapsed);
                    text = format!("{text}, {} ms after its start", elapsed.max(0) / 1_000_000);
                }
                note(effects, Level::Info, &tracked.name, text);
            }
            if !deleted.is_empty() {
                let text = format!("deregistered {}: {}", deleted.join(" "), flight.reason);
                note(effects, Level::Info, &tracked.name, text);
            }
        }
        self.queue_write(&flight.container);
    }

    pub(super) fn on_conflicted(
        &mut self,
        token: Token,
        actual: Vec<(String, Option<StoredKey>)>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(flight) = self.finish_commit(token) else {
            return;
        };
        self.counts.conflicts += 1;
        let wanted = |key: &String| {
            self.containers
                .get(flight.container.as_str())
                .is_some_and(|tracked| tracked.evaluation.wanted.contains_key(key.as_str()))
        };
        for (key, found) in actual {
            match found {
                None => {
                    self.stored.remove(key.as_str());
                }
                Some(stored) if stored.leased => {
                    self.stored.insert(key.into(), stored.into());
                }
                // The key belongs to another writer. Overwrite it only if one of our containers wants it.
                Some(stored) if wanted(&key) => {
                    let text = format!("{key} was written by another client, taking it over");
                    note(effects, Level::Warn, &flight.container, text);
                    self.stored.insert(key.into(), stored.into());
                }
                Some(_) => {
                    self.stored.remove(key.as_str());
                }
            }
        }
        self.queue_write(&flight.container);
    }

    pub(super) fn on_commit_failed(
        &mut self,
        now: Now,
        token: Token,
        reason: String,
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
            if tracked.fault.as_ref() != Some(&reason) {
                note(
                    effects,
                    Level::Warn,
                    &tracked.name,
                    format!("write to the store: {reason}"),
                );
                tracked.fault = Some(reason);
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
            self.wake_contender(&write.key);
        }
        Some(flight)
    }
}

/// Whether a key or its value names the container: by its id, as instances and records do, or by its name between colons,
/// as the ids of gliderlabs registrator do.
fn names(key: &str, value: &[u8], tracked: &Tracked) -> bool {
    let short_id = tracked.id.get(..12).unwrap_or(&tracked.id);
    let registrator_infix = format!(":{}:", tracked.name);
    let value = String::from_utf8_lossy(value);
    [key, &value]
        .iter()
        .any(|text| text.contains(short_id) || text.contains(&registrator_infix))
}

/// Makes equal wanted and stored values share one allocation. They are equal for most of a container's life.
fn share_values(
    evaluation: &mut CompactEvaluation,
    current: &mut BTreeMap<Arc<str>, CompactStoredKey>,
) {
    let keys: Vec<Arc<str>> = evaluation.wanted.keys().cloned().collect();
    for key in keys {
        let Some((_, stored)) = current.get_key_value(&key) else {
            continue;
        };
        let same = evaluation.equivalent_value(&key, &stored.value);
        if same.is_none_or(|value| Arc::ptr_eq(value, &stored.value)) {
            continue;
        }
        evaluation.adopt_stored(&key, &stored.value);
        if let Some(stored) = current.remove(&key) {
            current.insert(key, stored);
        }
    }
}
