//! The results of a resource's past passes, and the [`Report`] built from them.
//! Only the failure count survives a restart.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use confd_templates::render::additions::{SUSPECT, suspect};
use confd_templates::render::hash::ContentHash;
use confd_templates::render::instances::InstancesRead;
use confd_templates::render::reads::ReadSet;

use super::placement::is_fine;
use super::{Ending, Failure, Progress, Retry, Setback, Unit};
use crate::agent::Fault;
use crate::agent::report::{Counts, Phase, Relaying, Report, Routing, Step};
use crate::bundle;
use crate::culprits::{describe, wider_reason};
use crate::held_back::SERVICES_ROOT;
use crate::listing::{File, Files, Reload, WAITING_MAX};
use crate::plan::{Failures, Manifest};
use crate::proxy::configured_by;

/// 5 s: 10,000 routes take about one.
const LONG_RENDER: Duration = Duration::from_secs(5);
const NOTE: &str =
    "the file keeps its last accepted template and settings, and its instances are current";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Succeeded,
    Failed,
}

#[derive(Debug, Default)]
pub(crate) struct Status {
    /// Why the last pass ran.
    pub(super) trigger: String,
    pub(super) outcome: Option<Outcome>,
    /// Time and revision of the last successful pass.
    pub(super) last_success: Option<(Duration, i64)>,
    /// The last pass that has tried the current inputs, or left them out, to its end.
    pub(super) ended_pass: u64,
    /// The last pass has left its render to the next one.
    pub(super) is_postponed: bool,
    pub(super) failures: Failures,
    /// The last render missed a key, and `missing_keys: keep` left the file as it was.
    pub(super) is_kept: bool,
    /// The latest failure, and the time of the first failure in the series.
    pub(super) stale: Option<(Step, Fault, Duration)>,
    /// Despite that failure, the file lists instances, and has the current ones.
    has_current_instances: bool,
    /// The log has said so.
    has_logged_instances: bool,
    /// Why the accepted inputs have failed too.
    pub(super) later_fault: Option<Failure>,
    pub(super) notes: Vec<String>,
    pub(super) would_change: bool,
    /// See [`Files`].
    rendered: Option<Arc<File>>,
    running: Option<Arc<File>>,
    pub counts: Counts,
}

impl Status {
    /// `failures` continues the backoff from before a restart.
    pub(super) fn new(failures: Failures) -> Self {
        Self {
            failures,
            ..Self::default()
        }
    }

    pub(crate) fn failures(&self) -> u32 {
        self.failures.failed
    }

    pub(crate) fn has_file(&self) -> bool {
        !self.is_kept
            && !matches!(
                self.stale,
                Some((Step::Load | Step::Render | Step::Check, ..))
            )
    }

    /// The last render, if it has read records.
    pub(super) fn text(&self) -> Option<Cow<'_, str>> {
        Some(String::from_utf8_lossy(&self.rendered.as_ref()?.text))
    }

    pub(super) fn count_success(&mut self, now: Duration, revision: i64) {
        self.outcome = Some(Outcome::Succeeded);
        self.last_success = Some((now, revision));
    }

    pub(super) fn count_failure(&mut self) {
        self.outcome = Some(Outcome::Failed);
        self.counts.failed += 1;
    }

    pub(super) fn mark_stale(&mut self, now: Duration, step: Step, fault: Fault) {
        let since = self.stale.as_ref().map_or(now, |(_, _, since)| *since);
        self.stale = Some((step, fault, since));
    }
}

impl Unit {
    /// Keeps the render if it has read records.
    pub(super) fn record_file(
        &mut self,
        hash: ContentHash,
        text: &Arc<[u8]>,
        read: Option<Arc<InstancesRead>>,
    ) {
        self.status.rendered = read.map(|read| {
            let text = bundle::joined(self.resource(), text);
            let configured = configured_by(self.resource(), &text);
            Arc::new(File {
                hash,
                read,
                text,
                is_proxy: configured.is_some_and(|found| found.proxy.is_nginx_or_haproxy()),
            })
        });
    }

    /// Notes what the pass has left in place.
    pub(super) fn note_result(&mut self, ending: &Ending) {
        let (content, is_current) = (
            self.file.as_ref().map(|file| file.content),
            self.has_current(),
        );
        let (is_placed, is_loaded) = match ending {
            Ending::Postponed => return,
            Ending::Accepted | Ending::Pending => (true, true),
            Ending::Failed(failure) => (failure.fault.is_unheard(), is_fine(failure)),
            Ending::Searched | Ending::Unchanged => (true, false),
        };
        let status = &mut self.status;
        status.has_current_instances = is_placed
            && (self.followed.as_ref()).is_some_and(|followed| {
                followed.lists_instances
                    && followed.content.is_some()
                    && followed.content == content
            });
        status.has_logged_instances &= !is_current;
        let rendered = status.rendered.as_ref().map(|file| file.hash);
        if is_loaded && (rendered == content || (is_current && rendered.is_none())) {
            status.running.clone_from(&status.rendered);
        }
    }

    /// Why the file that lacks the current inputs has failed too, and whether it is a render of the accepted ones.
    fn later_fault(&self) -> Option<(&Fault, bool)> {
        let file = self.file.as_ref().filter(|_| self.setback.is_some());
        let placed = file.and_then(|file| {
            let failure = file.failure.as_ref().filter(|failure| !is_fine(failure))?;
            Some((&failure.fault, file.candidate.is_rendered()))
        });
        let followed = self.status.later_fault.as_ref();
        followed.map(|failure| (&failure.fault, true)).or(placed)
    }

    /// The reads of the render that the file has, or is about to get.
    pub(super) fn shown_reads(&self) -> Option<&ReadSet> {
        let followed = self
            .followed
            .as_ref()
            .filter(|_| self.status.has_current_instances);
        followed
            .map(|followed| &followed.reads)
            .or(self.current.reads.as_ref())
    }

    /// Whether the status says that the file follows the instances despite an error.
    fn shows_following(&self) -> bool {
        self.status.has_current_instances && (self.status.stale.is_some() || self.status.is_kept)
    }

    fn following_note(&self) -> Option<String> {
        match self.later_fault() {
            _ if self.shows_following() => Some(NOTE.to_owned()),
            Some((fault, true)) => Some(format!(
                "the last accepted template and settings fail with the current instances too: {}",
                fault.message
            )),
            Some((fault, false)) => Some(format!(
                "the last accepted file fails too: {}",
                fault.message
            )),
            None => None,
        }
    }

    fn waiting_note(&self) -> Option<String> {
        let error = if self.status.is_kept {
            "the missing key"
        } else {
            "this error"
        };
        let followed = self.followed.as_ref().filter(|_| self.shows_following());
        followed
            .and_then(|followed| followed.waiting.note(error))
            .or_else(|| self.held.note())
    }

    fn files(&self, manifest: &Manifest) -> Option<Files> {
        let (status, resource) = (&self.status, self.resource());
        let fault = status.stale.as_ref().map(|(_, fault, _)| fault);
        // A template that has failed since confd's start may never get to its records.
        let may_be_frozen = matches!(status.stale, Some((Step::Render, ..)))
            && status.last_success.is_none()
            && !resource.reach.is_built_in()
            && self.versions.scope.reaches_below(SERVICES_ROOT);
        if status.rendered.is_none() && status.running.is_none() && !may_be_frozen {
            return None;
        }
        // A rollback can go back further than the last success.
        let is_loaded = |file: &Arc<File>| {
            fault.is_none() || self.running(manifest).is_none_or(|hash| hash == file.hash)
        };
        let followed = self.followed.iter();
        let waiting = followed.flat_map(|followed| followed.waiting.instances());
        let waiting = waiting.chain(self.held.instances());
        let mut waiting_drained = self.held.drained.clone();
        if let Some(followed) = self
            .followed
            .as_ref()
            .filter(|_| status.has_current_instances)
        {
            waiting_drained.extend(followed.drained.iter().cloned());
        }
        let later_fault = self.later_fault().map(|(fault, _)| fault);
        Some(Files {
            rendered: status.rendered.clone(),
            running: status.running.clone().filter(is_loaded),
            reload: match &resource.reload {
                _ if self.options.sync_only || !self.has_reload() => Reload::None,
                Some(driver) => Reload::Driver(driver.clone()),
                None if resource.has_reload() => Reload::Command,
                None => Reload::Exec,
            },
            delay_max: (resource.quiet_max.saturating_add(resource.splay))
                .max(resource.min_reload_interval),
            is_stuck: fault.is_some() || status.is_kept,
            has_current_instances: status.has_current_instances,
            waiting: waiting
                .take(WAITING_MAX)
                .map(|key| String::from_utf8_lossy(key).into_owned())
                .collect(),
            waiting_drained,
            is_down: later_fault.or(fault).is_some_and(Fault::is_unheard),
            ..Files::default()
        })
    }

    /// The warnings that have not been logged yet.
    pub(super) fn take_news(&mut self) -> Vec<String> {
        let routes = self.culprits.take_news().into_iter();
        let is_news = self.shows_following() && !self.status.has_logged_instances;
        self.status.has_logged_instances |= is_news;
        let following = is_news.then(|| {
            format!("{NOTE}; new settings, services, routes, tags and metadata wait until the error is fixed")
        });
        let waiting = [following, self.held.take_news()];
        routes.chain(waiting.into_iter().flatten()).collect()
    }

    /// Whether the service runs on the last render, which may have the accepted inputs.
    pub(crate) fn runs_last_render(&self) -> bool {
        let status = &self.status;
        self.is_applied()
            || (!self.is_busy() && status.has_current_instances && self.later_fault().is_none())
    }

    /// Whether the service runs on the last render of the current inputs.
    pub(crate) fn is_applied(&self) -> bool {
        !self.is_busy() && !self.status.is_postponed && self.status.stale.is_none()
    }

    /// The result of the passes after number `pass`; `None` until one has ended.
    pub(crate) fn result_after(&self, pass: u64) -> Option<Result<(), &Fault>> {
        let fault = self.status.stale.as_ref().map(|(_, fault, _)| fault);
        let has_ended = self.status.ended_pass > pass && !self.exec.state.is_pending();
        has_ended.then(|| fault.map_or(Ok(()), Err))
    }

    /// When the running render has taken so long that the file no longer counts as current.
    pub(crate) fn long_render_at(&self) -> Option<Duration> {
        let Progress::Rendering { since, .. } = self.part.progress else {
            return None;
        };
        let is_current = self.status.stale.is_none() && !self.options.once;
        since
            .filter(|_| is_current)
            .map(|since| since + LONG_RENDER)
    }

    pub(crate) fn report(&self, now: Duration, newest: Option<i64>, manifest: &Manifest) -> Report {
        let (schedule, status) = (&self.schedule, &self.status);
        let record = manifest.record(&self.resource().dest);
        let is_retried = self.is_unproven(manifest)
            || matches!(self.setback, None | Some(Setback::Failed(_, Retry::Later)));
        let rolled_back =
            record.is_some_and(|record| record.bad.is_some()) && (!is_retried || self.options.once);
        let failure = self.file.as_ref().and_then(|file| file.failure.as_ref());
        let is_reload_due =
            failure.is_some_and(|failure| failure.fault.absence().is_some()) && !self.options.once;
        let phase = match () {
            () if self.long_render_at().is_some_and(|at| at <= now) => Phase::Waiting,
            () if self.is_busy() => Phase::Working,
            () if newest.is_none() || self.versions.waits_for_keys => Phase::Waiting,
            () if schedule.is_pending() => Phase::Quiet,
            () if status.stale.is_some() && rolled_back => Phase::RolledBack,
            () if status.stale.is_some() => Phase::Retrying,
            () if self.exec.state.is_pending() && self.history.settled.is_none() => Phase::Waiting,
            () if is_reload_due || (status.is_kept && !self.options.once) => Phase::Waiting,
            () => Phase::Current,
        };
        let revision = match (phase, status.last_success) {
            (Phase::Current, _) => newest.unwrap_or_default(),
            (_, Some((_, revision))) => revision,
            _ => 0,
        };
        let reads = self.shown_reads();
        let routes = reads.and_then(|reads| reads.routes.as_deref().cloned());
        let relay = reads.and_then(|reads| reads.relay.clone());
        let mut left_out = self.culprits.reasons();
        for (name, cause) in routes.iter().flat_map(|read| &read.wider) {
            left_out.insert(name.clone(), wider_reason(cause));
        }
        let mut additions = routes
            .as_ref()
            .map(|read| read.additions.files.clone())
            .unwrap_or_default();
        for (name, state) in &mut additions {
            state.problem = state.problem.take().or(left_out.remove(&suspect(name)));
        }
        left_out.retain(|name, _| !name.starts_with(SUSPECT));
        let rejections = left_out.iter().map(|(name, reason)| describe(name, reason));
        let mut notes = status.notes.clone();
        notes.extend(rejections.chain(self.following_note()));
        notes.extend(self.held.delay());
        Report {
            phase,
            dest: Some(self.resource().dest.clone()),
            revision,
            stale: status.stale.clone(),
            has_current_instances: self.shows_following(),
            is_reload_due,
            waiting: self.waiting_note(),
            load_fault: self.versions.fault().cloned(),
            trigger: status.trigger.clone(),
            attempts: status.failures.failed,
            succeeded: status.last_success.map(|(at, _)| at),
            applied: record.and_then(|record| Some(record.applied?.to_string())),
            reloaded: record.and_then(|record| Some(record.reloaded?.to_string())),
            generation: record.map_or(0, |record| record.generation),
            counts: status.counts,
            notes,
            routing: routes.map(|read| Routing {
                read,
                left_out,
                additions,
                is_applied: self.runs_last_render(),
                driver: self.resource().reload.clone(),
            }),
            relaying: relay.map(|read| Relaying {
                read,
                is_applied: self.runs_last_render(),
                driver: self.resource().reload.clone(),
            }),
            files: self.files(manifest),
            would_change: status.would_change,
        }
    }
}
