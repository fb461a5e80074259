//! Pure: The agent's state machine. It decides when to render, check, replace and reload each resource.
//! It uses no files, processes, templates or clock: `daemon/run.rs` performs its effects.
//!
//! `reconciler.rs` runs the passes of one resource, and `groups.rs` combines the reloads of resources that share a
//! service. `holds.rs` keeps new instances out of a program's files while one of them fails.

mod changes;
mod durations;
mod effect;
mod exec;
mod fault;
mod groups;
mod holds;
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
use self::groups::{Groups, Reload};
use self::holds::Broken;
pub use self::last_good::{LastGood, LastGoodFiles};
pub(crate) use self::proposal::Values;
use self::reconciler::{Next, Outcome, Peers, Reconciler, Retired};
pub use self::report::{Phase, Relaying, Report, Routing, Step};
use crate::decide::plan::{Generation, Manifest};
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;

/// Most concurrent passes. 8: a first start with hundreds of resources must not fork hundreds of checks.
const PASSES_MAX: usize = 8;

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
    /// The render was cancelled because it was outdated; see [`Machine::is_render_outdated`].
    Superseded,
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
/// ```text
///   idle ─ change ─► quiet ─► rendering ─► staging ─► checking ─► replacing ─► reloading ─► verifying ─► idle
///                                │            │           │            │           │           │
///                                └────────────┴───────────┴── fault ───┘           └── fault ──┴─► restoring ─► reloading
///                                                              ▼                                                 ▼
///                                                   idle, retry with backoff                     idle, until something changes
/// ```
/// The old file stays in place until a checked new one replaces it. A pass is level-triggered: it renders the newest
/// snapshot, compares the result with the current state and performs the missing steps. After a failure, a second pass keeps
/// the instances current (`reconciler/fallback.rs`).
#[derive(Debug)]
pub struct Machine {
    options: Options,
    reconcilers: BTreeMap<String, Reconciler>,
    /// Resources that have never loaded successfully.
    broken: BTreeMap<String, Broken>,
    /// The files of `for_each` whose name has vanished during an error, and may return.
    retired: BTreeMap<String, Retired>,
    /// True once the resources were loaded.
    loaded: bool,
    snapshot: Option<Snapshot>,
    /// The keys that are rendered instead of `snapshot`; see `decide/process_check.rs`.
    checked: Option<Snapshot>,
    /// The snapshot lacks newly requested key ranges, so new and edited resources wait for the next one.
    is_partial: bool,
    manifest: Manifest,
    /// The last pass number. Unique across resources, so that a removed resource's late result matches no other pass.
    passes: u64,
    groups: Groups,
    exec: Exec,
    start_checks: start_checks::StartChecks,
    /// When `start_passes` last ran. Passes that were due then but did not start wait for another pass to end.
    scheduled_at: Duration,
    /// The resources that start no pass, because a check of proposed values uses their staged files.
    paused: BTreeSet<String>,
}

impl Machine {
    /// Creates a machine from the manifest that the previous run saved.
    pub fn new(options: Options, manifest: Manifest) -> Self {
        Self {
            options,
            reconcilers: BTreeMap::new(),
            broken: BTreeMap::new(),
            retired: BTreeMap::new(),
            loaded: false,
            snapshot: None,
            checked: None,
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
        self.record_reloads(now, &effects[known..]);
    }

    /// Starts the passes and shared reloads that are due.
    pub fn start_due(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let known = effects.len();
        self.blame_change(now, effects);
        self.revive_service(effects);
        self.retry_change(now);
        self.review_holds(now);
        self.start_passes(now, effects);
        self.start_group_reloads(now, effects);
        self.run_start_checks(now, effects);
        self.record_reloads(now, &effects[known..]);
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
        let reconciler = self
            .reconcilers
            .get_mut(name)
            .ok_or_else(|| format!("there is no resource {name:?}"))?;
        let pass = self.passes + 1;
        let (good, restore) = reconciler.start_rollback(pass, to, &self.manifest)?;
        reconciler.forget_accepted();
        self.passes = pass;
        effects.push(restore);
        Ok(good)
    }

    /// Call this after requesting different key ranges; the next store event is the first to cover them.
    pub fn expect_listing(&mut self) {
        self.is_partial = true;
    }

    /// When [`Input::Tick`] is due, if at all.
    pub fn next_deadline(&self) -> Option<Duration> {
        if !self.has_keys() || self.is_aborted() {
            return None;
        }
        let due = || self.reconcilers.values().filter_map(Reconciler::due);
        // A pass that waits for a slot can start when a render turns out to be slow.
        let slow = self.reconcilers.values().filter_map(Reconciler::slow_at);
        let waits = due().any(|due| due <= self.scheduled_at);
        due()
            .chain(slow.take_while(|_| waits))
            .chain(self.exec.retry_at)
            .chain(self.overdue_times())
            .chain(self.start_checks.values().map(|check| check.due))
            .filter(|due| *due > self.scheduled_at)
            .chain(
                self.groups
                    .due(self.scheduled_at, |group| self.not_before(group)),
            )
            .min()
    }

    /// Whether the resource's keys, template or settings may have changed since its running render started.
    pub fn is_render_outdated(&self, name: &str) -> bool {
        self.reconcilers
            .get(name)
            .is_some_and(Reconciler::is_render_outdated)
    }

    /// Whether any resource is in its quiet period.
    pub fn is_debouncing(&self) -> bool {
        self.reconcilers
            .values()
            .any(|reconciler| reconciler.schedule.is_debouncing())
    }

    /// Number of resources that have loaded. A removed one counts until its pass has ended, or while it may return.
    pub fn resource_count(&self) -> usize {
        self.reconcilers.len() + self.retired.len()
    }

    /// Whether [`Self::resource_count`] includes this resource.
    pub fn has_resource(&self, name: &str) -> bool {
        self.reconcilers.contains_key(name) || self.retired.contains_key(name)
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
            let report = self.exec.qualify(reconciler.report(newest, &self.manifest));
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
        if self.is_aborted() && !self.reconcilers.values().any(Reconciler::is_busy) {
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
        // Look at the whole group before any member advances.
        let is_exit = matches!(done, Done::Verified(Err(fault)) if fault.kind == FaultKind::Exit);
        let at_least = match ended.len() {
            1 if !(is_exit && self.has_other_suspect(now, name)) => Peers::Uninvolved,
            _ => Peers::Involved,
        };
        let peers = ended.iter().map(|(name, _)| match done {
            Done::Reloaded(Err(_)) | Done::Verified(Err(_)) => self
                .group_peers(name)
                .map(Reconciler::involvement)
                .fold(at_least, Peers::max),
            _ => Peers::Uninvolved,
        });
        let peers: Vec<Peers> = peers.collect();
        for ((name, pass), peers) in ended.into_iter().zip(peers) {
            self.advance(now, name, pass, done.clone(), peers, effects);
        }
        self.drop_removed();
    }

    /// Passes a step's result to one resource and emits the effects that follow.
    fn advance(
        &mut self,
        now: Duration,
        name: String,
        pass: u64,
        done: Done,
        peers: Peers,
        effects: &mut Vec<Effect>,
    ) {
        let holders = match done {
            Done::Staged(Ok(false)) | Done::Checked(Ok(())) => self.holders_of(&name),
            _ => Vec::new(),
        };
        let Some(reconciler) = self.reconcilers.get_mut(&name) else {
            return;
        };
        let next = match reconciler.pass() == pass {
            true => Some(reconciler.on_step_done(now, done, peers, &holders, &mut self.manifest)),
            false => reconciler.on_abandoned_done(now, pass),
        };
        let Some(next) = next else { return };
        for text in reconciler.take_news() {
            let name = name.clone();
            effects.push(Effect::Warn { name, text });
        }
        let must_save = reconciler.record_failures(&mut self.manifest)
            || matches!(next, Next::SaveCopyAndManifest(_) | Next::Save);
        match (next, reconciler.group()) {
            (Next::Nothing | Next::Save, _) => {}
            (Next::Perform(effect @ Effect::Reload { .. }), Some(group)) => {
                let reload = Reload {
                    name,
                    pass: reconciler.pass(),
                    effect,
                    is_urgent: reconciler.is_reloading_restored(),
                };
                self.groups.enqueue(now, group.to_owned(), reload);
            }
            (Next::Perform(effect), _) => effects.push(effect),
            (Next::SaveCopyAndManifest(content), _) => effects.push(Effect::SaveCopy {
                name,
                content,
                retained: Arc::new(self.manifest.rollback_targets().collect()),
            }),
        }
        if must_save {
            let manifest = Arc::new(self.manifest.clone());
            effects.push(Effect::Save { manifest });
        }
    }

    /// The other members of the resource's reload group.
    fn group_peers<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Reconciler> {
        let group = self.reconcilers.get(name).and_then(Reconciler::group);
        let all = self.reconcilers.iter();
        all.filter(move |(other, reconciler)| {
            group.is_some() && *other != name && reconciler.group() == group
        })
        .map(|(_, reconciler)| reconciler)
    }

    /// Whether `fail_fast` has stopped the run.
    fn is_aborted(&self) -> bool {
        let failed = |reconciler: &Reconciler| reconciler.outcome() == Some(Outcome::Failed);
        self.options.once
            && self.options.fail_fast
            && (!self.broken.is_empty() || self.reconcilers.values().any(failed))
    }

    /// Whether a pass must wait because it, or a running pass of its group, is isolated.
    fn must_wait(&self, name: &str) -> bool {
        let is_isolated = self
            .reconcilers
            .get(name)
            .is_some_and(Reconciler::is_isolated);
        self.group_peers(name)
            .any(|other| other.is_busy() && (is_isolated || other.is_isolated()))
    }

    /// Starts due passes, oldest first, up to [`PASSES_MAX`].
    fn start_passes(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        if !self.has_keys() {
            return;
        }
        self.scheduled_at = now;
        let busy = self
            .reconcilers
            .values()
            .filter(|reconciler| reconciler.takes_slot(now))
            .count();
        let mut free = PASSES_MAX.saturating_sub(busy.saturating_sub(self.groups.waiting_count()));
        if free == 0 || self.is_aborted() {
            return;
        }
        let mut due: Vec<(Duration, String)> = self
            .reconcilers
            .iter()
            .filter(|(name, reconciler)| {
                !self.is_partial
                    || !reconciler.may_need_new_keys()
                    || self.exec.stand_in_for(name).is_some()
            })
            .filter_map(|(name, reconciler)| {
                Some((reconciler.due().filter(|due| *due <= now)?, name.clone()))
            })
            .collect();
        due.sort();
        let any_isolated = self.reconcilers.values().any(Reconciler::is_isolated);
        for (_, name) in due {
            if free == 0 {
                return;
            }
            if self.paused.contains(&name) || (any_isolated && self.must_wait(&name)) {
                continue;
            }
            let falls_back = self
                .reconcilers
                .get(&name)
                .is_some_and(Reconciler::is_fallback_due);
            let holders = if falls_back {
                self.holders_of(&name)
            } else {
                Vec::new()
            };
            let keys = self.exec.stand_in_for(&name).or(self.checked.as_ref());
            let keys = keys.or(self.snapshot.as_ref());
            let (Some(reconciler), Some(snapshot)) = (self.reconcilers.get_mut(&name), keys) else {
                continue;
            };
            free -= 1;
            self.passes += 1;
            let fallback = reconciler.start_fallback(now, self.passes, snapshot, &holders);
            effects.push(
                fallback.unwrap_or_else(|| reconciler.start_pass(now, self.passes, snapshot)),
            );
        }
    }
}

#[cfg(test)]
#[path = "agent_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "agent/groups_tests.rs"]
mod groups_tests;
