//! [pure] The agent keeps the registry in sync with the running containers. It is level-triggered: an event marks a
//! container for inspection, and the difference to the store is written in one transaction per container. A paused
//! container counts as not running.
//!
//! `step` takes an input and appends effects; it never blocks, reads a clock or fails. This file handles the engine's
//! events, `agent/inspection.rs` inspections, `agent/registry.rs` writes and the lease, `agent/report.rs` the status.

mod bearers;
mod calls;
mod compact_container;
mod compact_evaluation;
mod damping;
mod decision;
mod definitions;
mod early_check;
mod effect;
mod evidence;
mod expectation;
mod expectations;
mod input;
mod inspection;
mod logins;
mod monitoring;
mod names;
mod notes;
mod ports;
mod profile;
mod protected;
mod registry;
mod report;
mod restarting;
mod runs;
mod single;
mod stored;
mod timers;
mod tracked;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use catalog::report::{ClaimFailure, Ending};
use store_client::backoff::Backoff;

pub use effect::{
    CheckedPort, EarlyRequest, Effect, Level, NameRequest, Note, PortCheck, RegistryRequest,
};
pub use input::{
    Action, DeadPort, EarlyResult, Event, Input, Inspected, NameInput, Now, Recalled, Restricted,
    Summary, Token,
};

use crate::decide::latency::Latency;
use crate::decide::status::{Counts, Link};
use crate::decide::succession::Ledger;
use crate::rules::container::Health;
use crate::rules::desired::Rules;
use expectations::Expectations;
use inspection::Change;
use monitoring::Monitor;
use notes::note;
use registry::PendingCommit;
use stored::CompactStoredKey;
use timers::{Timer, Timers};
use tracked::{Halted, Inspection, StopSignal, Tracked};

/// 64: enough to fill the store's group commit, few enough not to trip its admission limit.
pub const COMMITS_MAX: usize = 64;
/// Settings of the agent that are not [`Rules`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Interval between full container listings, which catch events that the engine lost.
    pub resync_ms: u64,
    /// Seeds the jitter of retries.
    pub seed: u64,
}

#[derive(Debug)]
pub struct Agent {
    rules: Rules,
    settings: Settings,
    containers: BTreeMap<Arc<str>, Box<Tracked>>,
    /// Why there is no event stream; `None` while there is one.
    engine_down: Option<String>,
    /// Whether the engine has ever been found unreachable.
    has_engine_failed: bool,
    /// Monotonic time at which the last stream ended; `None` while a stream is open, and before the first.
    gap_since_ms: Option<u64>,
    /// The engine's time of the latest event so far; 0 before the first.
    last_event_nanos: i64,
    /// The stream was reopened, and it is not yet known whether its replay reaches back to that event.
    replay_due: bool,
    /// Wall time at which the event stream was opened: older events are replays.
    stream_nanos: i64,
    /// The pending list request, and whether every listed container must be inspected.
    listing: Option<(Token, bool)>,
    list_backoff: Backoff,
    /// Containers of the first listing that have not been inspected yet; `None` before that listing.
    uninspected: Option<BTreeSet<String>>,
    /// Whether the whole first listing has been inspected. From then on, unclaimed keys are deleted as leftovers.
    synced: bool,
    to_inspect: VecDeque<Arc<str>>,
    /// Inspections in flight. Invariant: the number of containers in [`Inspection::InFlight`].
    inspections_in_flight: usize,
    /// The lease, while it is held.
    lease: Option<i64>,
    /// Why the store is unavailable; meaningful while `lease` is `None`. `None` until an attempt has failed.
    store_down: Option<String>,
    /// Whether the last session failed because another agent has this node.
    standby: bool,
    /// The data that this user may not read from the registry, with the error.
    denied: BTreeMap<Restricted, String>,
    /// Whether overrides were read once.
    overrides_loaded: bool,
    /// Why the holder of a single service could not be stored, by service.
    claim_failures: BTreeMap<String, ClaimFailure>,
    /// The middlewares and snippets that containers have defined or withdrawn in this step.
    changed_definitions: BTreeSet<String>,
    /// Everything on the lease, as last known.
    stored: BTreeMap<Arc<str>, CompactStoredKey>,
    /// Containers that share another container's network, with the name or id of that container.
    network_dependents: BTreeMap<String, String>,
    /// The container that owns each key.
    owners: BTreeMap<Arc<str>, Arc<str>>,
    /// Containers that wait for a key owned by another container, by key. Invariant: matches `Tracked::contested`; no
    /// set is empty.
    contenders: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// How often a container tried to take its keys.
    #[cfg(test)]
    claim_attempts: usize,
    to_write: VecDeque<Arc<str>>,
    in_flight: BTreeMap<Token, PendingCommit>,
    /// The lease's keys should be read again as soon as no transaction is in flight.
    reload_due: bool,
    /// The lease's keys are being read; no transaction may start.
    reloading: bool,
    /// The value of `commits_started` when the lease's keys were requested; `None` if no request is pending.
    list_keys_mark: Option<u64>,
    /// Number of transactions started so far.
    commits_started: u64,
    /// A transaction ended without an outcome in this session or the last.
    has_unknown_outcome: bool,
    /// The routes of all containers until their removal, including the stopped ones that `containers` forgets.
    ledger: Ledger,
    protected: protected::Protected,
    logins: logins::Logins,
    names: names::Names,
    expectations: Expectations,
    warnings: notes::Warnings,
    /// Active health checks, by instance.
    monitors: BTreeMap<String, Monitor>,
    timers: Timers,
    last_token: Token,
    latency: Latency,
    counts: Counts,
    /// Event counts by action.
    actions: BTreeMap<&'static str, u64>,
}

impl Agent {
    #[must_use]
    pub fn new(mut rules: Rules, settings: Settings) -> Self {
        rules.context.definitions.lacks_containers = true;
        Self {
            rules,
            settings,
            containers: BTreeMap::new(),
            engine_down: Some(Link::UNTRIED.to_owned()),
            has_engine_failed: false,
            gap_since_ms: None,
            last_event_nanos: 0,
            replay_due: false,
            stream_nanos: i64::MAX,
            listing: None,
            list_backoff: Backoff::new(LIST_RETRY_MIN, LIST_RETRY_MAX, settings.seed),
            uninspected: None,
            synced: false,
            to_inspect: VecDeque::new(),
            inspections_in_flight: 0,
            lease: None,
            store_down: None,
            standby: false,
            denied: BTreeMap::new(),
            overrides_loaded: false,
            claim_failures: BTreeMap::new(),
            changed_definitions: BTreeSet::new(),
            stored: BTreeMap::new(),
            network_dependents: BTreeMap::new(),
            owners: BTreeMap::new(),
            contenders: BTreeMap::new(),
            #[cfg(test)]
            claim_attempts: 0,
            to_write: VecDeque::new(),
            in_flight: BTreeMap::new(),
            reload_due: false,
            reloading: false,
            list_keys_mark: None,
            commits_started: 0,
            has_unknown_outcome: false,
            ledger: Ledger::default(),
            protected: protected::Protected::default(),
            logins: logins::Logins::default(),
            names: names::Names::default(),
            expectations: Expectations::default(),
            warnings: notes::Warnings::default(),
            monitors: BTreeMap::new(),
            timers: Timers::default(),
            last_token: 0,
            latency: Latency::default(),
            counts: Counts::default(),
            actions: BTreeMap::new(),
        }
    }

    /// When [`Input::Tick`] is due, on the clock of [`Now::mono_ms`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.timers.next()
    }

    /// Handles one input and appends the resulting effects.
    pub fn step(&mut self, now: Now, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::EngineUp => self.on_engine_up(now, effects),
            Input::EngineDown { reason } => self.on_engine_down(now, reason, effects),
            Input::Listed { token, containers } => self.on_listed(now, token, containers),
            Input::ListFailed { token, reason } => self.list_failed(now, token, &reason, effects),
            Input::Inspected { token, id, result } => {
                self.on_inspected(now, token, &id, result, effects);
            }
            Input::Event(event) => self.on_event(now, &event, effects),
            Input::HostAddresses(found) => {
                if self.rules.host.detected != found {
                    self.rules.host.detected = found;
                    self.evaluate_all(now, effects);
                }
            }
            Input::Networks(found) => {
                if self.rules.networks != found {
                    self.rules.networks = found;
                    self.evaluate_all(now, effects);
                }
            }
            Input::Unpublished(found) => {
                self.rules.unpublished = found;
                self.evaluate_all(now, effects);
            }
            Input::OwnLogins(saved) => self.recall_logins(saved),
            Input::Recalled(recalled) => {
                for container in &recalled.stopped {
                    self.hold_routes(now, container);
                }
                self.expectations.recall(now, *recalled, &self.rules);
            }
            Input::Rechecked(found) => self.on_rechecked(now, found),
            Input::Unstarted(new) if self.containers.contains_key(new.id.as_str()) => {}
            Input::Unstarted(new) => {
                self.hold_routes(now, &new);
                self.expectations.add_stopped(now, &new, &self.rules);
            }
            Input::EngineAccepted { attempt_nanos } => {
                self.expectations.engine_accepted(attempt_nanos);
            }
            Input::PortsChecked { token, check, dead } => {
                self.on_ports_checked(now, token, *check, dead);
            }
            Input::Isolation(found) => {
                if self.warnings.isolation.replace(found) != Some(found) {
                    self.evaluate_all(now, effects);
                }
            }
            Input::LocalProxy => {
                self.rules.has_proxy = true;
                self.evaluate_all(now, effects);
            }
            Input::Name(input) => self.on_name_input(now, input, effects),
            Input::Overrides(mut found) => {
                self.follow_claims(now, &mut found);
                self.denied.remove(&Restricted::Overrides);
                self.overrides_loaded = true;
                if self.rules.overrides != found {
                    self.rules.overrides = found;
                    self.forget_settled_claims();
                    self.expectations.follow_drains(&self.rules);
                    self.evaluate_all(now, effects);
                }
            }
            Input::ClaimFailures(found) => self.claims_failed(found, effects),
            Input::Policies(policies) => self.policies_changed(now, policies, effects),
            Input::Owners(owners) => self.owners_changed(now, owners, effects),
            Input::Leased {
                lease,
                adopted,
                stored,
            } => self.on_leased(now, lease, adopted, stored, effects),
            Input::ReadDenied { data, reason } => self.on_read_denied(data, reason, effects),
            Input::LeaseKeys(keys) => self.on_lease_keys(keys.iter().map(|key| (&**key, None))),
            Input::LeaseValues(found) => {
                let found = found.iter();
                self.on_lease_keys(found.map(|(key, stored)| (&**key, Some(&*stored.value))));
            }
            Input::KeysChanged => self.reload_due = true,
            Input::StoreDown { reason, standby } => self.on_store_down(reason, standby, effects),
            Input::Committed { token, revision } => {
                self.on_committed(now, token, revision, effects);
            }
            Input::Conflicted { token, actual } => self.on_conflicted(token, actual, effects),
            Input::CommitFailed { token, reason } => {
                self.on_commit_failed(now, token, reason, effects);
            }
            Input::Probed {
                token,
                instance,
                result,
            } => self.on_probed(now, token, &instance, result, effects),
            Input::CheckedEarly { token, id, result } => {
                self.on_checked_early(now, token, &id, result, effects);
            }
            Input::Tick => self.tick(now, effects),
        }
        self.follow_definitions(now, effects);
        self.start_inspections(now, effects);
        self.settle_names(now, effects);
        self.start_transactions(now, effects);
    }

    fn on_engine_up(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.engine_down.take().is_some() {
            note(
                effects,
                Level::Info,
                "engine",
                "event stream is open".to_owned(),
            );
        }
        if let Some(since_ms) = self.gap_since_ms.take() {
            self.counts.gaps += 1;
            self.counts.gap_ms += now.mono_ms.saturating_sub(since_ms);
        }
        self.replay_due = self.last_event_nanos > 0;
        self.stream_nanos = now.wall_nanos;
        self.counts.streams += 1;
        // Events may have been lost while there was no stream: inspect every container.
        self.list(true, effects);
    }

    fn on_engine_down(&mut self, now: Now, reason: String, effects: &mut Vec<Effect>) {
        self.listing = None;
        self.timers.clear(&Timer::List);
        if self.engine_down.as_ref() != Some(&reason) {
            note(
                effects,
                Level::Warn,
                "engine",
                format!("not reachable, trying again: {reason}"),
            );
        }
        if self.engine_down.is_none() {
            self.gap_since_ms = Some(now.mono_ms);
            self.expectations.engine_ended();
        }
        (self.engine_down, self.has_engine_failed) = (Some(reason), true);
    }

    fn list(&mut self, full: bool, effects: &mut Vec<Effect>) {
        self.timers.clear(&Timer::List);
        let token = self.token();
        self.listing = Some((token, full));
        self.counts.lists += 1;
        effects.push(Effect::List { token });
    }

    fn on_listed(&mut self, now: Now, token: Token, containers: Vec<Summary>) {
        let Some((_, full)) = self.listing.take_if(|(pending, _)| *pending == token) else {
            return;
        };
        self.list_backoff.reset();
        self.timers.set(
            Timer::List,
            now.mono_ms.saturating_add(self.settings.resync_ms),
        );
        let listed: BTreeSet<String> = containers.iter().map(|c| c.id.clone()).collect();
        if self.uninspected.is_none() {
            self.uninspected = Some(listed.clone());
        }
        for summary in containers {
            let fingerprint = fingerprint_of(&summary);
            let tracked = self.track(&summary.id);
            let changed = tracked.is_running() != summary.running
                || tracked.fingerprint != fingerprint
                || tracked.name != summary.name;
            tracked.name = summary.name;
            tracked.fingerprint = fingerprint;
            if full || changed {
                self.queue_inspection(&summary.id, Change::Content);
            }
        }
        // The listing may be older than a recent event, so a missing container is inspected, not removed.
        let absent: Vec<Arc<str>> = self
            .containers
            .keys()
            .filter(|id| !id.is_empty() && !listed.contains(&***id))
            .cloned()
            .collect();
        // The removal of a dead container may have been missed, and its alert would never end.
        let dead = self.expectations.by_id.iter().filter(|(_, expectation)| {
            full && expectation.ending() == Some(Ending::Failed) && !expectation.is_gone()
        });
        for id in dead.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            self.track(&id);
            self.queue_inspection(&id, Change::Content);
        }
        for id in absent {
            self.queue_inspection(&id, Change::Content);
        }
        self.mark_inspected("");
    }

    fn list_failed(&mut self, now: Now, token: Token, reason: &str, effects: &mut Vec<Effect>) {
        if self.listing.is_some_and(|(pending, _)| pending == token) {
            note(
                effects,
                Level::Warn,
                "engine",
                format!("list containers: {reason}"),
            );
            let wait = millis(self.list_backoff.delay());
            self.timers
                .set(Timer::List, now.mono_ms.saturating_add(wait));
        }
    }

    fn on_event(&mut self, now: Now, event: &Event, effects: &mut Vec<Effect>) {
        self.counts.events += 1;
        *self.actions.entry(event.action.name()).or_default() += 1;
        // The replay starts before the last event seen, so it contains that event unless the engine has dropped it.
        if std::mem::take(&mut self.replay_due) && event.time_nanos > self.last_event_nanos {
            self.counts.overflows += 1;
        }
        self.last_event_nanos = self.last_event_nanos.max(event.time_nanos);
        let id = event.id.as_str();
        if event.action == Action::Destroy {
            self.forget_routes(now, id);
        }
        self.expectations.notice(now, event, &self.rules);
        if matches!(event.action, Action::Attach | Action::Prune) {
            return; // These change no record.
        }
        if event.action == Action::Rename && self.expectations.by_id.contains_key(id) {
            // A warning's hint names the container, also if that has exited.
            self.track(id);
            self.queue_inspection(id, Change::Content);
        }
        let known = self.containers.contains_key(id);
        if !known && !matches!(event.action, Action::Start | Action::Unpause) {
            return; // The container is neither registered nor starting.
        }
        let live = event.time_nanos >= self.stream_nanos;
        let keep_ms = self.rules.keep_failed_ms;
        let tracked = self.track(id);
        // The events of one container are ordered, so one that is not newer is a replay after a reconnect. A replay
        // only triggers an inspection.
        let replay = event.time_nanos <= tracked.changed_nanos;
        if !replay {
            tracked.runs.follow(event);
        }
        let content = matches!(
            event.action,
            Action::Stop | Action::Rename | Action::Update | Action::Health
        );
        if replay || content {
            let is_live = tracked.is_running() || tracked.is_restarting();
            if tracked.inspection != Inspection::Idle || is_live {
                self.queue_inspection(id, Change::Content);
            }
            return;
        }
        tracked.changed_nanos = event.time_nanos;
        match event.action {
            Action::Start => {
                tracked.kept_until_ms = None;
                // The engine sends no event when health returns to "starting". An inspection after the start already
                // shows it.
                let unseen = live && !tracked.inspected_after(event.time_nanos);
                let checked = tracked
                    .inspected
                    .as_mut()
                    .and_then(|inspected| inspected.health.as_mut());
                let reset = checked
                    .filter(|_| unseen)
                    .map(|health| *health = Health::Starting);
                tracked.started_nanos = live.then_some(event.time_nanos);
                if reset.is_some() {
                    tracked.early_check = None;
                    self.evaluate(now, id, effects);
                }
                self.queue_inspection(id, Change::Process);
            }
            Action::Unpause => self.queue_inspection(id, Change::Process),
            // Unlike a start, a pause leaves no timestamp in the container, so trust the newer inspection.
            Action::Pause if tracked.inspected_after(event.time_nanos) => {
                self.queue_inspection(id, Change::Process);
            }
            Action::Fail if keep_ms.is_some() => {
                tracked.died_nanos = Some(event.time_nanos);
                tracked.kept_until_ms = keep_ms.map(|keep_ms| now.mono_ms.saturating_add(keep_ms));
                self.evaluate(now, id, effects);
            }
            Action::Die | Action::Fail => {
                tracked.died_nanos = Some(event.time_nanos);
                if tracked.exit_deadline_ms().is_none() {
                    tracked.damping.record_crash(event.time_nanos);
                }
                self.halt(now, id, event.time_nanos, Halted::Exited, effects);
            }
            Action::Destroy => {
                // Ids are never reused, so no inspection is needed.
                tracked.halted = Some(Halted::Removed);
                tracked.kept_until_ms = None;
                tracked.inspected = None;
                let pending = matches!(tracked.inspection, Inspection::InFlight { .. });
                self.evaluate(now, id, effects);
                self.mark_inspected(id);
                if pending {
                    self.queue_inspection(id, Change::Process);
                }
            }
            Action::Pause => self.halt(now, id, event.time_nanos, Halted::Paused, effects),
            Action::Kill { signal } => {
                tracked.record_signal(StopSignal {
                    time_nanos: event.time_nanos,
                    signal,
                    received_ms: now.mono_ms,
                });
                self.drain(now, id, effects);
            }
            _ => {}
        }
    }

    /// The process exited or was paused: deletes its keys immediately, then inspects it.
    fn halt(
        &mut self,
        now: Now,
        id: &str,
        time_nanos: i64,
        reason: Halted,
        effects: &mut Vec<Effect>,
    ) {
        let tracked = self.track(id);
        let is_from_earlier_run = tracked
            .inspected
            .as_ref()
            .and_then(|inspected| inspected.started_nanos)
            .is_some_and(|started| time_nanos < started);
        if !is_from_earlier_run {
            tracked.halted = Some(reason);
            self.evaluate(now, id, effects);
        }
        self.queue_inspection(id, Change::Process);
    }

    /// Handles a signal. If it will stop the container, deletes the keys immediately, so that traffic ends before the
    /// process exits.
    fn drain(&mut self, now: Now, id: &str, effects: &mut Vec<Effect>) {
        if let Some(deadline_ms) = self.track(id).exit_deadline_ms() {
            self.timers.set(Timer::Drained(id.to_owned()), deadline_ms);
            self.evaluate(now, id, effects);
        }
    }

    fn token(&mut self) -> Token {
        self.last_token += 1;
        self.last_token
    }
}

/// 200 ms, 10 s: a listing is one cheap call, and readiness depends on it.
const LIST_RETRY_MIN: std::time::Duration = std::time::Duration::from_millis(200);
const LIST_RETRY_MAX: std::time::Duration = std::time::Duration::from_secs(10);

/// Hashes the listed ports, addresses and health of a container, to save memory. A 64-bit collision is negligible, and
/// most changes also cause an event.
fn fingerprint_of(summary: &Summary) -> u64 {
    let mut hasher = DefaultHasher::new();
    summary.fingerprint.hash(&mut hasher);
    hasher.finish()
}

fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
#[path = "agent_tests.rs"]
pub(crate) mod tests;
