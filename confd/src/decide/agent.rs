//! Pure: The agent's state machine. It decides when to render, check, replace and reload each resource.
//! It uses no files, processes, templates or clock: `daemon/run.rs` performs its effects.
//!
//! `reconciler.rs` runs the passes of one resource, and `groups.rs` combines the reloads of resources that share a
//! service. `holds.rs` keeps new instances out of a program's files while one of them fails. `index.rs` says which pass is next.

mod changes;
mod durations;
mod effect;
mod exec;
mod fault;
mod groups;
mod holds;
mod index;
mod inputs;
mod last_good;
mod loading;
mod proposal;
mod reconciler;
mod report;
mod start_checks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use store_client::mirror::{Event, Snapshot};

pub use self::durations::Durations;
pub use self::effect::Effect;
use self::exec::Exec;
pub use self::fault::{Absence, Fault, FaultKind};
use self::groups::Groups;
use self::holds::Broken;
use self::index::Reconcilers;
pub use self::inputs::SavedInputs;
pub use self::last_good::{LastGood, LastGoodFiles};
pub(crate) use self::proposal::Values;
pub use self::reconciler::{Accepted, FileInputs};
use self::reconciler::{Context, Holder, Orders, Outcome, Peers, Reconciler};
pub use self::report::{Phase, Relaying, Report, Routing, Step};
use crate::decide::plan::{Generation, Manifest};
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;

#[derive(Debug, Clone)]
pub struct Options {
    /// One pass per resource, no retries.
    pub once: bool,
    /// With `once`: begin no more passes after one has failed.
    pub fail_fast: bool,
    /// Compare only, change nothing.
    pub noop: bool,
    /// Write files, but run neither checks nor reloads.
    pub sync_only: bool,
    /// Interval at which every destination is compared with its render even if no key changed; zero disables it. This
    /// repairs what causes no event, such as a file edited by hand or an owner that did not exist yet.
    pub resync: Duration,
    /// Seed for retry jitter and splay.
    pub seed: u64,
}

/// One version of a resource. The daemon holds its compiled template.
#[derive(Debug, Clone)]
pub struct LoadedResource {
    pub resource: Arc<Resource>,
    /// Hash of the resource file and its templates. A new version is rendered at once.
    pub version: ContentHash,
}

/// The result of one render.
#[derive(Debug, Clone)]
pub struct Output {
    pub result: Result<Arc<[u8]>, Fault>,
    pub reads: ReadSet,
    /// Warnings about skipped data, one line each.
    pub notes: Vec<String>,
    /// With `missing_keys: keep`: the missing key that leaves the file unchanged.
    pub waits_for: Option<String>,
}

impl Output {
    /// Whether the render exceeded a limit or was cancelled.
    pub fn is_over_limit(&self) -> bool {
        self.result
            .as_ref()
            .is_err_and(|fault| fault.kind == FaultKind::OverLimit)
    }
}

/// The result of the corresponding [`Effect`].
#[derive(Debug, Clone)]
pub enum Done {
    Rendered(Output),
    /// The newest version failed to render with this error; the output is from the active version.
    RenderedOlder(Output, Box<Fault>),
    /// The render or check was cancelled; see [`Machine::is_render_outdated`] and [`Machine::should_give_way`].
    Superseded,
    Sent(Sent),
    /// True if the file on disk already has the desired content, mode and owner. Nothing is staged then.
    Staged(Result<bool, Fault>),
    Checked(Result<(), Fault>),
    Probed(Result<(), Fault>),
    Replaced(Result<Replaced, Fault>),
    Reloaded(Result<(), Fault>),
    Verified(Result<(), Fault>),
    /// True if the content was already in place.
    Restored(Result<bool, Fault>),
    Withdrawn(Result<(), Fault>),
    /// True if the file would change.
    Compared(Result<bool, Fault>),
    /// The `--exec` service has started. This result belongs to no resource or pass.
    Started,
}

/// How much of a render haproxy has taken through its runtime API. Anything but all of it needs a reload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sent {
    All,
    /// It has refused a command, or has not answered.
    Some,
    None,
}

/// A file was put in place.
#[derive(Debug, Clone, Default)]
pub struct Replaced {
    /// Warnings, one line each.
    pub notes: Vec<String>,
    /// The previous content, if a copy was saved for rollback.
    pub original: Option<ContentHash>,
    /// No file existed before.
    pub is_created: bool,
}

#[derive(Debug, Clone)]
#[expect(
    clippy::large_enum_variant,
    reason = "an input lives for one step; a box would add an allocation to each render"
)]
pub enum Input {
    /// Keys were listed or changed.
    Store(Event),
    /// All resources, by name, after a (re)load. An invalid resource keeps its last valid version.
    Resources(BTreeMap<String, Result<LoadedResource, Fault>>),
    /// A step ended.
    Done {
        /// Name of the resource.
        name: String,
        /// The pass that requested the step. The result of an older pass only ends the wait for it.
        pass: u64,
        done: Done,
    },
    /// [`Machine::next_deadline`] has passed.
    Tick,
}

/// Runs passes for each resource independently, and retries failed ones. Times are offsets from any fixed instant.
///
/// The old file stays in place until a checked new one replaces it. A pass is level-triggered: it renders the newest
/// snapshot, compares the result with the current state and performs the missing steps. `reconciler.rs` has its diagram.
#[derive(Debug)]
pub struct Machine {
    options: Options,
    reconcilers: Reconcilers,
    /// Resources that have never loaded successfully.
    broken: BTreeMap<String, Broken>,
    /// The inputs that no reconciler has taken over: of the previous run, and of `for_each` names that have vanished.
    dormant: SavedInputs,
    /// True once the resources were loaded.
    loaded: bool,
    snapshot: Option<Snapshot>,
    /// The snapshot lacks newly requested key ranges, so new and edited resources wait for the next one.
    is_partial: bool,
    manifest: Manifest,
    /// The last pass number. Unique across resources, so that a removed resource's late result matches no other pass.
    passes: u64,
    groups: Groups,
    exec: Exec,
    start_checks: start_checks::StartChecks,
    /// When `start_pass` last ran. Passes that were due then but did not start wait for another pass to end.
    scheduled_at: Duration,
    /// The resources that start no pass, because a check of proposed values uses their staged files.
    paused: BTreeSet<String>,
}

impl Machine {
    /// Creates a machine from the manifest that the previous run saved.
    pub fn new(options: Options, manifest: Manifest) -> Self {
        Self {
            options,
            reconcilers: Reconcilers::default(),
            broken: BTreeMap::new(),
            dormant: SavedInputs::default(),
            loaded: false,
            snapshot: None,
            is_partial: false,
            manifest,
            passes: 0,
            groups: Groups::default(),
            exec: Exec::default(),
            start_checks: BTreeMap::new(),
            scheduled_at: Duration::ZERO,
            paused: BTreeSet::new(),
        }
    }

    /// Handles an input and starts what is due.
    pub fn step(&mut self, now: Duration, input: Input, effects: &mut Vec<Effect>) {
        self.observe(now, input, effects);
        self.start_due(now, effects);
    }

    /// Handles an input without starting a pass. If the input changes the resources, the caller can still update them
    /// before [`Self::start_due`].
    pub fn observe(&mut self, now: Duration, input: Input, effects: &mut Vec<Effect>) {
        let known = effects.len();
        match input {
            Input::Store(Event::Listed {
                snapshot,
                mut changes,
                ..
            }) => {
                // A reopened source does not report the keys that were deleted in the meantime.
                changes.extend(self.deleted_keys(&snapshot));
                self.on_store_event(now, snapshot, &changes);
            }
            Input::Store(Event::Advanced { snapshot, changes }) => {
                self.on_store_event(now, snapshot, &changes);
            }
            Input::Resources(resources) => self.resources(now, resources),
            Input::Done {
                done: Done::Started,
                ..
            } => self.service_started(now),
            Input::Done { name, pass, done } => self.on_step_done(now, &name, pass, &done, effects),
            Input::Tick => {}
        }
        self.refresh();
        self.record_reloads(now, &effects[known..]);
    }

    /// Starts the passes and shared reloads that are due.
    pub fn start_due(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let known = effects.len();
        self.blame_change(now, effects);
        self.retry_change(now);
        loop {
            self.review_holds(now);
            if !self.resume_pass(now, effects) && !self.start_pass(now, effects) {
                break;
            }
        }
        self.revive_service(effects);
        self.start_group_reloads(now, effects);
        self.run_start_checks(now, effects);
        self.record_reloads(now, &effects[known..]);
        self.refresh();
    }

    /// Brings the indexes up to date.
    fn refresh(&mut self) {
        let (keys, manifest) = (self.snapshot.as_ref(), &self.manifest);
        self.reconcilers.refresh(manifest, |reconciler| {
            if let Some(keys) = keys {
                reconciler.note_failure(keys, manifest);
            }
        });
    }

    fn record_reloads(&mut self, now: Duration, effects: &[Effect]) {
        for effect in effects {
            if let Effect::Reload { name, .. } = effect {
                self.reload_started(now, name);
                for check in self.start_checks.values_mut() {
                    check.has_reloaded = true;
                }
            }
        }
    }

    /// Starts a manual rollback to generation `to`, or to the previous one. The current content is not applied again
    /// until the keys, the template or the resource change. The error is a message for the user.
    pub fn start_rollback(
        &mut self,
        name: &str,
        to: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<Generation, String> {
        if self.paused.contains(name) {
            return Err("a change is being checked; try again when it has finished".to_owned());
        }
        self.roll_back(name, to, effects)
    }

    fn roll_back(
        &mut self,
        name: &str,
        to: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<Generation, String> {
        self.passes += 1;
        let (number, mut orders) = (self.passes, Orders::default());
        let start = |reconciler: &mut Reconciler, context: &mut Context<'_>| {
            reconciler.start_rollback(number, to, context)
        };
        let started = self.drive(
            self.scheduled_at,
            name,
            (&[], Peers::Uninvolved),
            &mut orders,
            start,
        );
        self.dispatch(self.scheduled_at, orders, effects);
        started.unwrap_or_else(|| Err(format!("there is no resource {name:?}")))
    }

    /// Call this after requesting different key ranges; the next store event is the first to cover them.
    pub fn expect_listing(&mut self) {
        self.is_partial = true;
    }

    /// When [`Input::Tick`] is due, if at all.
    pub fn next_deadline(&self) -> Option<Duration> {
        if self.snapshot.is_none() || self.is_aborted() {
            return None;
        }
        if !self.reconcilers.is_fresh() {
            return Some(self.scheduled_at);
        }
        (self
            .reconcilers
            .index
            .next_change(self.scheduled_at)
            .into_iter())
        .chain(self.exec.retry_at)
        .chain(self.overdue_times())
        .chain(self.start_checks.values().map(|check| check.due))
        .filter(|due| *due > self.scheduled_at)
        .chain(self.groups.due(self.scheduled_at))
        .min()
    }

    /// When a running render changes its resource's status by taking too long. Pass [`Input::Tick`] then.
    pub fn next_long_render(&self) -> Option<Duration> {
        let working = self.reconcilers.index.working();
        let times = working.filter_map(|name| self.reconcilers.get(name)?.long_render_at());
        times.filter(|at| *at > self.scheduled_at).min()
    }

    /// Whether the resource's keys, template or settings may have changed since its running render started.
    pub fn is_render_outdated(&self, name: &str) -> bool {
        self.reconcilers
            .get(name)
            .is_some_and(Reconciler::is_render_outdated)
    }

    /// Whether the resource's running render or check only repeats a failure, while a change waits for it.
    pub fn should_give_way(&self, name: &str) -> bool {
        self.reconcilers
            .get(name)
            .is_some_and(Reconciler::should_give_way)
    }

    /// Whether any resource is in its quiet period.
    pub fn is_debouncing(&self) -> bool {
        self.reconcilers
            .values()
            .any(|reconciler| reconciler.schedule.is_debouncing())
    }

    /// Number of resources that have loaded. A removed one counts until its pass has ended, or while it may return.
    pub fn resource_count(&self) -> usize {
        self.reconcilers.len() + self.dormant.files.len()
    }

    /// Whether [`Self::resource_count`] includes this resource.
    pub fn has_resource(&self, name: &str) -> bool {
        self.reconcilers.contains_key(name) || self.dormant.files.contains_key(name)
    }

    /// The current manifest, which the caller saves again at shutdown.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The newest snapshot.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_ref()
    }

    /// The revision of the newest snapshot; `None` before the first.
    pub fn revision(&self) -> Option<i64> {
        self.snapshot.as_ref().map(Snapshot::revision)
    }

    /// The status of each resource, by name.
    pub fn reports(&self) -> BTreeMap<String, Report> {
        let newest = self.revision();
        let reconcilers = self.reconcilers.iter().map(|(name, reconciler)| {
            let report =
                self.exec
                    .qualify(reconciler.report(self.scheduled_at, newest, &self.manifest));
            (name.clone(), self.with_start_check(name, report))
        });
        let broken = self.broken.iter().map(|(name, Broken { fault, .. })| {
            let unclaimed = self.unclaimed().map(|(dest, _)| dest.clone()).collect();
            (name.clone(), Report::broken(fault.clone(), unclaimed))
        });
        reconcilers.chain(broken).collect()
    }

    /// In `once` mode: whether the run succeeded, once it has finished.
    pub fn finished(&self) -> Option<bool> {
        if !self.options.once
            || !self.loaded
            || (self.snapshot.is_none() && !self.reconcilers.is_empty())
        {
            return None;
        }
        if !self.reconcilers.index.busy.is_empty() {
            return None;
        }
        if self.is_aborted() {
            return Some(false);
        }
        let outcomes: Option<Vec<Outcome>> =
            self.reconcilers.values().map(Reconciler::outcome).collect();
        let is_complete = |one: &Reconciler| one.culprits.left_out().is_empty();
        Some(
            !outcomes?.contains(&Outcome::Failed)
                && self.broken.is_empty()
                && self.reconcilers.values().all(is_complete),
        )
    }

    fn on_step_done(
        &mut self,
        now: Duration,
        name: &str,
        pass: u64,
        done: &Done,
        effects: &mut Vec<Effect>,
    ) {
        self.record_verification(now, name, pass, done, effects);
        let mut ended = vec![(name.to_owned(), pass)];
        if matches!(done, Done::Reloaded(Err(fault)) if fault.absence().is_some())
            && !self.options.once
        {
            let reconciler = self.reconcilers.get(name);
            let driver = reconciler.and_then(|reconciler| reconciler.resource().reload.clone());
            effects.extend(driver.map(|driver| Effect::AwaitService { driver }));
        }
        if let Done::Reloaded(_) = done {
            ended.extend(self.groups.finish(name));
            let started = self
                .reconcilers
                .get(name)
                .map(|reconciler| reconciler.status.reload_started);
            for (name, _) in &ended {
                if let (Some(started), Some(reconciler)) = (started, self.reconcilers.get_mut(name))
                {
                    reconciler
                        .status
                        .counts
                        .reloads
                        .observe(now.saturating_sub(started));
                }
            }
        }
        let peers = self.peers(now, name, done, ended.len());
        // Only a file that is about to be replaced, or to send its servers, waits for those that are merely slower.
        let may_replace = match done {
            Done::Rendered(_) => (self.reconcilers.get(name))
                .is_some_and(|reconciler| reconciler.resource().has_runtime_api()),
            _ => matches!(done, Done::Staged(Ok(false)) | Done::Checked(Ok(()))),
        };
        let mut orders = Orders::default();
        for (name, pass) in ended {
            let holders = self.holders_of(&name, !may_replace);
            let is_isolated = self.reconcilers.index.busy_isolated.contains(&name);
            self.drive(
                now,
                &name,
                (&holders, peers),
                &mut orders,
                |reconciler, context| {
                    if reconciler.pass() == pass {
                        reconciler.on_step_done(done.clone(), context);
                    } else {
                        reconciler.on_abandoned_done(pass, context);
                    }
                },
            );
            if is_isolated {
                self.pause_isolation(now, &name);
            }
        }
        self.dispatch(now, orders, effects);
    }

    /// Lets one resource act, and collects its orders. Returns `None` if it does not exist.
    fn drive<T>(
        &mut self,
        now: Duration,
        name: &str,
        (holders, peers): (&[Holder], Peers),
        orders: &mut Orders,
        act: impl FnOnce(&mut Reconciler, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let keys = self.snapshot.clone().unwrap_or_default();
        let family = self.reconcilers.get(name)?.family();
        let is_family_rejected = self.reconcilers.index.rejected.contains_key(family);
        let reconciler = self.reconcilers.get_mut(name)?;
        let mut context = Context {
            now,
            keys: &keys,
            holders,
            peers,
            is_family_rejected,
            manifest: &mut self.manifest,
            orders,
        };
        let result = act(reconciler, &mut context);
        let warnings = reconciler.take_news().into_iter();
        orders.effects.extend(warnings.map(|text| Effect::Warn {
            name: name.to_owned(),
            text,
        }));
        orders.must_save |= reconciler.record_failures(&mut self.manifest);
        self.refresh();
        Some(result)
    }

    /// Turns orders into effects. A reload that is shared waits for its group.
    fn dispatch(&mut self, now: Duration, orders: Orders, effects: &mut Vec<Effect>) {
        self.dormant.files.extend(orders.retired);
        for effect in orders.effects {
            effects.extend(self.enqueue_if_shared(now, effect));
        }
        if orders.must_save || !orders.copies.is_empty() {
            let manifest = Arc::new(self.manifest.clone());
            let copies = orders.copies.into_iter();
            effects.extend(copies.map(|(name, content)| Effect::SaveCopy {
                name,
                content,
                manifest: manifest.clone(),
            }));
            effects.push(Effect::Save { manifest });
        }
    }

    /// Whether `fail_fast` has stopped the run.
    fn is_aborted(&self) -> bool {
        let failed = |reconciler: &Reconciler| reconciler.outcome() == Some(Outcome::Failed);
        self.options.once
            && self.options.fail_fast
            && (!self.broken.is_empty() || self.reconcilers.values().any(failed))
    }

    /// Starts a pass that is due, if there is a place for it. Returns whether it did.
    fn start_pass(&mut self, now: Duration, effects: &mut Vec<Effect>) -> bool {
        if self.snapshot.is_none() {
            return false;
        }
        self.scheduled_at = now;
        let Some(name) = self.next_pass(now) else {
            return false;
        };
        self.end_excuses(now, &name);
        self.return_inputs(&name);
        self.passes += 1;
        let (number, mut orders) = (self.passes, Orders::default());
        let holders = self.holders_of(&name, true);
        self.drive(
            now,
            &name,
            (&holders, Peers::Uninvolved),
            &mut orders,
            |reconciler, context| reconciler.start_pass(number, context),
        );
        self.dispatch(now, orders, effects);
        true
    }

    fn next_pass(&self, now: Duration) -> Option<String> {
        let may_start = |name: &str| {
            let lacks_keys = self.is_partial && self.reconcilers[name].may_need_new_keys();
            !lacks_keys && !self.paused.contains(name) && !self.must_wait(name)
        };
        let next = self.reconcilers.index.next_due(now, may_start);
        next.filter(|_| !self.is_aborted()).cloned()
    }
}

#[cfg(test)]
#[path = "agent_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "agent/groups_tests.rs"]
mod groups_tests;
