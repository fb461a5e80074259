//! The service that reads a resource's file. With `--exec` (see `exec.rs`) the file is written before the service
//! starts, so reload and verification wait for the start.

use std::time::Duration;

use super::accepted::FirstFile;
use super::candidates::{Failure, Purpose};
use super::{PassStep, Peers, Reconciler};
use crate::decide::agent::exec::ExecState;
use crate::decide::agent::{Fault, FaultKind, Step};
use crate::decide::plan::{Manifest, Record};
use crate::render::hash::ContentHash;

/// A service that has rejected every candidate gets only the first for at least this long. Each attempt with the accepted file
/// puts old addresses in place for a moment, where a service that is starting could find them.
const EXCUSE_MIN: Duration = Duration::from_secs(10);
/// If the attempts are slow, the pause is this many times as long as they were.
const EXCUSE_FACTOR: u32 = 5;

/// What the last passes have shown about the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Listening,
    /// The last reload has not reached it.
    Unheard,
    /// It did not run at this time, and its driver tells when it appears.
    Absent(Duration),
    /// It has rejected the accepted file too. With the settings of this hash, nothing is rolled back until then.
    Failing {
        until: Duration,
        settings: u64,
    },
}

impl Service {
    pub(super) fn note_reload(&mut self, now: Duration, fault: Option<&Fault>) {
        *self = match fault.map(|fault| fault.kind) {
            Some(FaultKind::Absent(_)) => Self::Absent(now),
            Some(FaultKind::Unheard) => Self::Unheard,
            _ if matches!(self, Self::Failing { .. }) => return,
            _ => Self::Listening,
        };
    }

    pub(super) fn absent_since(self) -> Option<Duration> {
        match self {
            Self::Absent(since) => Some(since),
            _ => None,
        }
    }

    /// Whether it cannot be expected to judge a file.
    pub(super) fn is_away(self, now: Duration) -> bool {
        match self {
            Self::Listening => false,
            Self::Unheard | Self::Absent(_) => true,
            Self::Failing { until, .. } => now < until,
        }
    }
}

/// A resource's view of the `--exec` service.
#[derive(Debug, Default)]
pub(in crate::decide::agent) struct ExecLink {
    pub(in crate::decide::agent) state: ExecState,
    /// A pass left a usable file without succeeding: it stopped to wait for the service, or it rolled back.
    pub(super) file_ready: bool,
    /// A pass of this process has ended with the old content in place.
    pub(in crate::decide::agent) has_rolled_back: bool,
    /// The service read the current file when it started, so the file needs verification but no reload.
    pub(super) read_at_start: bool,
    /// The service ran before this process and has not been reloaded since, so the manifest may be wrong about it.
    pub(super) is_adopted: bool,
    /// The service has just started and may not respond yet, so a failed verification causes no rollback.
    pub(super) is_starting: bool,
}

impl ExecLink {
    /// Sets the state that a new resource finds.
    pub(in crate::decide::agent) fn begin(&mut self, state: ExecState) {
        self.state = state;
        self.is_adopted = state == ExecState::Started;
    }
}

impl Reconciler {
    /// Whether a pass must reload or verify a service.
    pub(super) fn has_service(&self) -> bool {
        (self.resource().has_service() || self.exec.state.is_enabled()) && !self.options.sync_only
    }

    pub(super) fn has_reload(&self) -> bool {
        self.resource().has_reload() || self.exec.state.is_enabled()
    }

    pub(super) fn record<'a>(&self, manifest: &'a Manifest) -> Option<&'a Record> {
        manifest.record(&self.resource().dest)
    }

    /// Whether this failure of a reload or verification leads to the next candidate.
    pub(super) fn may_roll_back(&self, Failure { step, fault, .. }: &Failure) -> bool {
        let is_excused = match self.service {
            Service::Failing { until, settings } => {
                self.pass.started < until && settings == self.hash_settings(self.tried())
            }
            _ => self.exec.is_starting && *step == Step::Verify,
        };
        self.resource().rollback && (fault.kind == FaultKind::Exit || !is_excused)
    }

    /// Call this when the service has rejected every candidate.
    pub(super) fn excuse_service(&mut self, now: Duration) {
        let took = now.saturating_sub(self.pass.started);
        self.service = Service::Failing {
            until: now + EXCUSE_MIN.max(took * EXCUSE_FACTOR),
            settings: self.hash_settings(self.tried()),
        };
    }

    /// Whether the next pass tries the earlier files again on a service that has rejected them.
    pub(in crate::decide::agent) fn is_excuse_over(&self, now: Duration) -> bool {
        matches!(self.service, Service::Failing { until, .. } if until <= now && !until.is_zero())
    }

    /// Joins such a pass of another member of the group. If both files are invalid, only a shared rollback shows that.
    pub(in crate::decide::agent) fn end_excuse(&mut self, now: Duration, is_shared: bool) {
        let is_idle = !self.is_busy();
        if let (Service::Failing { until, .. }, true) = (&mut self.service, is_idle) {
            // A first file may be what keeps the others from being loaded.
            if is_shared && self.history.first_file == FirstFile::Needed {
                self.history.first_file = FirstFile::Created;
            }
            // Zero marks a member that has joined, and that asks no others to join.
            *until = Duration::ZERO;
            self.schedule.retry_by(Some(now));
        }
    }

    /// Schedules the reload that is due, if one is. `started` is the start of a service that a reload would restart; that
    /// is needless if the service has found the current file.
    pub(in crate::decide::agent) fn service_appeared(
        &mut self,
        now: Duration,
        started: Option<Duration>,
    ) {
        if let Service::Absent(since) = self.service {
            self.service = Service::Listening;
            self.exec.read_at_start |= !self.is_busy() && started > Some(since);
            // The last attempt has reloaded nothing, so `min_reload_interval` does not apply.
            self.schedule.not_before = None;
            self.schedule.repeat(now, "the service has appeared");
        }
    }

    /// The content that the service is confirmed to run on.
    pub(super) fn running(&self, manifest: &Manifest) -> Option<ContentHash> {
        manifest.record(&self.resource().dest)?.reloaded
    }

    /// The content that confd has put in place last.
    pub(in crate::decide::agent) fn applied(&self, manifest: &Manifest) -> Option<ContentHash> {
        manifest.record(&self.resource().dest)?.applied
    }

    /// Whether the resource gives a way to tell that the service works after a start.
    pub(in crate::decide::agent) fn can_verify_start(&self) -> bool {
        let resource = self.resource();
        (resource.is_verified() || resource.should_answer())
            && self.has_service()
            && !resource.is_removed()
    }

    /// Whether it has such a way, and a file that confd has rendered or keeps.
    pub(in crate::decide::agent) fn has_file_to_verify(&self, manifest: &Manifest) -> bool {
        self.can_verify_start() && (self.applied(manifest).is_some() || self.status.is_kept)
    }

    /// Whether the running pass or the next one verifies the service.
    pub(in crate::decide::agent) fn verifies_in_pass(&self, manifest: &Manifest) -> bool {
        let gets_there =
            !self.status.is_kept && matches!(self.status.stale, None | Some((Step::Verify, ..)));
        self.involvement() != Peers::Uninvolved || (self.running(manifest).is_none() && gets_there)
    }

    /// Whether the `--exec` service can start with this resource's file.
    pub(in crate::decide::agent) fn is_in_place(&self) -> bool {
        self.exec.file_ready || self.status.last_success.is_some()
    }

    pub(in crate::decide::agent) fn service_starting(&mut self) {
        // Later in a pass, the service may read either the old or the new file.
        let is_untouched = self.trying().is_none_or(|(_, step)| {
            matches!(
                step,
                PassStep::AwaitPeers
                    | PassStep::Render { .. }
                    | PassStep::SendServers(..)
                    | PassStep::Stage(_)
                    | PassStep::Check(_)
            )
        });
        self.exec.read_at_start = self.exec.state.is_enabled() && is_untouched;
    }

    /// Schedules a pass for a file that has been waiting for the service.
    pub(in crate::decide::agent) fn service_started(&mut self, now: Duration, manifest: &Manifest) {
        self.resume_trial(now, manifest);
        if self.pass.purpose == Purpose::AwaitService {
            self.schedule.repeat(now, "the service has appeared");
        }
        if self.is_unproven(manifest) && self.awaits_retry(manifest).is_none() {
            self.schedule.retry_slowly(now);
        }
        if self.running(manifest).is_some() {
            self.exec.read_at_start = false;
        } else if self.exec.file_ready {
            self.schedule.make_urgent(now);
            self.exec.is_starting = true;
        }
    }
}
