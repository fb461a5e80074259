//! Keeps a slow render from delaying other resources, or a newer state of its own.
//! `daemon/run/render_timer.rs` decides when an outdated render is cancelled.

use std::time::Duration;

use super::{PassState, Reconciler};

/// After 1 s a render no longer counts among the concurrent passes. It forks nothing, and others must not wait for it.
const SLOW_AFTER: Duration = Duration::from_secs(1);

impl Reconciler {
    /// When the running render counts as slow.
    pub(in crate::decide::agent) fn slow_at(&self) -> Option<Duration> {
        match &self.state {
            PassState::Rendering { since, .. } => Some(*since + SLOW_AFTER),
            _ => None,
        }
    }

    pub(in crate::decide::agent) fn takes_slot(&self, now: Duration) -> bool {
        self.is_busy() && self.slow_at().is_none_or(|slow_at| now < slow_at)
    }

    /// The reads of a running render are unknown, so any change among the resource's keys counts.
    pub(in crate::decide::agent) fn is_render_outdated(&self) -> bool {
        let PassState::Rendering { buffered, .. } = &self.state else {
            return false;
        };
        let is_outdated =
            !buffered.is_empty() || self.schedule.is_debouncing() || self.schedule.is_urgent();
        // The failed render before a fallback is often quick, so under steady change a slow fallback would never finish.
        (is_outdated && !self.fallback.is_running()) || self.versions.removed
    }
}
