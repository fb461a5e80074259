//! The file in place, and the end of a unit's pass: what goes into the manifest and the status, and how soon a retry is needed.

use std::mem;
use std::sync::Arc;

use confd_templates::render::hash::ContentHash;
use confd_templates::render::reads::ReadSet;
use confd_templates::render::relayed::Way;

use super::{
    Accepted, Candidate, Ending, Failure, Outcome, Part, Progress, Retry, Role, Setback, Unit,
};
use crate::agent::{Absence, Context, Effect, Fault, FaultKind, Step};
use crate::plan::{Failures, Manifest, Record};
use crate::reload::Driver;

#[derive(Debug)]
pub(super) struct Placed {
    pub(super) candidate: Candidate,
    pub(super) content: ContentHash,
    pub(super) revision: i64,
    /// The pass that has put it there.
    pub(super) pass: u64,
    /// The inputs of a render, until its attempt has ended.
    pub(super) inputs: Option<Accepted>,
    /// The service has yet to accept it.
    pub(super) is_due: bool,
    /// Why the last pass has left it due.
    pub(super) failure: Option<Failure>,
}

/// How soon a unit needs another attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    AtOnce,
    /// Its disk is full, and the file's addresses may be dead.
    Steady,
    /// After this many failures.
    Backoff(u32),
    /// The cause is often in a file that confd does not watch.
    Slow,
    /// Each attempt may end the service.
    AfterExit,
}

impl Unit {
    pub(super) fn place(&mut self, content: ContentHash, is_due: bool) -> Progress {
        self.file = Some(Placed {
            candidate: self.part.candidate,
            content,
            revision: self.part.keys.revision(),
            pass: self.part.round.number,
            inputs: self.rendered_inputs(content),
            is_due,
            failure: None,
        });
        self.part.is_unwanted = false;
        if is_due {
            self.history.settled = None;
            Progress::Placed
        } else {
            Progress::Ended(Ending::Accepted)
        }
    }

    pub(super) fn is_placed_in_pass(&self) -> bool {
        (self.file.as_ref()).is_some_and(|file| file.pass == self.part.round.number)
    }

    /// Whether the service has yet to accept the file in place.
    pub(crate) fn is_due(&self) -> bool {
        self.file.as_ref().is_some_and(|file| file.is_due)
    }

    /// Whether the file has the current template and settings.
    pub(super) fn has_current(&self) -> bool {
        let file = self.file.as_ref();
        self.setback.is_none() && file.is_some_and(|file| file.candidate == Candidate::Current)
    }

    /// Whether another unit's reload would load this file too. A verification that has failed would only delay that unit.
    pub(crate) fn awaits_reload(&self) -> bool {
        let failure = self.file.as_ref().and_then(|file| file.failure.as_ref());
        self.is_due()
            && failure.is_none_or(|failure| failure.step != Step::Verify)
            && matches!(
                self.part.progress,
                Progress::Idle | Progress::Ended(Ending::Unchanged | Ending::Postponed)
            )
    }

    pub(crate) fn share_reload(&mut self) {
        self.part.progress = Progress::Placed;
    }

    /// The failure of the last attempt, if the service has had a part in it.
    pub(crate) fn failure(&self) -> Option<&Failure> {
        match &self.part.progress {
            Progress::Ended(Ending::Failed(failure)) => Some(failure),
            _ => None,
        }
    }

    /// Ends an attempt. Returns whether the unit needs another one, without the routes that it has found.
    pub(crate) fn end_attempt(&mut self, context: &mut Context<'_>) -> bool {
        if let Some(inputs) = self.file.as_mut().and_then(|file| file.inputs.take()) {
            self.history.push(inputs);
            self.forget_earlier_inputs(context.manifest);
        }
        matches!(self.part.progress, Progress::Ended(Ending::Searched))
    }

    /// Begins the next attempt of the same pass, unless a rollback has done so.
    pub(crate) fn repeat(&mut self, context: &mut Context<'_>) {
        let is_due = self.is_due();
        match &self.part.progress {
            Progress::Ended(Ending::Searched) => {
                self.part.is_unwanted = true;
                self.part.progress = self.render_current(context);
            }
            Progress::Ended(Ending::Failed(failure)) if failure.step == Step::Restore => {}
            Progress::Ended(Ending::Accepted | Ending::Failed(_)) | Progress::Reloaded
                if is_due =>
            {
                self.part.progress = Progress::Placed;
            }
            _ => {}
        }
    }

    pub(crate) fn is_accepted(&self) -> bool {
        matches!(self.part.progress, Progress::Ended(Ending::Accepted))
    }

    /// Ends the pass. `is_excused` says that the service has failed with the old files too.
    pub(crate) fn finish(&mut self, is_excused: bool, context: &mut Context<'_>) {
        let Progress::Ended(ending) = mem::take(&mut self.part.progress) else {
            return;
        };
        let (version, is_current) = (context.manifest.version(), self.has_current());
        match &ending {
            _ if self.options.noop => {}
            Ending::Accepted => self.settle(context),
            Ending::Failed(failure) if failure.fault.is_unheard() => {
                self.keep_unheard(&failure.fault, context);
            }
            _ => {}
        }
        self.status.is_postponed = matches!(ending, Ending::Postponed);
        if let Some(file) = &mut self.file {
            match &ending {
                Ending::Accepted => (file.is_due, file.failure) = (false, None),
                Ending::Failed(failure) => file.failure = Some(failure.clone()),
                _ => {}
            }
        }
        self.part.has_failed |= matches!(&ending, Ending::Failed(failure) if !is_fine(failure));
        self.note_result(&ending);
        match ending {
            Ending::Postponed => {}
            Ending::Unchanged if is_current => {}
            ending if is_current => self.end_current(ending, is_excused, context),
            _ => self.end_behind(context),
        }
        if self.part.has_failed && !self.options.once {
            let content = self.current.content;
            let before = self.status.failures;
            let failed = if before.content == content {
                before.failed
            } else {
                0
            };
            self.status.failures = Failures {
                failed: failed.saturating_add(1),
                content,
            };
        }
        if !self.options.noop {
            let dest = &self.resource().dest;
            context.manifest.set_failures(dest, self.status.failures);
        }
        context.orders.must_save |= context.manifest.version() != version && self.needs_record();
        self.leave(context);
    }

    /// Without a service, a copy or an owner, nothing in the manifest matters after a crash.
    fn needs_record(&self) -> bool {
        self.has_service() || self.resource().expanded_from.is_some() || self.part.has_failed
    }

    fn leave(&mut self, context: &mut Context<'_>) {
        let warnings = self.take_news().into_iter().map(|text| Effect::Warn {
            name: self.name.clone(),
            text,
        });
        context.orders.effects.extend(warnings);
        if self.part.round.holders.is_empty() {
            self.held.first_keys = None;
        }
        if self.resource().reach != Way::Direct {
            context.orders.relayed.push(self.name.clone());
        }
        context.orders.has_new_inputs |= self.may_be_held();
        self.part = Part::default();
        self.follow_keys(context.keys);
    }

    /// The file has the current template and settings.
    fn end_current(&mut self, ending: Ending, is_excused: bool, context: &Context<'_>) {
        let now = context.now;
        self.models.take_if(|_| self.versions.error().is_none());
        self.exec.has_file = true;
        let number = self.part.version.map(|_| self.part.round.number);
        self.status.ended_pass = number.unwrap_or(self.status.ended_pass);
        match ending {
            Ending::Failed(mut failure) if !is_fine(&failure) => {
                if is_excused && context.manifest.has_rollback_target(&self.resource().dest) {
                    failure.fault.message += ", also with the old content";
                }
                self.status.mark_stale(now, failure.step, failure.fault);
                return self.status.count_failure();
            }
            // Such a resource is ready only after its verification.
            Ending::Failed(_) if self.resource().is_verified() => {
                self.status.outcome = Some(Outcome::Succeeded);
            }
            Ending::Pending => {}
            _ => {
                let revision = self.file.as_ref().map_or(0, |file| file.revision);
                self.status.count_success(now, revision);
            }
        }
        (self.status.stale, self.status.failures) = (None, Failures::default());
        self.culprits.accepted();
    }

    /// The file lacks the current inputs.
    fn end_behind(&mut self, context: &Context<'_>) {
        let has_rejection = (self.record(context.manifest)).is_some_and(Record::has_rejection);
        self.exec.has_file |= self.file.is_some();
        match self.setback {
            // It only waits for its quiet period, and an attempt without a failure says nothing about a service at fault.
            None => return,
            Some(_) if self.part.undone.is_some_and(|undone| undone.is_acquitted) => {
                return self.status.counts.failed += 1;
            }
            Some(Setback::Failed(_, Retry::AtOnce)) => return,
            Some(Setback::Failed(..)) if self.status.is_kept => {
                let revision = self.current.keys.revision();
                self.status.count_success(context.now, revision);
                self.status.stale = None;
            }
            Some(Setback::Failed(..)) => self.status.count_failure(),
            Some(_) => {
                self.exec.has_rolled_back |= has_rejection;
                self.exec.has_file |= has_rejection;
                self.note_earlier_rollback(context);
                self.status.count_failure();
            }
        }
        if self.part.role != Role::Companion || self.part.undone.is_some() {
            self.status.ended_pass = self.part.round.number;
        }
    }

    /// Shows that the pass has left out content which was rolled back, unless the status has that rollback.
    fn note_earlier_rollback(&mut self, context: &Context<'_>) {
        let step = self.status.stale.as_ref().map(|(step, ..)| *step);
        if !matches!(step, Some(Step::Reload | Step::Verify | Step::Restore)) {
            // Only the previous process knew whether that content has ended the service.
            let kind = if self.exec.state.is_enabled() {
                FaultKind::Exit
            } else {
                FaultKind::Failed
            };
            let fault = Fault::new(
                "this content was rolled back earlier; the service runs on an older generation",
            )
            .with_hint("change the keys, the template or the resource to apply new content");
            self.status
                .mark_stale(context.now, Step::Reload, fault.with_kind(kind));
        }
    }

    /// The file is on disk, and the service, if any, runs on it.
    fn settle(&mut self, context: &mut Context<'_>) {
        let Some(Placed {
            candidate, content, ..
        }) = self.file
        else {
            return;
        };
        let (manifest, dest) = (&mut *context.manifest, self.resource().dest.clone());
        self.history.is_compared = true;
        self.exec.read_at_start = false;
        match candidate {
            Candidate::NoFile => return,
            Candidate::Copy(_) => return manifest.mark_reloaded(&dest),
            Candidate::Current | Candidate::Followed => {}
        }
        (self.history.is_created, self.history.settled) = (false, Some(content));
        if self.resource().deleted {
            self.history.clear();
        }
        if self.resource().is_removed() {
            return manifest.remove(&dest);
        }
        if self.confirm(manifest) && self.has_service() {
            context.orders.copies.push((self.name.clone(), content));
        }
        if self.options.once && self.part.is_away {
            // The next run sends the reload.
            manifest.mark_unconfirmed(&dest);
        }
        if !self.has_service() {
            manifest.remove_target(&dest, content);
        }
        self.record_owner(manifest);
        if self.has_current() {
            context.orders.must_save |= manifest.set_rejection(&dest, None);
        }
        self.forget_earlier_inputs(manifest);
    }

    /// A later rollback should return to the newest valid file. An unchecked file must not displace a proven one.
    fn keep_unheard(&self, fault: &Fault, context: &mut Context<'_>) {
        let Some(file) = (self.file.as_ref()).filter(|file| file.candidate.is_rendered()) else {
            return;
        };
        let (manifest, resource, content) = (&mut *context.manifest, self.resource(), file.content);
        let is_checked = resource.is_checked()
            || matches!(&resource.reload, Some(Driver::Nginx(nginx)) if !nginx.command.is_empty() && !nginx.is_fast);
        let is_target = if is_checked {
            fault.absence().is_some() && manifest.newest_target(&resource.dest) != Some(content)
        } else {
            fault.absence() == Some(Absence::Accepted)
                && !manifest.has_rollback_target(&resource.dest)
        };
        if is_target && !resource.is_removed() {
            let targets = self.record(manifest).into_iter();
            let mut targets = targets.flat_map(|record| &record.good);
            let was_proven = targets.any(|good| good.hash == content && !good.is_unheard);
            self.confirm(manifest);
            manifest.mark_unheard(&resource.dest, was_proven);
            context.orders.copies.push((self.name.clone(), content));
        }
    }

    /// Returns whether the manifest changed.
    fn confirm(&self, manifest: &mut Manifest) -> bool {
        let (Some(file), dest) = (&self.file, &self.resource().dest) else {
            return false;
        };
        let is_new = if self.has_current() {
            manifest.confirm(dest, file.content, file.revision)
        } else {
            manifest.confirm_followed(dest, file.content, file.revision)
        };
        manifest.set_basis(dest, self.base().map(|base| base.basis));
        is_new
    }

    /// Records which `for_each` resource owns the file. Returns whether the manifest changed.
    pub(super) fn record_owner(&self, manifest: &mut Manifest) -> bool {
        let owner = self.resource().expanded_from.as_ref();
        owner.is_some_and(|owner| manifest.set_owner(&self.resource().dest, owner))
    }

    fn rendered_inputs(&self, content: ContentHash) -> Option<Accepted> {
        let of_keys = |reads: &ReadSet| Arc::new(reads.of_keys());
        match (self.part.candidate, &self.followed) {
            _ if self.resource().deleted || !self.may_be_held() => None,
            (Candidate::Current, _) => Some(Accepted {
                basis: content,
                version: self.versions.active.clone(),
                keys: self.part.keys.clone(),
                reads: self.current.reads.as_ref().map(of_keys),
            }),
            (Candidate::Followed, Some(followed)) => Some(Accepted {
                reads: (followed.base.reads.clone()).or_else(|| Some(of_keys(&followed.reads))),
                ..followed.base.clone()
            }),
            _ => None,
        }
    }

    /// See [`Accepted::basis`]. A single run keeps no inputs, and so outdates those that the daemon has saved.
    pub(super) fn basis(&self, content: ContentHash) -> Option<ContentHash> {
        let followed = self.followed.as_ref();
        let basis = followed.map_or(content, |followed| followed.base.basis);
        self.may_be_held().then_some(basis)
    }

    /// The role of the unit's next attempt, and when that is due. `is_away` says that its service cannot evaluate a file.
    pub(crate) fn retry(&self, is_away: bool, manifest: &Manifest) -> Option<(Role, Pace)> {
        let stale = self.status.stale.as_ref().map(|(_, fault, _)| fault);
        let later = self.status.later_fault.as_ref();
        let is_kind = |kind| {
            let mut faults = stale.into_iter().chain(later.map(|later| &later.fault));
            faults.any(|fault| fault.kind == kind)
        };
        let reads_host = |reads: Option<&ReadSet>| reads.is_some_and(ReadSet::depends_on_host);
        let followed = self.followed.as_ref().map(|followed| &followed.reads);
        // The driver tells when a service appears.
        let failure = self.file.as_ref().and_then(|file| file.failure.as_ref());
        let is_due = failure.is_some_and(|failure| !is_fine(failure));
        let fails = matches!(self.setback, Some(Setback::Failed(_, Retry::Later)))
            || later.is_some_and(|later| later.step != Step::Render || reads_host(followed));
        let is_offered = self.awaits_turn(is_away, manifest);
        let is_removed =
            (self.file.as_ref()).is_some_and(|file| file.candidate == Candidate::NoFile);
        let failures = self.status.failures.failed;
        let pace = match () {
            () if matches!(self.setback, Some(Setback::Failed(_, Retry::AtOnce))) => Pace::AtOnce,
            () if self.options.once => return None,
            () if !(is_due || fails || is_offered) => {
                let is_edit = self.versions.pending.is_some() && self.versions.fault().is_some();
                let reads_host = is_edit && reads_host(self.current.reads.as_ref());
                return reads_host.then_some((Role::Retry, Pace::Slow));
            }
            () if is_kind(FaultKind::NoSpace) => Pace::Steady,
            () if is_kind(FaultKind::Exit) && !is_due => Pace::AfterExit,
            () if is_offered && self.setback == Some(Setback::AwaitsService) => Pace::AtOnce,
            // A command may also have failed by chance.
            () if is_removed && !is_due && (self.resource().reload.is_some() || failures > 1) => {
                Pace::Slow
            }
            () => Pace::Backoff(failures),
        };
        Some((if is_offered { Role::Offer } else { Role::Retry }, pace))
    }
}

/// Whether the service does not run, and the resource says that this is no error.
pub(super) fn is_fine(failure: &Failure) -> bool {
    failure.fault.absence() == Some(Absence::Accepted)
}
