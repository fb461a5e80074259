//! The candidates of a pass, the table of their results, and the choice of the next one.

use std::collections::BTreeSet;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use store_client::mirror::Snapshot;

use super::accepted::{Accepted, FirstFile};
use super::{Context, Flow, PassStep, Peers, Reconciler};
use crate::decide::agent::{Effect, Fault, FaultKind, Step};
use crate::decide::held_back::{Registries, Waiting, merge};
use crate::decide::plan::{Generation, Manifest, Record, Suspects};
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;
use crate::render::tree::Scope;

/// In the order in which a pass tries them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Candidate {
    /// The current template and keys.
    Current,
    /// The same, without what another file of the program holds back (`hold.rs`).
    Held,
    /// The accepted template and settings, with the instances that they admit (`decide/followed.rs`).
    Followed,
    /// A copy of the accepted file. Its addresses die, so confd keeps trying to leave it.
    AcceptedFile(Generation),
    /// No file instead of this content, if the service has never accepted any.
    NoFile(ContentHash),
}

impl Candidate {
    pub(super) fn has_current_settings(self) -> bool {
        matches!(self, Self::Current | Self::Held)
    }

    pub(super) fn is_rendered(self) -> bool {
        matches!(self, Self::Current | Self::Held | Self::Followed)
    }
}

/// How a candidate has ended.
#[derive(Debug, Clone)]
pub(super) enum Ending {
    /// The file is in place, and the service, if any, runs on it.
    Accepted,
    /// The file is in place for an `--exec` service that has yet to start.
    Pending,
    /// The file is in place, and its reload stays due.
    Unheard(Fault),
    Rejected(Failure),
    /// It is known to fail, waits for a key, or equals another candidate.
    Skipped,
    /// It publishes something that another file may have to protect.
    Held,
    /// It was cancelled, or a search has changed its routes. The next pass repeats it.
    Inconclusive,
    /// Its reload waits for the quiet period, or its check has given way to more servers (`ahead.rs`).
    Postponed,
}

#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) step: Step,
    pub(super) fault: Fault,
    pub(super) peers: Peers,
}

impl Ending {
    pub(super) fn rejected(step: Step, fault: Fault, peers: Peers) -> Self {
        Self::Rejected(Failure { step, fault, peers })
    }

    /// The failure, if the file was in place for it.
    pub(super) fn service_failure(&self) -> Option<&Failure> {
        match self {
            Self::Rejected(failure) if matches!(failure.step, Step::Reload | Step::Verify) => {
                Some(failure)
            }
            _ => None,
        }
    }

    pub(super) fn was_in_place(&self) -> bool {
        self.is_placed() || self.service_failure().is_some()
    }

    /// Whether the file is in place, and nothing has rejected it.
    pub(super) fn is_placed(&self) -> bool {
        matches!(self, Self::Accepted | Self::Pending | Self::Unheard(_))
    }
}

#[derive(Debug, Clone)]
pub(super) struct Attempt {
    pub(super) candidate: Candidate,
    /// `None` if nothing was rendered.
    pub(super) content: Option<ContentHash>,
    pub(super) ending: Ending,
}

#[derive(Debug, Default)]
pub(super) struct Pass {
    pub(super) number: u64,
    pub(super) started: Duration,
    /// The keys that were rendered last.
    pub(super) keys: Snapshot,
    pub(super) attempts: Vec<Attempt>,
    /// Once the current inputs have failed: the accepted ones, and what differs from them.
    pub(super) base: Option<Accepted>,
    pub(super) suspects: Suspects,
    pub(super) purpose: Purpose,
    /// The delay of the retry, once the pass has counted as a failure.
    pub(super) delay: Option<Duration>,
    /// The service had rejected some of the current inputs before this pass.
    pub(super) was_suspect: bool,
    /// It is the planned retry of the last failure.
    pub(super) is_retry_due: bool,
    /// It runs without the rest of its group, to find out whether its file broke a shared reload.
    pub(super) is_isolated: bool,
    /// Its reload waits for the rest of the group.
    pub(super) is_queued: bool,
    /// A search has ended this or the previous pass, and no render has applied its result yet.
    pub(super) has_searched: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Purpose {
    #[default]
    Change,
    /// It repeats inputs that have failed, and gives way to a change.
    Retry,
    /// It leaves out inputs that only a running service may judge.
    AwaitService,
    /// An operator has asked to roll this content back.
    Rollback(ContentHash),
}

impl Pass {
    pub(super) fn next(&self, number: u64, started: Duration) -> Self {
        Self {
            number,
            started,
            keys: self.keys.clone(),
            is_isolated: self.is_isolated,
            has_searched: self.has_searched,
            ..Self::default()
        }
    }

    /// The first render that the service has rejected.
    pub(super) fn rejection(&self) -> Option<(&Attempt, &Failure)> {
        let mut rendered = self.attempts.iter();
        rendered.find_map(|attempt| {
            let failure = attempt.ending.service_failure();
            Some((
                attempt,
                failure.filter(|_| attempt.candidate.is_rendered())?,
            ))
        })
    }

    pub(super) fn is_postponed(&self) -> bool {
        let last = self.attempts.last();
        last.is_some_and(|attempt| matches!(attempt.ending, Ending::Postponed))
    }

    pub(super) fn follows_exit(&self) -> bool {
        self.rejection()
            .is_some_and(|(_, failure)| failure.fault.kind == FaultKind::Exit)
    }

    /// The content that an earlier candidate has left in place.
    pub(super) fn unwanted(&self) -> Option<ContentHash> {
        let mut attempts = self.attempts.iter();
        attempts
            .rfind(|attempt| attempt.ending.was_in_place())?
            .content
    }

    /// The last attempt with the current settings.
    pub(super) fn current(&self) -> Option<&Attempt> {
        let mut attempts = self.attempts.iter();
        attempts.rfind(|attempt| attempt.candidate.has_current_settings())
    }

    pub(super) fn followed(&self) -> Option<&Attempt> {
        let mut attempts = self.attempts.iter();
        attempts.rfind(|attempt| attempt.candidate == Candidate::Followed)
    }
}

/// The last render of [`Candidate::Followed`].
#[derive(Debug)]
pub(super) struct Followed {
    /// The view of the accepted version.
    pub(super) scope: Scope,
    pub(super) registries: Registries,
    /// The keys in which the render differs from the store.
    pub(super) held_back: Vec<bytes::Bytes>,
    pub(super) drained: BTreeSet<String>,
    /// Changes of these keys need a pass too.
    pub(super) reads: ReadSet,
    pub(super) content: Option<ContentHash>,
    pub(super) lists_instances: bool,
    /// The keys that the file lacks.
    pub(super) waiting: Waiting,
}

impl Reconciler {
    /// Chooses the candidate after the last attempt; `None` ends the pass.
    pub(super) fn next_candidate(&self, context: &Context<'_>) -> Option<Candidate> {
        let last = self.pass.attempts.last()?;
        let is_current = last.candidate.has_current_settings();
        let followed = || {
            let is_useful = is_current && self.should_follow(context.manifest);
            is_useful.then_some(Candidate::Followed)
        };
        let earlier_file = || self.earlier_file(context.manifest);
        match &last.ending {
            Ending::Held if is_current => Some(Candidate::Held),
            Ending::Held => Some(Candidate::Followed),
            Ending::Accepted | Ending::Pending | Ending::Postponed => None,
            // Only the service can take back its rejection. Until it does, it must not find those inputs at its start.
            Ending::Unheard(_) if is_current && self.pass.was_suspect => {
                followed().or_else(earlier_file)
            }
            Ending::Unheard(_) => None,
            Ending::Inconclusive => followed().filter(|_| !self.pass.has_searched),
            // That copy has only passed its check.
            Ending::Rejected(_) if !last.candidate.is_rendered() => {
                let is_unproven =
                    matches!(last.candidate, Candidate::AcceptedFile(good) if good.is_unheard);
                earlier_file().filter(|_| is_unproven && last.ending.service_failure().is_some())
            }
            Ending::Rejected(failure) if last.ending.service_failure().is_some() => {
                match failure.fault.kind {
                    _ if !self.may_roll_back(failure) => None,
                    // The service is down, and a copy is back sooner than a render.
                    FaultKind::Exit => earlier_file(),
                    _ => followed().or_else(earlier_file),
                }
            }
            // The disk would refuse any other file too.
            Ending::Rejected(failure) if is_current && failure.step == Step::Replace => None,
            Ending::Rejected(_) | Ending::Skipped => followed().or_else(earlier_file),
        }
    }

    /// Whether the accepted inputs give another file than the current ones, and the file or its service needs that.
    fn should_follow(&self, manifest: &Manifest) -> bool {
        let is_reload_due_without_copy = self.has_service()
            && self.running(manifest).is_none()
            && self.applied(manifest) != manifest.newest_target(&self.resource().dest)
            && self.pass.unwanted().is_none()
            && !self.exec.state.is_enabled();
        self.pass.base.is_some()
            && !self.pass.suspects.is_empty()
            && self.may_follow(manifest)
            && (is_reload_due_without_copy || self.history.has_instances())
    }

    /// `muster config` must see its own result.
    pub(super) fn may_follow(&self, manifest: &Manifest) -> bool {
        !self.history.is_proposing && !self.versions.removed && !self.withholds_instances(manifest)
    }

    /// The last two candidates, if the file in place must go, may have been edited, or has a reload due.
    fn earlier_file(&self, manifest: &Manifest) -> Option<Candidate> {
        let record = self
            .record(manifest)
            .filter(|_| self.has_service() && !self.options.noop)?;
        let unwanted = self.pass.unwanted();
        let is_out = |content| {
            let mut attempts = self.pass.attempts.iter();
            record.bad == Some(content)
                || attempts.any(|attempt| {
                    attempt.content == Some(content) && attempt.ending.was_in_place()
                })
        };
        // The service has run on the very content that it rejects now, so it is at fault itself.
        let is_proven = record
            .proven()
            .is_some_and(|proven| Some(proven.hash) == unwanted);
        if is_proven && !self.is_on_trial(self.pass.started) {
            return None;
        }
        let Some(good) = record.good.iter().rfind(|good| !is_out(good.hash)) else {
            return self.no_file(record, unwanted);
        };
        let is_due = if unwanted.is_some() {
            true
        } else if record.applied == Some(good.hash) {
            let may_be_edited = record.has_rejection() && self.history.must_compare;
            // The built-in proxy's guard may have taken ended containers out, which must stay out.
            let is_ahead = self.ahead.is_some() && !self.resource().reach.is_built_in();
            let is_reload_due = record.has_rejection() || is_ahead || !self.exec.state.is_enabled();
            may_be_edited || (record.reloaded.is_none() && is_reload_due)
        } else {
            // A newer file with known inputs is only waiting for its service.
            let is_waiting =
                record.bad != record.applied && self.history.find(record.basis).is_some();
            record.has_rejection() && !is_waiting
        };
        is_due.then_some(Candidate::AcceptedFile(*good))
    }

    fn no_file(&self, record: &Record, unwanted: Option<ContentHash>) -> Option<Candidate> {
        let is_created = self.history.first_file == FirstFile::Created;
        let resource = self.resource();
        let may_help = match self.pass.rejection() {
            _ if unwanted.is_none() => {
                record.awaits_removal() || (is_created && record.bad.is_some())
            }
            _ if !is_created || self.exec.read_at_start => false,
            Some((_, Failure { step, fault, .. })) => match fault.kind {
                FaultKind::Exit => true,
                // Any other verification may fail because the service has yet to start, and needs the file for that.
                _ if *step == Step::Verify => {
                    resource.reload.is_some() && resource.verify_hash.is_some()
                }
                kind => kind == FaultKind::Failed,
            },
            None => true,
        };
        record.applied.filter(|_| may_help).map(Candidate::NoFile)
    }

    /// A copy that publishes what another file no longer protects gives way to a render without that.
    pub(super) fn admitted_candidate(
        &self,
        candidate: Candidate,
        context: &Context<'_>,
    ) -> Option<Candidate> {
        let keys = self.keys_of_copy(candidate);
        if !keys.is_some_and(|keys| self.is_refused_by(context.holders, keys)) {
            return Some(candidate);
        }
        let may_render = self.pass.followed().is_none() && self.pass.base.is_some();
        may_render.then_some(Candidate::Followed)
    }

    /// Keys that have, or admit, all instances of a copy.
    pub(super) fn keys_of_copy(&self, candidate: Candidate) -> Option<&Snapshot> {
        let Candidate::AcceptedFile(good) = candidate else {
            return None;
        };
        let rendered = self.pass.followed().and_then(|followed| followed.content);
        if rendered == Some(good.hash) {
            return Some(&self.pass.keys);
        }
        self.inputs_of(candidate).map(|inputs| &inputs.keys)
    }

    /// The inputs of an older candidate, if they are known.
    pub(super) fn inputs_of(&self, candidate: Candidate) -> Option<&Accepted> {
        match candidate {
            Candidate::Followed => self.pass.base.as_ref(),
            Candidate::AcceptedFile(good) => self.history.find(good.basis),
            Candidate::Current | Candidate::Held | Candidate::NoFile(_) => None,
        }
    }

    /// Starts the first step of a candidate.
    pub(super) fn begin(&mut self, candidate: Candidate, context: &mut Context<'_>) -> Flow {
        match candidate {
            Candidate::Current => {
                self.note_first_keys(context.keys);
                let keys = context.keys.clone();
                self.render_current(keys, context)
            }
            Candidate::Held if self.versions.removed => Break(Ending::Skipped),
            Candidate::Held => {
                let keys = self.admitted(&self.current.keys.clone());
                self.render_current(keys, context)
            }
            Candidate::Followed => self.render_followed(context),
            Candidate::AcceptedFile(Generation { hash: content, .. })
            | Candidate::NoFile(content) => self.restore(candidate, content, context),
        }
    }

    fn render_current(&mut self, keys: Snapshot, context: &mut Context<'_>) -> Flow {
        (self.current.keys, self.current.content) = (keys.clone(), None);
        self.current.version = Some(self.versions.newest());
        // Makes `on_key_changed` buffer changes during the first render too.
        self.current.reads.get_or_insert_default();
        self.order_render(keys, None, context);
        Continue(PassStep::Render {
            edit: self.versions.pending.clone(),
            buffered: Vec::new(),
        })
    }

    fn render_followed(&mut self, context: &mut Context<'_>) -> Flow {
        let Some(base) = self.pass.base.clone() else {
            return Break(Ending::Skipped);
        };
        let scope = base.version.resource.scope();
        let admitted = self.admitted_by_failing(context.keys, context.holders);
        let merged = merge(&base.keys, &admitted, &scope);
        let last = self.followed.take();
        let (reads, waiting) = last
            .map(|last| (last.reads, last.waiting))
            .unwrap_or_default();
        self.followed = Some(Followed {
            scope,
            registries: merged.registries,
            held_back: merged.held_back,
            drained: merged.drained,
            reads,
            content: None,
            lists_instances: false,
            waiting,
        });
        self.order_render(merged.keys, Some(base.version.version), context);
        Continue(PassStep::Render {
            edit: None,
            buffered: Vec::new(),
        })
    }

    fn order_render(
        &mut self,
        snapshot: Snapshot,
        accepted: Option<ContentHash>,
        context: &mut Context<'_>,
    ) {
        let (name, pass) = self.id();
        self.pass.keys = snapshot.clone();
        context.orders.effects.push(Effect::Render {
            name,
            pass,
            snapshot,
            left_out: Arc::new(self.culprits.left_out()),
            accepted,
        });
    }

    /// Enters the result of a candidate into the table.
    pub(super) fn record_attempt(
        &mut self,
        candidate: Candidate,
        ending: Ending,
        context: &mut Context<'_>,
    ) {
        let content = match candidate {
            Candidate::Current | Candidate::Held => self.current.content,
            Candidate::Followed => self.followed.as_ref().and_then(|followed| followed.content),
            Candidate::AcceptedFile(good) => Some(good.hash),
            Candidate::NoFile(_) => None,
        };
        let may_be_staged = match &ending {
            Ending::Rejected(failure) => matches!(failure.step, Step::Check | Step::Replace),
            Ending::Held => content.is_some() && self.history.settled != content,
            Ending::Inconclusive => content.is_some() && !self.pass.has_searched,
            Ending::Postponed => true,
            _ => false,
        };
        if may_be_staged {
            let name = self.name.clone();
            context.orders.effects.push(Effect::Discard { name });
        }
        let attempt = Attempt {
            candidate,
            content,
            ending,
        };
        if candidate.has_current_settings() {
            self.find_suspects(&attempt, context);
        }
        self.pass.attempts.push(attempt);
    }

    /// Starts a manual rollback as a pass of its own.
    pub(in crate::decide::agent) fn start_rollback(
        &mut self,
        number: u64,
        to: Option<u64>,
        context: &mut Context<'_>,
    ) -> Result<Generation, String> {
        if self.is_busy() {
            return Err("a pass is in progress; try again when it has finished".to_owned());
        }
        let (bad, good) = context.manifest.plan_rollback(&self.resource().dest, to)?;
        self.pass = self.pass.next(number, context.now);
        self.pass.purpose = Purpose::Rollback(bad);
        (self.trial, self.failure, self.followed) = (None, None, None);
        self.schedule.retry_at = None;
        "a rollback was requested".clone_into(&mut self.status.trigger);
        self.status.stale = None;
        let candidate = Candidate::AcceptedFile(good);
        let flow = self.begin(candidate, context);
        self.proceed(candidate, flow, context);
        Ok(good)
    }
}
