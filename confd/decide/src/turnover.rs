//! Pure: Keeps two kinds of change out of the built-in proxy's quiet period, which grows while changes keep coming.
//!
//! An instance that leaves waits only briefly, because requests fail until it is gone. A service that has just lost an
//! instance gets a quiet period of its own, so a container in a crash loop delays only its own return.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::record::Record;
use store_client::mirror::{Change, KeyState};

use super::quiet::QuietPeriod;

/// The longest wait of a departure. Several containers that stop together still share a reload.
const DEPARTURE_WAIT_MAX: Duration = Duration::from_millis(100);
/// How long a service keeps its own period. Rarer changes do not lengthen the common one.
const RESTLESS_TIME: Duration = Duration::from_secs(10);
/// Further services use the common period: many at once are a deployment or a host's return.
const SERVICES_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct Turnover {
    departures: QuietPeriod,
    /// An unused period with the resource's times.
    fresh: QuietPeriod,
    /// By name, each with the time of its last departure.
    services: BTreeMap<String, (QuietPeriod, Duration)>,
}

impl Turnover {
    pub(crate) fn new(min: Duration, max: Duration) -> Self {
        Self {
            departures: QuietPeriod::new(Duration::ZERO, min, DEPARTURE_WAIT_MAX),
            fresh: QuietPeriod::new(Duration::ZERO, min, max),
            services: BTreeMap::new(),
        }
    }

    /// Returns false for a change that belongs to the common period.
    pub(crate) fn take(&mut self, now: Duration, change: &Change) -> bool {
        let record = |state: &Option<KeyState>| Record::from_json(&state.as_ref()?.value).ok();
        let serves =
            |record: &Option<Record>| record.as_ref().is_some_and(|one| one.takes_traffic());
        let (before, after) = (record(&change.before), record(&change.after));
        let leaves = serves(&before) && !serves(&after);
        let Some(Record { name, .. }) = before.or(after) else {
            return false;
        };
        self.services
            .retain(|_, (own, left)| own.due().is_some() || now < *left + RESTLESS_TIME);
        if leaves {
            self.departures.record_change(now);
            if self.services.len() < SERVICES_MAX || self.services.contains_key(&name) {
                self.services
                    .entry(name)
                    .or_insert((self.fresh.clone(), now))
                    .1 = now;
            }
            return true;
        }
        let own = self.services.get_mut(&name);
        own.map(|(own, _)| own.record_change(now)).is_some()
    }

    pub(crate) fn due(&self) -> Option<Duration> {
        let own = self.services.values().map(|(own, _)| own);
        own.chain([&self.departures])
            .filter_map(QuietPeriod::due)
            .min()
    }

    /// Call this when a pass starts.
    pub(crate) fn fire(&mut self, now: Duration) {
        self.departures.fire(now);
        self.services
            .values_mut()
            .for_each(|(own, _)| own.fire(now));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// An empty state stands for no record.
    fn change(name: &str, before: &str, after: &str) -> Change {
        let state = |state: &str| {
            let record = json!({"version": 1, "id": "a", "instance": "a", "name": name, "node": "n", "address": "10.0.0.1",
                "addresses": [{"address": "10.0.0.1", "family": "ipv4"}], "port": 80, "proto": "tcp", "port_name": "80",
                "weight": 1, "priority": 1, "state": state, "tags": [], "meta": {}, "updated_at": ""});
            let value = record.to_string().into();
            (!state.is_empty()).then_some(KeyState {
                value,
                create_revision: 1,
                mod_revision: 1,
            })
        };
        Change {
            key: name.to_owned().into(),
            before: state(before),
            after: state(after),
        }
    }

    #[test]
    fn a_crash_loop_delays_only_its_own_return() {
        let (mut turnover, mut now, mut wait) = (Turnover::new(ms(50), ms(2000)), ms(0), ms(0));
        for _ in 0..10 {
            assert!(turnover.take(now, &change("loop", "up", "")));
            assert!(turnover.due().unwrap() <= now + DEPARTURE_WAIT_MAX);
            turnover.fire(now + ms(100));
            now += ms(200);
            assert!(turnover.take(now, &change("loop", "", "up")));
            wait = turnover.due().unwrap() - now;
            now += ms(200);
        }
        assert_eq!(wait, ms(2000));
        assert!(!turnover.take(now, &change("new", "", "up")));
        for (before, after) in [("up", "draining"), ("", "up")] {
            assert!(turnover.take(now, &change("other", before, after)));
            assert_eq!(turnover.due(), Some(now));
            turnover.fire(now);
        }
        assert!(!turnover.take(now + RESTLESS_TIME, &change("loop", "", "up")));
    }
}
