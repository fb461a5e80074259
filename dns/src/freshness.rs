//! Tracks the age of the name table: not loaded yet, current, or stale since the store became unreachable.
//! One atomic, because every query reads it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The store has not been read yet.
const UNREAD: u64 = u64::MAX;
/// The store is connected.
const CURRENT: u64 = 0;

/// `state` is [`UNREAD`], [`CURRENT`], or the time of the disconnect in milliseconds since `started_at`, plus one.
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

    /// Records a disconnect or a reconnect.
    pub(crate) fn connected(&self, connected: bool) {
        let elapsed = u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(0);
        let (from, to) = match connected {
            true => (None, CURRENT),
            false => (Some(CURRENT), elapsed + 1),
        };
        let change =
            |state| (state != UNREAD && from.is_none_or(|from| state == from)).then_some(to);
        // An error only means that the state needs no change.
        let _ = self
            .state
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, change);
    }

    /// Time since the store was disconnected; `None` before the first read.
    pub(crate) fn age(&self) -> Option<Duration> {
        match self.state.load(Ordering::Relaxed) {
            UNREAD => None,
            CURRENT => Some(Duration::ZERO),
            lost => {
                Some((self.started_at.elapsed()).saturating_sub(Duration::from_millis(lost - 1)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
