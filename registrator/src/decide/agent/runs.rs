//! The latest runs of one container, from the engine's events. They show a crash loop also while the container is up.
//! Unlike `damping.rs`, this withholds nothing, and so may count slow loops too.

use super::input::{Action, Event};

const SECOND_NANOS: i64 = 1_000_000_000;
/// A failure after a longer run is not part of a loop.
const RUN_NANOS_MAX: i64 = 120 * SECOND_NANOS;
/// A loop is over once the container has run this long, and twice as long as the last time.
const STABLE_NANOS_MIN: i64 = 15 * SECOND_NANOS;

#[derive(Clone, Debug, Default)]
pub(super) struct Runs {
    /// The last start event; 0 before the first.
    pub(super) started_nanos: i64,
    /// Whether the engine has reported a `docker stop` since then.
    pub(super) was_stopped: bool,
    has_failed: bool,
    /// The runs in a row that have failed, and the length of the last.
    failures: u8,
    failed_after_nanos: i64,
}

impl Runs {
    pub(super) fn follow(&mut self, event: &Event) {
        match event.action {
            Action::Start => {
                if !self.has_failed || self.was_stopped {
                    self.failures = 0;
                }
                (self.started_nanos, self.has_failed, self.was_stopped) =
                    (event.time_nanos, false, false);
            }
            Action::Fail => self.fail(event.time_nanos),
            Action::Stop => self.was_stopped = true,
            _ => {}
        }
    }

    /// Counts the current run as failed, once.
    pub(super) fn fail(&mut self, at_nanos: i64) {
        if at_nanos >= self.started_nanos && !std::mem::replace(&mut self.has_failed, true) {
            self.failed_after_nanos = at_nanos.saturating_sub(self.started_nanos);
            self.failures = match self.failed_after_nanos <= RUN_NANOS_MAX {
                true => self.failures.saturating_add(1),
                false => 1,
            };
        }
    }

    /// The time until the current run has ended a crash loop; `None` if there is no loop.
    pub(super) fn loop_ms(&self, now_nanos: i64) -> Option<u64> {
        let needed = STABLE_NANOS_MIN.max(self.failed_after_nanos.saturating_mul(2));
        let left = needed - now_nanos.saturating_sub(self.started_nanos).max(0);
        (self.failures > 1 && left > 0).then(|| left.unsigned_abs().div_ceil(1_000_000))
    }
}
