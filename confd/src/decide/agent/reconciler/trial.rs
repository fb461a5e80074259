//! Rolls back a change if the `--exec` service exits soon after the pass has ended. No pass waits for that.
//!
//! ```text
//!   applied ─ exit ─► previous content ─ exit ─► the last content that outlived its trial ─ exit ─► applied again, later
//! ```
//! A service that exits on the old content too has another problem, so the new content does not stay marked bad.

use std::time::Duration;

use super::rollback::Cause;
use super::{FirstFile, Peers, Reconciler};
use crate::decide::agent::{Effect, Fault, Step};
use crate::decide::child::TRIAL;
use crate::decide::plan::{Generation, Manifest};
use crate::render::hash::ContentHash;

/// The wait before the new content is applied again. It doubles each time, up to 32 s.
const RETRY_MIN: Duration = Duration::from_secs(1);
const DOUBLINGS_MAX: u32 = 5;

/// The last change of a file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Trial {
    content: ContentHash,
    /// When it was applied or rolled back; `None` once exits no longer concern it.
    since: Option<Duration>,
    /// The content from before the changes whose trials overlap with this one.
    proven: Option<ContentHash>,
    /// The service ran without the file before.
    is_created: bool,
    /// How often the service has exited on both this and the old content.
    rounds: u32,
}

impl Reconciler {
    /// Call this before the manifest confirms the content.
    pub(super) fn begin_trial(&mut self, now: Duration, content: ContentHash, manifest: &Manifest) {
        if !self.exec.state.is_enabled() || self.running(manifest) == Some(content) {
            return;
        }
        let previous = manifest.last_good(&self.resource().dest, content);
        let overlapping = self.trial.filter(|_| self.trial_since(now).is_some());
        let proven = overlapping.and_then(|trial| trial.proven);
        let repeated = self.trial.filter(|trial| trial.content == content);
        self.trial = self.resource().rollback.then_some(Trial {
            content,
            since: Some(now),
            proven: proven.or(previous.map(|good| good.hash)),
            is_created: self.first_file == FirstFile::Created && !self.exec.read_at_start,
            rounds: repeated.map_or(0, |trial| trial.rounds),
        });
    }

    /// When the file last changed, if an exit now may be due to that.
    pub(in crate::decide::agent) fn trial_since(&self, now: Duration) -> Option<Duration> {
        self.trial?.since.filter(|since| now < *since + TRIAL)
    }

    /// Handles an exit during the trial. Returns the first step of a pass that undoes the change, if that is possible.
    pub(in crate::decide::agent) fn fail_trial(
        &mut self,
        now: Duration,
        pass: u64,
        fault: Fault,
        manifest: &mut Manifest,
    ) -> Option<Effect> {
        let trial = self.trial?;
        self.trial = Some(Trial {
            since: None,
            ..trial
        });
        let dest = self.resource().dest.clone();
        let good = if manifest.is_bad(&dest, trial.content) {
            let Some(good) = self.proven_generation(trial, manifest) else {
                manifest.clear_bad(&dest);
                self.retry_trial(now, fault);
                return None;
            };
            Some(good)
        } else {
            let good = manifest.last_good(&dest, trial.content);
            let is_running = self.running(manifest) == Some(trial.content);
            (is_running && (good.is_some() || trial.is_created)).then_some(good)?
        };
        self.trial = Some(Trial {
            since: Some(now),
            ..trial
        });
        self.pass = pass;
        self.status.trigger = "the service exited".to_owned();
        manifest.mark_unconfirmed(&dest);
        let (step, peers) = (Step::Reload, Peers::Uninvolved);
        Some(match good {
            Some(good) => self.restore(
                trial.content,
                good,
                Cause::Rejected { step, fault, peers },
                manifest,
            ),
            None => self.withdraw(trial.content, fault, peers),
        })
    }

    /// The proven content, unless the service runs on it already.
    fn proven_generation(&self, trial: Trial, manifest: &Manifest) -> Option<Generation> {
        let record = manifest.record(&self.resource().dest)?;
        let proven = trial
            .proven
            .filter(|proven| Some(*proven) != record.reloaded)?;
        record.good.iter().find(|good| good.hash == proven).copied()
    }

    fn retry_trial(&mut self, now: Duration, mut fault: Fault) {
        let Some(trial) = &mut self.trial else { return };
        self.schedule.retry_at = Some(now + RETRY_MIN * (1 << trial.rounds));
        trial.rounds = (trial.rounds + 1).min(DOUBLINGS_MAX);
        fault.message += ", also with the old content";
        self.status.mark_stale(now, Step::Reload, fault);
    }
}
