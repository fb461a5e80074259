//! Rolls back a change if the `--exec` service exits soon after the pass has ended. No pass waits for that.
//!
//! ```text
//!   applied ─ exit ─► previous content ─ exit ─► the last content that outlived its trial ─ exit ─► applied again, later
//! ```
//! A service that exits on the old content too has another problem, so the new content does not stay marked bad.
//! If several files are on trial, all are rolled back at once, and each is later applied again by itself (`exec.rs`).

use std::time::Duration;

use super::accepted::FirstFile;
use super::candidates::Attempt;
use super::{Candidate, Context, Ending, PassStep, Peers, Reconciler};
use crate::decide::agent::{Fault, FaultKind, Step};
use crate::decide::child::TRIAL;
use crate::decide::plan::{Generation, Manifest, Record, Rejection, Undoing, Unproven};
use crate::render::hash::ContentHash;

/// The wait before the new content is applied again. It doubles each time, up to 32 s.
const RETRY_MIN: Duration = Duration::from_secs(1);
const DOUBLINGS_MAX: u32 = 5;
/// If the service has run on the old content, each attempt may interrupt it. So that wait doubles up to 512 s.
const DOUBLINGS_AFTER_ROLLBACK_MAX: u32 = 9;
/// As many as the manifest has generations. The oldest is forgotten.
const REPLACED_MAX: usize = 10;

/// The last change of a file.
#[derive(Debug, Clone)]
pub(super) struct Trial {
    content: ContentHash,
    /// When it was applied or rolled back; `None` once exits no longer concern it.
    since: Option<Duration>,
    /// The content from before the changes whose trials overlap with this one.
    proven: Option<ContentHash>,
    /// The service ran without the file before.
    is_created: bool,
    /// The content has the accepted settings, so its second attempt does not concern the current ones.
    is_followed: bool,
    /// How often the service has exited on both this and the old content.
    rounds: u32,
    /// The contents of the overlapping changes, each with the time for which the service had it.
    replaced: Vec<(ContentHash, Duration)>,
    retry: Retry,
}

impl Trial {
    /// False for a file with which the service has first started.
    fn is_undoable(&self) -> bool {
        self.proven.is_some() || self.is_created
    }

    pub(super) fn is_retry_due(&self) -> bool {
        matches!(self.retry, Retry::Due { .. })
    }

    /// Counts a round, and returns the wait before the next.
    fn next_delay(&mut self, doublings_max: u32) -> Duration {
        self.rounds += 1;
        RETRY_MIN * (1 << (self.rounds - 1).min(doublings_max))
    }

    /// The same trial, for content that is rolled back again now.
    pub(super) fn resumed(mut self, now: Duration) -> Self {
        self.since = Some(now);
        self
    }
}

/// The second attempt of content that was rolled back together with other files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Retry {
    No,
    Due {
        applied_at: Duration,
    },
    Running,
    /// The service has outlived it for a while, so any other change is a likelier cause of an exit.
    Survived,
}

impl Reconciler {
    /// Call this before the manifest confirms the content.
    pub(super) fn begin_trial(&mut self, now: Duration, content: ContentHash, manifest: &Manifest) {
        if !self.exec.state.is_enabled() || self.running(manifest) == Some(content) {
            return;
        }
        let previous = manifest.last_good(&self.resource().dest, content);
        let is_overlapping = self.is_on_trial(now);
        let before = self.trial.take();
        let overlapping = before.as_ref().filter(|_| is_overlapping);
        let (proven, is_created) = match overlapping.filter(|trial| trial.is_undoable()) {
            Some(trial) => (trial.proven, trial.is_created),
            None => (
                previous.map(|good| good.hash),
                self.history.first_file != FirstFile::No && !self.exec.read_at_start,
            ),
        };
        let mut replaced = Vec::new();
        if let Some(trial) = overlapping {
            let lasted = now.saturating_sub(trial.since.unwrap_or(now));
            replaced.push((trial.content, lasted));
            replaced.extend(trial.replaced.iter().take(REPLACED_MAX - 1));
        }
        let repeated = before.filter(|trial| trial.content == content);
        let is_unproven = self.resource().rollback && proven != Some(content);
        self.trial = is_unproven.then_some(Trial {
            content,
            since: Some(now),
            proven,
            is_created,
            is_followed: false,
            rounds: repeated.as_ref().map_or(0, |trial| trial.rounds),
            replaced,
            retry: repeated.map_or(Retry::No, |trial| trial.retry),
        });
    }

    /// Records the running trial and rollback, so that they outlast this process. Returns whether the manifest changed.
    pub(in crate::decide::agent) fn record_trial(
        &self,
        now: Duration,
        manifest: &mut Manifest,
    ) -> bool {
        let running = self.trial.as_ref().filter(|_| self.is_on_trial(now));
        let undoable = running.filter(|trial| trial.is_undoable());
        let unproven = undoable.map(|trial| Unproven {
            content: trial.content,
            proven: trial.proven,
            retry: matches!(trial.retry, Retry::Due { .. }),
        });
        let dest = &self.resource().dest;
        let is_undoing = self.undoing(manifest).is_some_and(|mut undoing| {
            undoing.retry |=
                unproven.is_some_and(|one| one.retry && one.content == undoing.content);
            manifest.set_undoing(dest, undoing)
        });
        manifest.set_unproven(dest, unproven) || is_undoing
    }

    /// The running rollback, if an exit has caused it.
    fn undoing(&self, manifest: &Manifest) -> Option<Undoing> {
        let (first, failure) = self.pass.rejection().filter(|_| self.is_restoring())?;
        (failure.fault.kind == FaultKind::Exit).then_some(Undoing {
            content: first.content?,
            version: self.versions.active.version,
            target: match self.trying()? {
                (Candidate::AcceptedFile(good), _) => Some(good.hash),
                (candidate, _) => self.inputs_of(candidate).and_then(|inputs| {
                    let mut targets = self.record(manifest)?.good.iter();
                    Some(targets.rfind(|good| good.basis == Some(inputs.basis))?.hash)
                }),
            },
            retry: failure.peers != Peers::Uninvolved && !self.pass.is_isolated,
        })
    }

    /// The wait before content is offered again that differs from the restored one only in its instances.
    pub(super) fn delay_after_exit(&mut self) -> Option<Duration> {
        Some(
            self.trial
                .as_mut()?
                .next_delay(DOUBLINGS_AFTER_ROLLBACK_MAX),
        )
    }

    /// Repeats a trial that the previous process did not finish. Call this when the service has started.
    pub(super) fn resume_trial(&mut self, now: Duration, manifest: &Manifest) {
        if self.trial.is_some() || !self.exec.state.is_enabled() || !self.resource().rollback {
            return;
        }
        let record = manifest.record(&self.resource().dest);
        let unproven = record.and_then(|record| record.unproven);
        self.trial = unproven.map(|unproven| Trial {
            content: unproven.content,
            since: Some(now),
            proven: unproven.proven,
            is_created: unproven.proven.is_none(),
            is_followed: false,
            rounds: 0,
            replaced: Vec::new(),
            retry: match unproven.retry {
                true => Retry::Due { applied_at: now },
                false => Retry::No,
            },
        });
    }

    /// When the file last changed, if an exit now may be due to that.
    pub(in crate::decide::agent) fn trial_since(&self, now: Duration) -> Option<Duration> {
        let since = self.trial.as_ref()?.since;
        since.filter(|since| now < *since + TRIAL)
    }

    /// Whether the service has yet to outlive the last change. A trial does not end while the service keeps failing.
    pub(super) fn is_on_trial(&self, now: Duration) -> bool {
        let since = self.trial.as_ref().map(|trial| trial.since);
        since.is_some_and(|since| since.is_none_or(|since| now < since + TRIAL))
    }

    /// Call this when the service runs again. Exits that have not concerned this file's trial end it.
    pub(in crate::decide::agent) fn service_recovered(&mut self) {
        self.trial.take_if(|trial| {
            trial.since.is_none() && matches!(trial.retry, Retry::No | Retry::Survived)
        });
    }

    /// Whether the file is on trial, and its change can still be undone.
    pub(in crate::decide::agent) fn is_suspect(&self, now: Duration, manifest: &Manifest) -> bool {
        let is_applied = |trial: &Trial| {
            trial.is_undoable() && !manifest.is_bad(&self.resource().dest, trial.content)
        };
        self.trial_since(now).is_some() && self.trial.as_ref().is_some_and(is_applied)
    }

    /// Whether the content on trial differs from the proven one by more than known instances.
    pub(in crate::decide::agent) fn has_settings_on_trial(&self, manifest: &Manifest) -> bool {
        let Some((trial, record)) = self.trial.as_ref().zip(self.record(manifest)) else {
            return false;
        };
        if trial.retry == Retry::Survived {
            return false;
        }
        let inputs = |content| self.history.find(record.basis_of(content));
        let (Some(new), Some(proven)) = (inputs(trial.content), trial.proven.and_then(inputs))
        else {
            return true;
        };
        let tried = (new.version.version, &new.keys);
        new.basis == trial.content && !self.suspects(Some(proven), tried).is_empty()
    }

    /// Whether the instances themselves wait for their second attempt.
    pub(super) fn withholds_instances(&self, manifest: &Manifest) -> bool {
        self.awaits_retry(manifest).is_some()
            && self.trial.as_ref().is_some_and(|trial| trial.is_followed)
    }

    /// Whether a pass is putting the old content back, and has not asked for a reload yet.
    pub(in crate::decide::agent) fn is_restoring(&self) -> bool {
        self.trying().is_some_and(|(candidate, step)| {
            (!candidate.is_rendered() || self.pass.follows_exit())
                && !matches!(step, PassStep::Reload(_) | PassStep::Verify)
        })
    }

    /// Handles an exit during the trial, as a late rejection. Starts a pass that undoes the change, if that is possible.
    /// With `is_shared`, another file may be the cause.
    pub(in crate::decide::agent) fn fail_trial(
        &mut self,
        number: u64,
        (mut fault, is_shared): (Fault, bool),
        context: &mut Context<'_>,
    ) -> Option<()> {
        let (now, manifest) = (context.now, &mut *context.manifest);
        let since = self.trial.as_mut()?.since.take()?;
        let mut trial = self.trial.clone()?;
        let dest = self.resource().dest.clone();
        let good = if manifest.is_bad(&dest, trial.content) {
            let good = self.proven_generation(&trial, manifest);
            let may_remove =
                trial.is_created && trial.proven.is_none() && self.applied(manifest).is_some();
            if good.is_none() && !may_remove {
                self.forget_failure(manifest);
                self.retry_trial(now, fault);
                return None;
            }
            good
        } else {
            let good = self.outlasting_generation(&trial, now.saturating_sub(since), manifest);
            let is_running = self.running(manifest) == Some(trial.content)
                || self.reloading() == Some(trial.content);
            trial.retry = match is_shared && trial.retry != Retry::Running {
                true => Retry::Due { applied_at: since },
                false => Retry::No,
            };
            (is_running && (good.is_some() || trial.is_created)).then_some(good)?
        };
        if trial.retry != Retry::No {
            fault = fault.with_hint("several files had changed, so each is tried again by itself");
        }
        let content = trial.content;
        let basis = manifest
            .record(&dest)
            .and_then(|record| record.basis_of(content));
        trial.is_followed |= basis.is_some_and(|basis| basis != content);
        let was_followed = trial.is_followed;
        trial.since = Some(now);
        self.trial = Some(trial);
        self.abandon_step();
        self.pass = self.pass.next(number, now);
        "the service exited".clone_into(&mut self.status.trigger);
        manifest.mark_unconfirmed(&dest);
        let inputs = self.history.find(basis);
        let base = good.and_then(|good| self.history.find(good.basis));
        let tried = inputs.map_or(self.tried(), |inputs| {
            (inputs.version.version, &inputs.keys)
        });
        (self.pass.suspects, self.pass.base) = (self.suspects(base, tried), base.cloned());
        // The service may have rejected later inputs already.
        if let Some(Rejection::Proven(later) | Rejection::Unproven(later)) =
            self.rejection(manifest)
        {
            self.pass.suspects.extend(later);
        }
        self.pass.attempts.push(Attempt {
            candidate: if was_followed {
                Candidate::Followed
            } else {
                Candidate::Current
            },
            content: Some(content),
            ending: Ending::rejected(Step::Reload, fault, Peers::Uninvolved),
        });
        let candidate = good.map_or(Candidate::NoFile(content), Candidate::AcceptedFile);
        self.try_candidate(candidate, context);
        Some(())
    }

    /// The newest content that the service had for longer than it has just taken to exit.
    fn outlasting_generation(
        &self,
        trial: &Trial,
        delay: Duration,
        manifest: &Manifest,
    ) -> Option<Generation> {
        let dest = &self.resource().dest;
        let has_outlasted = |good: &&Generation| {
            let own = trial.replaced.iter().filter(|(hash, _)| *hash == good.hash);
            let longest = own.map(|(_, lasted)| *lasted).max();
            good.hash != trial.content
                && (trial.proven == Some(good.hash) || longest.is_none_or(|time| time > delay))
        };
        let found = manifest.record(dest)?.good.iter().rev().find(has_outlasted);
        found
            .copied()
            .or_else(|| manifest.last_good(dest, trial.content))
    }

    /// When the content that waits for its second attempt was first applied.
    pub(in crate::decide::agent) fn awaits_retry(&self, manifest: &Manifest) -> Option<Duration> {
        let trial = self.trial.as_ref()?;
        match trial.retry {
            Retry::Due { applied_at }
                if self.record(manifest).is_some_and(Record::has_rejection) =>
            {
                Some(applied_at)
            }
            _ => None,
        }
    }

    pub(in crate::decide::agent) fn is_in_second_attempt(&self) -> bool {
        (self.trial.as_ref()).is_some_and(|trial| trial.retry == Retry::Running)
    }

    /// Makes a second attempt that has begun before this time count as a first one.
    pub(in crate::decide::agent) fn void_second_attempt(&mut self, before: Duration) {
        if let Some(trial) = &mut self.trial
            && trial.retry == Retry::Running
            && trial.since.is_some_and(|since| since < before)
        {
            trial.retry = Retry::No;
        }
    }

    pub(in crate::decide::agent) fn start_retry(&mut self, now: Duration, manifest: &mut Manifest) {
        if self.withholds_instances(manifest) {
            manifest.clear_bad(&self.resource().dest);
        } else {
            self.forget_failure(manifest);
        }
        if let Some(trial) = &mut self.trial {
            (trial.retry, trial.since) = (Retry::Running, None);
            self.schedule.retry_at = Some(now);
        }
    }

    /// Whether this content was rolled back when it had the accepted settings, so that only its instances were new.
    pub(super) fn has_exited_on_followed(&self, content: ContentHash) -> bool {
        (self.trial.as_ref()).is_some_and(|trial| trial.is_followed && trial.content == content)
    }

    /// Ends a second attempt that the service has survived for `pause`. Otherwise returns when that will be.
    pub(in crate::decide::agent) fn end_retry(
        &mut self,
        now: Duration,
        pause: Duration,
    ) -> Option<Duration> {
        let trial = self
            .trial
            .as_mut()
            .filter(|trial| trial.retry == Retry::Running)?;
        let end = trial
            .since
            .map(|since| since + pause)
            .filter(|end| *end > now);
        if end.is_none() {
            trial.retry = Retry::Survived;
        }
        end
    }

    /// The proven content, unless the service runs on it already.
    fn proven_generation(&self, trial: &Trial, manifest: &Manifest) -> Option<Generation> {
        let record = manifest.record(&self.resource().dest)?;
        let proven = trial
            .proven
            .filter(|proven| Some(*proven) != record.reloaded)?;
        record.good.iter().find(|good| good.hash == proven).copied()
    }

    fn retry_trial(&mut self, now: Duration, mut fault: Fault) {
        let Some(trial) = &mut self.trial else { return };
        self.schedule.retry_at = Some(now + trial.next_delay(DOUBLINGS_MAX));
        trial.retry = Retry::No;

        fault.message += ", also with the old content";
        self.status.mark_stale(now, Step::Reload, fault);
    }
}
