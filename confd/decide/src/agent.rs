//! Pure: The agent's state machine. It decides when to render, check, replace and reload each resource.
//! It uses no files, processes, templates or clock: `confd/daemon/src/daemon/run.rs` performs its effects.
//!
//! `programs.rs` says which files belong to one program, and `reconciler.rs` runs the passes of each program. `unit.rs` takes one
//! resource through its steps, and `queue.rs` limits how many of those run at a time.

mod changes;
mod durations;
mod effect;
mod exec;
mod fault;
mod inputs;
mod last_good;
mod loading;
mod programs;
mod proposal;
mod queue;
mod reconciler;
mod report;
mod start_checks;
mod unit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use store_client::mirror::{Event, Snapshot};

pub use self::durations::Durations;
pub use self::effect::Effect;
use self::exec::Exec;
pub use self::fault::{Absence, Fault, FaultKind};
pub use self::inputs::SavedInputs;
pub use self::last_good::{LastGood, LastGoodFiles};
use self::loading::Broken;
use self::programs::{Link, Programs};
pub(crate) use self::proposal::Values;
use self::queue::Queue;
use self::reconciler::Reconciler;
pub use self::report::{Phase, Relaying, Report, Routing, Step};
pub use self::unit::{Accepted, FileInputs};
use confd_templates::render::hash::ContentHash;
use confd_templates::render::reads::ReadSet;

use self::unit::{Outcome, Unit};
use crate::plan::{Generation, Manifest};
use crate::resource::Resource;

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
    /// The render, check or verification was cancelled; see [`Machine::is_render_outdated`] and [`Machine::should_give_way`].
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

/// What a reconciler needs from the machine.
pub struct Context<'a> {
    now: Duration,
    options: &'a Options,
    /// The newest keys.
    keys: &'a Snapshot,
    /// See [`Machine::is_partial`].
    is_partial: bool,
    manifest: &'a mut Manifest,
    /// See [`Machine::passes`].
    passes: &'a mut u64,
    orders: Orders,
}

/// What a reconciler asks for.
#[derive(Debug, Default)]
struct Orders {
    effects: Vec<Effect>,
    /// The accepted contents to keep copies of, each with its resource.
    copies: Vec<(String, ContentHash)>,
    must_save: bool,
    has_new_inputs: bool,
    /// A unit may belong to another program now.
    must_regroup: bool,
    /// The inputs of `for_each` files whose names have vanished during an error.
    retired: Vec<(String, FileInputs)>,
    /// See [`Machine::take_relayed`].
    relayed: Vec<String>,
}

/// Runs the passes of each program independently, and retries failed ones. Times are offsets from any fixed instant.
///
/// The old file stays in place until a checked new one replaces it. A pass is level-triggered: it renders the newest
/// snapshot, compares the result with the current state and performs the missing steps. `reconciler.rs` has its diagram.
#[derive(Debug)]
pub struct Machine {
    options: Options,
    programs: Programs,
    queue: Queue,
    /// Resources that have never loaded successfully.
    broken: BTreeMap<String, Broken>,
    /// The inputs that no unit has taken over: of the previous run, and of `for_each` names that have vanished.
    dormant: SavedInputs,
    /// True once the resources were loaded.
    loaded: bool,
    snapshot: Option<Snapshot>,
    /// The snapshot lacks newly requested key ranges, so new and edited resources wait for the next one.
    is_partial: bool,
    manifest: Manifest,
    /// The last pass number. Unique across resources, so that a removed resource's late result matches no other pass.
    passes: u64,
    /// Increases when a file has new inputs to save.
    inputs_version: u64,
    relayed: BTreeSet<String>,
    exec: Exec,
    start_checks: start_checks::StartChecks,
    /// When `start_due` last ran. Passes that were due then but did not start wait for an event.
    scheduled_at: Duration,
    /// The programs that start no pass, because a check of proposed values uses their staged files.
    paused: BTreeSet<Link>,
}

impl Machine {
    /// Creates a machine from the manifest that the previous run saved.
    pub fn new(options: Options, manifest: Manifest) -> Self {
        Self {
            options,
            programs: Programs::default(),
            queue: Queue::default(),
            broken: BTreeMap::new(),
            dormant: SavedInputs::default(),
            loaded: false,
            snapshot: None,
            is_partial: false,
            manifest,
            passes: 0,
            inputs_version: 0,
            relayed: BTreeSet::new(),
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
            Input::Resources(resources) => self.load(now, resources),
            Input::Done {
                done: Done::Started,
                ..
            } => self.service_started(now),
            Input::Done { name, pass, done } => self.on_step_done(now, &name, pass, done, effects),
            Input::Tick => {}
        }
        self.programs.refresh(self.is_partial);
    }

    /// Starts the passes and steps that are due.
    pub fn start_due(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        self.scheduled_at = now;
        self.blame_change(now, effects);
        while self.start_pass(now, effects) || self.start_step(now, effects) {}
        self.run_start_checks(now, effects);
    }

    /// Starts a manual rollback to generation `to`, or to the previous one. The current content is not applied again
    /// until the keys, the template or the resource change. The error is a message for the user.
    pub fn start_rollback(
        &mut self,
        name: &str,
        to: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<Generation, String> {
        let missing = || format!("there is no resource {name:?}");
        let link = self.programs.link(name).ok_or_else(missing)?.clone();
        if self.paused.contains(&link) {
            return Err("a change is being checked; try again when it has finished".to_owned());
        }
        if self.programs.get(&link).is_some_and(Reconciler::is_busy) {
            return Err("a pass is in progress; try again when it has finished".to_owned());
        }
        let unit = self.programs.unit(name).ok_or_else(missing)?;
        let (_, good) = self.manifest.plan_rollback(&unit.resource().dest, to)?;
        let now = self.scheduled_at;
        self.drive(now, &link, effects, |reconciler, context| {
            reconciler.roll_back(name, good, context);
        });
        while self.start_step(now, effects) {}
        Ok(good)
    }

    /// Call this after requesting different key ranges; the next store event is the first to cover them.
    pub fn expect_listing(&mut self) {
        self.is_partial = true;
        _ = self.programs.iter_mut();
    }

    /// When [`Input::Tick`] is due, if at all.
    pub fn next_deadline(&self) -> Option<Duration> {
        if self.snapshot.is_none() || self.is_aborted() {
            return None;
        }
        if !self.programs.is_fresh() {
            return Some(self.scheduled_at);
        }
        let is_later = |due: &Duration| *due > self.scheduled_at;
        let pass = self.programs.due().map(|(due, _)| *due).find(is_later);
        let times = [
            pass,
            self.queue.next_place(self.scheduled_at),
            self.overdue_at(),
        ];
        let checks = self.start_checks.values().map(|check| check.due);
        times
            .into_iter()
            .flatten()
            .chain(checks)
            .filter(is_later)
            .min()
    }

    /// When a running render changes its resource's status by taking too long. Pass [`Input::Tick`] then.
    pub fn next_long_render(&self) -> Option<Duration> {
        let running = self.queue.running();
        let times = running.filter_map(|name| self.programs.unit(name)?.long_render_at());
        times.filter(|at| *at > self.scheduled_at).min()
    }

    /// Whether a change of the resource or its program has come since its running render started.
    pub fn is_render_outdated(&self, name: &str) -> bool {
        self.ask_running(name, Unit::is_render_outdated)
    }

    /// Whether the resource's running step only repeats a failure, while a change waits for it.
    pub fn should_give_way(&self, name: &str) -> bool {
        self.ask_running(name, Unit::should_give_way)
    }

    fn ask_running(&self, name: &str, ask: fn(&Unit, bool, &Snapshot) -> bool) -> bool {
        let reconciler = (self.programs.link(name)).and_then(|link| self.programs.get(link));
        let both = reconciler.zip(self.snapshot.as_ref());
        both.is_some_and(|(reconciler, keys)| {
            (reconciler.units.get(name))
                .is_some_and(|unit| ask(unit, reconciler.has_change(), keys))
        })
    }

    /// Whether any resource is in its quiet period.
    pub fn is_debouncing(&self) -> bool {
        (self.programs.units()).any(|(_, unit)| unit.schedule.is_debouncing())
    }

    /// Number of resources that have loaded. A removed one counts until its pass has ended, or while it may return.
    pub fn resource_count(&self) -> usize {
        self.programs.len() + self.dormant.files.len()
    }

    /// Whether [`Self::resource_count`] includes this resource.
    pub fn has_resource(&self, name: &str) -> bool {
        self.programs.link(name).is_some() || self.dormant.files.contains_key(name)
    }

    /// The resources that may use the relay, and whose passes have ended since the last call.
    pub fn take_relayed(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.relayed)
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
        let units = self.programs.units().map(|(name, unit)| {
            let report = self
                .exec
                .qualify(unit.report(self.scheduled_at, newest, &self.manifest));
            (name.clone(), self.with_start_check(name, report))
        });
        let broken = self.broken.iter().map(|(name, Broken { fault, .. })| {
            let unclaimed = self.unclaimed().map(|(dest, _)| dest.clone()).collect();
            (name.clone(), Report::broken(fault.clone(), unclaimed))
        });
        units.chain(broken).collect()
    }

    /// In `once` mode: whether the run succeeded, once it has finished.
    pub fn finished(&self) -> Option<bool> {
        if !self.options.once
            || !self.loaded
            || (self.snapshot.is_none() && self.programs.len() > 0)
        {
            return None;
        }
        if self.queue.running().next().is_some() {
            return None;
        }
        if self.is_aborted() {
            return Some(false);
        }
        if self
            .programs
            .iter()
            .any(|(_, reconciler)| reconciler.has_work())
        {
            return None;
        }
        let units = || self.programs.units().map(|(_, unit)| unit);
        let outcomes: Option<Vec<Outcome>> = units().map(Unit::outcome).collect();
        Some(
            !outcomes?.contains(&Outcome::Failed)
                && self.broken.is_empty()
                && units().all(|unit| unit.culprits.left_out().is_empty()),
        )
    }

    fn on_step_done(
        &mut self,
        now: Duration,
        name: &str,
        pass: u64,
        done: Done,
        effects: &mut Vec<Effect>,
    ) {
        self.queue.finish(name, pass, &done);
        self.record_verification(now, name, pass, &done, effects);
        if let Some(link) = self.programs.link(name).cloned() {
            self.drive(now, &link, effects, |reconciler, context| {
                reconciler.on_step_done(name, pass, done, context);
            });
        }
    }

    /// Lets one reconciler act, and turns its orders into effects. Returns `None` if it does not exist.
    fn drive<T>(
        &mut self,
        now: Duration,
        link: &Link,
        effects: &mut Vec<Effect>,
        act: impl FnOnce(&mut Reconciler, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let reconciler = self.programs.get_mut(link)?;
        let mut context = Context {
            now,
            options: &self.options,
            keys: &self.snapshot.clone().unwrap_or_default(),
            is_partial: self.is_partial,
            manifest: &mut self.manifest,
            passes: &mut self.passes,
            orders: Orders::default(),
        };
        let result = act(reconciler, &mut context);
        let orders = context.orders;
        for effect in orders.effects {
            match effect
                .step()
                .and_then(|(name, _)| reconciler.units.get(name))
            {
                Some(unit) => self.queue.push(unit.family().clone(), effect),
                None => effects.push(effect),
            }
        }
        let is_idle = !reconciler.is_busy();
        self.inputs_version += u64::from(orders.has_new_inputs);
        self.dormant.files.extend(orders.retired);
        self.relayed.extend(orders.relayed);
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
        self.programs.is_outdated |= orders.must_regroup;
        if self.programs.is_outdated && is_idle {
            self.regroup(now);
        }
        self.programs.refresh(self.is_partial);
        Some(result)
    }

    /// Whether `fail_fast` has stopped the run.
    fn is_aborted(&self) -> bool {
        let has_failed = |(_, unit): (_, &Unit)| unit.has_failed();
        self.options.once
            && self.options.fail_fast
            && (!self.broken.is_empty() || self.programs.units().any(has_failed))
    }

    /// Starts a pass that is due. Returns whether it did.
    fn start_pass(&mut self, now: Duration, effects: &mut Vec<Effect>) -> bool {
        self.programs.refresh(self.is_partial);
        let mut due = self.programs.due().take_while(|(due, _)| *due <= now);
        let next = due.find(|(_, link)| !self.paused.contains(link));
        let next = next.filter(|_| self.snapshot.is_some() && !self.is_aborted());
        let Some((_, link)) = next.cloned() else {
            return false;
        };
        drop(due);
        // A name may have returned while its file was being removed.
        let vanished = self.dormant.files.iter();
        let vanished = vanished.filter(|(_, inputs)| inputs.vanished_with.is_some());
        for name in vanished.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.return_inputs(&name);
        }
        self.drive(now, &link, effects, Reconciler::start);
        true
    }

    /// Starts a step for which there is a place. Returns whether it did.
    fn start_step(&mut self, now: Duration, effects: &mut Vec<Effect>) -> bool {
        let Some(step) = self.queue.pop(now) else {
            return false;
        };
        if let Effect::Render { name, pass, .. } = &step {
            let is_aborted = self.is_aborted();
            let unit = self.programs.unit_quietly(name);
            if is_aborted || !unit.is_some_and(|unit| unit.start_render(now)) {
                self.on_step_done(now, name, *pass, Done::Superseded, effects);
                return true;
            }
        }
        if let Effect::Reload { .. } = step {
            for check in self.start_checks.values_mut() {
                check.has_reloaded = true;
            }
        }
        effects.push(step);
        true
    }
}

#[cfg(test)]
#[path = "agent_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "agent/groups_tests.rs"]
mod groups_tests;
