//! One unit of a program: a resource, a set, or one file of a `for_each`. It takes all its settings or none.
//! ```text
//!   render ─► stage ─► check ─► ready ─► replace ─► placed ─► reload ─► verify ─► ended       `steps.rs`
//!      └────────┴────────┴─ fails ─► the accepted settings, or else the file stays            `fallback.rs`
//! ```
//! A unit knows nothing of the others. It waits at `ready` and `placed` until its reconciler moves all files on together.
//! `history.rs` keeps the inputs that worked, `rejection.rs` those that the service has rejected, and `placement.rs` ends the pass.

mod ahead;
mod baseline;
mod fallback;
mod filter;
mod history;
mod placement;
mod rejection;
mod routes;
mod schedule;
mod service;
mod status;
mod steps;
mod triggers;
mod version;

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use catalog::hash::fnv_1a;
use store_client::mirror::Snapshot;

use self::ahead::Ahead;
use self::baseline::Baseline;
use self::fallback::{Followed, Retry, Setback};
use self::filter::Held;
pub(super) use self::filter::Holder;
use self::history::History;
pub use self::history::{Accepted, FileInputs};
pub(crate) use self::placement::Pace;
use self::placement::Placed;
pub(super) use self::rejection::Change;
pub(crate) use self::rejection::Undone;
use self::routes::Occasion;
use self::schedule::Schedule;
use self::service::ExecLink;
pub(super) use self::status::Outcome;
use confd_templates::render::hash::ContentHash;
use confd_templates::render::reads::ReadSet;

use self::status::Status;
use self::version::Versions;
use super::report::Step;
use super::{Context, Done, Fault, FaultKind, LoadedResource, Options};
use crate::culprits::{Culprits, Search};
use crate::plan::{Generation, Manifest};
use crate::resource::Resource;

#[derive(Debug)]
pub(super) struct Unit {
    name: String,
    options: Options,
    versions: Versions,
    pub(crate) schedule: Schedule,
    /// The last render of the current template and settings.
    current: Rendered,
    /// The last render of the accepted ones, while the file needs it.
    followed: Option<Followed>,
    /// Why the file lacks the current inputs.
    setback: Option<Setback>,
    /// While the unit is behind: its last good keys, whose instances the program's other files may publish.
    pub(crate) models: Option<Snapshot>,
    held: Held,
    history: History,
    /// `None` until this process has put a file in place, or found it there.
    file: Option<Placed>,
    part: Part,
    ahead: Option<Ahead>,
    baseline: Option<Baseline>,
    pub(crate) culprits: Culprits,
    pub exec: ExecLink,
    pub status: Status,
}

#[derive(Debug, Default)]
struct Rendered {
    /// With all instances, also those that another file holds back.
    keys: Snapshot,
    /// `None` before the first render.
    reads: Option<ReadSet>,
    /// `None` if the render has failed.
    content: Option<ContentHash>,
}

/// What all units of a pass get from their reconciler.
#[derive(Debug, Clone, Default)]
pub(crate) struct Round {
    pub number: u64,
    pub started: Duration,
    pub keys: Snapshot,
    pub(crate) holders: Vec<Holder>,
    /// The resources with a file whose settings the service has rejected.
    pub rejected: BTreeSet<Arc<str>>,
    /// The program has no other unit.
    pub(crate) is_alone: bool,
}

/// Why a unit takes part in a pass.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// Its inputs have changed.
    Change,
    /// It repeats what has failed, except inputs that the service has rejected.
    Retry,
    /// It tries such inputs again.
    Offer,
    /// Another file's state concerns it, or the reload that is due for it runs anyway.
    #[default]
    Companion,
}

/// What a unit puts in place, in the order of preference.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Candidate {
    /// The current template and settings.
    #[default]
    Current,
    /// The accepted template and settings, with the instances that they admit (`followed.rs`).
    Followed,
    /// A copy of the accepted file. Its addresses die, so confd keeps trying to leave it.
    Copy(Generation),
    /// No file, if the service has never accepted one.
    NoFile,
}

impl Candidate {
    fn is_rendered(self) -> bool {
        matches!(self, Self::Current | Self::Followed)
    }
}

/// The unit's part in the running pass.
#[derive(Debug, Default)]
struct Part {
    round: Arc<Round>,
    role: Role,
    progress: Progress,
    candidate: Candidate,
    /// The newest version when the pass decided to render the current inputs. A later one may need other keys.
    version: Option<ContentHash>,
    /// The keys of the last render.
    keys: Snapshot,
    /// The service cannot be expected to evaluate a file.
    is_away: bool,
    /// The service had rejected some of the current inputs before this pass.
    was_suspect: bool,
    /// The file in place must go, even if no render can replace it.
    is_unwanted: bool,
    /// The pass gives way to a rollback, and replaces nothing.
    is_cancelled: bool,
    has_failed: bool,
    /// A search for routes has ended, and no render has applied its result yet.
    has_searched: bool,
    /// The content that the service ran on before the replacement.
    running: Option<ContentHash>,
    undone: Option<Undone>,
}

/// A hash identifies the candidate's content.
#[derive(Debug, Default)]
enum Progress {
    #[default]
    Idle,
    Rendering {
        /// Changes since these keys are matched against the render's reads when it ends.
        keys: Snapshot,
        /// A newer version of the resource, which this render tries first.
        edit: Option<LoadedResource>,
        /// `None` while it waits in the queue.
        since: Option<Duration>,
    },
    Sending(ContentHash, Arc<[u8]>),
    /// With `--noop`, this only compares, and is the last step.
    Staging(ContentHash),
    Checking(ContentHash),
    Searching(Box<Search>, Occasion),
    Ready(ContentHash),
    Replacing {
        content: ContentHash,
        /// Content that confd put in place before, and that the service has not accepted.
        unaccepted: Option<ContentHash>,
    },
    Placed,
    Reloaded,
    Verifying,
    Ended(Ending),
}

/// How an attempt has ended for one unit.
#[derive(Debug)]
enum Ending {
    /// The file is in place, and the service, if any, runs on it.
    Accepted,
    /// The file is in place for an `--exec` service that has yet to start.
    Pending,
    /// The service has rejected the file or has not heard of it, or a copy cannot be put back.
    Failed(Failure),
    /// The service has rejected routes, which the next render leaves out.
    Searched,
    /// The file stays as it is, and needs no reload.
    Unchanged,
    /// Like `Unchanged`, but the next pass applies the current inputs.
    Postponed,
}

#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub step: Step,
    pub fault: Fault,
}

impl Failure {
    pub(crate) fn is_exit(&self) -> bool {
        self.fault.kind == FaultKind::Exit
    }
}

impl Unit {
    /// The first pass is due at once.
    pub(super) fn new(
        now: Duration,
        name: String,
        loaded: LoadedResource,
        options: &Options,
        manifest: &Manifest,
    ) -> Self {
        // Each resource has a different splay.
        let seed = options.seed ^ fnv_1a(name.bytes());
        let dest = &loaded.resource.dest;
        Self {
            options: options.clone(),
            schedule: Schedule::new(now, &loaded.resource, seed),
            status: Status::new(manifest.failures(dest)),
            versions: Versions::new(&name, loaded),
            name,
            current: Rendered::default(),
            followed: None,
            setback: None,
            models: None,
            held: Held::default(),
            history: History::default(),
            file: None,
            part: Part::default(),
            ahead: None,
            baseline: None,
            culprits: Culprits::default(),
            exec: ExecLink::default(),
        }
    }

    /// Takes part in the pass, and follows its newest holders.
    pub(super) fn join(&mut self, round: &Arc<Round>, is_away: bool) {
        self.part.round = round.clone();
        if !self.is_busy() {
            (self.part.progress, self.part.is_away) = (Progress::Ended(Ending::Unchanged), is_away);
        }
    }

    /// Chooses the inputs, and starts the first step.
    pub(super) fn begin(&mut self, role: Role, context: &mut Context<'_>) {
        self.status.trigger = if self.exec.read_at_start {
            "the service was started".to_owned()
        } else {
            self.schedule.trigger()
        };
        self.status.counts.passes += 1;
        self.schedule.pass_started(context.now);
        self.return_to_baseline(context);
        // An edit that has failed before confd had any keys.
        if self.models.is_none() && self.versions.error().is_some() {
            self.fall_behind(context.keys);
        }
        let is_first = self.current.reads.is_none();
        let is_offered = self.is_proposing() || (is_first && self.is_unproven(context.manifest));
        self.part.role = if is_offered { Role::Offer } else { role };
        self.part.progress = if self.part.role == Role::Change && self.is_known_to_fail() {
            self.current.keys = self.part.round.keys.clone();
            self.retry_current(Retry::Later);
            self.fall_back(context)
        } else {
            self.render_current(context)
        };
    }

    /// Goes on with the result of the unit's own step. A reload is the reconciler's step.
    pub(crate) fn on_step_done(&mut self, done: Done, context: &mut Context<'_>) {
        use Progress::{Checking, Rendering, Replacing, Searching, Sending, Staging, Verifying};
        self.part.progress = match (mem::take(&mut self.part.progress), done) {
            (Rendering { keys, .. }, Done::Superseded) => {
                self.note_changes_since(&keys, context);
                self.on_superseded(context)
            }
            (Rendering { keys, edit, .. }, Done::Rendered(output)) => {
                self.activate(edit, context);
                self.on_rendered(output, &keys, context)
            }
            (Rendering { keys, edit, .. }, Done::RenderedOlder(output, fault)) => {
                self.on_edit_failed(edit.as_ref(), *fault);
                self.on_rendered(output, &keys, context)
            }
            (Sending(content, text), Done::Sent(sent)) => {
                self.on_sent(content, text, sent, context)
            }
            (Staging(content), Done::Compared(Ok(differs))) => {
                self.status.would_change = differs;
                self.found_in_place(content, false)
            }
            (Staging(content), Done::Staged(Ok(is_same))) => {
                self.on_staged(content, is_same, context)
            }
            (Staging(_), Done::Staged(Err(fault)) | Done::Compared(Err(fault))) => {
                self.fail(Step::Stage, fault, context)
            }
            (Checking(content), Done::Checked(Ok(()))) => self.ready(content),
            (Checking(_), Done::Checked(Err(fault))) => self.on_check_failed(fault, context),
            (Checking(_), Done::Superseded) if self.repeats_failure() => {
                self.discard(context);
                self.on_superseded(context)
            }
            (Checking(_), Done::Superseded) => self.postpone(context),
            (Searching(search, occasion), Done::Probed(result)) => {
                self.on_probed(search, occasion, result, context)
            }
            (
                Replacing {
                    content,
                    unaccepted,
                },
                Done::Replaced(Ok(replaced)),
            ) => self.on_replaced(content, replaced, unaccepted, context),
            (Replacing { .. }, Done::Replaced(Err(fault))) => {
                self.fail(Step::Replace, fault, context)
            }
            (Replacing { content, .. }, Done::Restored(Ok(is_same))) => {
                self.on_restored(content, is_same, context)
            }
            (Replacing { content, .. }, Done::Withdrawn(Ok(()))) => {
                self.on_restored(content, false, context)
            }
            (Replacing { .. }, Done::Restored(Err(fault)) | Done::Withdrawn(Err(fault))) => {
                failed(Step::Restore, fault)
            }
            (Verifying, Done::Verified(result)) => self.on_verified(result),
            (Verifying, Done::Superseded) => Progress::Ended(Ending::Unchanged),
            // The result of a step that is not in progress.
            (progress, _) => progress,
        };
    }

    /// The name and the pass number for an effect.
    fn id(&self) -> (String, u64) {
        (self.name.clone(), self.part.round.number)
    }

    /// The active version of the resource.
    pub(super) fn resource(&self) -> &Resource {
        &self.versions.active.resource
    }

    /// Whether it takes part in a pass.
    pub(super) fn is_busy(&self) -> bool {
        !matches!(self.part.progress, Progress::Idle)
    }

    /// Whether the result of a step is outstanding.
    pub(crate) fn is_waiting(&self) -> bool {
        use Progress::{Ended, Idle, Placed, Ready, Reloaded};
        !matches!(
            self.part.progress,
            Idle | Ready(_) | Placed | Reloaded | Ended(_)
        )
    }

    /// The outcome of the last pass, unless another pass is running or must follow immediately.
    pub(super) fn outcome(&self) -> Option<Outcome> {
        self.status
            .outcome
            .filter(|_| !self.is_busy() && !self.schedule.is_urgent())
    }

    /// Whether its last pass has failed, or the running one has.
    pub(super) fn has_failed(&self) -> bool {
        self.outcome() == Some(Outcome::Failed)
            || (self.part.has_failed && self.part.undone.is_none())
    }

    /// When a change needs a pass.
    pub(super) fn due(&self) -> Option<Duration> {
        let is_finished = self.options.once && self.outcome().is_some();
        self.schedule.due().filter(|_| !is_finished)
    }
}

fn failed(step: Step, fault: Fault) -> Progress {
    Progress::Ended(Ending::Failed(Failure { step, fault }))
}
