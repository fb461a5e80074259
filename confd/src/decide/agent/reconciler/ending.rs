//! Ends a pass: draws the conclusion from its table, and plans the next pass.
//!
//! | the current inputs | a later candidate | conclusion |
//! |---|---|---|
//! | are in place | | success |
//! | fail before the replacement | | they are the cause |
//! | are rejected by the service | is accepted | they are the cause; after a shared reload, the pass is repeated alone |
//! | are rejected by the service | is rejected too | the service is the cause, so they return at once |

use std::time::Duration;

use super::accepted::{Accepted, FirstFile};
use super::candidates::{Attempt, Failure, Purpose};
use super::schedule::RETRY_MAX;
use super::{Candidate, Context, Ending, Outcome, Peers, Reconciler, Service, Trial};
use crate::decide::agent::{Absence, Fault, FaultKind, Step};
use crate::decide::held_back::has_instances;
use crate::decide::plan::{Manifest, Record, Rejection, Suspects};
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;

impl Reconciler {
    pub(super) fn end_pass(&mut self, context: &mut Context<'_>) {
        let Some(last) = self.pass.attempts.last().cloned() else {
            return;
        };
        let was_failing = matches!(self.service, Service::Failing { .. });
        let was_isolated = std::mem::take(&mut self.pass.is_isolated);
        self.hold.end_pass();
        if self.pass.is_postponed() {
            self.pass.is_isolated = was_isolated;
            return;
        }
        self.record_placement(&last, context);
        self.note_attempts(&last);
        if last.candidate.has_current_settings() && last.ending.is_placed() {
            return self.end_current(last, context.now);
        }
        if let Some((first, failure)) = self.pass.rejection() {
            let (first, failure) = (first.clone(), failure.clone());
            let is_shared = failure.peers != Peers::Uninvolved && !was_isolated;
            match last.ending {
                _ if last.ending.is_placed() && is_shared => {
                    self.report_unproven(&first, failure, "", context);
                    self.repeat_pass(context.now, true);
                }
                _ if last.ending.is_placed() => {
                    self.end_rolled_back(&first, failure, last.candidate, was_failing, context);
                }
                Ending::Rejected(second) if !last.candidate.is_rendered() => {
                    let failures = (failure, second);
                    self.end_with_service_failing(&first, failures, last.candidate, context);
                }
                _ => self.end_rejected_in_place(&first, failure, context),
            }
            context.orders.must_save = true;
        } else {
            self.end_held_back(context);
        }
        self.schedule
            .retry_by(self.failure.as_ref().and_then(|known| known.retry_at));
        self.status.fails_on_instances = self.fails_on_instances();
    }

    /// The file has the current template and settings.
    fn end_current(&mut self, last: Attempt, now: Duration) {
        self.failure = None;
        if last.candidate == Candidate::Current {
            self.hold.release();
        }
        match last.ending {
            Ending::Unheard(fault) if fault.absence() != Some(Absence::Accepted) => {
                self.status.mark_stale(now, Step::Reload, fault);
                return self.end_failed(now, last.content);
            }
            // Such a resource is ready only after its verification.
            Ending::Unheard(_) if self.resource().is_verified() => {
                self.status.outcome = Some(Outcome::Succeeded);
                self.status.succeeded_pass = self.pass.number;
            }
            Ending::Pending => {}
            _ => self.status.count_success(now, &self.pass),
        }
        self.status.stale = None;
        self.culprits.accepted();
        self.schedule.reset_backoff();
        self.schedule.plan_resync(now, &self.options);
    }

    /// The service has not rejected the current inputs in this pass, but they are not in place.
    fn end_held_back(&mut self, context: &Context<'_>) {
        let now = context.now;
        self.report_current(context);
        self.retry_later_candidate(now);
        let is_back = self.service == Service::Listening && !self.exec.state.is_pending();
        if self.pass.purpose == Purpose::AwaitService {
            // Those inputs have yet to be tried.
            self.failure = None;
            if is_back {
                self.schedule.repeat(now, "the service has appeared");
            } else if matches!(self.service, Service::Unheard | Service::Failing { .. }) {
                self.retry_later(now, self.current.content);
            }
        }
    }

    /// Reports a failure of the current inputs that the service had no part in, and plans their next attempt.
    fn report_current(&mut self, context: &Context<'_>) {
        let now = context.now;
        let current = self.pass.current().cloned();
        let known = self.failure.as_ref().and_then(|known| known.retry_at);
        let failure = self
            .failure
            .as_ref()
            .filter(|_| self.current.content.is_none());
        let was_cancelled = failure.is_some_and(|known| known.was_cancelled);
        let retry_at = match current.as_ref().map(|current| &current.ending) {
            Some(Ending::Inconclusive) if self.pass.purpose != Purpose::Retry => {
                if self.pass.followed().is_some() {
                    self.note_known_failure(Some(now), true);
                } else if !self.pass.has_searched {
                    self.schedule.debounce(now);
                }
                return;
            }
            Some(Ending::Skipped) if was_cancelled => return,
            Some(Ending::Skipped) if self.status.is_kept => {
                self.status.count_success(now, &self.pass);
                (self.status.stale, self.failure) = (None, None);
                self.schedule.plan_resync(now, &self.options);
                return;
            }
            Some(Ending::Rejected(Failure { step, fault, .. })) => {
                self.status.mark_stale(now, *step, fault.clone());
                let delay = self.count_failure(self.current.content);
                let reads_host = self
                    .current
                    .reads
                    .as_ref()
                    .is_some_and(ReadSet::depends_on_host);
                // The same keys would fail the same render: wait for a change, a new template or the resync.
                delay
                    .filter(|_| reads_host || !matches!(step, Step::Load | Step::Render))
                    .map(|delay| now + delay)
            }
            Some(Ending::Inconclusive) => known,
            // The cause may have been an instance, together with the inputs that are held back.
            Some(Ending::Skipped) if self.has_failed_render() => {
                known.or_else(|| Some(now + self.count_failure(None)?))
            }
            _ => {
                self.note_earlier_rollback(now, context.manifest);
                // Only a resync tries these inputs again, and each further retry would postpone it.
                let is_settled =
                    self.pass.is_retry_due && self.has_proven_rejection(context.manifest);
                let known = known.filter(|_| !is_settled);
                let is_unproven = self.is_unproven(context.manifest)
                    && self.pass.purpose != Purpose::AwaitService
                    && !self.exec.state.is_pending()
                    && self.awaits_retry(context.manifest).is_none();
                known.or_else(|| {
                    is_unproven.then(|| Some(now + self.count_failure(self.current.content)?))?
                })
            }
        };
        self.status.count_failure(self.pass.number);
        self.schedule.plan_resync(now, &self.options);
        self.note_known_failure(retry_at, false);
    }

    fn has_failed_render(&self) -> bool {
        matches!(&self.status.stale, Some((Step::Render, fault, _)) if fault.kind != FaultKind::OverLimit)
            && self.current.content.is_none()
    }

    /// Shows that the pass has left out content which was rolled back, unless the status has that rollback.
    fn note_earlier_rollback(&mut self, now: Duration, manifest: &Manifest) {
        let is_shown = match &self.status.stale {
            Some((Step::Load | Step::Render, ..)) => self.current.content.is_none(),
            Some(_) => true,
            None => false,
        };
        if self.record(manifest).is_some_and(Record::has_rejection) {
            (self.exec.has_rolled_back, self.exec.file_ready) = (true, true);
        }
        if !is_shown {
            let fault = Fault::new(
                "this content was rolled back earlier; the service runs on an older generation",
            )
            .with_hint("change the keys, the template or the resource to apply new content");
            self.status.mark_stale(now, Step::Reload, fault);
        }
    }

    /// Plans a retry if a later candidate has failed too, or its service must be asked again.
    fn retry_later_candidate(&mut self, now: Duration) {
        let reads_host = (self.followed.as_ref()).is_some_and(|last| last.reads.depends_on_host());
        let needs_retry = |attempt: &Attempt| match &attempt.ending {
            _ if attempt.candidate.has_current_settings() => false,
            Ending::Rejected(failure) => failure.step != Step::Render || reads_host,
            // The driver tells when its service appears.
            Ending::Unheard(fault) => fault.absence().is_none(),
            _ => false,
        };
        if self.pass.attempts.iter().any(needs_retry) {
            let content = self.pass.followed().and_then(|followed| followed.content);
            self.retry_later(now, content);
        }
    }

    /// The service has rejected a render, and accepted a later candidate.
    fn end_rolled_back(
        &mut self,
        first: &Attempt,
        Failure { step, fault, .. }: Failure,
        last: Candidate,
        was_failing: bool,
        context: &mut Context<'_>,
    ) {
        let now = context.now;
        let is_exit = fault.kind == FaultKind::Exit;
        if !first.candidate.has_current_settings() {
            if is_exit {
                let is_first = self.rejection(context.manifest).is_none();
                let rejection = is_first.then(|| Rejection::Unproven(Suspects::new()));
                self.mark_bad(first, rejection, context.manifest);
                self.report_rollback(now, step, fault, last);
                self.schedule.retry_at = self.delay_after_exit().map(|delay| now + delay);
                return self.status.count_failure(self.pass.number);
            }
            return self.end_held_back(context);
        }
        let is_proven = fault.kind != FaultKind::Shared
            && !was_failing
            && self.are_inputs_the_cause(first, last, is_exit);
        let delay = match last {
            _ if is_proven || self.options.once => None,
            _ if is_exit => self
                .delay_after_exit()
                .or_else(|| self.count_failure(first.content)),
            // The cause is often in a file that confd does not watch. A command may also have failed by chance.
            Candidate::NoFile(_) => self.count_failure(first.content).map(|delay| {
                let is_first =
                    self.resource().reload.is_none() && self.schedule.failures().failed <= 1;
                if is_first { delay } else { RETRY_MAX }
            }),
            _ => self.count_failure(first.content),
        };
        let suspects = self.pass.suspects.clone();
        let rejection = if is_proven {
            Rejection::Proven(suspects)
        } else {
            Rejection::Unproven(suspects)
        };
        self.mark_bad(first, Some(rejection), context.manifest);
        self.note_known_failure(delay.map(|delay| now + delay), false);
        let hint = is_proven.then_some(
            "the new content is not retried until the keys, the template or the resource change",
        );
        let hint = fault.hint.clone().or(hint.map(str::to_owned));
        self.report_rollback(now, step, fault.maybe_hint(hint), last);
        self.status.count_failure(self.pass.number);
        self.schedule.plan_resync(now, &self.options);
        self.retry_later_candidate(now);
        let may_follow = self.pass.base.as_ref().is_some_and(Accepted::has_instances)
            && self.may_follow(context.manifest);
        if is_exit && may_follow && !self.pass.suspects.is_empty() && !last.is_rendered() {
            self.schedule
                .repeat(now, "the restored file needs the current instances");
        }
    }

    /// False if the service may as well have failed by chance, or because of an instance. That render is then retried.
    fn are_inputs_the_cause(&self, first: &Attempt, last: Candidate, is_exit: bool) -> bool {
        if let Candidate::NoFile(_) = last {
            // After an exit, each further attempt would interrupt the service.
            return is_exit;
        }
        let is_paced = is_exit && self.trial.as_ref().is_some_and(Trial::is_retry_due);
        let fails_too = self.pass.followed().is_some_and(|followed| {
            followed.ending.service_failure().is_some() || followed.content == first.content
        });
        if self.pass.base.is_none() {
            // No later render can replace the addresses of such a copy.
            let is_rendered = matches!(last, Candidate::AcceptedFile(good) if good.number > 0);
            let may_have_addresses =
                self.resource().deleted || has_instances(&self.current.keys, &self.versions.scope);
            return is_paced || !(is_rendered && may_have_addresses && self.may_be_held());
        }
        // New instances alone are retried, unless each attempt may end the service.
        let is_new = |base| self.has_new_inputs(base, &self.current.keys);
        let has_settings = is_exit || self.pass.base.as_ref().is_some_and(is_new);
        is_paced || (has_settings && !self.pass.suspects.is_empty() && !fails_too)
    }

    /// The service has rejected the accepted file too, or that file cannot be put back.
    fn end_with_service_failing(
        &mut self,
        first: &Attempt,
        (failure, second): (Failure, Failure),
        last: Candidate,
        context: &mut Context<'_>,
    ) {
        let now = context.now;
        let is_exit = failure.fault.kind == FaultKind::Exit;
        let is_alone = failure.peers == Peers::Uninvolved;
        self.withdraw_suspicion(context.manifest);
        if matches!(last, Candidate::NoFile(_)) && second.step != Step::Restore {
            // The next pass puts the file back, and reports the result.
            if !self.pass.was_suspect {
                self.history.first_file = FirstFile::Needed;
            }
            self.failure = None;
            self.excuse_service(now);
            return self.repeat_pass(now, false);
        }
        let note = format!("; with the old content: {}", second.fault.message);
        self.report_unproven(first, failure, &note, context);
        if second.step == Step::Restore {
            self.status.mark_stale(now, second.step, second.fault);
            self.excuse_service(now);
            return self.end_failed(now, first.content);
        }

        // A resource's own reload can fail only while the service runs, so that failure does not excuse an exit.
        if is_exit && is_alone && second.step == Step::Reload && self.resource().has_reload() {
            let rejection = Rejection::Proven(self.pass.suspects.clone());
            self.mark_bad(first, Some(rejection), context.manifest);
        }
        // `trial.rs` paces the attempts after an exit, and `muster config` gives up its values.
        if is_exit || second.fault.kind == FaultKind::Exit || self.history.is_proposing {
            return self.end_failed(now, first.content);
        }
        // Another resource's new file may have caused both failures.
        let is_ambiguous = second.peers == Peers::Applying;
        if !is_ambiguous {
            self.excuse_service(now);
        }
        self.schedule.not_before = None;
        self.repeat_pass(now, is_ambiguous);
    }

    /// The service has rejected a render, which stays: there is nothing to return to, or that has just failed too.
    fn end_rejected_in_place(
        &mut self,
        first: &Attempt,
        failure: Failure,
        context: &mut Context<'_>,
    ) {
        self.withdraw_suspicion(context.manifest);
        let is_excused = matches!(self.service, Service::Failing { .. })
            && context.manifest.has_rollback_target(&self.resource().dest);
        let note = if is_excused {
            ", also with the old content"
        } else {
            ""
        };
        self.report_unproven(first, failure, note, context);
        self.end_failed(context.now, first.content);
    }

    /// Shows a rejection that says nothing about the inputs. If the current ones have failed earlier, that is shown instead.
    fn report_unproven(
        &mut self,
        first: &Attempt,
        mut failure: Failure,
        note: &str,
        context: &Context<'_>,
    ) {
        if first.candidate.has_current_settings() {
            self.failure = None;
            failure.fault.message += note;
            self.status
                .mark_stale(context.now, failure.step, failure.fault);
        } else {
            self.report_current(context);
        }
    }

    fn end_failed(&mut self, now: Duration, content: Option<ContentHash>) {
        self.status.count_failure(self.pass.number);
        self.retry_later(now, content);
    }

    fn mark_bad(&mut self, first: &Attempt, rejection: Option<Rejection>, manifest: &mut Manifest) {
        let dest = &self.resource().dest;
        if let Some(content) = first.content {
            manifest.reject(dest, content, self.versions.active.version);
        }
        if rejection.is_some() {
            manifest.set_rejection(dest, rejection);
        }
        (self.exec.has_rolled_back, self.exec.file_ready) = (true, true);
        self.exec.is_starting = false;
    }

    pub(super) fn report_rollback(
        &mut self,
        now: Duration,
        step: Step,
        mut fault: Fault,
        to: Candidate,
    ) {
        fault.message += &match to {
            Candidate::AcceptedFile(good) => format!("; rolled back to generation {}", good.number),
            Candidate::NoFile(_) => "; removed the new file".to_owned(),
            _ => "; rolled back to the last accepted template and settings".to_owned(),
        };
        self.status.counts.rolled_back += 1;
        self.status.mark_stale(now, step, fault);
    }

    /// Ends the pass without an outcome, and repeats it at once.
    fn repeat_pass(&mut self, now: Duration, is_isolated: bool) {
        self.status.counts.failed += 1;
        self.pass.is_isolated = is_isolated;
        self.schedule.repeat(now, "the previous pass failed");
    }

    /// Advances the backoff of this content, once for each pass. Returns the delay; `None` in a single run.
    fn count_failure(&mut self, content: Option<ContentHash>) -> Option<Duration> {
        if self.pass.delay.is_none() && !self.options.once {
            self.pass.delay = Some(self.schedule.count_failure(content));
        }
        self.pass.delay
    }

    fn retry_later(&mut self, now: Duration, content: Option<ContentHash>) {
        let delay = self.count_failure(content);
        self.schedule.retry_by(delay.map(|delay| now + delay));
    }
}
