//! What a resource says of itself.

use super::Unit;
use crate::decide::agent::report::{Phase, Report, Routing};
use crate::decide::plan::{Book, Trials};

impl Unit {
    /// Has the book say what was tried in vain, as soon as a pass has ended. Returns whether that is new.
    pub(in crate::decide::agent) fn tell_trials(&self, book: &mut Book) -> bool {
        let failed = self.backoff.failures();
        let trials = Trials {
            failed,
            content: self.attempted.filter(|_| failed > 0),
        };
        !self.is_busy() && !self.noop && book.tried(&self.resource.dest, trials)
    }

    pub(in crate::decide::agent) fn report(&self, newest: Option<i64>, book: &Book) -> Report {
        let record = book.record(&self.resource.dest);
        let taken_back =
            record.is_some_and(|record| record.bad.is_some()) && self.retry_at.is_none();
        let phase = match () {
            () if self.is_busy() => Phase::Working,
            () if newest.is_none() || self.waits_for_keys => Phase::Waiting,
            () if self.quiet.due().is_some() || self.urgent.is_some() => Phase::Quiet,
            () if self.stale.is_some() && taken_back => Phase::RolledBack,
            () if self.stale.is_some() => Phase::Retrying,
            () if self.kept.is_to_come() && self.settled.is_none() => Phase::Waiting,
            () => Phase::Current,
        };
        let revision = match (phase, self.succeeded) {
            (Phase::Current, _) => newest.unwrap_or_default(),
            (_, Some((_, revision))) => revision,
            _ => 0,
        };
        let routes = self
            .reads
            .as_ref()
            .and_then(|reads| reads.routes.as_deref().cloned());
        Report {
            phase,
            dest: Some(self.resource.dest.clone()),
            revision,
            stale: self.stale.clone(),
            load_fault: self.load_fault.clone(),
            because: self.because.clone(),
            attempts: self.backoff.failures(),
            due: self.due(),
            succeeded: self.succeeded.map(|(at, _)| at),
            applied: record
                .and_then(|record| record.applied)
                .map(|hash| hash.to_string()),
            reloaded: record
                .and_then(|record| record.reloaded)
                .map(|hash| hash.to_string()),
            generation: record.map_or(0, |record| record.generation),
            counts: self.counts,
            notes: self.notes.clone(),
            routing: routes.map(|read| Routing {
                read,
                is_applied: !self.is_busy() && self.stale.is_none(),
                driver: self.resource.reload.clone(),
            }),
            would_change: self.would_change,
        }
    }
}
