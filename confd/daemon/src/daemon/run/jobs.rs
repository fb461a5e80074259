//! Runs the machine's effects without blocking the agent's task, and collects their results.
//!
//! Slow templates and file operations use the blocking pool; commands and drivers are spawned as tasks. Each pass keeps the
//! version of the resource that it started with. `steps.rs`, `checks.rs` and `servers.rs` have one method per effect, and `log.rs` logs the results.

mod checks;
mod demand;
mod log;
mod servers;
mod steps;
mod storage;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use confd_decide::agent::{Done, Effect, Fault};
use confd_decide::resource::Resource;
use confd_decide::secrecy::marked;
use confd_deliver::disk::Disk;
use confd_deliver::drivers::{Includes, Runtime};
use confd_deliver::files::Staged;
use confd_deliver::generations::Generations;
use confd_deliver::state::{self, StateFile};
use confd_deliver::supervisor::Link;
use confd_templates::render::engine::Globals;
use confd_templates::render::kept::Kept;
use confd_templates::render::reads::{SecretFiles, SideFiles};
use store_client::mirror::Snapshot;
use tokio::sync::mpsc;

use self::demand::{Asking, Registrator};
use self::storage::Storage;
use super::listeners::Delivery;
use super::preview::SecretsFinder;
use super::redact_output::redact;
use super::render_timer::{GRACE_MIN, PassTimer};
use super::services::Outcome;
use super::staging;
use super::template_time::TemplateTimes;
use super::versions::Versions;
use super::writer::{Subject, Writer};
use crate::settings::confdir::{CompiledResource, CompiledResources};

/// Capacity of the result channel. 16 is twice the number of concurrent passes, each of which runs one step.
const RESULTS_MAX: usize = 16;

/// A resource that last rendered faster than this is rendered on the agent's task. Below 200 µs a thread handoff costs
/// more than it saves, and the task is blocked no longer than by a file operation.
const INLINE_RENDER_MAX: Duration = Duration::from_micros(200);

/// A render on the agent's task that takes longer than this starts again on the blocking pool.
const INLINE_RENDER_TIMEOUT: Duration = Duration::from_millis(5);

pub(super) struct StepResult {
    pub(super) name: String,
    pub(super) pass: u64,
    pub(super) done: Done,
    /// Output of a failed command, or the warnings of a successful reload, one line each.
    output: String,
    staged: Vec<Staged>,
    elapsed: Duration,
    /// The keys of a render, with the records that were registered because of it.
    completed_keys: Option<Snapshot>,
}

/// The data of a running pass.
struct Job {
    compiled: CompiledResource,
    /// Kept after the render only to redact secrets in printed diffs, or to search for rejected routes.
    snapshot: Option<Snapshot>,
    /// Set if it renders accepted inputs: their version and keys. Their secrets may no longer be in the store.
    accepted: Option<(CompiledResource, Snapshot)>,
    /// A search must see the additions that the render saw.
    globals: Arc<Globals>,
    /// Passes on to the next job.
    kept: Kept,
    /// Passes on too.
    runtime: Runtime,
    /// The pass has offered its servers to haproxy, so its check gives way to the next change at once.
    is_ahead: bool,
    side_files: SideFiles,
    /// The files in which the last successful render has put a secret.
    secret_files: SecretFiles,
    staged: Vec<Staged>,
    asking: Asking,
}

pub(super) struct Jobs {
    storage: Arc<Storage>,
    pub(super) writer: Arc<Writer>,
    pub(super) globals: Arc<Globals>,
    times: Arc<TemplateTimes>,
    /// Unused staged files are left on disk.
    keep_staged: bool,
    /// Guards are disabled.
    accepts_loss: bool,
    /// Diffs are printed instead of applied.
    prints_diffs: bool,
    versions: Versions,
    /// The keys hold proposed values, so a verification does not wait for a service that answers with errors.
    pub(super) is_trying: bool,
    jobs: BTreeMap<String, Job>,
    results_tx: mpsc::Sender<StepResult>,
    results: mpsc::Receiver<StepResult>,
    /// Number of steps whose result has not been collected.
    running_steps: usize,
    /// Resources whose last render took less than [`INLINE_RENDER_MAX`].
    renders_inline: BTreeSet<String>,
    /// The renders on the blocking pool and the checks, by resource.
    timers: BTreeMap<String, PassTimer>,
    /// The same for the verifications, each with its pass. Those of a start run beside the passes.
    verifications: BTreeMap<String, (u64, PassTimer)>,
    /// The resources whose last step has found the disk full. Their frequent retries are not logged.
    lacks_space: BTreeSet<String>,
    /// How long an outdated render may run, where that is more than [`GRACE_MIN`]: twice as long as the resource's last
    /// render. Each cancellation thus doubles it, and a slow render still finishes under steady change.
    grace: BTreeMap<String, Duration>,
    /// The notes of each resource's last render, so that a note is logged once.
    notes: BTreeMap<String, BTreeSet<String>>,
    /// The warnings of each driver's last reload, by [`Resource::group`].
    reload_warnings: BTreeMap<String, Vec<String>>,
    includes: Arc<Includes>,
    secrets: SecretsFinder,
    /// The pass numbers of the running checks in which the `--exec` service just has to answer.
    answer_checks: BTreeSet<u64>,
    /// The pass numbers of the running restores that follow no rejection.
    planned_restores: BTreeSet<u64>,
    /// Results of steps that ran inline.
    ready: VecDeque<StepResult>,
    /// Channel to the supervisor of the `--exec` service.
    exec: Option<Link>,
    relay: Option<Delivery>,
    registrator: Option<Registrator>,
}

impl Jobs {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        state: Arc<StateFile>,
        generations: Generations,
        globals: Globals,
        keep_staged: bool,
        accepts_loss: bool,
        prints_diffs: bool,
    ) -> Self {
        let (results_tx, results) = mpsc::channel(RESULTS_MAX);
        Self {
            storage: Arc::new(Storage::new(disk, state, generations)),
            writer: Arc::default(),
            globals: Arc::new(globals),
            times: Arc::default(),
            keep_staged,
            accepts_loss,
            prints_diffs,
            versions: Versions::default(),
            is_trying: false,
            jobs: BTreeMap::new(),
            results_tx,
            results,
            running_steps: 0,
            renders_inline: BTreeSet::new(),
            timers: BTreeMap::new(),
            verifications: BTreeMap::new(),
            lacks_space: BTreeSet::new(),
            grace: BTreeMap::new(),
            notes: BTreeMap::new(),
            reload_warnings: BTreeMap::new(),
            includes: Arc::default(),
            secrets: SecretsFinder::default(),
            answer_checks: BTreeSet::new(),
            planned_restores: BTreeSet::new(),
            ready: VecDeque::new(),
            exec: None,
            relay: None,
            registrator: None,
        }
    }

    pub(super) fn with_links(self, exec: Option<Link>, relay: Option<Delivery>) -> Self {
        Self {
            exec,
            relay,
            ..self
        }
    }

    /// Adopts newly loaded resources, and recovers interrupted switches of the sets that are new.
    pub(super) fn load(&mut self, compiled_resources: &CompiledResources) {
        for compiled in self.versions.load(compiled_resources) {
            if compiled.resource.is_set() && !self.prints_diffs {
                staging::recover(&*self.storage.disk, &compiled.resource);
            }
        }
    }

    /// The active and pending versions of all resources.
    pub(super) fn compiled_resources(&self) -> impl Iterator<Item = &CompiledResource> {
        self.versions.all()
    }

    /// Number of running steps.
    pub(super) fn running_steps(&self) -> usize {
        self.running_steps
    }

    /// Number of resources whose last pass is remembered.
    pub(super) fn remembered(&self) -> usize {
        self.jobs.len()
    }

    /// Forgets the passes of all other resources. Names of `for_each` come and go without limit.
    pub(super) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.jobs.retain(|name, _| exists(name));
        self.renders_inline.retain(|name| exists(name));
        self.versions.retain(&exists);
        self.lacks_space.retain(|name| exists(name));
        self.grace.retain(|name, _| exists(name));
        self.notes.retain(|name, _| exists(name));
        self.storage.exposed.lock().retain(|name, _| exists(name));
        let parts = self
            .versions
            .all()
            .flat_map(|compiled| compiled.resource.parts());
        self.includes
            .retain(&parts.map(|part| &part.dest).collect());
    }

    /// Cancels the running renders of these resources after their grace period.
    pub(super) fn mark_outdated(&self, is_outdated: impl Fn(&str) -> bool) {
        let outdated = self.timers.iter().filter(|(name, _)| is_outdated(name));
        outdated.for_each(|(_, timer)| timer.mark_outdated());
    }

    /// Cancels the running renders, checks and verifications of these resources after a second.
    pub(super) fn hurry(&self, should_give_way: impl Fn(&str) -> bool) {
        let verifications = self.verifications.iter();
        let timers =
            (self.timers.iter()).chain(verifications.map(|(name, (_, timer))| (name, timer)));
        let hurried = timers.filter(|(name, _)| should_give_way(name));
        hurried.for_each(|(_, timer)| timer.hurry());
    }

    /// See [`Versions::restore`].
    pub(super) fn restore_version(&mut self, name: &str, compiled: &CompiledResource) {
        self.versions.restore(name, compiled);
    }

    fn record_render_time(&mut self, finished: &StepResult) {
        let is_over_limit = match &finished.done {
            Done::Rendered(output) => output.is_over_limit(),
            Done::RenderedOlder(..) | Done::Superseded => false,
            Done::Checked(_) => return drop(self.timers.remove(&finished.name)),
            _ => return,
        };
        let (name, elapsed) = (&finished.name, finished.elapsed);
        self.timers.remove(name);
        if self
            .jobs
            .get(name)
            .is_some_and(|job| job.accepted.is_some())
        {
            return;
        }
        if elapsed < INLINE_RENDER_MAX {
            self.renders_inline.insert(name.clone());
        } else {
            self.renders_inline.remove(name);
        }
        if elapsed * 2 > GRACE_MIN && !is_over_limit {
            self.grace.insert(name.clone(), elapsed * 2);
        } else {
            self.grace.remove(name);
        }
    }

    /// The last error from saving the state file.
    pub(super) fn problem(&self) -> Option<String> {
        self.storage.problem()
    }

    /// See [`catalog::agent::Resource::exposed`].
    pub(super) fn exposed(&self, name: &str) -> Option<String> {
        self.storage.exposed.lock().get(name).cloned()
    }

    /// Waits for the next finished step. Cancel safe.
    pub(super) async fn step_finished(&mut self) -> Option<StepResult> {
        let mut finished = loop {
            let finished = match self.ready.pop_front() {
                Some(finished) => finished,
                None => self.results.recv().await?,
            };
            self.running_steps -= 1;
            if let Some(finished) = self.with_demanded_records(finished) {
                break finished;
            }
        };
        let verification = self.verifications.get(&finished.name);
        if verification.is_some_and(|(pass, _)| *pass == finished.pass) {
            self.verifications.remove(&finished.name);
        }
        self.record_render_time(&finished);
        if let Some(job) = self.jobs.get_mut(&finished.name) {
            if job.accepted.is_none() {
                self.versions
                    .record_render(&finished.name, &finished.done, &mut job.compiled);
            }
            if let Done::Rendered(output) | Done::RenderedOlder(output, _) = &finished.done
                && output.result.is_ok()
            {
                job.secret_files.clone_from(&output.reads.secret_files);
            }
            if let Done::Rendered(output) | Done::RenderedOlder(output, _) = &mut finished.done
                && let Some(routes) = &mut output.reads.routes
            {
                job.side_files = std::mem::take(&mut routes.side_files);
            } else if matches!(finished.done, Done::Rendered(_) | Done::RenderedOlder(..))
                && !self.prints_diffs
            {
                job.snapshot = None;
            }
        }
        if !finished.staged.is_empty()
            && let Some(job) = self.jobs.get_mut(&finished.name)
        {
            job.staged = std::mem::take(&mut finished.staged);
        }
        Some(finished)
    }

    /// Starts an effect. [`Self::step_finished`] returns its result, if it has one.
    pub(super) fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Render {
                name,
                pass,
                snapshot,
                left_out,
                accepted,
            } => self.render(name, pass, snapshot, left_out, accepted),
            Effect::Probe {
                name,
                pass,
                left_out,
            } => self.probe(name, pass, left_out),
            Effect::Warn { name, text } => tracing::warn!(resource = %name, "{text}"),
            Effect::Compare { name, pass, text } => self.compare(name, pass, text),
            Effect::SendServers {
                name,
                pass,
                text,
                running,
                manifest,
            } => self.send_servers(name, pass, text, running, manifest),
            Effect::Stage { name, pass, text } => self.stage(name, pass, text),
            Effect::Check { name, pass } => self.check(name, pass),
            Effect::Replace {
                name,
                pass,
                manifest,
                first,
            } => self.replace(name, pass, manifest, first),
            Effect::Reload {
                name,
                pass,
                running,
            } => self.reload(name, pass, running),
            Effect::VerifyStart {
                name,
                pass,
                applied,
                needs_only_answer,
            } => self.verify_start(name, pass, applied, needs_only_answer),
            Effect::Verify { name, pass } => self.verify(name, pass),
            Effect::Restore {
                name,
                pass,
                content,
                manifest,
            } => self.restore(name, pass, content, manifest),
            Effect::Withdraw { name, pass } => self.withdraw(name, pass),
            Effect::SaveCopy {
                name,
                content,
                manifest,
            } => self.save_copy(name, content, manifest),
            Effect::Discard { name } => self.discard(&name),
            // `absent_services.rs` performs it.
            Effect::AwaitService { .. } => {}
            Effect::Start => self.start_service(),
            Effect::Revive => self.exec.iter().for_each(Link::revive),
            Effect::Save { manifest } => {
                let storage = self.storage.clone();
                let save = move || storage.save(&manifest);
                self.writer.write(Subject::State(state::NAME), save);
            }
        }
    }

    /// Waits for all writes.
    pub(super) async fn flush(&self) {
        self.writer.clone().flush().await;
    }

    /// Redacts secrets in a step's result.
    pub(super) fn redact(&mut self, finished: &mut StepResult, keys: Option<&Snapshot>) {
        let (done, output) = (&mut finished.done, &mut finished.output);
        if let Some(compiled) = self.versions.newest(&finished.name) {
            redact(done, output, compiled, keys, &mut self.secrets);
        }
        let job = self.jobs.get(&finished.name);
        if let Some((compiled, keys)) = job.and_then(|job| job.accepted.as_ref()) {
            // Each file has accepted keys of its own.
            let finder = &mut SecretsFinder::default();
            redact(done, output, compiled, Some(keys), finder);
        }
    }

    /// The warnings about the services of the current resources.
    pub(super) fn reload_warnings(&self) -> impl Iterator<Item = String> {
        let has_any = (self.reload_warnings.values()).any(|warnings| !warnings.is_empty());
        let all = self.versions.all().take_while(|_| has_any);
        let groups: BTreeSet<_> = all
            .filter_map(|compiled| compiled.resource.group())
            .collect();
        let used = (self.reload_warnings.iter()).filter(move |(group, _)| groups.contains(*group));
        used.flat_map(|(_, warnings)| warnings.iter().cloned())
    }

    /// The version that the running pass uses.
    pub(super) fn resource(&self, name: &str) -> Option<Arc<Resource>> {
        Some(match self.jobs.get(name) {
            Some(job) if job.secret_files.is_empty() => job.compiled.resource.clone(),
            Some(job) => Arc::new(marked(&job.compiled.resource, &job.secret_files)),
            // A manual rollback may come before the first pass.
            None => self.versions.newest(name)?.resource.clone(),
        })
    }

    fn spawn_blocking(
        &mut self,
        name: String,
        pass: u64,
        work: impl FnOnce() -> (Done, Vec<Staged>) + Send + 'static,
    ) {
        self.running_steps += 1;
        let results_tx = self.results_tx.clone();
        tokio::task::spawn_blocking(move || {
            // Fails only if the agent has stopped.
            let _ = results_tx.blocking_send(run_timed(name, pass, work));
        });
    }

    fn run_inline(&mut self, name: String, pass: u64, work: impl FnOnce() -> (Done, Vec<Staged>)) {
        self.running_steps += 1;
        self.ready.push_back(run_timed(name, pass, work));
    }

    /// Runs a step that waits for a process or the network.
    fn spawn(
        &mut self,
        name: String,
        pass: u64,
        done: fn(Result<(), Fault>) -> Done,
        step: impl Future<Output = Outcome> + Send + 'static,
    ) {
        self.spawn_step(name, pass, async move {
            let (result, output) = step.await;
            (done(result), output)
        });
    }

    /// The same for a step with any result, and the output for its log line.
    fn spawn_step(
        &mut self,
        name: String,
        pass: u64,
        step: impl Future<Output = (Done, String)> + Send + 'static,
    ) {
        self.running_steps += 1;
        let results_tx = self.results_tx.clone();
        tokio::spawn(async move {
            let (done, output) = step.await;
            // Fails only if the agent has stopped.
            let _ = results_tx
                .send(StepResult {
                    name,
                    pass,
                    done,
                    output,
                    staged: Vec::new(),
                    elapsed: Duration::ZERO,
                    completed_keys: None,
                })
                .await;
        });
    }
}

fn run_timed(name: String, pass: u64, work: impl FnOnce() -> (Done, Vec<Staged>)) -> StepResult {
    let started = Instant::now();
    let (done, staged) = work();
    StepResult {
        name,
        pass,
        done,
        output: String::new(),
        staged,
        elapsed: started.elapsed(),
        completed_keys: None,
    }
}
