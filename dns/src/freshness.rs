//! Tracks the age of the name table: not loaded yet, current, or stale since the store became unreachable.
//! One atomic, because every query reads it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The store has not been read yet.
const UNREAD: u64 = u64::MAX;
/// The store is connected.
const CURRENT: u64 = 0;
/// The clock's value at the start, in milliseconds. It leaves room for a saved copy, which dates from before the start.
const START_MS: u64 = 1 << 48;

/// `state` is [`UNREAD`], [`CURRENT`], or the time of the disconnect on the clock of [`Freshness::now_ms`].
#[derive(Debug)]
pub(crate) struct Freshness {
    started_at: Instant,
    state: AtomicU64,
}

impl Freshness {
    pub(crate) fn new() -> Self {
        Self {
            started_at: Instant::now(),
            state: AtomicU64::new(UNREAD),
        }
    }

    /// Marks the table as current.
    pub(crate) fn read(&self) {
        self.state.store(CURRENT, Ordering::Relaxed);
    }

    /// Marks the table as loaded from a copy of this age.
    pub(crate) fn restored(&self, age: Duration) {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let lost = self.now_ms().saturating_sub(age_ms).max(CURRENT + 1);
        self.state.store(lost, Ordering::Relaxed);
    }

    fn now_ms(&self) -> u64 {
        START_MS + u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(0)
    }

    /// Records a disconnect or a reconnect.
    pub(crate) fn connected(&self, connected: bool) {
        let (from, to) = match connected {
            true => (None, CURRENT),
            false => (Some(CURRENT), self.now_ms()),
        };
        let change =
            |state| (state != UNREAD && from.is_none_or(|from| state == from)).then_some(to);
        // An error only means that the state needs no change.
        let _ = self
            .state
            .try_update(Ordering::Relaxed, Ordering::Relaxed, change);
    }

    /// Time since the store was disconnected; `None` before the first read.
    pub(crate) fn age(&self) -> Option<Duration> {
        match self.state.load(Ordering::Relaxed) {
            UNREAD => None,
            CURRENT => Some(Duration::ZERO),
            lost => Some(Duration::from_millis(
                self.now_ms().saturating_sub(lost) + 1,
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_copy_keeps_its_age_until_the_store_is_read() {
        let freshness = Freshness::new();
        freshness.restored(Duration::from_secs(60));
        assert!(freshness.age() > Some(Duration::from_secs(60)));
        freshness.read();
        assert_eq!(freshness.age(), Some(Duration::ZERO));
    }

    #[test]
    fn data_age_grows_while_the_store_is_disconnected() {
        let freshness = Freshness::new();
        for connected in [true, false] {
            freshness.connected(connected);
            assert_eq!(freshness.age(), None, "nothing was read");
        }
        freshness.read();
        assert_eq!(freshness.age(), Some(Duration::ZERO));
        freshness.connected(false);
        std::thread::sleep(Duration::from_millis(5));
        freshness.connected(false);
        assert!(
            freshness.age() >= Some(Duration::from_millis(4)),
            "still the same loss"
        );
        freshness.connected(true);
        assert_eq!(freshness.age(), Some(Duration::ZERO));
    }
}
