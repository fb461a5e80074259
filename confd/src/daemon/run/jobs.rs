//! Performs the steps of passes beside the agent's task: templates and files on the blocking threads, commands as
//! processes. Each pass keeps the version of the resource it began with.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use diagnostics::chain;
use store_client::mirror::Snapshot;
use tokio::sync::mpsc;

use super::copies::{goes_back, guarded, keep, keep_found, restore};
use super::preview::show_difference;
use super::redact_output::hide;
use super::services::{self, Outcome};
use super::staging;
use super::template_time::TemplateTimes;
use super::versions::{self, Versions};
use crate::decide::agent::{Done, Effect, Fault, Output, Replaced};
use crate::decide::plan::Book;
use crate::decide::reload::Driver;
use crate::decide::resource::Resource;
use crate::deliver::disk::Disk;
use crate::deliver::files::{self, Staged};
use crate::deliver::generations::Generations;
use crate::deliver::state::StateFile;
use crate::deliver::supervisor::Change;
use crate::render::engine::Globals;
use crate::settings::confdir::{Unit, Units};

/// Answers on their way. 16: twice the passes that can be under way, each with one step.
const ANSWERS_MAX: usize = 16;

/// A render that took less than this last time is done on the agent's own task. 200 µs: below it, waking another thread
/// and being woken costs more than it saves, and the task is never away for longer than a file operation takes.
const QUICK_MAX: Duration = Duration::from_micros(200);

/// A step that ended.
pub(super) struct Answer {
    pub(super) name: String,
    pub(super) pass: u64,
    pub(super) done: Done,
    /// What a failed command said.
    output: String,
    staged: Vec<Staged>,
    /// Time the step took.
    took: Duration,
}

/// A pass under way.
struct Job {
    unit: Unit,
    /// The keys, where differences are shown.
    snapshot: Option<Snapshot>,
    staged: Vec<Staged>,
}

pub(super) struct Jobs {
    disk: Arc<dyn Disk>,
    state: Arc<StateFile>,
    generations: Arc<Generations>,
    globals: Arc<Globals>,
    moments: Arc<TemplateTimes>,
    /// Staged files that are not used stay where they are.
    keep_staged: bool,
    /// Guards let everything pass.
    accepts_loss: bool,
    /// Differences are shown, so what is secret in them must be known.
    shows: bool,
    versions: Versions,
    jobs: BTreeMap<String, Job>,
    tell: mpsc::Sender<Answer>,
    answers: mpsc::Receiver<Answer>,
    /// Steps without answer.
    busy: usize,
    /// Resources whose last render took less than [`QUICK_MAX`].
    quick: BTreeSet<String>,
    /// Answers of steps performed at once.
    ready: VecDeque<Answer>,
    /// Why the book could not be saved last.
    unsaved: Arc<Mutex<Option<String>>>,
    /// The way to the service that confd keeps, if it keeps one.
    kept: Option<mpsc::Sender<Change>>,
}

impl Jobs {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        state: Arc<StateFile>,
        generations: Generations,
        globals: Globals,
        keep_staged: bool,
        accepts_loss: bool,
        shows: bool,
    ) -> Self {
        let (tell, answers) = mpsc::channel(ANSWERS_MAX);
        Self {
            disk,
            state,
            generations: Arc::new(generations),
            globals: Arc::new(globals),
            moments: Arc::default(),
            keep_staged,
            accepts_loss,
            shows,
            versions: Versions::default(),
            jobs: BTreeMap::new(),
            tell,
            answers,
            busy: 0,
            quick: BTreeSet::new(),
            ready: VecDeque::new(),
            unsaved: Arc::default(),
            kept: None,
        }
    }

    /// With a service that confd keeps, if there is a way to it.
    pub(super) fn keeping(self, kept: Option<mpsc::Sender<Change>>) -> Self {
        Self { kept, ..self }
    }

    /// Takes over newly loaded resources. A faulty one keeps its older good version, one that is gone goes.
    pub(super) fn load(&mut self, units: &Units) {
        for unit in self.versions.load(units) {
            if unit.resource.is_set() && !self.shows {
                staging::heal(&*self.disk, &unit.resource);
            }
        }
    }

    /// The versions that are in use, or are to be.
    pub(super) fn units(&self) -> impl Iterator<Item = &Unit> {
        self.versions.all()
    }

    /// Steps under way.
    pub(super) fn busy(&self) -> usize {
        self.busy
    }

    /// What is wrong with the state file.
    pub(super) fn problem(&self) -> Option<String> {
        self.unsaved
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// The next step that ended. Safe to cancel.
    pub(super) async fn answered(&mut self) -> Option<Answer> {
        let mut answer = match self.ready.pop_front() {
            Some(answer) => answer,
            None => self.answers.recv().await?,
        };
        self.busy -= 1;
        if matches!(answer.done, Done::Rendered(_)) {
            if answer.took < QUICK_MAX {
                self.quick.insert(answer.name.clone());
            } else {
                self.quick.remove(&answer.name);
            }
        }
        if let Some(job) = self.jobs.get_mut(&answer.name) {
            self.versions
                .rendered(&answer.name, &answer.done, &mut job.unit);
        }
        if !answer.staged.is_empty()
            && let Some(job) = self.jobs.get_mut(&answer.name)
        {
            job.staged = std::mem::take(&mut answer.staged);
        }
        Some(answer)
    }

    pub(super) fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Render {
                name,
                pass,
                snapshot,
            } => {
                let Some(unit) = self.versions.newest(&name).cloned() else {
                    return self.impossible(name, pass, "render");
                };
                let job = Job {
                    unit: unit.clone(),
                    snapshot: self.shows.then(|| snapshot.clone()),
                    staged: Vec::new(),
                };
                self.jobs.insert(name.clone(), job);
                if unit.resource.gone {
                    // Nothing is left to be read.
                    let output = Output {
                        result: Ok(Arc::default()),
                        reads: Default::default(),
                        notes: Vec::new(),
                        waits_for: None,
                    };
                    return self.here(name, pass, || (Done::Rendered(output), Vec::new()));
                }
                let (globals, moments) = (self.globals.clone(), self.moments.clone());
                let older = self.versions.older(&name).cloned();
                let disk = self.disk.clone();
                let render = move || {
                    let versions = (&unit, older.as_ref());
                    let done = versions::render(&*disk, &moments, versions, &snapshot, &globals);
                    (done, Vec::new())
                };
                if self.quick.contains(&name) {
                    self.here(name, pass, render);
                } else {
                    self.blocking(name, pass, render);
                }
            }
            Effect::Stage { name, pass, text } => {
                let Some(resource) = self.resource(&name) else {
                    return self.impossible(name, pass, "stage");
                };
                let disk = self.disk.clone();
                let accepts = self.accepts_loss;
                if resource.is_removed() {
                    return self.blocking(name, pass, move || {
                        let guarded = match accepts {
                            true => Ok(()),
                            false => guarded(&*disk, &resource, &resource, b""),
                        };
                        let gone =
                            guarded.and_then(|()| Ok(files::is_gone(&*disk, &resource.dest)?));
                        (Done::Staged(gone), Vec::new())
                    });
                }
                self.blocking(name, pass, move || {
                    match staging::stage(&*disk, &resource, &text, !accepts) {
                        Ok(staged) => (Done::Staged(Ok(staged.is_empty())), staged),
                        Err(fault) => (Done::Staged(Err(fault)), Vec::new()),
                    }
                });
            }
            Effect::Check { name, pass } => {
                let job = self.jobs.get(&name);
                let job = job.filter(|job| !job.staged.is_empty());
                let found = job.map(|job| (job.unit.resource.clone(), job.staged.clone()));
                let Some((resource, staged)) = found else {
                    return self.impossible(name, pass, "check");
                };
                let check = async move { services::check(&resource, &staged).await };
                self.beside(name, pass, Done::Checked, check);
            }
            Effect::Replace {
                name, pass, book, ..
            } if self.resource(&name).is_some_and(|found| found.is_removed()) => {
                let Some(resource) = self.resource(&name) else {
                    return self.impossible(name, pass, "replace");
                };
                let (disk, state, unsaved) =
                    (self.disk.clone(), self.state.clone(), self.unsaved.clone());
                self.blocking(name, pass, move || {
                    if let Some(book) = book {
                        save(&state, &book, &unsaved);
                    }
                    let removed = files::remove(&*disk, &resource.dest)
                        .map(|()| Replaced::default())
                        .map_err(Fault::from);
                    (Done::Replaced(removed), Vec::new())
                });
            }
            Effect::Replace {
                name,
                pass,
                book,
                first,
            } => {
                let job = self.jobs.get(&name).filter(|job| !job.staged.is_empty());
                let found = job.map(|job| (job.unit.resource.clone(), job.staged.clone()));
                let Some((resource, staged)) = found else {
                    return self.impossible(name, pass, "replace");
                };
                let (disk, state, unsaved) =
                    (self.disk.clone(), self.state.clone(), self.unsaved.clone());
                let keeps = first && self.goes_back(&resource);
                let generations = keeps.then(|| self.generations.clone());
                self.blocking(name, pass, move || {
                    if let Some(book) = book {
                        save(&state, &book, &unsaved);
                    }
                    let found = generations.and_then(|kept| keep_found(&*disk, &kept, &resource));
                    let replaced = staging::replace(&*disk, &resource, &staged)
                        .map(|notes| Replaced { notes, found })
                        .map_err(Fault::from);
                    (Done::Replaced(replaced), Vec::new())
                });
            }
            Effect::Restore {
                name,
                pass,
                content,
                book,
            } => {
                let Some(resource) = self.resource(&name) else {
                    return self.impossible(name, pass, "restore");
                };
                let (disk, generations) = (self.disk.clone(), self.generations.clone());
                let (state, unsaved) = (self.state.clone(), self.unsaved.clone());
                self.blocking(name, pass, move || {
                    let before = || {
                        if let Some(book) = &book {
                            save(&state, book, &unsaved);
                        }
                    };
                    let restored = restore(&*disk, &generations, &resource, content, before);
                    (Done::Restored(restored), Vec::new())
                });
            }
            Effect::Keep {
                name,
                content,
                kept,
            } => {
                let resource = self.resource(&name);
                let Some(resource) = resource.filter(|resource| self.goes_back(resource)) else {
                    return;
                };
                // Reads and writes one small file; nothing waits for it.
                keep(&*self.disk, &self.generations, &resource, content);
                self.generations.retain(&kept);
            }
            Effect::Verify { name, pass } => {
                let Some(resource) = self.resource(&name) else {
                    return self.impossible(name, pass, "verify");
                };
                let verify = async move { services::verify(&resource).await };
                self.beside(name, pass, Done::Verified, verify);
            }
            Effect::Reload {
                name,
                pass,
                running,
            } => {
                let Some(resource) = self.resource(&name) else {
                    return self.impossible(name, pass, "reload");
                };
                if let Some(kept) = self.kept.clone().filter(|_| !resource.is_told()) {
                    let tell = services::tell_kept(kept, resource.reload_cmd_timeout);
                    return self.beside(name, pass, Done::Reloaded, tell);
                }
                let compares = resource.reload.as_ref().is_some_and(Driver::compares);
                let running = running.filter(|_| compares);
                // A small file; who has no copy of it is told by a whole reload.
                let running = running.and_then(|hash| self.generations.content(hash).ok());
                let reload = async move { services::reload(&resource, running).await };
                self.beside(name, pass, Done::Reloaded, reload);
            }
            Effect::Compare { name, pass, text } => {
                let job = self.jobs.get(&name);
                let Some((unit, keys)) = job.map(|job| (job.unit.clone(), job.snapshot.clone()))
                else {
                    return self.impossible(name, pass, "compare");
                };
                let disk = self.disk.clone();
                self.blocking(name, pass, move || {
                    let shown = show_difference(&*disk, &unit, keys.as_ref(), &text);
                    (Done::Compared(shown), Vec::new())
                });
            }
            Effect::Discard { name } => {
                let job = self.jobs.get_mut(&name);
                for staged in job
                    .map(|job| std::mem::take(&mut job.staged))
                    .unwrap_or_default()
                {
                    if self.keep_staged {
                        tracing::info!(resource = name, path = %staged.path.display(), "staged file kept");
                    } else {
                        files::discard(&*self.disk, &staged);
                    }
                }
            }
            Effect::Start => {
                if let Some(kept) = self.kept.clone() {
                    let start = services::tell_kept(kept, Duration::MAX);
                    self.beside(String::new(), 0, |_| Done::Started, start);
                }
            }
            // A small file that nobody syncs: as fast as handing it to a thread, and in order.
            Effect::Save { book } => save(&self.state, &book, &self.unsaved),
        }
    }

    /// Hides secrets in what a step came to.
    pub(super) fn hide(&self, answer: &mut Answer, keys: Option<&Snapshot>) {
        if let Some(unit) = self.versions.newest(&answer.name) {
            hide(&mut answer.done, &mut answer.output, unit, keys);
        }
    }

    /// Logs what a step came to.
    pub(super) fn log(&self, answer: &Answer) {
        let resource = &answer.name;
        let (step, fault) = match &answer.done {
            Done::Rendered(Output {
                waits_for: Some(key),
                ..
            }) => {
                tracing::warn!(%resource, "key {key} does not exist: the file stays as it is");
                return;
            }
            Done::Rendered(Output {
                result: Err(fault), ..
            }) => ("render", fault),
            Done::RenderedOlder(_, fault) => ("render", &**fault),
            Done::Staged(Err(fault)) | Done::Compared(Err(fault)) => ("stage", fault),
            Done::Checked(Err(fault)) => ("check", fault),
            Done::Replaced(Err(fault)) => ("replace", fault),
            Done::Reloaded(Err(fault)) => ("reload", fault),
            Done::Verified(Err(fault)) => ("verify", fault),
            Done::Restored(Err(fault)) => ("restore", fault),
            Done::Rendered(output) => {
                for note in &output.notes {
                    tracing::warn!(%resource, "{note}");
                }
                return;
            }
            Done::Replaced(Ok(Replaced { notes, .. })) => {
                let dest = self
                    .resource(resource)
                    .map(|resource| resource.dest.display().to_string());
                tracing::info!(%resource, dest, "file replaced");
                for note in notes {
                    tracing::warn!(%resource, "{note}");
                }
                return;
            }
            Done::Reloaded(Ok(())) => {
                tracing::info!(%resource, "reloaded");
                return;
            }
            Done::Verified(Ok(())) => {
                tracing::info!(%resource, "verified");
                return;
            }
            Done::Restored(Ok(true)) => return,
            Done::Restored(Ok(false)) => {
                tracing::warn!(%resource, "the service did not take the new file: the last good one is back in place");
                return;
            }
            Done::Staged(Ok(_)) | Done::Checked(Ok(())) | Done::Compared(Ok(_)) | Done::Started => {
                return;
            }
        };
        let output = (!answer.output.is_empty()).then_some(answer.output.as_str());
        tracing::error!(%resource, step, hint = fault.hint.as_deref(), output, "{}", fault.message);
    }

    /// Whether older content may be put back: a service may refuse what is there, if only the one that confd keeps.
    fn goes_back(&self, resource: &Resource) -> bool {
        goes_back(resource) || self.kept.is_some()
    }

    /// The version that the pass under way uses.
    fn resource(&self, name: &str) -> Option<Arc<Resource>> {
        let unit = self.jobs.get(name).map(|job| &job.unit);
        // Going back may come before the first pass.
        let unit = unit.or_else(|| self.versions.newest(name))?;
        Some(unit.resource.clone())
    }

    fn blocking(
        &mut self,
        name: String,
        pass: u64,
        work: impl FnOnce() -> (Done, Vec<Staged>) + Send + 'static,
    ) {
        self.busy += 1;
        let tell = self.tell.clone();
        tokio::task::spawn_blocking(move || {
            // Fails only if the agent is gone.
            let _ = tell.blocking_send(answer(name, pass, work));
        });
    }

    fn here(&mut self, name: String, pass: u64, work: impl FnOnce() -> (Done, Vec<Staged>)) {
        self.busy += 1;
        self.ready.push_back(answer(name, pass, work));
    }

    /// A step that waits for others rather than for the disk.
    fn beside(
        &mut self,
        name: String,
        pass: u64,
        done: fn(Result<(), Fault>) -> Done,
        step: impl Future<Output = Outcome> + Send + 'static,
    ) {
        self.busy += 1;
        let tell = self.tell.clone();
        tokio::spawn(async move {
            let (result, output) = step.await;
            // Fails only if the agent is gone.
            let _ = tell
                .send(Answer {
                    name,
                    pass,
                    done: done(result),
                    output,
                    staged: Vec::new(),
                    took: Duration::ZERO,
                })
                .await;
        });
    }

    /// A step that lacks what the step before must have left: a mistake of ours, which must not leave the resource
    /// waiting for ever.
    fn impossible(&mut self, name: String, pass: u64, step: &'static str) {
        let fault = Fault {
            message: format!("{step} without a pass under way"),
            hint: None,
        };
        let done = match step {
            "stage" => Done::Staged(Err(fault)),
            "check" => Done::Checked(Err(fault)),
            "replace" => Done::Replaced(Err(fault)),
            "reload" => Done::Reloaded(Err(fault)),
            "verify" => Done::Verified(Err(fault)),
            "restore" => Done::Restored(Err(fault)),
            "compare" => Done::Compared(Err(fault)),
            _ => Done::Rendered(Output {
                result: Err(fault),
                reads: Default::default(),
                notes: Vec::new(),
                waits_for: None,
            }),
        };
        self.blocking(name, pass, || (done, Vec::new()));
    }
}

fn answer(name: String, pass: u64, work: impl FnOnce() -> (Done, Vec<Staged>)) -> Answer {
    let started = Instant::now();
    let (done, staged) = work();
    Answer {
        name,
        pass,
        done,
        output: String::new(),
        staged,
        took: started.elapsed(),
    }
}

fn save(state: &StateFile, book: &Book, unsaved: &Mutex<Option<String>>) {
    let problem = state.save(book).err().map(|error| {
        format!(
            "the state of applied files cannot be saved: {}; after a crash a reload may be missed",
            chain(&error)
        )
    });
    let mut last = unsaved.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(problem) = problem.as_ref().filter(|_| *last != problem) {
        tracing::warn!("{problem}");
    }
    *last = problem;
}
