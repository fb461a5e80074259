//! The agent's side of the `--exec` service: chooses the moment of its start, and follows the supervisor's reports.
//! `exec.rs` runs the supervisor.

use std::time::Duration;

use confd_decide::agent::Effect;
use confd_deliver::supervisor::Link;
use tokio::time::Instant;

use super::Runner;
use crate::daemon::mark::Mark;

/// How long the service waits for new files before it starts on its last good ones. A store that runs answers within
/// milliseconds, and a later answer only costs a reload.
const NEW_FILES_WAIT: Duration = Duration::from_secs(2);

pub(super) struct Supervised {
    link: Option<Link>,
    /// Shows the failure to `muster health`.
    mark: Option<Mark>,
    has_logged_wait: bool,
}

impl Supervised {
    pub(super) fn new(link: Option<&Link>) -> Self {
        Self {
            link: link.cloned(),
            mark: None,
            has_logged_wait: false,
        }
    }

    /// Waits for a new report. Cancel safe.
    pub(super) async fn changed(&mut self) {
        if let Some(link) = &mut self.link
            && link.failure.changed().await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }
}

impl Runner {
    /// Starts the service if it is due, and later saves its trials. Returns when to call this again, if nothing happens
    /// before.
    pub(super) fn start_service(&mut self, effects: &mut Vec<Effect>) -> Option<Instant> {
        // The built-in service reads no file of a `for_each` resource, and starts from its saved keys.
        let is_built_in = self.config.built_in.is_some();
        if !self.machine.awaits_service() {
            if is_built_in {
                return None;
            }
            let now = self.now();
            let end = self.machine.record_trials(now, effects)?;
            return Some(self.started + end);
        }
        if is_built_in || self.knows_names() {
            self.machine.start_service(effects);
        }
        if is_built_in || !self.machine.awaits_service() {
            return None;
        }
        if self.now() < NEW_FILES_WAIT {
            return Some(self.started + NEW_FILES_WAIT);
        }
        if !std::mem::replace(&mut self.supervised.has_logged_wait, true) {
            tracing::info!(
                "the program has not been started: it waits until each resource has a file, either new or kept in the state folder"
            );
        }
        let files = self.machine.last_good_files()?;
        let unclaimed = files.unclaimed.iter().filter(|dest| dest.exists());
        if unclaimed.count() >= files.broken
            && files.named.iter().all(|dest| dest.exists())
            && files.resources.iter().all(|last| self.jobs.reinstate(last))
        {
            tracing::warn!(
                "new files cannot be rendered yet: starting the service on its last good ones"
            );
            self.machine.start_service_now(effects);
        }
        None
    }

    /// Tells the supervisor whether to wait for a rollback. Call this before effects that may wait for the disk.
    pub(super) fn hold_restart(&self) {
        if let Some(link) = &self.supervised.link {
            let is_held = self.machine.holds_restart(self.now());
            if *link.hold.borrow() != is_held {
                link.hold.send_replace(is_held);
            }
        }
    }

    /// Passes the supervisor's newest report to the machine.
    pub(super) fn follow_service(&mut self) {
        let link = self.supervised.link.as_ref();
        let failure = link.and_then(|link| link.failure.borrow().clone());
        if failure.as_ref() != self.machine.service_failure() {
            self.supervised.mark = failure.as_ref().and_then(|one| Mark::new(&one.message()));
            self.machine.set_service_failure(self.now(), failure);
        }
        let link = self.supervised.link.as_mut();
        if link.is_some_and(|link| link.starts.borrow_and_update().has_changed()) {
            self.machine.expect_start_checks();
        }
    }
}
