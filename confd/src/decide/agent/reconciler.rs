//! Reconciles one resource. A pass tries candidates in order, and takes each through the same steps:
//! ```text
//!   Current ──► Held ──► Followed ──► AcceptedFile ──► NoFile       `candidates.rs` chooses the next one
//!
//!   render ─► stage ─► check ─► replace ─► reload ─► verify         `steps.rs`; the last two candidates begin at replace
//! ```
//! [`Reconciler::on_step_done`] is the whole sequence. `placement.rs` records the file, and `ending.rs` plans the next pass.
//! `accepted.rs` keeps the inputs that worked, and `rejection.rs` those that failed. `ahead.rs` adds a step for haproxy.

mod accepted;
mod ahead;
mod baseline;
mod candidates;
mod ending;
mod group;
mod hold;
mod overtaking;
mod placement;
mod rejection;
mod schedule;
mod search;
mod service;
mod status;
mod steps;
mod trial;
mod triggers;
mod version;

use std::mem;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use catalog::hash::fnv_1a;
use store_client::mirror::{ChangeKind, Snapshot};

use self::accepted::History;
pub use self::accepted::{Accepted, FileInputs};

use self::ahead::Ahead;
use self::baseline::Baseline;
use self::candidates::{Candidate, Ending, Followed, Pass, Purpose};
pub(super) use self::group::{Activity, Peers};
use self::hold::Hold;
pub(super) use self::hold::{Holder, Lag};
use self::overtaking::Abandoned;
use self::rejection::KnownFailure;
use self::schedule::Schedule;
use self::search::Occasion;
use self::service::{ExecLink, Service};
pub(super) use self::status::Outcome;
use self::status::Status;
use self::trial::Trial;
use self::version::Versions;
use super::report::Step;
use super::{Done, Effect, LoadedResource, Options};
use crate::decide::culprits::{Culprits, Search};
use crate::decide::plan::{Failures, Manifest};
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;

#[derive(Debug)]
pub(super) struct Reconciler {
    name: String,
    options: Options,
    versions: Versions,
    state: State,
    /// The running or last pass.
    pass: Pass,
    /// The last render of the current template and settings.
    current: Rendered,
    /// The last render of the accepted ones, while the current ones fail.
    followed: Option<Followed>,
    history: History,
    failure: Option<KnownFailure>,
    hold: Hold,
    service: Service,
    ahead: Option<Ahead>,
    pub(super) schedule: Schedule,
    pub(super) culprits: Culprits,
    pub(super) exec: ExecLink,
    trial: Option<Trial>,
    baseline: Option<Baseline>,
    abandoned: Option<Abandoned>,
    pub(super) status: Status,
}

#[derive(Debug, Default)]
struct Rendered {
    keys: Snapshot,
    /// The newest version of the resource at that time.
    version: Option<ContentHash>,
    /// `None` before the first pass.
    reads: Option<ReadSet>,
    /// `None` if the render has failed.
    content: Option<ContentHash>,
}

#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "a box would add an allocation to each step"
)]
enum State {
    Idle,
    Trying {
        candidate: Candidate,
        step: PassStep,
        since: Duration,
    },
}

/// The step whose result the pass waits for. A hash identifies the candidate's content.
#[derive(Debug)]
enum PassStep {
    /// Before older inputs return, the program's other files drop the instances that those do not protect (`holds.rs`).
    AwaitPeers,
    Render {
        /// A newer version of the resource, which this render tries first.
        edit: Option<LoadedResource>,
        /// Changes that arrived during the render. They are matched against its reads when it ends.
        buffered: Vec<(String, ChangeKind)>,
    },
    SendServers(ContentHash, Arc<[u8]>),
    /// With `--noop`, this only compares, and is the last step.
    Stage(ContentHash),
    Check(ContentHash),
    Search(Box<Search>, Occasion),
    Replace {
        content: ContentHash,
        /// The content that the service was confirmed to run on before.
        running: Option<ContentHash>,
        /// Content that confd put in place before, and that the service has not accepted.
        unaccepted: Option<ContentHash>,
    },
    Reload(ContentHash),
    Verify,
}

/// Each step either starts another one, or ends its candidate.
type Flow = ControlFlow<Ending, PassStep>;

/// What a pass needs from the machine.
pub(super) struct Context<'a> {
    pub(super) now: Duration,
    /// The newest keys.
    pub(super) keys: &'a Snapshot,
    pub(super) holders: &'a [Holder],
    /// The part of the group's other members in the result that has just arrived.
    pub(super) peers: Peers,
    /// The service has rejected the inputs of a file of the same `for_each`.
    pub(super) is_family_rejected: bool,
    pub(super) manifest: &'a mut Manifest,
    pub(super) orders: &'a mut Orders,
}

/// What the passes of one input ask for.
#[derive(Debug, Default)]
pub(super) struct Orders {
    pub(super) effects: Vec<Effect>,
    /// The accepted contents to keep copies of, each with its resource.
    pub(super) copies: Vec<(String, ContentHash)>,
    pub(super) must_save: bool,
    /// The inputs of `for_each` files whose names have vanished during an error.
    pub(super) retired: Vec<(String, FileInputs)>,
}

impl Reconciler {
    pub(super) fn start_pass(&mut self, number: u64, context: &mut Context<'_>) {
        self.status.trigger = if self.exec.read_at_start {
            "the service was started".to_owned()
        } else {
            self.schedule.trigger(context.now)
        };
        self.status.counts.passes += 1;
        self.pass = self.pass.next(number, context.now);
        let is_known_to_fail = self.review_failure(context);
        self.schedule.pass_started(context.now);
        let flow = if is_known_to_fail {
            Break(Ending::Skipped)
        } else {
            self.begin(Candidate::Current, context)
        };
        self.proceed(Candidate::Current, flow, context);
    }

    /// Advances the pass with the result of its step.
    pub(super) fn on_step_done(&mut self, done: Done, context: &mut Context<'_>) {
        use PassStep::{Check, Reload, Render, Replace, Search, SendServers, Stage, Verify};
        let State::Trying {
            candidate,
            step,
            since,
        } = mem::replace(&mut self.state, State::Idle)
        else {
            return;
        };
        let peers = context.peers;
        let rejected = |step, fault| Break(Ending::rejected(step, fault, peers));
        let flow = match (step, done) {
            (Check(_), Done::Superseded) if self.pass.purpose != Purpose::Retry => {
                Break(Ending::Postponed)
            }
            (Render { .. } | Check(_), Done::Superseded) => Break(Ending::Inconclusive),
            (Render { edit, buffered }, Done::Rendered(output)) => {
                self.activate(edit, context);
                self.on_rendered(candidate, output, &buffered, context)
            }
            (Render { edit, buffered }, Done::RenderedOlder(output, fault)) => {
                self.on_edit_failed(context.now, edit.as_ref(), *fault, &output.reads);
                self.on_rendered(candidate, output, &buffered, context)
            }
            (SendServers(content, text), Done::Sent(sent)) => {
                self.on_sent(content, text, sent, context)
            }
            (Stage(_), Done::Compared(Ok(differs))) => {
                self.status.would_change = differs;
                Break(Ending::Accepted)
            }
            (Stage(content), Done::Staged(Ok(is_same))) => {
                self.on_staged(candidate, content, is_same, context)
            }
            (Check(content), Done::Checked(Ok(()))) => self.replace(candidate, content, context),
            (Check(_), Done::Checked(Err(fault))) => {
                self.on_check_failed(candidate, fault, context)
            }
            (Search(search, occasion), Done::Probed(result)) => {
                self.on_probed(search, occasion, result, context)
            }
            (
                Replace {
                    content,
                    running,
                    unaccepted,
                },
                Done::Replaced(Ok(replaced)),
            ) => {
                self.on_replaced(replaced, unaccepted, context.manifest);
                self.reload(candidate, content, running, context)
            }
            (Replace { content, .. }, Done::Restored(Ok(is_same))) => {
                self.on_restored(candidate, content, is_same, context)
            }
            (Replace { content, .. }, Done::Withdrawn(Ok(()))) => {
                self.on_restored(candidate, content, false, context)
            }
            (Reload(_), Done::Reloaded(result)) => self.on_reloaded(candidate, result, context),
            (Verify, Done::Verified(result)) => self.on_verified(candidate, result, context),
            (Stage(_), Done::Staged(Err(fault)) | Done::Compared(Err(fault))) => {
                rejected(Step::Stage, fault)
            }
            (Replace { .. }, Done::Replaced(Err(fault))) => rejected(Step::Replace, fault),
            (Replace { .. }, Done::Restored(Err(fault)) | Done::Withdrawn(Err(fault))) => {
                rejected(Step::Restore, fault)
            }
            // The result of a step that is not in progress.
            (step, _) => {
                self.state = State::Trying {
                    candidate,
                    step,
                    since,
                };
                return;
            }
        };
        self.proceed(candidate, flow, context);
    }

    /// Waits for the step that has begun, or goes on with the next candidate, or ends the pass.
    fn proceed(&mut self, candidate: Candidate, flow: Flow, context: &mut Context<'_>) {
        match flow {
            Continue(step) => {
                self.state = State::Trying {
                    candidate,
                    step,
                    since: context.now,
                };
            }
            Break(ending) => {
                self.record_attempt(candidate, ending, context);
                match self.next_candidate(context) {
                    Some(next) => self.try_candidate(next, context),
                    None => self.end_pass(context),
                }
            }
        }
    }

    fn try_candidate(&mut self, candidate: Candidate, context: &mut Context<'_>) {
        let flow = if self.may_be_held() && !candidate.has_current_settings() {
            Continue(PassStep::AwaitPeers)
        } else {
            self.begin(candidate, context)
        };
        self.proceed(candidate, flow, context);
    }

    /// Ends [`PassStep::AwaitPeers`].
    pub(super) fn resume(&mut self, context: &mut Context<'_>) {
        let Some((candidate, PassStep::AwaitPeers)) = self.trying() else {
            return;
        };
        self.state = State::Idle;
        let Some(candidate) = self.admitted_candidate(candidate, context) else {
            return self.end_pass(context);
        };
        let flow = self.begin(candidate, context);
        self.proceed(candidate, flow, context);
    }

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
            options: options.clone(),
            schedule: Schedule::new(now, &loaded.resource, seed, failures),
            versions: Versions::new(&name, loaded),
            name,
            state: State::Idle,
            pass: Pass::default(),
            current: Rendered::default(),
            followed: None,
            history: History::default(),
            failure: None,
            hold: Hold::default(),
            service: Service::Listening,
            ahead: None,
            culprits: Culprits::default(),
            exec: ExecLink::default(),
            trial: None,
            baseline: None,
            abandoned: None,
            status: Status::default(),
        }
    }

    pub(super) fn pass(&self) -> u64 {
        self.pass.number
    }

    /// The name and the pass number for an effect.
    fn id(&self) -> (String, u64) {
        (self.name.clone(), self.pass.number)
    }

    /// The running candidate and its step.
    fn trying(&self) -> Option<(Candidate, &PassStep)> {
        match &self.state {
            State::Idle => None,
            State::Trying {
                candidate, step, ..
            } => Some((*candidate, step)),
        }
    }

    /// The active version of the resource.
    pub(super) fn resource(&self) -> &Resource {
        &self.versions.active.resource
    }

    pub(super) fn is_busy(&self) -> bool {
        self.trying().is_some() || self.abandoned.is_some()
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
        self.schedule.due()
    }
}
