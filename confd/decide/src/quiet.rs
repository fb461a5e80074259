//! Pure: Debounces changes. The first change after an idle period is rendered at once. Later changes wait for a pause,
//! but never longer than a maximum.
//!
//! ```text
//!   changes   x xx x                 x x x x x x x x x x x x x x x x
//!   fire      ^      ^ (min)         ^               ^ (max)         ^ (min)
//! ```
//! The minimum doubles up to the maximum while changes keep coming soon after a firing. It falls back once it has been
//! quiet for the maximum, or for a second. So constant changes cost few reloads, and containers that start one after the
//! other do not wait. (consul-template's quiescence has both bounds; with a trailing delay alone, a file that changes all
//! the time would never be written.) If a minimum was asked for, the first change waits for it too, because the user
//! expects several keys to be written one after the other.

use std::time::Duration;

use store_client::backoff::Backoff;

/// Changes further apart than this do not count as churn. 1 s is about ten times the duration of a reload.
const CHURN_MAX: Duration = Duration::from_secs(1);

/// A window of changes that become one pass.
#[derive(Debug, Clone)]
pub(crate) struct QuietPeriod {
    /// Delay of the first change after an idle period.
    first: Duration,
    min: Duration,
    max: Duration,
    /// The current delay: `first`, or between `min` and `max`.
    current: Duration,
    /// First and last change of the open window.
    open: Option<(Duration, Duration)>,
    /// A change before this time continues the churn.
    calm_at: Duration,
}

impl QuietPeriod {
    pub(crate) fn new(first: Duration, min: Duration, max: Duration) -> Self {
        Self {
            first,
            min,
            max: max.max(min),
            current: first,
            open: None,
            calm_at: Duration::ZERO,
        }
    }

    /// Records a change.
    pub(crate) fn record_change(&mut self, now: Duration) {
        match &mut self.open {
            Some((_, last)) => *last = now,
            None => {
                self.current = if now < self.calm_at {
                    (self.current * 2).clamp(self.min, self.max)
                } else {
                    self.first
                };
                self.open = Some((now, now));
            }
        }
    }

    /// When the window closes, if one is open.
    pub(crate) fn due(&self) -> Option<Duration> {
        self.open
            .map(|(first, last)| (last + self.current).min(first + self.max))
    }

    /// Closes the window when a pass starts.
    pub(crate) fn fire(&mut self, now: Duration) {
        let Some((_, last)) = self.open.take() else {
            return;
        };
        self.calm_at = now + self.max.min(CHURN_MAX);
        // The wait itself counts as quiet time. Otherwise a script that awaits each change would keep it at the maximum.
        if self.first.is_zero() {
            self.calm_at = self.calm_at.min(last + CHURN_MAX);
        }
    }
}

/// A random delay that keeps agents from all reacting to a change at the same time.
#[derive(Debug, Clone)]
pub(crate) struct Splay {
    max: Duration,
    /// Invariant: at most `max`.
    delay: Duration,
    random: Backoff,
}

impl Splay {
    pub(crate) fn new(seed: u64, max: Duration) -> Self {
        let mut splay = Self {
            max,
            delay: Duration::ZERO,
            // A backoff delay lies in the upper half of its step, here between `max` and twice `max`.
            random: Backoff::new(max * 2, max * 2, seed),
        };
        splay.randomize();
        splay
    }

    pub(crate) fn delay(&self) -> Duration {
        self.delay
    }

    /// Draws a new delay.
    pub(crate) fn randomize(&mut self) {
        let delay = self.random.delay();
        self.delay = delay.saturating_sub(self.max).min(self.max);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Firing times for changes at the given times.
    fn firings(min: u64, max: u64, changes: &[u64]) -> Vec<u64> {
        firings_of(QuietPeriod::new(ms(min), ms(min), ms(max)), changes)
    }

    /// The same where the first change does not wait.
    fn eager(min: u64, max: u64, changes: &[u64]) -> Vec<u64> {
        firings_of(QuietPeriod::new(ms(0), ms(min), ms(max)), changes)
    }

    fn firings_of(mut quiet: QuietPeriod, changes: &[u64]) -> Vec<u64> {
        let mut fired = Vec::new();
        let mut fire_until = |quiet: &mut QuietPeriod, until: Option<u64>| {
            while let Some(due) = quiet
                .due()
                .filter(|due| until.is_none_or(|until| *due <= ms(until)))
            {
                quiet.fire(due);
                fired.push(u64::try_from(due.as_millis()).unwrap());
            }
        };
        for change in changes {
            fire_until(&mut quiet, Some(*change));
            quiet.record_change(ms(*change));
        }
        fire_until(&mut quiet, None);
        fired
    }

    #[test]
    fn one_change_waits_for_the_minimum() {
        assert_eq!(firings(50, 1000, &[100]), [150]);
    }

    #[test]
    fn the_first_change_fires_at_once_and_later_ones_are_coalesced() {
        assert_eq!(eager(50, 1000, &[100]), [100]);
        assert_eq!(eager(50, 1000, &[100, 110, 120, 130]), [100, 180]);
        assert_eq!(eager(50, 1000, &[100, 5000, 5001]), [100, 5000, 5051]);
        assert_eq!(
            eager(50, 2000, &[0, 1100, 2200, 3300]),
            [0, 1100, 2200, 3300]
        );
        // 300 starts in 2 s, with the maximum by default and with that of the shipped templates.
        let burst: Vec<u64> = (0..300).map(|n| n * 2000 / 300).collect();
        for max in [1000, 2000] {
            let fired = eager(50, max, &burst);
            assert!(fired[0] == 0 && fired.len() <= 3, "{fired:?}");
        }
    }

    #[test]
    fn zero_fires_at_once_and_stays_at_zero() {
        assert_eq!(firings(0, 1000, &[1, 2, 3]), [1, 2, 3]);
    }

    #[test]
    fn a_burst_is_coalesced_up_to_the_maximum_wait() {
        let burst: Vec<u64> = (0..300).map(|n| n * 2000 / 300).collect();
        assert!(
            firings(50, 1000, &burst).len() <= 3,
            "{:?}",
            firings(50, 1000, &burst)
        );
    }

    #[test]
    fn the_wait_grows_under_churn_and_resets_when_idle() {
        // One change per 60 ms is never joined by 50 ms; the wait doubles until they are.
        let churn: Vec<u64> = (0..100).map(|n| n * 60).collect();
        assert!(
            firings(50, 1000, &churn).len() <= 9,
            "{:?}",
            firings(50, 1000, &churn)
        );
        assert_eq!(firings(50, 1000, &[0, 60, 5000]), [50, 160, 5050]);
    }

    #[test]
    fn a_script_that_awaits_each_change_does_not_keep_the_wait_long() {
        // After a burst, each change comes 0.6 s after the firing of the last one.
        let mut changes = Vec::from_iter((0..30).map(|n| n * 300));
        let last_firing = |changes: &[u64]| *eager(50, 2000, changes).last().unwrap();
        let waits = Vec::from_iter((0..20).map(|_| {
            let change = last_firing(&changes) + 600;
            changes.push(change);
            last_firing(&changes) - change
        }));
        assert!(waits[1..].iter().all(|wait| *wait <= 400), "{waits:?}");
    }

    #[test]
    fn many_agents_are_spread_over_the_whole_span() {
        let mut eighths = [0; 8];
        for seed in 0..800 {
            let mut splay = Splay::new(seed, ms(800));
            let first = splay.delay();
            splay.randomize();
            assert_ne!(first, splay.delay(), "another time for the next one");
            eighths[usize::try_from(first.as_millis() / 100).unwrap().min(7)] += 1;
        }
        assert!(eighths.iter().all(|agents| *agents > 50), "{eighths:?}");
        assert_eq!(Splay::new(1, Duration::ZERO).delay(), Duration::ZERO);
    }

    proptest! {
        #[test]
        fn no_change_waits_longer_than_the_maximum(mut changes in proptest::collection::vec(0u64..5000, 1..100)) {
            changes.sort_unstable();
            let fired = firings(50, 400, &changes);
            for change in &changes {
                prop_assert!(fired.iter().any(|fire| fire > change && *fire <= change + 400));
            }
            prop_assert!(fired.len() <= changes.len());
        }
    }
}
