//! A resource and the service that confd keeps itself, see `child.rs`: what of the resource waits for its start.

use std::time::Duration;

use super::{Next, Unit};
use crate::decide::plan::Book;

impl Unit {
    /// Whether there is a service whose state must be proven.
    pub(super) fn reloads(&self) -> bool {
        (self.resource.is_served() || self.kept.is_any()) && !self.sync_only
    }

    /// Whether there is a service to be told of a new file.
    pub(super) fn is_told(&self) -> bool {
        self.resource.is_told() || self.kept.is_any()
    }

    /// Whether its file is as it shall be, or as it can be.
    pub(in crate::decide::agent) fn is_in_place(&self) -> bool {
        self.in_place || self.succeeded.is_some()
    }

    /// The file is in place before the service that reads it. The pass ends, so that changes are rendered meanwhile; the
    /// book knows what is not proven.
    pub(super) fn wait_for_service(&mut self, now: Duration) -> Next {
        self.in_place = true;
        self.stale = None;
        self.backoff.reset();
        self.end();
        self.plan_resync(now);
        Next::Nothing
    }

    /// On with what has waited. A service that has only just been started may not answer yet, so nothing is taken back
    /// before it has taken something.
    pub(in crate::decide::agent) fn service_started(&mut self, now: Duration, book: &Book) {
        let record = book.record(&self.resource.dest);
        let is_proven = record.is_some_and(|record| record.reloaded.is_some());
        self.is_read &= !is_proven;
        if self.in_place && !is_proven {
            self.urgent = Some(now);
            self.is_fresh = true;
        }
    }
}
