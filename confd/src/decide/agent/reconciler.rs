//! Reconciles one resource: takes each pass from rendering to a verified reload.
//!
//! [`PassState`] holds the data of the pass in progress; the other fields of [`Reconciler`] outlive a pass. `schedule.rs`
//! decides when a pass is due, `search.rs` looks for rejected routes, and `rollback.rs` handles content that the service rejects.
//! `withdrawal.rs` does that for a file without earlier content, and `trial.rs` for a service that exits after the pass.
//! `baseline.rs` undoes what proposed values have left in the manifest, and `overtaking.rs` lets a rollback pass a slow step.
//! `absence.rs` keeps a reload due for a service that does not run, and `fallback.rs` keeps the instances current after a failure.
//! `hold.rs` leaves out the instances that another file holds back, and `retired.rs` lets a name of `for_each` return.

mod absence;
mod baseline;
mod ending;
mod fallback;
mod group;
mod hold;
mod overtaking;
mod retired;
mod rollback;
mod schedule;
mod search;
mod service;
mod slow_render;
mod status;
mod trial;
mod triggers;
mod version;
mod withdrawal;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use catalog::hash::fnv_1a;
use store_client::mirror::{ChangeKind, Snapshot};

use self::baseline::Baseline;
use self::fallback::Fallback;
pub(super) use self::group::Peers;
use self::hold::Hold;
pub(super) use self::hold::Holder;
use self::overtaking::Abandoned;
pub(super) use self::retired::Retired;
use self::rollback::{Rollback, RollbackPolicy};
use self::schedule::Schedule;
use self::search::Occasion;
use self::service::ExecLink;
pub(super) use self::status::Outcome;
use self::status::Status;
use self::trial::Trial;
use self::version::Versions;
use self::withdrawal::{FirstFile, Withdrawal};
use super::report::Step;
use super::{Done, Effect, Fault, LoadedResource, Options, Output};
use crate::decide::culprits::{Culprits, Search};
use crate::decide::plan::{Failures, Manifest, Plan};
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;

/// The machine's next action after a step.
pub(super) enum Next {
    Nothing,
    /// Perform the next step of the pass, or clean up after a failed one.
    Perform(Effect),
    /// The pass succeeded: keep a copy of this content and save the manifest.
    SaveCopyAndManifest(ContentHash),
    /// The pass ended and changed the manifest.
    Save,
}

#[derive(Debug)]
pub(super) struct Reconciler {
    name: String,
    options: Options,
    versions: Versions,
    /// Number of the current or last pass.
    pass: u64,
    /// Revision of the snapshot that was rendered last.
    revision: i64,
    state: PassState,
    /// The keys that the last render read; `None` before the first pass.
    reads: Option<ReadSet>,
    pub(super) schedule: Schedule,
    /// Content known to be on disk and loaded by the service. A render with this hash skips the comparison with the disk.
    settled: Option<ContentHash>,
    /// The next pass compares with the disk even if the content is settled or was rolled back.
    force_compare: bool,
    rollback_policy: RollbackPolicy,
    /// The error with which the service has failed on the old content too, until it accepts any content.
    old_content_error: Option<String>,
    /// When the last reload found that the service does not run.
    absent_at: Option<Duration>,
    fallback: Fallback,
    hold: Hold,
    /// Set if the name of this `for_each` file has vanished during an error.
    retired: Option<Retired>,
    first_file: FirstFile,
    trial: Option<Trial>,
    baseline: Option<Baseline>,
    abandoned: Option<Abandoned>,
    /// When the last reload was requested. It may have waited for its group.
    reload_since: Duration,
    /// The due or current pass runs without the rest of its group, to find out whether this file broke a shared reload.
    isolated: bool,
    pub(super) culprits: Culprits,
    /// The last pass ended with a search, whose result the next one applies.
    has_searched: bool,
    pub(super) exec: ExecLink,
    pub(super) status: Status,
}

/// The step whose result the pass is waiting for. A hash identifies the newly rendered content.
#[derive(Debug)]
enum PassState {
    Idle,
    Rendering {
        since: Duration,
        /// A newer version of the resource that this render tries first.
        candidate: Option<LoadedResource>,
        /// Changes that arrived during the render. They are matched against its reads when it ends.
        buffered: Vec<(String, ChangeKind)>,
    },
    /// Replaces all steps after rendering in `noop` mode.
    Comparing,
    Staging(ContentHash),
    Checking(ContentHash),
    Searching(Box<Search>, Occasion),
    Replacing {
        hash: ContentHash,
        /// The content that the service was confirmed to run on before.
        running: Option<ContentHash>,
        /// Content that confd put in place before, and that the service has not accepted.
        unaccepted: Option<ContentHash>,
    },
    Reloading(ContentHash),
    Verifying(ContentHash),
    Restoring(Rollback),
    ReloadingRestored(Rollback),
    VerifyingRestored(Rollback),
    Withdrawing(Withdrawal),
    ReloadingWithout(Withdrawal),
}

impl Reconciler {
    /// The first pass is due at once. `failures` continues the backoff from before a restart.
    pub(super) fn new(
        now: Duration,
        name: String,
        loaded: LoadedResource,
        options: &Options,
        failures: Failures,
    ) -> Self {
        // Each resource has different jitter.
        let seed = options.seed ^ fnv_1a(name.bytes());
        Self {
            name,
            options: options.clone(),
            schedule: Schedule::new(now, &loaded.resource, seed, failures),
            versions: Versions::new(loaded),
            pass: 0,
            revision: 0,
            state: PassState::Idle,
            reads: None,
            settled: None,
            force_compare: true,
            rollback_policy: RollbackPolicy::Allowed,
            old_content_error: None,
            absent_at: None,
            fallback: Fallback::default(),
            hold: Hold::default(),
            retired: None,
            first_file: FirstFile::No,
            trial: None,
            baseline: None,
            abandoned: None,
            reload_since: now,
            isolated: false,
            culprits: Culprits::default(),
            has_searched: false,
            exec: ExecLink::default(),
            status: Status::default(),
        }
    }

    pub(super) fn pass(&self) -> u64 {
        self.pass
    }

    /// The active version of the resource.
    pub(super) fn resource(&self) -> &Resource {
        &self.versions.active.resource
    }

    pub(super) fn is_busy(&self) -> bool {
        !matches!(self.state, PassState::Idle) || self.abandoned.is_some()
    }

    /// The outcome of the last pass, unless another pass is running or must follow immediately.
    pub(super) fn outcome(&self) -> Option<Outcome> {
        self.status
            .outcome
            .filter(|_| !self.is_busy() && !self.schedule.is_urgent())
    }

    /// When the next pass is due; `None` during a pass.
    pub(super) fn due(&self) -> Option<Duration> {
        let is_finished = self.options.once && self.status.outcome.is_some();
        if self.is_busy() || self.versions.waits_for_keys || is_finished {
            return None;
        }
        let not_before = self.schedule.not_before.unwrap_or_default();
        let fallback = self.fallback.due().map(|due| due.max(not_before));
        fallback.or(self.schedule.due())
    }

    /// Starts an ordinary pass.
    pub(super) fn start_pass(&mut self, now: Duration, pass: u64, keys: &Snapshot) -> Effect {
        if self.schedule.is_resync_due(now) {
            // The service may have failed by chance. One that does not run could not reject the inputs again.
            if self.absent_at.is_none() {
                self.fallback.forget_rejection();
            }
            self.force_compare = true;
            self.culprits.expire();
        }
        self.status.trigger = match self.exec.read_at_start {
            true => "the service was started".to_owned(),
            false => self.schedule.trigger(now),
        };
        self.schedule.pass_started(now);
        self.pass = pass;
        self.revision = keys.revision();
        let snapshot = self.keys_for_pass(keys);
        self.fallback.observe_keys(&snapshot);
        self.state = PassState::Rendering {
            since: now,
            candidate: self.versions.pending.clone(),
            buffered: Vec::new(),
        };
        // Makes `on_key_changed` buffer changes during the first render too.
        self.reads.get_or_insert_default();
        self.status.counts.passes += 1;
        Effect::Render {
            name: self.name.clone(),
            pass,
            snapshot,
            left_out: Arc::new(self.culprits.left_out()),
            accepted: None,
        }
    }

    /// Advances the pass with the result of its current step.
    pub(super) fn on_step_done(
        &mut self,
        now: Duration,
        done: Done,
        peers: Peers,
        holders: &[Holder],
        manifest: &mut Manifest,
    ) -> Next {
        if let Done::Reloaded(result) = &done {
            let absence = result.as_ref().err().and_then(Fault::absence);
            self.absent_at = absence.map(|_| now);
        }
        let was_idle = matches!(self.state, PassState::Idle);
        let next = self.advance(now, done, peers, holders, manifest);
        if !was_idle && matches!(self.state, PassState::Idle) {
            self.hold.end_pass();
            self.end_pass(now, manifest);
        }
        next
    }

    /// The pass ends unless the handler starts another step.
    fn advance(
        &mut self,
        now: Duration,
        done: Done,
        peers: Peers,
        holders: &[Holder],
        manifest: &mut Manifest,
    ) -> Next {
        use PassState::*;
        match (mem::replace(&mut self.state, Idle), done) {
            (
                Rendering {
                    candidate,
                    buffered,
                    ..
                },
                Done::Rendered(output),
            ) => {
                if let Some(candidate) = candidate {
                    self.activate(now, candidate, manifest);
                }
                self.on_rendered(now, output, &buffered, manifest)
            }
            (Rendering { buffered, .. }, Done::RenderedOlder(output, fault)) => {
                self.versions.render_fault = Some(*fault);
                if output.reads.depends_on_host() {
                    self.schedule.retry_slowly(now);
                }
                self.on_rendered(now, output, &buffered, manifest)
            }
            (Rendering { .. }, Done::Superseded) => {
                self.schedule.debounce(now);
                Next::Nothing
            }
            (Comparing, Done::Compared(Ok(differs))) => {
                self.status.would_change = differs;
                self.succeed(now);
                Next::Nothing
            }
            (Staging(hash), Done::Staged(Ok(same))) => {
                self.on_staged(now, hash, same, holders, manifest)
            }
            (Staging(_), Done::Staged(Err(fault))) | (Comparing, Done::Compared(Err(fault))) => {
                self.fail(now, Step::Stage, fault)
            }
            (Checking(hash), Done::Checked(Ok(()))) => self.replace(now, hash, holders, manifest),
            (Checking(_), Done::Checked(Err(fault))) => self.on_check_failed(now, fault),
            (Searching(search, occasion), Done::Probed(result)) => {
                self.on_probed(now, search, occasion, result, manifest)
            }
            (
                Replacing {
                    hash,
                    running,
                    unaccepted,
                },
                Done::Replaced(Ok(replaced)),
            ) => {
                self.status.notes.extend(replaced.notes);
                self.status.counts.replaced += 1;
                self.first_file.replaced(replaced.is_created);
                if let Some(found) = replaced.original.filter(|found| Some(*found) != unaccepted) {
                    manifest.record_original(&self.resource().dest, found);
                }
                self.reload(now, hash, running, manifest)
            }
            (Replacing { .. }, Done::Replaced(Err(fault))) => self.fail(now, Step::Replace, fault),
            (Reloading(hash), Done::Reloaded(Ok(()))) => {
                self.status.counts.reloaded += 1;
                self.verify(now, hash, manifest)
            }
            (Reloading(hash), Done::Reloaded(Err(fault))) => {
                self.on_reload_failed(now, hash, fault, peers, manifest)
            }
            (Verifying(hash), Done::Verified(Ok(()))) => self.settle(now, hash, manifest),
            (Verifying(hash), Done::Verified(Err(fault))) => {
                self.on_rejected(now, hash, Step::Verify, fault, peers, manifest)
            }
            (Restoring(rollback), Done::Restored(Ok(same))) => {
                self.on_restored(now, rollback, same, manifest)
            }
            (Restoring(_), Done::Restored(Err(fault))) => {
                // The old content is unavailable, so keep trying the new content.
                self.rollback_policy.update(RollbackPolicy::SkipOnce);
                self.fail(now, Step::Restore, fault)
            }
            (ReloadingRestored(rollback), Done::Reloaded(Ok(()))) => {
                self.verify_restored(now, rollback, manifest)
            }
            (VerifyingRestored(rollback), Done::Verified(Ok(()))) => {
                self.rollback_succeeded(now, rollback, manifest)
            }
            (ReloadingRestored(rollback), Done::Reloaded(Err(fault))) => {
                self.on_restored_unloaded(now, rollback, fault, peers, manifest)
            }
            (VerifyingRestored(rollback), Done::Verified(Err(fault))) => {
                self.on_restored_unverified(now, rollback, fault, peers, manifest)
            }
            (Withdrawing(withdrawal), Done::Withdrawn(result)) => {
                self.on_withdrawn(now, withdrawal, result, manifest)
            }
            (ReloadingWithout(withdrawal), Done::Reloaded(result)) => {
                self.on_reloaded_without(now, withdrawal, result.err().as_ref(), manifest)
            }
            // Ignore the result of a step that is not in progress.
            (state, _) => {
                self.state = state;
                Next::Nothing
            }
        }
    }

    /// Starts a step. Returns the name and pass number for its effect.
    fn enter(&mut self, state: PassState) -> (String, u64) {
        self.state = state;
        (self.name.clone(), self.pass)
    }

    fn on_rendered(
        &mut self,
        now: Duration,
        output: Output,
        buffered: &[(String, ChangeKind)],
        manifest: &mut Manifest,
    ) -> Next {
        if buffered
            .iter()
            .any(|(path, kind)| output.reads.matches(path, *kind))
        {
            self.schedule.debounce(now);
        }
        if self.fallback.is_running() {
            return self.on_fallback_rendered(now, output, manifest);
        }
        let reads = self.reads.insert(output.reads);
        let instances = reads.instances.clone();
        let claimed = reads
            .routes
            .as_mut()
            .map(|routes| mem::take(&mut routes.claimed));
        self.status.notes = output.notes;
        if let Some(fault) = self.blocking_edit(manifest) {
            self.status.is_kept = false;
            return self.fail(now, Step::Load, fault);
        }
        self.status.is_kept = output.waits_for.is_some();
        if let Some(key) = output.waits_for {
            let note = format!("key {key} does not exist: the file stays as it is");
            self.status.notes.push(note);
            self.succeed(now);
            return Next::Nothing;
        }
        let text = match output.result {
            Ok(text) => text,
            Err(fault) => {
                self.schedule.attempt(None);
                return self.fail(now, Step::Render, fault);
            }
        };
        self.culprits.rendered(claimed.unwrap_or_default());
        let routes = self.reads.as_ref().and_then(|reads| reads.routes.as_ref());
        self.culprits
            .widened(routes.map(|read| read.wider.clone()).unwrap_or_default());
        let hash = ContentHash::of(&text);
        self.schedule.attempt(Some(hash));
        self.fallback.content = Some(hash);
        self.record_file(hash, &text, instances);
        if self.options.noop {
            let (name, pass) = self.enter(PassState::Comparing);
            return Next::Perform(Effect::Compare { name, pass, text });
        }
        if let Some(next) = self.search_ahead(now) {
            return next;
        }
        if let Some(next) = self.return_to_baseline(now, hash, manifest) {
            return next;
        }
        if manifest.is_bad(&self.resource().dest, hash) {
            return self.keep_rolled_back(now, hash, manifest);
        }
        if self.is_rejected(hash, manifest) {
            self.end_rolled_back(now);
            return Next::Nothing;
        }
        if self.settled == Some(hash) && !self.force_compare {
            self.succeed(now);
            return Next::Nothing;
        }
        let (name, pass) = self.enter(PassState::Staging(hash));
        Next::Perform(Effect::Stage { name, pass, text })
    }

    fn on_staged(
        &mut self,
        now: Duration,
        hash: ContentHash,
        same: bool,
        holders: &[Holder],
        manifest: &mut Manifest,
    ) -> Next {
        match manifest.plan(&self.resource().dest, hash, same, self.has_service()) {
            Plan::Nothing => self.settle(now, hash, manifest),
            Plan::Reload => self.reload(now, hash, None, manifest),
            Plan::Replace if self.resource().is_checked() && !self.options.sync_only => {
                let (name, pass) = self.enter(PassState::Checking(hash));
                Next::Perform(Effect::Check { name, pass })
            }
            Plan::Replace => self.replace(now, hash, holders, manifest),
        }
    }

    fn replace(
        &mut self,
        now: Duration,
        hash: ContentHash,
        holders: &[Holder],
        manifest: &mut Manifest,
    ) -> Next {
        if let Some(next) = self.await_holders(now, holders, manifest) {
            return next;
        }
        self.settled = None;
        self.exec.read_at_start = false;
        self.fallback.is_current &= self.fallback.is_running();
        let running = self.running(manifest);
        let dest = &self.resource().dest;
        let applied = manifest.record(dest).and_then(|record| record.applied);
        let unaccepted = applied.filter(|_| running.is_none());
        manifest.begin_replace(dest, hash, self.revision);
        let first = !manifest.has_rollback_target(dest);
        let owner_changed = self.record_owner(manifest);
        // Save first only if a crash could lose a reload or leave a file without an owner.
        let manifest = (self.has_service() || owner_changed).then(|| Arc::new(manifest.clone()));
        let (name, pass) = self.enter(PassState::Replacing {
            hash,
            running,
            unaccepted,
        });
        Next::Perform(Effect::Replace {
            name,
            pass,
            manifest,
            first,
        })
    }

    fn reload(
        &mut self,
        now: Duration,
        hash: ContentHash,
        running: Option<ContentHash>,
        manifest: &mut Manifest,
    ) -> Next {
        if !self.has_service() {
            return self.settle(now, hash, manifest);
        }
        if self.exec.state.is_pending() {
            return self.wait_for_service(now);
        }
        if !self.has_reload() || self.exec.read_at_start {
            return self.verify(now, hash, manifest);
        }
        self.reload_since = now;
        let is_adopted = mem::take(&mut self.exec.is_adopted);
        let (name, pass) = self.enter(PassState::Reloading(hash));
        Next::Perform(Effect::Reload {
            name,
            pass,
            running: running.filter(|_| !is_adopted),
        })
    }

    fn verify(&mut self, now: Duration, hash: ContentHash, manifest: &mut Manifest) -> Next {
        if !self.resource().is_verified() || self.options.sync_only {
            return self.settle(now, hash, manifest);
        }
        let (name, pass) = self.enter(PassState::Verifying(hash));
        Next::Perform(Effect::Verify { name, pass })
    }
}
