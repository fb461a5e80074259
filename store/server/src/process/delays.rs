//! Records recent delays, so that the log line of a slow request can show their causes.
//!
//! Only delays of at least [`DELAY_MIN`] are recorded, so the fast path takes no lock.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Shorter delays hardly matter against etcd's slow-request threshold of 300 ms.
pub(crate) const DELAY_MIN: Duration = Duration::from_millis(5);

/// Covers more than a second of back-to-back minimal delays, which is longer than a normal request.
const KEPT: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The driver was busy applying, reading or writing to the log.
    Driver,
    /// A log write and sync was in progress.
    Disk,
    /// There was no leader.
    Leaderless,
}

#[derive(Debug, Default)]
struct DelayHistory {
    /// Ordered by end time.
    past: VecDeque<(Cause, Instant, Instant)>,
    /// When the leader was lost, if there is currently no leader.
    leaderless: Option<Instant>,
}

/// Written by the driver and the disk thread, read by slow requests.
#[derive(Debug, Default)]
pub(crate) struct Delays(Mutex<DelayHistory>);

/// A request's waiting time by cause. The causes may overlap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DelayBreakdown {
    pub(crate) driver: Duration,
    pub(crate) disk: Duration,
    pub(crate) leaderless: Duration,
}

impl Delays {
    /// Records a delay if it reaches the threshold.
    pub(crate) fn record(&self, cause: Cause, started: Instant, took: Duration) {
        if took >= DELAY_MIN {
            let mut state = self.0.lock();
            state.push(cause, started, started + took);
        }
    }

    /// Records that a leader was found or lost.
    pub(crate) fn record_leader(&self, has_leader: bool, now: Instant) {
        let mut state = self.0.lock();
        if !has_leader {
            state.leaderless.get_or_insert(now);
        } else if let Some(since) = state.leaderless.take() {
            state.push(Cause::Leaderless, since, now);
        }
    }

    /// Sums the delays that overlap the interval.
    pub(crate) fn between(&self, from: Instant, to: Instant) -> DelayBreakdown {
        let state = self.0.lock();
        let mut spent = DelayBreakdown::default();
        let ongoing = state.leaderless.map(|since| (Cause::Leaderless, since, to));
        for (cause, started, ended) in state.past.iter().copied().chain(ongoing) {
            let common = ended.min(to).saturating_duration_since(started.max(from));
            *match cause {
                Cause::Driver => &mut spent.driver,
                Cause::Disk => &mut spent.disk,
                Cause::Leaderless => &mut spent.leaderless,
            } += common;
        }
        spent
    }
}

impl DelayHistory {
    fn push(&mut self, cause: Cause, started: Instant, ended: Instant) {
        if self.past.len() == KEPT {
            self.past.pop_front();
        }
        self.past.push_back((cause, started, ended));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_attributed_to_the_interval_they_overlap() {
        let zero = Instant::now();
        let ms = Duration::from_millis;
        let at = |moment| zero + ms(moment);
        let delays = Delays::default();
        delays.record(Cause::Disk, at(0), ms(100));
        delays.record(Cause::Disk, at(100), ms(4));
        delays.record(Cause::Driver, at(150), ms(100));
        delays.record_leader(true, at(0));
        delays.record_leader(false, at(300));
        for (from, to, disk, driver, leaderless) in [
            (0, 50, 50, 0, 0),
            (90, 200, 10, 50, 0),
            (100, 120, 0, 0, 0),
            (0, 350, 100, 100, 50),
        ] {
            let wanted = DelayBreakdown {
                disk: ms(disk),
                driver: ms(driver),
                leaderless: ms(leaderless),
            };
            assert_eq!(delays.between(at(from), at(to)), wanted, "{from} to {to}");
        }
        delays.record_leader(false, at(310));
        delays.record_leader(true, at(400));
        assert_eq!(delays.between(at(0), at(900)).leaderless, ms(100));
    }

    #[test]
    fn recorded_delays_are_bounded() {
        let delays = Delays::default();
        for _ in 0..2 * KEPT {
            delays.record(Cause::Disk, Instant::now(), DELAY_MIN);
        }
        assert_eq!(delays.0.lock().past.len(), KEPT);
    }
}
