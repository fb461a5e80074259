//! Decides when a change of a unit needs a pass: immediately, or after a quiet period. Retries are the reconciler's.

use std::time::Duration;

use store_client::mirror::Change;

use crate::quiet::{QuietPeriod, Splay};
use crate::resource::Resource;
use crate::turnover::Turnover;

#[derive(Debug)]
pub(crate) struct Schedule {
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
}

#[derive(Debug, Default)]
struct Eagerness {
    /// The first change that no pass has rendered yet.
    since: Option<Duration>,
    /// Only such a change has started the running pass, which has therefore not waited.
    may_postpone: bool,
}

impl Schedule {
    pub(super) fn new(now: Duration, resource: &Resource, seed: u64) -> Self {
        Self {
            urgent_since: Some(now),
            urgent_cause: None,
            quiet: QuietPeriod::new(resource.quiet_first, resource.quiet_min, resource.quiet_max),
            eagerness: eagerness(resource),
            turnover: turnover(resource),
            first_change: None,
            splay: Splay::new(seed, resource.splay),
            seed,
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
        self.urgent_since.into_iter().chain(self.quiet_end()).min()
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.due().is_some()
    }

    /// Describes why a pass starts now.
    pub(super) fn trigger(&self) -> String {
        match &self.first_change {
            _ if self.is_urgent() => {
                let loaded = "the resource or its template was loaded";
                self.urgent_cause.unwrap_or(loaded).to_owned()
            }
            Some((path, revision)) => format!("{path} changed at revision {revision}"),
            None if self.is_debouncing() => "keys changed during the previous pass".to_owned(),
            None => "the previous pass failed".to_owned(),
        }
    }

    /// Clears all deadlines, because one pass serves them all.
    pub(super) fn pass_started(&mut self, now: Duration) {
        if let Some(eagerness) = self.eagerness.take() {
            let has_other_cause = self.is_debouncing() || self.due().is_some_and(|due| due <= now);
            self.eagerness = Some(Eagerness {
                may_postpone: eagerness.since.is_some() && !has_other_cause,
                since: None,
            });
        }
        self.quiet.fire(now);
        self.turnover.iter_mut().for_each(|one| one.fire(now));
        self.splay.randomize();
        self.first_change = None;
        (self.urgent_since, self.urgent_cause) = (None, None);
    }

    pub(crate) fn make_urgent(&mut self, now: Duration) {
        self.urgent_since = Some(now);
    }

    /// Like [`Self::make_urgent`], for a pass that finishes the work of an earlier one.
    pub(crate) fn repeat(&mut self, now: Duration, cause: &'static str) {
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
    pub(crate) fn debounce(&mut self, now: Duration) {
        if !self.note_eager_change(now) {
            self.quiet.record_change(now);
        }
    }

    /// Returns whether the change is rendered at once.
    fn note_eager_change(&mut self, now: Duration) -> bool {
        // During a quiet period a reload is waiting. Any later render would need it too.
        let has_reload = self.quiet.due().is_some();
        let eagerness = self.eagerness.as_mut().filter(|_| !has_reload);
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
        let is_postponed = self.quiet.due() > Some(now);
        if is_postponed {
            eagerness.since = None;
        } else {
            self.quiet.fire(now);
        }
        is_postponed
    }

    pub(crate) fn is_debouncing(&self) -> bool {
        self.quiet_end().is_some()
    }

    fn quiet_end(&self) -> Option<Duration> {
        let own = self.turnover.as_ref().and_then(Turnover::due);
        let all = [self.quiet.due(), own, self.eager_change()];
        let due = all.into_iter().flatten().min()?;
        Some(due + self.splay.delay())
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
