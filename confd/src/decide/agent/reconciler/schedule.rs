//! Decides when a resource's next pass is due: immediately, after a quiet period, as a retry or as a periodic resync.
//! The earliest of these wins, but `min_reload_interval` can delay it.

use std::time::Duration;

use store_client::backoff::Backoff;
use store_client::mirror::Change;

use crate::decide::agent::Options;
use crate::decide::plan::Failures;
use crate::decide::quiet::{QuietPeriod, Splay};
use crate::decide::resource::Resource;
use crate::decide::turnover::Turnover;
use crate::render::hash::ContentHash;

/// First retry delay. 500 ms: a transient failure, such as a restarting service, ends within seconds.
const RETRY_MIN: Duration = Duration::from_millis(500);
/// Longest retry delay. 30 s: a repair is detected within half a minute.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(in crate::decide::agent) struct Schedule {
    /// A pass has been due since this time, regardless of the quiet period.
    urgent_since: Option<Duration>,
    /// Why, unless the resource was loaded.
    urgent_cause: Option<&'static str>,
    quiet: QuietPeriod,
    /// `None` unless only reloads wait for the quiet period (`ahead.rs`).
    eagerness: Option<Eagerness>,
    /// For the built-in proxy, unless its user has asked for a least delay.
    pub(super) turnover: Option<Turnover>,
    /// Path and revision of the change that started the quiet period.
    first_change: Option<(String, i64)>,
    /// Random delay added to the quiet period, drawn again for each pass.
    splay: Splay,
    seed: u64,
    backoff: Backoff,
    /// The content that the backoff counts failures for; `None` if rendering failed.
    attempted: Option<ContentHash>,
    pub(super) retry_at: Option<Duration>,
    resync_at: Option<Duration>,
    /// Unlike `resync_at`, this outlasts the end of a running pass.
    is_resync_requested: bool,
    /// End of `min_reload_interval` after the last reload of this resource or its group.
    pub(in crate::decide::agent) not_before: Option<Duration>,
}

#[derive(Debug, Default)]
struct Eagerness {
    /// The first change that no pass has rendered yet.
    since: Option<Duration>,
    /// Only such a change has started the running pass, which has therefore not waited.
    may_postpone: bool,
    /// A reload is waiting. Any later render would need it too.
    is_postponed: bool,
}

impl Schedule {
    pub(super) fn new(now: Duration, resource: &Resource, seed: u64, failures: Failures) -> Self {
        Self {
            urgent_since: Some(now),
            urgent_cause: None,
            quiet: QuietPeriod::new(resource.quiet_first, resource.quiet_min, resource.quiet_max),
            eagerness: eagerness(resource),
            turnover: turnover(resource),
            first_change: None,
            splay: Splay::new(seed, resource.splay),
            seed,
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX, seed).with_failures(failures.failed),
            attempted: failures.content,
            retry_at: None,
            resync_at: None,
            is_resync_requested: false,
            not_before: None,
        }
    }

    /// Adopts the delays of a new version of the resource. A running quiet period restarts.
    pub(super) fn reconfigure(&mut self, now: Duration, resource: &Resource) {
        let was_debouncing = self.is_debouncing();
        self.splay = Splay::new(self.seed, resource.splay);
        self.quiet = QuietPeriod::new(resource.quiet_first, resource.quiet_min, resource.quiet_max);
        (self.eagerness, self.turnover) = (eagerness(resource), turnover(resource));
        if was_debouncing {
            self.debounce(now);
        }
    }

    pub(super) fn due(&self) -> Option<Duration> {
        let deadlines = [
            self.urgent_since,
            self.quiet_end(),
            self.retry_at,
            self.resync_at,
        ];
        let due = deadlines.into_iter().flatten().min()?;
        Some(due.max(self.not_before.unwrap_or_default()))
    }

    /// Describes why a pass starts now.
    pub(super) fn trigger(&self, now: Duration) -> String {
        let due = |at: Option<Duration>| at.is_some_and(|at| at <= now);
        match &self.first_change {
            _ if self.is_resync_requested => "a resync was requested".to_owned(),
            _ if self.is_urgent() => {
                let loaded = "the resource or its template was loaded";
                self.urgent_cause.unwrap_or(loaded).to_owned()
            }
            Some((path, revision)) => format!("{path} changed at revision {revision}"),
            None if due(self.retry_at) => "the previous pass failed".to_owned(),
            None if due(self.quiet_end()) => "keys changed during the previous pass".to_owned(),
            None => "periodic resync".to_owned(),
        }
    }

    /// Clears all deadlines, because one pass serves them all.
    pub(super) fn pass_started(&mut self, now: Duration) {
        if let Some(eagerness) = self.eagerness.take() {
            let has_other_cause = self.is_debouncing() || self.due().is_some_and(|due| due <= now);
            self.eagerness = Some(Eagerness {
                may_postpone: eagerness.since.is_some() && !has_other_cause,
                ..Eagerness::default()
            });
        }
        self.quiet.fire(now);
        self.turnover.iter_mut().for_each(|one| one.fire(now));
        self.splay.randomize();
        self.first_change = None;
        (self.urgent_since, self.urgent_cause) = (None, None);
        self.retry_at = None;
        self.resync_at = None;
        self.is_resync_requested = false;
    }

    pub(in crate::decide::agent) fn make_urgent(&mut self, now: Duration) {
        self.urgent_since = Some(now);
    }

    /// Like [`Self::make_urgent`], for a pass that finishes the work of an earlier one.
    pub(super) fn repeat(&mut self, now: Duration, cause: &'static str) {
        self.urgent_cause = Some(cause);
        self.make_urgent(now);
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.urgent_since.is_some()
    }

    pub(super) fn key_changed(&mut self, now: Duration, path: &str, change: &Change) {
        let entry = change.after.as_ref().or(change.before.as_ref());
        let revision = entry.map_or(0, |entry| entry.mod_revision);
        self.first_change
            .get_or_insert_with(|| (path.to_owned(), revision));
        let turnover = self.turnover.as_mut();
        if turnover.is_some_and(|turnover| turnover.take(now, change)) {
            self.note_eager_change(now);
        } else {
            self.debounce(now);
        }
    }

    /// Starts or extends the quiet period, unless the change is rendered at once.
    pub(in crate::decide::agent) fn debounce(&mut self, now: Duration) {
        if !self.note_eager_change(now) {
            self.quiet.record_change(now);
        }
    }

    /// Returns whether the change is rendered at once.
    fn note_eager_change(&mut self, now: Duration) -> bool {
        let eagerness = self.eagerness.as_mut();
        let eagerness = eagerness.filter(|eagerness| !eagerness.is_postponed);
        eagerness
            .map(|eagerness| eagerness.since.get_or_insert(now))
            .is_some()
    }

    fn eager_change(&self) -> Option<Duration> {
        self.eagerness.as_ref()?.since
    }

    pub(super) fn has_eager_change(&self) -> bool {
        self.eager_change().is_some()
    }

    /// Call this if the running pass needs a reload. Returns whether it has to wait for the quiet period, which then begins.
    pub(super) fn postpone(&mut self, now: Duration) -> bool {
        let eagerness = self.eagerness.as_mut();
        let Some(eagerness) = eagerness.filter(|eagerness| eagerness.may_postpone) else {
            return false;
        };
        self.quiet.record_change(now);
        eagerness.is_postponed = self.quiet.due() > Some(now);
        if eagerness.is_postponed {
            eagerness.since = None;
        } else {
            self.quiet.fire(now);
        }
        eagerness.is_postponed
    }

    pub(in crate::decide::agent) fn is_debouncing(&self) -> bool {
        self.quiet_end().is_some()
    }

    fn quiet_end(&self) -> Option<Duration> {
        let own = self.turnover.as_ref().and_then(Turnover::due);
        let all = [self.quiet.due(), own, self.eager_change()];
        let due = all.into_iter().flatten().min()?;
        Some(due + self.splay.delay())
    }

    /// Advances the backoff and returns the retry delay. Other content than last time resets the backoff.
    pub(super) fn count_failure(&mut self, content: Option<ContentHash>) -> Duration {
        if std::mem::replace(&mut self.attempted, content) != content {
            self.reset_backoff();
        }
        self.backoff.delay()
    }

    /// Schedules a retry at this time, unless one is due earlier.
    pub(super) fn retry_by(&mut self, time: Option<Duration>) {
        self.retry_at = self.retry_at.into_iter().chain(time).min();
    }

    pub(super) fn is_resync_requested(&self) -> bool {
        self.is_resync_requested
    }

    pub(super) fn reset_backoff(&mut self) {
        self.backoff.reset();
    }

    /// Schedules a retry after the longest delay, without counting a failure.
    pub(super) fn retry_slowly(&mut self, now: Duration) {
        self.retry_by(Some(now + RETRY_MAX));
    }

    pub(super) fn failures(&self) -> Failures {
        let failed = self.backoff.failures();
        let content = self.attempted.filter(|_| failed > 0);
        Failures { failed, content }
    }

    pub(super) fn plan_resync(&mut self, now: Duration, options: &Options) {
        self.resync_at = (!options.resync.is_zero() && !options.once).then(|| now + options.resync);
    }

    pub(in crate::decide::agent) fn request_resync(&mut self, now: Duration) {
        self.is_resync_requested = true;
        self.make_urgent(now);
    }

    pub(super) fn is_resync_due(&self, now: Duration) -> bool {
        self.is_resync_requested || self.resync_at.is_some_and(|at| at <= now)
    }
}

fn eagerness(resource: &Resource) -> Option<Eagerness> {
    (resource.has_runtime_api() && resource.quiet_first.is_zero() && resource.splay.is_zero())
        .then(Eagerness::default)
}

fn turnover(resource: &Resource) -> Option<Turnover> {
    (resource.reach.is_built_in() && resource.quiet_first.is_zero())
        .then(|| Turnover::new(resource.quiet_min, resource.quiet_max))
}
