//! Repeats the renders that have used the last answer of a failed DNS lookup, until DNS answers again.

use std::time::Duration;

use confd_decide::agent::Done;
use tokio::time::Instant;

use super::Runner;
use super::jobs::StepResult;

/// The system resolver's own timeout, so that a silent server keeps a render waiting for half of the time at most.
const REPEAT_AFTER: Duration = Duration::from_secs(5);

impl Runner {
    pub(super) fn note_stale_lookups(&mut self, finished: &StepResult) {
        if let Done::Rendered(output) | Done::RenderedOlder(output, _) = &finished.done
            && output.reads.has_stale_lookup
        {
            self.stale_lookups
                .insert(finished.name.clone(), Instant::now() + REPEAT_AFTER);
        }
    }

    /// Schedules the renders that are due, and returns the time of the next.
    pub(super) fn repeat_stale_lookups(&mut self) -> Option<Instant> {
        let now = self.now();
        for (name, _) in self
            .stale_lookups
            .extract_if(.., |_, due| *due <= Instant::now())
        {
            self.machine.additions_changed(now, &name);
        }
        self.stale_lookups.values().min().copied()
    }
}
