//! Crash-loop damping: a container that keeps dying is not registered until it stays up. Each short run would publish a
//! failing address and cause two writes for every watcher.

use std::collections::VecDeque;

use crate::rules::container::Container;

/// 5: a container that exits until its database is up usually succeeds within a few starts. The engine needs 3 s for
/// five restarts.
const CRASHES_MAX: usize = 5;
/// 60 s: the longest the engine waits between two restarts.
const WINDOW_NANOS: i64 = 60_000_000_000;
/// 15 s, the window divided by the runs in it: a container that dies often enough to be held back never runs long
/// enough to be released, so a steady loop does not flap.
const STABLE_NANOS: i64 = WINDOW_NANOS / (CRASHES_MAX as i64 - 1);

/// The latest deaths of one container, by the engine's clock.
#[derive(Clone, Debug, Default)]
pub(super) struct Damping {
    /// At most [`CRASHES_MAX`], oldest first.
    crashes: VecDeque<i64>,
    suppressed: bool,
}

/// Whether a container is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DampingState {
    Stable,
    /// The container has just run long enough to be released.
    Released,
    /// The container must run for this many more milliseconds.
    Suppressed(u64),
}

impl Damping {
    /// Records an exit that no stop signal caused.
    pub(super) fn record_crash(&mut self, at_nanos: i64) {
        if self.crashes.len() == CRASHES_MAX {
            self.crashes.pop_front();
        }
        self.crashes.push_back(at_nanos);
        let first = self.crashes.front().copied().unwrap_or(at_nanos);
        self.suppressed |=
            self.crashes.len() == CRASHES_MAX && at_nanos.saturating_sub(first) <= WINDOW_NANOS;
    }

    /// Returns whether the running container is still held back, and releases it when due.
    pub(super) fn update(&mut self, container: &Container, now_nanos: i64) -> DampingState {
        if !self.suppressed {
            return DampingState::Stable;
        }
        let ran = now_nanos.saturating_sub(container.started_nanos.unwrap_or(now_nanos));
        // An engine whose clock is ahead of ours must not prolong the wait.
        let left_nanos = STABLE_NANOS.saturating_sub(ran.max(0));
        if left_nanos > 0 {
            let remaining = u64::try_from(left_nanos).unwrap_or(0);
            return DampingState::Suppressed(remaining.div_ceil(1_000_000));
        }
        *self = Self::default();
        DampingState::Released
    }

    /// Whether the container is held back; also true between restarts.
    pub(super) fn is_suppressed(&self) -> bool {
        self.suppressed
    }

    pub(super) fn reason() -> String {
        format!(
            "it died {CRASHES_MAX} times within {} s; held back until it has run for {} s",
            WINDOW_NANOS / 1_000_000_000,
            STABLE_NANOS / 1_000_000_000
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::agent::tests::web;

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn a_container_is_suppressed_after_many_crashes_and_released_when_stable() {
        for (deaths, started, now, want) in [
            (&[1, 2, 3, 4][..], 4, 5, DampingState::Stable),
            (&[1, 2, 3, 4, 5], 5, 6, DampingState::Suppressed(14_000)),
            (&[1, 2, 3, 4, 5], 5, 20, DampingState::Released),
            (&[1, 2, 3, 4, 62], 62, 63, DampingState::Stable),
            (&[1, 2, 3, 4, 61], 61, 62, DampingState::Suppressed(14_000)),
            (
                &[1, 2, 3, 4, 61, 62],
                62,
                62,
                DampingState::Suppressed(15_000),
            ),
            // Once held, only a long run releases it.
            (
                &[1, 2, 3, 4, 5, 900],
                900,
                901,
                DampingState::Suppressed(14_000),
            ),
            (&[1, 2, 3, 4, 5], 99, 6, DampingState::Suppressed(15_000)),
        ] {
            let mut damping = Damping::default();
            for death in deaths {
                damping.record_crash(death * SECOND);
            }
            let container = web("a", started * 1_000);
            let got = damping.update(&container, now * SECOND);
            assert_eq!(got, want, "{deaths:?}");
            if want == DampingState::Released {
                let after = damping.update(&container, now * SECOND);
                assert_eq!(after, DampingState::Stable);
            }
        }
    }

    #[test]
    fn a_steady_crash_loop_is_never_suppressed_or_never_released() {
        for uptime in 1..60 {
            let mut damping = Damping::default();
            let mut held = false;
            for round in 1..40 {
                let (start, end) = ((round - 1) * uptime, round * uptime);
                let container = web("a", start * 1_000);
                held |= matches!(
                    damping.update(&container, start * SECOND),
                    DampingState::Suppressed(_)
                );
                let at_the_end = damping.update(&container, end * SECOND - 1);
                assert_eq!(
                    matches!(at_the_end, DampingState::Suppressed(_)),
                    held,
                    "life {uptime}, round {round}"
                );
                damping.record_crash(end * SECOND);
            }
            assert_eq!(held, uptime <= 15, "life {uptime}");
        }
    }
}
