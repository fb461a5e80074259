//! Lines of log that whoever is outside can cause: one a second, so that nobody fills a disk by asking.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Between two lines: often enough to follow what goes on, some megabytes a day at most.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The pace of one kind of line.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle {
    /// When a line was logged last, and how many were not since.
    last: Mutex<Option<(Instant, u64)>>,
}

impl LogThrottle {
    /// Whether a line may be logged now, and how many were not since the last.
    pub(crate) fn admit(&self) -> Option<u64> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        match &mut *last {
            Some((when, quiet)) if when.elapsed() < LOG_INTERVAL => {
                *quiet += 1;
                None
            }
            before => {
                let quiet = before.map_or(0, |(_, quiet)| quiet);
                *before = Some((Instant::now(), 0));
                Some(quiet)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_a_second_and_the_rest_counted() {
        let throttle = LogThrottle::default();
        assert_eq!(throttle.admit(), Some(0));
        // Only a machine that stands still for a second lets another through here.
        *throttle.last.lock().unwrap() = Some((Instant::now() + LOG_INTERVAL, 0));
        assert_eq!((throttle.admit(), throttle.admit()), (None, None));
        let before = Instant::now().checked_sub(LOG_INTERVAL).unwrap();
        let quiet = throttle.last.lock().unwrap().unwrap().1;
        *throttle.last.lock().unwrap() = Some((before, quiet));
        assert_eq!(throttle.admit(), Some(2));
    }
}
