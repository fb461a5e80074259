//! The agent's state for one container: the last inspection, recent events,
//! the wanted keys and the write in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use store_client::backoff::Backoff;

use super::compact_container::CompactContainer;
use super::compact_evaluation::{CompactEvaluation, CompactOutcome};
use super::damping::Damping;
use super::early_check::EarlyCheck;
use super::input::Token;
use super::runs::Runs;
use crate::rules::container::{self, Container, Run};
use crate::rules::signal;

/// 200 ms, 30 s: most failures succeed on the first retry; a lasting one is retried twice a minute.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub(super) struct Tracked {
    /// Full id; the agent's maps share this allocation.
    pub(super) id: Arc<str>,
    /// Last known name; the short id until one is known.
    pub(super) name: String,
    pub(super) inspection: Inspection,
    /// The last accepted inspection.
    pub(super) inspected: Option<CompactContainer>,
    /// Wall time at which that inspection was requested.
    pub(super) inspected_nanos: i64,
    /// Hash of its last list entry.
    pub(super) fingerprint: u64,
    /// Time of the latest event that changed its process; older ones are replays.
    pub(super) changed_nanos: i64,
    /// Its latest deaths, and whether they hold it back.
    pub(super) damping: Damping,
    pub(super) runs: Runs,
    /// Only while the engine's health check has no result.
    pub(super) early_check: Option<Box<EarlyCheck>>,
    /// Time of the last `die` event.
    pub(super) died_nanos: Option<i64>,
    /// Set by an event that stopped or paused the container; cleared by the next accepted inspection.
    pub(super) halted: Option<Halted>,
    /// The signal that may stop the container; cleared when the stop timeout expires.
    pub(super) last_signal: Option<StopSignal>,
    /// Monotonic time until which a failed container stays registered.
    pub(super) kept_until_ms: Option<u64>,
    /// Consecutive inspections that contradicted an event.
    pub(super) contradictions: u8,
    /// The keys it should have in the store, with the reasons.
    pub(super) evaluation: CompactEvaluation,
    /// The warnings of `rules/advice.rs` from the last time that it ran. A restart does not log them again.
    pub(super) advice: Box<[String]>,
    /// Keys that this container owns. Invariant: matches `Agent::owners`.
    pub(super) claims: LiteMap<Arc<str>, ()>,
    /// Wanted keys that another container owns.
    pub(super) contested: BTreeSet<Arc<str>>,
    /// The transaction in flight.
    pub(super) commit: Option<Token>,
    /// Whether it is in the write queue.
    pub(super) queued: bool,
    /// The start event whose registration is not yet acknowledged.
    pub(super) started_nanos: Option<i64>,
    /// The last error; cleared on success.
    pub(super) fault: Option<String>,
    pub(super) backoff: Backoff,
}

/// Why a container takes no traffic, regardless of its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Halted {
    /// Its process ended.
    Exited,
    /// Its process failed, and the time for which it stayed registered is over.
    Failed,
    /// Its process is frozen.
    Paused,
    /// The engine has removed it.
    Removed,
    /// The placeholder for keys left by an earlier agent process.
    Leftover,
}

impl std::fmt::Display for Halted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Exited => "it ended",
            Self::Failed => "it failed",
            Self::Paused => "it is paused",
            Self::Removed => "it was removed",
            Self::Leftover => "no container of this host has it any more",
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inspection {
    /// No inspection is needed.
    Idle,
    Queued,
    InFlight {
        token: Token,
        /// Wall time of the request.
        nanos: i64,
        /// The process state changed after the request, so the result is dropped.
        stale: bool,
        /// Something else changed after the request: the result is used, and another inspection follows.
        repeat: bool,
    },
    /// Failed; a timer will queue it again.
    Waiting,
}

/// A signal that was sent to a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StopSignal {
    /// Time of the event on the engine's clock.
    pub(super) time_nanos: i64,
    pub(super) signal: i32,
    /// Monotonic time at which the agent received the event.
    pub(super) received_ms: u64,
}

impl Tracked {
    pub(super) fn new(id: &Arc<str>, seed: u64) -> Self {
        Self {
            id: Arc::clone(id),
            name: id.get(..12).unwrap_or(id).to_owned(),
            inspection: Inspection::Idle,
            inspected: None,
            inspected_nanos: i64::MIN,
            fingerprint: 0,
            changed_nanos: i64::MIN,
            damping: Damping::default(),
            runs: Runs::default(),
            early_check: None,
            died_nanos: None,
            halted: None,
            last_signal: None,
            kept_until_ms: None,
            contradictions: 0,
            evaluation: CompactEvaluation::default(),
            advice: Box::default(),
            claims: LiteMap::new(),
            contested: BTreeSet::new(),
            commit: None,
            queued: false,
            started_nanos: None,
            fault: None,
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX, seed),
        }
    }

    /// Returns the wanted keys and values, except keys that another container owns.
    pub(super) fn wanted(&self) -> BTreeMap<String, String> {
        self.evaluation
            .wanted_entries(|key| !self.contested.contains(key))
    }

    /// The service of each of its instances, registered or withheld.
    pub(super) fn services(&self) -> impl Iterator<Item = &str> {
        let registered = self
            .evaluation
            .verdicts
            .iter()
            .filter_map(|one| match &one.outcome {
                CompactOutcome::Registered(registered) => Some(&*registered.name),
                CompactOutcome::Skipped(_) => None,
            });
        registered.chain(
            self.evaluation
                .withheld
                .iter()
                .map(|one| one.service.as_str()),
        )
    }

    /// Whether the container has been inspected and has this name, id or id prefix.
    pub(super) fn matches_name(&self, name: &str) -> bool {
        self.inspected.is_some() && container::matches_name((&self.id, &self.name), name)
    }

    /// Whether, as far as is known, its process runs.
    pub(super) fn is_running(&self) -> bool {
        self.halted.is_none()
            && self
                .inspected
                .as_ref()
                .is_some_and(|inspected| inspected.run == Run::Running)
    }

    /// Whether the last inspection found it waiting for a restart by the engine.
    pub(super) fn is_restarting(&self) -> bool {
        let inspected = self.inspected.as_ref();
        inspected.is_some_and(|inspected| inspected.run == Run::Restarting)
    }

    /// Whether the last inspection was requested after `time_nanos` (engine clock), and so reflects an event at that
    /// time. If the engine's clock lags ours, the error lasts only until the inspection that every event triggers.
    pub(super) fn inspected_after(&self, time_nanos: i64) -> bool {
        self.inspected.is_some() && time_nanos < self.inspected_nanos
    }

    /// Whether the run that `found` describes is over: it has died, or its process was visible and is gone. The
    /// process vanishes before the engine reports the exit.
    pub(super) fn has_ended(&self, found: &Container) -> bool {
        let times = found.started_nanos.zip(self.died_nanos);
        let was_visible = |last: &CompactContainer| {
            last.started_nanos == found.started_nanos
                && last.container().is_some_and(|last| last.process.is_some())
        };
        times.is_some_and(|(started, died)| started <= died)
            || (found.process.is_none() && self.inspected.as_ref().is_some_and(was_visible))
    }

    /// Records a signal. A signal that does not stop the container never replaces an earlier one.
    pub(super) fn record_signal(&mut self, last_signal: StopSignal) {
        let before = self.last_signal.replace(last_signal);
        let stop_signal = self
            .inspected
            .as_ref()
            .map_or(signal::TERM, |inspected| inspected.stop_signal);
        if !signal::is_terminating(last_signal.signal)
            && last_signal.signal != stop_signal
            && before.is_some()
        {
            self.last_signal = before;
        }
    }

    /// Returns the monotonic time by which the container must have exited; `None` if this run got no stop signal.
    pub(super) fn exit_deadline_ms(&self) -> Option<u64> {
        let last_signal = self.last_signal?;
        let inspected = self.inspected.as_ref()?;
        let is_current_run = inspected
            .started_nanos
            .is_none_or(|started| last_signal.time_nanos > started);
        let is_terminating = signal::is_terminating(last_signal.signal)
            || last_signal.signal == inspected.stop_signal;
        let grace_ms = inspected
            .stop_timeout_seconds
            .saturating_mul(1_000)
            .saturating_add(MARGIN_MS);
        (is_current_run && is_terminating).then(|| last_signal.received_ms.saturating_add(grace_ms))
    }
}

/// 3 s on top of the stop timeout: the engine's SIGKILL and its exit handling take up to 2 s.
const MARGIN_MS: u64 = 3_000;
