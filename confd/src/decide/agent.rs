//! Pure: When to do what: the confd agent as a value.
//!
//! Each destination goes its own way through one pass after another; whatever fails is tried again until it holds:
//! ```text
//!   idle ─ change ─► quiet ─► rendering ─► staging ─► checking ─► replacing ─► reloading ─► verifying ─► idle
//!                                │            │           │            │           │           │
//!                                └────────────┴───────────┴── fault ───┘           └── fault ──┴─► restoring ─► reloading
//!                                                              ▼                                                 ▼
//!                                                   idle, retry with backoff                     idle, until something changes
//! ```
//! The old file stays in force until a checked new one replaces it. A pass is level-triggered: it renders from the newest
//! snapshot, compares with what is there, and does what is missing, whatever happened before. Content that the service
//! did not take is taken back, if there is content it was proven to run on, and is not tried again until keys or
//! template give other content. If the service does not take the old content either, the content is not to blame: then
//! the new one is retried until it holds.
//!
//! Resources that tell one service in the same way tell it once for all their files of a pass, see `groups.rs`.
//!
//! Knows no files, processes, templates or clock: `run.rs` performs the effects. Time is counted from any fixed instant.

mod durations;
mod exec;
mod groups;
mod reconciler;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use store_client::mirror::{Change, Entry, Event, Snapshot};

pub use self::durations::Durations;
use self::exec::Exec;
use self::groups::{Groups, Reload};
use self::reconciler::{Next, Outcome, Peers, Reconciler};
pub use self::report::{Phase, Report, Routing, Step};
use crate::decide::plan::{Book, Generation};
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;

/// Passes under way at once. 8: a first start with hundreds of resources must not fork hundreds of checks.
const PASSES_MAX: usize = 8;

/// How the agent works.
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
    /// Every destination is compared with its render this often even if nothing changed; zero turns that off. Heals
    /// what nobody reported: a file edited by hand, a user that was missing.
    pub resync: Duration,
    /// Spreads retries.
    pub seed: u64,
}

/// A resource with its compiled template, as the shell has loaded it.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The resource.
    pub resource: Arc<Resource>,
    /// Hash of the resource file and all template files behind it; a new version is rendered at once.
    pub version: ContentHash,
}

/// Something that failed, in words for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// What is wrong, one line.
    pub message: String,
    /// What to do about it.
    pub hint: Option<String>,
}

/// The result of one render.
#[derive(Debug, Clone)]
pub struct Output {
    /// The text, or why there is none.
    pub result: Result<Arc<[u8]>, Fault>,
    /// What was read.
    pub reads: ReadSet,
    /// What was left out, one line each.
    pub notes: Vec<String>,
    /// The key without which there is no text, where the resource then keeps the file it has.
    pub waits_for: Option<String>,
}

/// A step of a pass that the shell has performed.
#[derive(Debug, Clone)]
pub enum Done {
    /// Answer to [`Effect::Render`].
    Rendered(Output),
    /// The same where the newest version of the resource does not render, for this reason, and the one in force does.
    RenderedOlder(Output, Box<Fault>),
    /// Answer to [`Effect::Stage`]: whether the file on disk already is the staged one in content, mode and owner
    /// (nothing is left staged then).
    Staged(Result<bool, Fault>),
    /// Answer to [`Effect::Check`].
    Checked(Result<(), Fault>),
    /// Answer to [`Effect::Replace`].
    Replaced(Result<Replaced, Fault>),
    /// Answer to [`Effect::Reload`].
    Reloaded(Result<(), Fault>),
    /// Answer to [`Effect::Verify`].
    Verified(Result<(), Fault>),
    /// Answer to [`Effect::Restore`]: whether the content stood there already.
    Restored(Result<bool, Fault>),
    /// Answer to [`Effect::Compare`]: whether the file would change.
    Compared(Result<bool, Fault>),
    /// Answer to [`Effect::Start`], which belongs to no resource and no pass.
    Started,
}

/// A file was put in place.
#[derive(Debug, Clone, Default)]
pub struct Replaced {
    /// What was not done as wished, one line each.
    pub notes: Vec<String>,
    /// What stood there before, if the shell has kept it to go back to.
    pub found: Option<ContentHash>,
}

/// What happened.
#[derive(Debug, Clone)]
pub enum Input {
    /// The store's keys moved.
    Store(Event),
    /// The resources were (re)loaded: all of them, by name. A faulty one that was good before stays as it was.
    Resources(BTreeMap<String, Result<Loaded, Fault>>),
    /// A step ended.
    Done {
        /// Name of the resource.
        name: String,
        /// The pass it was ordered by; steps of older passes are ignored.
        pass: u64,
        /// What came out.
        done: Done,
    },
    /// The deadline of [`Machine::next_deadline`] has come.
    Tick,
}

/// What the shell must do. Each but `Keep`, `Save` and `Discard` is answered by [`Input::Done`] with the same name and pass.
/// A resource without a service of its own has the one that confd keeps told by [`Effect::Reload`].
#[derive(Debug, Clone)]
pub enum Effect {
    /// Render the resource's template from this snapshot: the newest version, or the one in force if only that renders.
    Render {
        /// Name of the resource.
        name: String,
        /// Pass to answer with.
        pass: u64,
        /// The keys.
        snapshot: Snapshot,
    },
    /// Compare the text with the file, and unless equal put it, durable, beside the destination.
    Stage {
        /// Name of the resource.
        name: String,
        /// Pass to answer with.
        pass: u64,
        /// The text.
        text: Arc<[u8]>,
    },
    /// Run `check_cmd` on the staged file.
    Check {
        /// Name of the resource.
        name: String,
        /// Pass to answer with.
        pass: u64,
    },
    /// Save the book if there is one here, and only then put the staged file in place.
    Replace {
        /// Name of the resource.
        name: String,
        /// Pass to answer with.
        pass: u64,
        /// The book to save first; `None` if there is no reload that a crash could leave undone.
        book: Option<Arc<Book>>,
        /// Nothing is known yet that the service runs on: what stands there is what can be gone back to.
        first: bool,
    },
    /// Make the service read its file.
    Reload {
        /// Name of the resource.
        name: String,
        /// Pass to answer with.
        pass: u64,
        /// Content the service is proven to run on until now.
        running: Option<ContentHash>,
    },
    /// Run `verify_cmd`: whether the service really runs on the new file.
    Verify {
        /// Name of the resource.
        name: String,
        /// Pass to answer with.
        pass: u64,
    },
    /// Put kept content back in place.
    Restore {
        /// Name of the resource.
        name: String,
        /// Pass to answer with.
        pass: u64,
        /// Which content.
        content: ContentHash,
        /// The book to save first, if that content does not stand there already: from then on nothing is proven.
        book: Option<Arc<Book>>,
    },
    /// Keep a copy of what is in place, to go back to.
    Keep {
        /// Name of the resource.
        name: String,
        /// What is in place. A copy that turns out to be something else is not gone back to.
        content: ContentHash,
        /// All content that may be gone back to; other copies may go.
        kept: Arc<BTreeSet<ContentHash>>,
    },
    /// Compare the text with the file and show the difference; change nothing.
    Compare {
        /// Name of the resource.
        name: String,
        /// Pass to answer with.
        pass: u64,
        /// The text.
        text: Arc<[u8]>,
    },
    /// Remove the staged file.
    Discard {
        /// Name of the resource.
        name: String,
    },
    /// Save the book.
    Save {
        /// The book.
        book: Arc<Book>,
    },
    /// Start the service that confd keeps.
    Start,
}

/// See the module text.
#[derive(Debug)]
pub struct Machine {
    options: Options,
    reconcilers: BTreeMap<String, Reconciler>,
    /// Resources that never were good.
    broken: BTreeMap<String, Fault>,
    /// True once the resources were loaded.
    loaded: bool,
    snapshot: Option<Snapshot>,
    /// The snapshot lacks keys that were not asked for before: a resource that was never rendered waits for them.
    is_partial: bool,
    book: Book,
    /// Numbers passes; unique over all reconcilers, so that a step of a removed resource cannot be taken for another's.
    passes: u64,
    groups: Groups,
    exec: Exec,
    /// When passes were started last. What was due by then and did not start waits for another to end.
    looked: Duration,
}

impl Machine {
    /// A machine that knows the book of its last life and nothing else.
    pub fn new(options: Options, book: Book) -> Self {
        Self {
            options,
            reconcilers: BTreeMap::new(),
            broken: BTreeMap::new(),
            loaded: false,
            snapshot: None,
            is_partial: false,
            book,
            passes: 0,
            groups: Groups::default(),
            exec: Exec::default(),
            looked: Duration::ZERO,
        }
    }

    /// Takes one input.
    pub fn step(&mut self, now: Duration, input: Input, effects: &mut Vec<Effect>) {
        let known = effects.len();
        match input {
            Input::Store(Event::Listed {
                snapshot,
                mut changes,
                ..
            }) => {
                // A source that was opened anew does not know what is gone since.
                changes.extend(self.gone(&snapshot));
                self.store(now, snapshot, &changes);
            }
            Input::Store(Event::Advanced { snapshot, changes }) => {
                self.store(now, snapshot, &changes);
            }
            Input::Resources(resources) => self.resources(now, resources),
            Input::Done {
                done: Done::Started,
                ..
            } => self.service_started(now),
            Input::Done { name, pass, done } => self.done(now, &name, pass, &done, effects),
            Input::Tick => {}
        }
        self.start_passes(now, effects);
        self.tell_groups(now, effects);
        for effect in &effects[known..] {
            if let Effect::Reload { name, .. } = effect {
                self.telling(now, name);
            }
        }
    }

    /// Goes back to older content because a person says so: to the generation of this number, or the one before. What is
    /// in place now is not applied again until keys, template or resource give other content.
    ///
    /// # Errors
    /// Why that cannot be.
    pub fn go_back(
        &mut self,
        name: &str,
        to: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<Generation, String> {
        let reconciler = self
            .reconcilers
            .get_mut(name)
            .ok_or_else(|| format!("there is no resource {name:?}"))?;
        let pass = self.passes + 1;
        let (good, restore) = reconciler.go_back(pass, to, &self.book)?;
        self.passes = pass;
        effects.push(restore);
        Ok(good)
    }

    /// Other keys were asked for than before: the next event of the store is the first that knows them.
    pub fn expect_listing(&mut self) {
        self.is_partial = true;
    }

    /// When [`Input::Tick`] is due, if at all.
    pub fn next_deadline(&self) -> Option<Duration> {
        self.snapshot.as_ref()?;
        if self.gave_up() {
            return None;
        }
        let due = self.reconcilers.values().filter_map(Reconciler::due);
        due.filter(|due| *due > self.looked)
            .chain(self.groups.due(self.looked, |group| self.gate(group)))
            .min()
    }

    /// Whether changes have come that wait for others to come.
    pub fn gathers(&self) -> bool {
        self.reconcilers
            .values()
            .any(|reconciler| reconciler.schedule.is_debouncing())
    }

    /// What is known of all destinations; saved once more at the end.
    pub fn book(&self) -> &Book {
        &self.book
    }

    /// The newest snapshot.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_ref()
    }

    /// The revision of the newest snapshot; `None` before the first.
    pub fn revision(&self) -> Option<i64> {
        self.snapshot.as_ref().map(Snapshot::revision)
    }

    /// How each resource is doing, by name.
    pub fn reports(&self) -> BTreeMap<String, Report> {
        let newest = self.revision();
        let reconcilers = self
            .reconcilers
            .iter()
            .map(|(name, reconciler)| (name.clone(), reconciler.report(newest, &self.book)));
        let broken = self
            .broken
            .iter()
            .map(|(name, fault)| (name.clone(), Report::broken(fault.clone())));
        reconcilers.chain(broken).collect()
    }

    /// In `once` mode: whether all went well, as soon as every resource has had its pass.
    pub fn finished(&self) -> Option<bool> {
        if !self.options.once
            || !self.loaded
            || (self.snapshot.is_none() && !self.reconcilers.is_empty())
        {
            return None;
        }
        if self.gave_up() && !self.reconcilers.values().any(Reconciler::is_busy) {
            return Some(false);
        }
        let outcomes: Option<Vec<Outcome>> =
            self.reconcilers.values().map(Reconciler::outcome).collect();
        Some(!outcomes?.contains(&Outcome::Failed) && self.broken.is_empty())
    }

    /// Keys that there were and that are not in this listing.
    fn gone(&self, listing: &Snapshot) -> Vec<Change> {
        let before = self.snapshot.iter().flat_map(Snapshot::iter);
        let gone = before.filter(|(key, _)| listing.get(key).is_none());
        let change = |(key, entry): (&Bytes, &Entry)| Change {
            key: key.clone(),
            before: Some(entry.clone()),
            after: None,
        };
        gone.map(change).collect()
    }

    fn store(&mut self, now: Duration, snapshot: Snapshot, changes: &[Change]) {
        for reconciler in self.reconcilers.values_mut() {
            reconciler.changed(now, changes);
            reconciler.check_keys(Some(&snapshot));
        }
        self.snapshot = Some(snapshot);
        self.is_partial = false;
    }

    fn resources(&mut self, now: Duration, resources: BTreeMap<String, Result<Loaded, Fault>>) {
        self.loaded = true;
        for (name, reconciler) in &mut self.reconcilers {
            if !resources.contains_key(name) {
                reconciler.mark_removed();
            }
        }
        self.drop_removed();
        self.broken.clear();
        for (name, result) in resources {
            match (result, self.reconcilers.get_mut(&name)) {
                (Ok(loaded), Some(reconciler)) => reconciler.loaded(now, loaded),
                (Ok(loaded), None) => {
                    let dest = &loaded.resource.dest;
                    self.book.forgive_others(dest, loaded.version);
                    let trials = self.book.trials(dest);
                    let mut reconciler =
                        Reconciler::new(now, name.clone(), loaded, &self.options, trials);
                    reconciler.exec.state = self.exec.state_for(&name);
                    self.reconcilers.insert(name, reconciler);
                }
                (Err(fault), Some(reconciler)) => reconciler.load_failed(fault),
                (Err(fault), None) => {
                    self.broken.insert(name, fault);
                }
            }
        }
        for reconciler in self.reconcilers.values_mut() {
            reconciler.check_keys(self.snapshot.as_ref());
        }
    }

    fn done(
        &mut self,
        now: Duration,
        name: &str,
        pass: u64,
        done: &Done,
        effects: &mut Vec<Effect>,
    ) {
        let mut ended = vec![(name.to_owned(), pass)];
        if let Done::Reloaded(_) = done {
            ended.extend(self.groups.told(name));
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
                        .note(now.saturating_sub(started));
                }
            }
        }
        // Look at the whole group before any member advances.
        let at_least = match ended.len() {
            1 => Peers::Uninvolved,
            _ => Peers::Involved,
        };
        let peers = ended.iter().map(|(name, _)| match done {
            Done::Reloaded(Err(_)) | Done::Verified(Err(_)) => self
                .others(name)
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
        let reconciler = self.reconcilers.get_mut(&name);
        let Some(reconciler) = reconciler.filter(|reconciler| reconciler.pass() == pass) else {
            return;
        };
        let next = reconciler.done(now, done, peers, &mut self.book);
        let must_save = reconciler.record_failures(&mut self.book)
            || matches!(next, Next::KeepAndSave(_) | Next::Save);
        match (next, reconciler.group()) {
            (Next::Nothing | Next::Save, _) => {}
            (Next::Perform(effect @ Effect::Reload { .. }), Some(group)) => {
                let reload = Reload {
                    name,
                    pass,
                    effect,
                    is_urgent: reconciler.is_reloading_restored(),
                };
                self.groups.wait(now, group.to_owned(), reload);
            }
            (Next::Perform(effect), _) => effects.push(effect),
            (Next::KeepAndSave(content), _) => effects.push(Effect::Keep {
                name,
                content,
                kept: Arc::new(self.book.kept().collect()),
            }),
        }
        if must_save {
            let book = Arc::new(self.book.clone());
            effects.push(Effect::Save { book });
        }
    }

    /// Others of its group.
    fn others<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Reconciler> {
        let group = self.reconcilers.get(name).and_then(Reconciler::group);
        let all = self.reconcilers.iter();
        all.filter(move |(other, reconciler)| {
            group.is_some() && *other != name && reconciler.group() == group
        })
        .map(|(_, reconciler)| reconciler)
    }

    fn drop_removed(&mut self) {
        self.reconcilers
            .retain(|_, reconciler| !reconciler.can_be_dropped());
    }

    /// A failure ends it all.
    fn gave_up(&self) -> bool {
        let failed = |reconciler: &Reconciler| reconciler.outcome() == Some(Outcome::Failed);
        self.options.once
            && self.options.fail_fast
            && (!self.broken.is_empty() || self.reconcilers.values().any(failed))
    }

    /// Whether a pass would have company that it, or the other, must not have.
    fn must_wait(&self, name: &str) -> bool {
        let is_isolated = self
            .reconcilers
            .get(name)
            .is_some_and(Reconciler::is_isolated);
        self.others(name)
            .any(|other| other.is_busy() && (is_isolated || other.is_isolated()))
    }

    /// Starts what is due, longest due first, within the bound.
    fn start_passes(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let Some(snapshot) = &self.snapshot else {
            return;
        };
        self.looked = now;
        let busy = self
            .reconcilers
            .values()
            .filter(|reconciler| reconciler.is_busy())
            .count();
        let mut free = PASSES_MAX.saturating_sub(busy.saturating_sub(self.groups.idle()));
        if free == 0 || self.gave_up() {
            return;
        }
        let mut due: Vec<(Duration, String)> = self
            .reconcilers
            .iter()
            .filter(|(_, reconciler)| !self.is_partial || !reconciler.may_need_new_keys())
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
            if any_isolated && self.must_wait(&name) {
                continue;
            }
            let Some(reconciler) = self.reconcilers.get_mut(&name) else {
                continue;
            };
            free -= 1;
            self.passes += 1;
            reconciler.begin(now, self.passes, snapshot.revision());
            effects.push(Effect::Render {
                name,
                pass: self.passes,
                snapshot: snapshot.clone(),
            });
        }
    }
}

#[cfg(test)]
#[path = "agent_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "agent/groups_tests.rs"]
mod groups_tests;
