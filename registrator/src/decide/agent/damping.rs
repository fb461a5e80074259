//! Crash-loop damping: a container that keeps dying is not registered until it stays up. Each short run would publish a
//! failing address and cause two writes forevery watcher.

use std::collections::VecDeque;

use crate::rules::container::Container;

/// 5: a container that exits until its database is up usually succeeds within a few starts. The engine needs 3 s for
/// five restarts.
const DEATHS: usize = 5;
/// 60 s: the longest the engine waits between two restarts.
const WINDOW_NANOS: i64 = 60_000_000_000;
/// 15 s, the window divided by the runs in it: a container that dies often enough to be held back never runs long
/// enough to be released, so a steady loop does not flap.
const STABLE_NANOS: i64 = WINDOW_NANOS / (DEATHS as i64 - 1);

/// The latest deaths of one container, by the engine's clock.
#[derive(Clone, Debug, Default)]
pub(super) struct Damping {
    /// At most [`DEATHS`], oldest first.
    deaths: VecDeque<i64>,
    held: bool,
}

/// Whether a container is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DampingState {
    Free,
    /// The container has just run long enough to be released.
    Freed,
    /// The container must run for this many more milliseconds.
    Held(u64),
}

impl Damping {
    /// Records an exit that no stop signal caused.
    pub(super) fn died(&mut self, at_nanos: i64) {
        if self.deaths.len() == DEATHS {
            self.deaths.pop_front();
        }
        self.deaths.push_back(at_nanos);
        let first = self.deaths.front().copied().unwrap_or(at_nanos);
        self.held |= self.deaths.len() == DEATHS && at_nanos.saturating_sub(first) <= WINDOW_NANOS;
    }

    /// Returns whether the running container is still held back, and releases it when due.
    pub(super) fn standing(&mut self, container: &Container, now_nanos: i64) -> DampingState {
        if !self.held {
            return DampingState::Free;
        }
        let ran = now_nanos.saturating_sub(container.started_nanos.unwrap_or(now_nanos));
        // An engine whose clock is ahead of ours must not prolong the wait.
        let left_nanos = STABLE_NANOS.saturating_sub(ran.max(0));
        if left_nanos > 0 {
            let left = u64::try_from(left_nanos).unwrap_or(0);
            return DampingState::Held(left.div_ceil(1_000_000));
        }
        *self = Self::default();
        DampingState::Freed
    }

    /// Whether the container is held back; also true between restarts.
    pub(super) fn is_held(&self) -> bool {
        self.held
    }

    pub(super) fn reason() -> String {
        format!(
            "it died {DEATHS} times within {} s; held back until it has run for {} s",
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
    fn held_after_many_deaths_and_freed_after_a_long_life() {
        for (deaths, started, now, want) in [
            (&[1, 2, 3, 4][..], 4, 5, DampingState::Free),
            (&[1, 2, 3, 4, 5], 5, 6, DampingState::Held(14_000)),
            (&[1, 2, 3, 4, 5], 5, 20, DampingState::Freed),
            (&[1, 2, 3, 4, 62], 62, 63, DampingState::Free),
            (&[1, 2, 3, 4, 61], 61, 62, DampingState::Held(14_000)),
            (&[1, 2, 3, 4, 61, 62], 62, 62, DampingState::Held(15_000)),
            // Once held, only a long life helps.
            (&[1, 2, 3, 4, 5, 900], 900, 901, DampingState::Held(14_000)),
            (&[1, 2, 3, 4, 5], 99, 6, DampingState::Held(15_000)),
        ] {
            let mut damping = Damping::default();
            for death in deaths {
                damping.died(death * SECOND);
            }
            let container = web("a", started * 1_000);
            let got = damping.standing(&container, now * SECOND);
            assert_eq!(got, want, "{deaths:?}");
            if want == DampingState::Freed {
                let after = damping.standing(&container, now * SECOND);
                assert_eq!(after, DampingState::Free);
            }
        }
    }

    #[test]
    fn a_steady_loop_is_either_free_or_never_let_go() {
        for life in 1..60 {
            let mut damping = Damping::default();
            let mut held = false;
            for round in 1..40 {
                let (start, end) = ((round - 1) * life, round * life);
                let container = web("a", start * 1_000);
                held |= matches!(
                    damping.standing(&container, start * SECOND),
                    DampingState::Held(_)
                );
                let at_the_end = damping.standing(&container, end * SECOND - 1);
                assert_eq!(
                    matches!(at_the_end, DampingState::Held(_)),
                    held,
                    "life {life}, round {round}"
                );
                damping.died(end * SECOND);
            }
            assert_eq!(held, life <= 15, "life {life}");
        }
    }
}
