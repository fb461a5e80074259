//! Rate-limits log lines that clients can trigger.
//! Allows one per second, so that requests cannot fill the disk.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Frequent enough to follow an incident, and at most a few megabytes per day.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The rate limit for one kind of line.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle {
    /// Time of the last line, and the number suppressed since.
    last: Mutex<Option<(Instant, u64)>>,
}

impl LogThrottle {
    /// If a line may be logged now, returns the number suppressed since the last one.
    pub(crate) fn admit(&self) -> Option<u64> {
        let mut last = self.last.lock();
        match &mut *last {
            Some((logged_at, suppressed)) if logged_at.elapsed() < LOG_INTERVAL => {
                *suppressed += 1;
                None
            }
            before => {
                let suppressed = before.map_or(0, |(_, suppressed)| suppressed);
                *before = Some((Instant::now(), 0));
                Some(suppressed)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_per_second_is_logged_and_the_rest_are_counted() {
        let throttle = LogThrottle::default();
        assert_eq!(throttle.admit(), Some(0));
        // A timestamp in the future keeps the test stable on a slow machine.
        *throttle.last.lock() = Some((Instant::now() + LOG_INTERVAL, 0));
        assert_eq!((throttle.admit(), throttle.admit()), (None, None));
        let before = Instant::now().checked_sub(LOG_INTERVAL).unwrap();
        let quiet = throttle.last.lock().unwrap().1;
        *throttle.last.lock() = Some((before, quiet));
        assert_eq!(throttle.admit(), Some(2));
    }
}
