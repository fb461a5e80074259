//! Builds the agent's [`Status`] and sends it to subscribers.
//! Updates caused only by key changes are rate-limited; with many resources, all are.

use std::time::Duration;

use confd_decide::agent::{Fault, FaultKind, Phase, Report};
use confd_decide::child::Failure;
use confd_decide::for_each;
use confd_decide::resource::Resource;
use tokio::time::Instant;

use super::Runner;
use crate::daemon::status::{self, Status};
use crate::settings::layers;

/// Minimum interval between such updates once the agent is ready. 50 ms looks immediate, and at a thousand changes per
/// second it skips 49 of 50 updates, each of which costs more than handling the change.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(50);

/// An update visits every resource. With many, the interval is this many times as long as the last update took, which keeps their
/// share of the time constant.
const PUBLISH_INTERVAL_FACTOR: u32 = 20;
/// `muster deploy` and `muster config` wait for the status.
const PUBLISH_INTERVAL_MAX: Duration = Duration::from_secs(3);

/// An update visits every resource and a pass has several steps. With a thousand resources, updates after
/// every step took most of the time from a change to its file.
const EAGER_RESOURCES_MAX: usize = 100;

impl Runner {
    /// Publishes the status now, or returns the time when it is due.
    pub(super) fn publish_now_or_at(&mut self, publish_now: bool) -> Option<Instant> {
        let (resources, is_ready) = {
            let status = self.status_tx.borrow();
            (status.resources.len(), status.ready)
        };
        let due = self.publish_at;
        let is_eager = resources <= EAGER_RESOURCES_MAX && (publish_now || !is_ready);
        if is_eager || self.finished().is_some() || due <= Instant::now() {
            self.publish();
            return None;
        }
        Some(due)
    }

    /// The machine's result, withheld until all `for_each` names are known.
    fn finished(&self) -> Option<bool> {
        self.machine.finished().filter(|_| self.knows_names())
    }

    /// Whether the names of all `for_each` resources have been read.
    pub(super) fn knows_names(&self) -> bool {
        self.unexpanded().next().is_none()
    }

    /// The `for_each` resources whose names have not been read yet.
    fn unexpanded(&self) -> impl Iterator<Item = &Resource> {
        let snapshot = self.machine.snapshot();
        let is_read =
            move |base: &Resource| snapshot.is_some_and(|keys| for_each::is_read(base, keys));
        self.instances.bases().filter(move |base| !is_read(base))
    }

    pub(super) fn publish(&mut self) {
        let started = Instant::now();
        let feed = self.source_status.borrow_and_update().clone();
        let waiting = |base: &Resource| status::Resource {
            name: base.name.clone(),
            state: Phase::Waiting,
            dest: base.dest.display().to_string(),
            ..status::Resource::default()
        };
        let reports = self.machine.reports().into_iter();
        let resources: Vec<_> = reports
            .map(|(name, report)| self.resource(name, report))
            .chain(self.unexpanded().map(waiting))
            .collect();
        let interval = if resources.len() > EAGER_RESOURCES_MAX {
            started.elapsed() * PUBLISH_INTERVAL_FACTOR
        } else {
            PUBLISH_INTERVAL
        };
        self.publish_at = Instant::now() + interval.clamp(PUBLISH_INTERVAL, PUBLISH_INTERVAL_MAX);
        if let Some(built_in) = &self.config.built_in
            && let Some(own) = resources.iter().find(|one| one.name == built_in.name())
            && let Some(roster) = own
                .routing
                .as_ref()
                .and_then(|one| one.read.roster.as_ref())
        {
            built_in.rendered(roster);
        }
        let service_failure = self.machine.service_failure().map(Failure::message);
        // A rollback does not end the readiness of an `--exec` service, so it does not prevent it either.
        let is_ready = |one: &status::Resource| {
            let has_file = one.succeeded_unix_ms.is_some()
                || (self.config.built_in.is_none() && self.machine.has_rolled_back(&one.name));
            has_file && !self.machine.start_withholds_readiness(&one.name)
        };
        let loaded = self
            .jobs
            .compiled_resources()
            .map(|compiled| &*compiled.resource);
        let status = Status {
            ready: self.saved.revision().is_some() && resources.iter().all(is_ready),
            source: status::Source::new(
                self.config.backend.name(),
                feed,
                self.saved.revision().unwrap_or_default(),
            ),
            resources,
            problems: self
                .problems
                .iter()
                .cloned()
                .chain(service_failure.clone())
                .chain(self.settings_problem.clone())
                .chain(self.additions.iter().flat_map(|one| one.problems()))
                .chain(self.jobs.problem())
                .chain(self.jobs.reload_warnings())
                .collect(),
            service_failure,
            old_workers: self.old_workers,
            finished: self.finished(),
            reads_only_files: layers::reads_only_files(
                &self.config,
                loaded.chain(self.instances.bases()),
            ),
            settings: self.trial.reader(),
        };
        self.status_tx.send_if_modified(|old| {
            let changed = *old != status;
            *old = status;
            changed
        });
    }

    fn resource(&self, name: String, mut report: Report) -> status::Resource {
        if let Some((files, keys)) = report.files.as_mut().zip(self.machine.snapshot()) {
            files.find_deleted(keys);
        }
        let unix_ms =
            |at: Duration| u64::try_from((self.started_unix + at).as_millis()).unwrap_or(u64::MAX);
        let problem = |fault: Fault| status::Problem {
            message: fault.message,
            hint: fault.hint,
        };
        status::Resource {
            exposed: self.jobs.exposed(&name),
            name,
            state: report.phase,
            dest: report.dest.unwrap_or_default().display().to_string(),
            revision: report.revision,
            succeeded_unix_ms: report.succeeded.map(unix_ms),
            stale: report.stale.map(|(step, fault, since)| status::Stale {
                step: step.as_str(),
                over_limit: fault.kind == FaultKind::OverLimit,
                instances_current: report.has_current_instances,
                is_advisory: fault.kind == FaultKind::Advisory,
                problem: problem(fault),
                since_unix_ms: unix_ms(since),
            }),
            reload_due: report.is_reload_due,
            waiting: report.waiting,
            load_fault: report.load_fault.map(problem),
            because: report.trigger,
            attempts: report.attempts,
            applied: report.applied,
            reloaded: report.reloaded,
            generation: report.generation,
            passes: report.counts.passes,
            replaced: report.counts.replaced,
            reloads: report.counts.reloaded,
            failed: report.counts.failed,
            joined: report.counts.coalesced,
            rolled_back: report.counts.rolled_back,
            reload_times: report.counts.reloads,
            notes: report.notes,
            routing: report.routing,
            relaying: report.relaying,
            files: report.files,
            would_change: report.would_change,
        }
    }
}
