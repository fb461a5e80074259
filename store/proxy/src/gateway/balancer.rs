//! [pure] Picks the endpoint for the next connection: weighted round-robin among the available endpoints with the
//! lowest priority number. A failed endpoint backs off exponentially, but is still tried if no other is available.

use std::collections::BTreeSet;
use std::time::Duration;

/// Initial backoff. A member restart takes a small multiple of this.
const BACKOFF_MIN: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) url: String,
    /// Lower values are preferred, as in RFC 2782.
    pub(crate) priority: u16,
    /// Relative share among endpoints of the same priority; 0 counts as 1.
    pub(crate) weight: u16,
}

#[derive(Debug)]
struct EndpointState {
    candidate: Candidate,
    /// Failures since the last success.
    failures: u32,
    /// End of the backoff after a failure, on the caller's clock.
    retry_at: Option<Duration>,
    /// The current weight in smooth weighted round-robin.
    credit: i64,
}

/// All endpoints with their backoff state.
#[derive(Debug)]
pub(crate) struct Endpoints {
    entries: Vec<EndpointState>,
    backoff_max: Duration,
}

impl Endpoints {
    pub(crate) fn new(candidates: Vec<Candidate>, backoff_max: Duration) -> Self {
        let mut endpoints = Self {
            entries: Vec::new(),
            backoff_max,
        };
        endpoints.replace(candidates);
        endpoints
    }

    /// Replaces the endpoints and keeps the state of those that remain. Ignores an empty list, which would make the
    /// gateway useless. Returns whether the list changed.
    pub(crate) fn replace(&mut self, candidates: Vec<Candidate>) -> bool {
        let known = |entries: &[EndpointState], url: &str| {
            entries.iter().position(|entry| entry.candidate.url == url)
        };
        let before: Vec<Candidate> = self.candidates();
        if candidates.is_empty() {
            return false;
        }
        let mut old = std::mem::take(&mut self.entries);
        for candidate in candidates {
            if known(&self.entries, &candidate.url).is_some() {
                continue;
            }
            let entry = match known(&old, &candidate.url) {
                Some(at) => EndpointState {
                    candidate,
                    ..old.swap_remove(at)
                },
                None => EndpointState {
                    candidate,
                    failures: 0,
                    retry_at: None,
                    credit: 0,
                },
            };
            self.entries.push(entry);
        }
        self.candidates() != before
    }

    pub(crate) fn candidates(&self) -> Vec<Candidate> {
        let all = self.entries.iter().map(|entry| entry.candidate.clone());
        all.collect()
    }

    /// Picks the next endpoint that is not in `tried`.
    pub(crate) fn pick(&mut self, now: Duration, tried: &BTreeSet<String>) -> Option<String> {
        let untried = |entry: &&mut EndpointState| !tried.contains(&entry.candidate.url);
        let first = self
            .entries
            .iter()
            .filter(|entry| !tried.contains(&entry.candidate.url) && entry.is_available(now))
            .map(|entry| entry.candidate.priority)
            .min();
        let Some(priority) = first else {
            // All are backing off: try the one whose backoff ends first.
            let all = self.entries.iter_mut().filter(untried);
            let soonest = all.min_by_key(|entry| entry.retry_at)?;
            return Some(soonest.candidate.url.clone());
        };
        let mut total_weight = 0;
        for entry in self.entries.iter_mut().filter(untried) {
            if entry.candidate.priority == priority && entry.is_available(now) {
                entry.credit += entry.effective_weight();
                total_weight += entry.effective_weight();
            }
        }
        let group = self.entries.iter_mut().filter(untried);
        let group =
            group.filter(|entry| entry.candidate.priority == priority && entry.is_available(now));
        // The highest credit wins; on a tie, the first endpoint.
        let chosen = group.rev().max_by_key(|entry| entry.credit)?;
        chosen.credit -= total_weight;
        Some(chosen.candidate.url.clone())
    }

    /// Records a failed connection and returns the backoff.
    pub(crate) fn record_failure(&mut self, url: &str, now: Duration) -> Duration {
        let Some(entry) = self.find(url) else {
            return Duration::ZERO;
        };
        // 2^20 times the initial backoff is six days, above any sensible maximum.
        let factor = 1_u32 << entry.failures.min(20);
        entry.failures = entry.failures.saturating_add(1);
        let rest = BACKOFF_MIN.saturating_mul(factor);
        let backoff_max = self.backoff_max;
        let rest = rest.min(backoff_max);
        if let Some(entry) = self.find(url) {
            entry.retry_at = Some(now + rest);
        }
        rest
    }

    /// Records a successful connection. Returns whether the endpoint had failed before.
    pub(crate) fn record_success(&mut self, url: &str) -> bool {
        self.find(url).is_some_and(|entry| {
            entry.failures = 0;
            entry.retry_at.take().is_some()
        })
    }

    fn find(&mut self, url: &str) -> Option<&mut EndpointState> {
        let mut entries = self.entries.iter_mut();
        entries.find(|entry| entry.candidate.url == url)
    }
}

impl EndpointState {
    fn is_available(&self, now: Duration) -> bool {
        self.retry_at.is_none_or(|until| until <= now)
    }

    fn effective_weight(&self) -> i64 {
        i64::from(self.candidate.weight.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(url: &str, priority: u16, weight: u16) -> Candidate {
        Candidate {
            url: url.to_owned(),
            priority,
            weight,
        }
    }

    const NONE: BTreeSet<String> = BTreeSet::new();

    fn picks(endpoints: &mut Endpoints, ms: u64, times: usize) -> String {
        let now = Duration::from_millis(ms);
        let picks = (0..times).map(|_| endpoints.pick(now, &NONE).unwrap());
        picks.collect()
    }

    fn endpoints(list: &[(&str, u16, u16)]) -> Endpoints {
        let list = list
            .iter()
            .map(|(url, priority, weight)| candidate(url, *priority, *weight));
        Endpoints::new(list.collect(), Duration::from_secs(60))
    }

    #[test]
    fn connections_are_shared_out_by_priority_and_weight() {
        let mut even = endpoints(&[("a", 0, 0), ("b", 0, 0), ("c", 0, 0)]);
        assert_eq!(picks(&mut even, 0, 7), "abcabca");
        let mut weighted = endpoints(&[("a", 0, 3), ("b", 0, 1), ("c", 1, 9)]);
        assert_eq!(picks(&mut weighted, 0, 8), "aabaaaba");
    }

    #[test]
    fn a_failed_endpoint_s_backoff_doubles_each_time() {
        let mut all = endpoints(&[("a", 0, 1), ("b", 5, 1)]);
        let mut now = Duration::ZERO;
        let mut rests = Vec::new();
        for _ in 0..9 {
            let rest = all.record_failure("a", now);
            assert_eq!(all.pick(now, &NONE), Some("b".to_owned()));
            now += rest;
            assert_eq!(all.pick(now, &NONE), Some("a".to_owned()));
            rests.push(rest.as_millis());
        }
        assert_eq!(rests[..4], [500, 1000, 2000, 4000]);
        assert_eq!(rests[7..], [60_000, 60_000]);
        assert!(all.record_success("a"));
        assert!(!all.record_success("a"));
        assert_eq!(all.record_failure("a", now).as_millis(), 500);
    }

    #[test]
    fn with_all_in_backoff_endpoints_are_tried_once_each_earliest_first() {
        let mut all = endpoints(&[("a", 0, 1), ("b", 0, 1)]);
        all.record_failure("a", Duration::ZERO);
        all.record_failure("b", Duration::from_millis(1));
        let now = Duration::from_millis(2);
        assert!(!all.entries.iter().any(|entry| entry.is_available(now)));
        assert_eq!(all.pick(now, &NONE), Some("a".to_owned()));
        let mut tried = BTreeSet::from(["a".to_owned()]);
        assert_eq!(all.pick(now, &tried), Some("b".to_owned()));
        tried.insert("b".to_owned());
        assert_eq!(all.pick(now, &tried), None);
    }

    #[test]
    fn a_new_list_keeps_the_state_of_remaining_endpoints() {
        let mut all = endpoints(&[("a", 0, 1), ("b", 0, 1)]);
        all.record_failure("b", Duration::ZERO);
        let list = ["b", "c", "c"].map(|url| candidate(url, 0, 1));
        assert!(all.replace(list.to_vec()));
        assert!(!all.replace(list[..2].to_vec()));
        assert!(!all.replace(Vec::new()));
        assert_eq!(picks(&mut all, 0, 3), "ccc");
        assert_eq!(picks(&mut all, 500, 2).len(), 2);
        assert_eq!(all.candidates().len(), 2);
    }
}
