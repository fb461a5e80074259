//! Pure: A histogram of reload durations.
//! The buckets are fixed, for export to Prometheus.

use std::time::Duration;

/// Upper bounds in milliseconds. A signal takes under 5 ms and a large nginx takes seconds; one minute is the default
/// `reload_cmd_timeout`.
pub(super) const BOUNDS_MS: [u64; 12] = [
    5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 15_000, 60_000,
];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Durations {
    /// One count per bound, plus the overflow bucket.
    counts: [u64; BOUNDS_MS.len() + 1],
    pub sum: Duration,
}

impl Durations {
    pub fn observe(&mut self, elapsed: Duration) {
        let fits = |bound: &u64| elapsed <= Duration::from_millis(*bound);
        let bucket = BOUNDS_MS.iter().position(fits);
        self.counts[bucket.unwrap_or(BOUNDS_MS.len())] += 1;
        self.sum += elapsed;
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Each upper bound in seconds, with the count between the bound before and this one.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = BOUNDS_MS.map(|bound| Duration::from_millis(bound).as_secs_f64());
        bounds.into_iter().zip(self.counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_duration_is_counted_in_its_bucket() {
        let mut durations = Durations::default();
        for ms in [0, 5, 6, 300, 90_000] {
            durations.observe(Duration::from_millis(ms));
        }
        let filled: Vec<_> = durations
            .buckets()
            .filter(|(_, count)| *count > 0)
            .collect();
        assert_eq!(filled, [(0.005, 2), (0.01, 1), (0.5, 1)]);
        assert_eq!(durations.count(), 5);
        assert_eq!(durations.sum, Duration::from_millis(90_311));
    }
}
