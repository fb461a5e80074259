//! The steps that evaluate a file: its check, and the verification of its service. Those of a pass can give way to a change.

use std::time::Duration;

use confd_decide::agent::{Done, Fault, FaultKind};
use confd_templates::render::hash::ContentHash;

use super::Jobs;
use crate::daemon::run::render_timer::{GRACE_MIN, PassTimer};
use crate::daemon::run::{services, start_check};

impl Jobs {
    pub(super) fn check(&mut self, name: String, pass: u64) {
        let staged = self.staged(&name);
        let Some(resource) = self.resource(&name).filter(|_| !staged.is_empty()) else {
            return self.fail_without_pass(name, pass, Done::Checked);
        };
        let is_ahead = self.jobs.get(&name).is_some_and(|job| job.is_ahead);
        let timer = PassTimer::new(if is_ahead { Duration::ZERO } else { GRACE_MIN });
        self.timers.insert(name.clone(), timer.clone());
        let check = async move {
            tokio::select! {
                // Cancelling kills `check_cmd`.
                outcome = services::check(&resource, &staged) => outcome,
                // Only observes.
                () = timer.hurried() => cancelled(),
            }
        };
        self.spawn(
            name,
            pass,
            |result| unless_cancelled(result, Done::Checked),
            check,
        );
    }

    pub(super) fn verify(&mut self, name: String, pass: u64) {
        let Some(resource) = self.resource(&name) else {
            return self.fail_without_pass(name, pass, Done::Verified);
        };
        let exec = self.exec.clone();
        let (is_trying, timer) = (self.is_trying, PassTimer::new(GRACE_MIN));
        self.verifications
            .insert(name.clone(), (pass, timer.clone()));
        let verify = async move {
            tokio::select! {
                // Cancelling kills `verify_cmd`.
                outcome = services::unless_exited(services::verify(&resource), exec) => outcome,
                // Only observes.
                Some(fault) = services::refuted(&resource), if is_trying => (Err(fault), String::new()),
                // Only observes.
                () = timer.hurried() => cancelled(),
            }
        };
        self.spawn(
            name,
            pass,
            |result| unless_cancelled(result, Done::Verified),
            verify,
        );
    }

    pub(super) fn verify_start(
        &mut self,
        name: String,
        pass: u64,
        applied: Option<ContentHash>,
        needs_only_answer: bool,
    ) {
        let Some(resource) = self.resource(&name) else {
            return self.fail_without_pass(name, pass, Done::Verified);
        };
        if needs_only_answer {
            self.answer_checks.insert(pass);
        }
        // Reads one small file inline.
        let copy = applied.filter(|_| resource.verify_hash.is_some() && !needs_only_answer);
        let copy = copy.and_then(|hash| self.storage.generations.content(hash).ok());
        let check = Box::pin(async move {
            if needs_only_answer {
                return start_check::await_answer(&resource).await;
            }
            start_check::verify(resource, applied.is_some(), copy).await
        });
        let verify = services::unless_exited(check, self.exec.clone());
        self.spawn(name, pass, Done::Verified, verify);
    }
}

fn cancelled() -> services::Outcome {
    (
        Err(Fault::new("cancelled").with_kind(FaultKind::OverLimit)),
        String::new(),
    )
}

fn unless_cancelled(result: Result<(), Fault>, done: fn(Result<(), Fault>) -> Done) -> Done {
    match result {
        Err(fault) if fault.kind == FaultKind::OverLimit => Done::Superseded,
        result => done(result),
    }
}
