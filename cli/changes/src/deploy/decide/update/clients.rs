//! [pure] The responses that a container's clients get, as the proxies count them. This evidence takes precedence over the
//! command's test requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::traffic::{Instance, InstanceSummary, Summary};
use serde::{Deserialize, Serialize};

use crate::errors::ERRORS_MIN;
use crate::probe::Probe;

/// The name of a container's request queue is the container's name with this suffix.
const QUEUE_SUFFIX: &str = "-stand-in";
const WINDOW: Duration = Duration::from_secs(60);
/// The number of expected successes whose absence counts as evidence. If 12 random arrivals are expected, fewer than two arrive
/// only once in 12,000 cases.
const EXPECTED_MIN: u32 = 12;
/// Real traffic comes in bursts, so a shorter pause proves nothing.
const PAUSE_MIN: Duration = Duration::from_secs(10);

/// The responses of the last minute.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Responses {
    /// The responses with a status below 400.
    pub(crate) served: u64,
    /// The responses with 4xx, without the abandoned requests.
    pub(crate) refused: u64,
    /// The requests whose clients gave up waiting.
    pub(crate) abandoned: u64,
    pub(crate) errors: u64,
}

/// The proxies' request counts, as they apply to the containers of this host.
pub(crate) struct Counts<'a> {
    pub(crate) summary: &'a Summary,
    pub(crate) host: &'a str,
    /// The ids of this run's request queues. The proxies count a request that has waited for the queue, not for the container.
    pub(crate) queues: &'a BTreeSet<String>,
}

/// By container name: the number of served requests at the last observation, and when that number last rose.
#[derive(Default)]
pub(crate) struct LastServed(BTreeMap<String, (u64, Option<Duration>)>);

impl Responses {
    pub(crate) fn of(counted: &InstanceSummary) -> Self {
        let figures = counted.figures;
        Self {
            served: figures
                .requests
                .saturating_sub(figures.status_4xx + figures.status_5xx),
            refused: figures.status_4xx.saturating_sub(figures.abandoned),
            abandoned: figures.abandoned,
            errors: figures.status_5xx,
        }
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self {
            served: self.served + other.served,
            refused: self.refused + other.refused,
            abandoned: self.abandoned + other.abandoned,
            errors: self.errors + other.errors,
        }
    }

    pub(crate) const fn requests(self) -> u64 {
        self.served + self.refused + self.abandoned + self.errors
    }

    /// Checks whether the new version has answered with 4xx for `elapsed`, although the old version served clients as in `usual`.
    /// If so, returns the time after which that failure is certain. A scanner adds 4xx too, but the usual clients are then still
    /// served. The evidence is therefore that the usual successes are missing.
    pub(crate) fn refuses_clients(self, usual: Self, elapsed: Duration) -> Option<Duration> {
        let expected = usual.served * elapsed.min(WINDOW).as_secs() / WINDOW.as_secs();
        let serves_few = self.served * 10 < expected.max(EXPECTED_MIN.into()).min(self.refused);
        usual
            .longest_pause()
            .filter(|_| serves_few && self.refused >= ERRORS_MIN)
    }

    /// The longest time without a success that chance can explain at this rate of requests. `None` if the successes are too few
    /// for their absence to prove anything.
    pub(crate) fn longest_pause(self) -> Option<Duration> {
        let served_per_minute = u32::try_from(self.served).unwrap_or(u32::MAX);
        let is_busy = served_per_minute >= EXPECTED_MIN && self.served * 2 >= self.requests();
        is_busy.then(|| PAUSE_MIN.max(WINDOW * EXPECTED_MIN / served_per_minute))
    }
}

impl Counts<'_> {
    pub(crate) fn of_container(&self, id: &str) -> Responses {
        self.sum(|instance| instance.container_id == id)
    }

    /// The container's responses to requests that had waited in the request queue. Failures are left out, because the queue may
    /// have caused them.
    pub(crate) fn of_queue(&self, container: &str) -> Responses {
        let all = self.sum(|instance| self.queued_for(instance) == Some(container));
        Responses {
            abandoned: 0,
            errors: 0,
            ..all
        }
    }

    /// The number of served requests of each container that has traffic, by the container's name.
    pub(crate) fn served(&self) -> BTreeMap<String, u64> {
        let mut served = BTreeMap::new();
        for (instance, counted) in self.instances() {
            let own = (counted.serves && instance.host == self.host)
                .then_some(instance.container.as_str());
            if let Some(name) = self.queued_for(instance).or(own) {
                *served.entry(name.to_owned()).or_default() += Responses::of(counted).served;
            }
        }
        served
    }

    fn queued_for<'i>(&self, instance: &'i Instance) -> Option<&'i str> {
        let name = instance.container.strip_suffix(QUEUE_SUFFIX)?;
        self.queues.contains(&instance.container_id).then_some(name)
    }

    fn sum(&self, is_wanted: impl Fn(&Instance) -> bool) -> Responses {
        let wanted = self.instances().filter(|(instance, _)| is_wanted(instance));
        wanted
            .map(|(_, counted)| Responses::of(counted))
            .fold(Responses::default(), Responses::plus)
    }

    fn instances(&self) -> impl Iterator<Item = (&Instance, &InstanceSummary)> {
        let all = self
            .summary
            .routes
            .iter()
            .flat_map(|route| &route.instances);
        all.filter_map(|counted| Some((counted.instance.as_ref()?, counted)))
    }
}

impl LastServed {
    /// Counts a served client as a passed test request wherever the last test request got no response. In a busy container, the
    /// test requests wait behind the clients' requests. `served` is [`Counts::served`].
    pub(crate) fn credit(
        &mut self,
        now: Duration,
        served: &BTreeMap<String, u64>,
        probes: &mut [Probe],
    ) {
        for (name, &count) in served {
            let (earlier, served_at) = self.0.entry(name.clone()).or_insert((count, None));
            if count > std::mem::replace(earlier, count) {
                *served_at = Some(now);
            }
        }
        for probe in probes.iter_mut().filter(|probe| probe.status.is_none()) {
            if let Some((_, Some(served_at))) = self.0.get(&probe.target.container) {
                let age = now - *served_at;
                probe.passed = Some(probe.passed.map_or(age, |passed| passed.min(age)));
                probe.failures.retain(|(start, _)| *start < age);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_that_waited_count_for_the_container_unless_an_earlier_run_queued_them() {
        let instance = |container, id, serves, requests| json!({"instance": {"container": container, "container_id": id, "host": "h"}, "serves": serves, "requests": requests, "status_5xx": 1});
        let instances = [
            instance("web", "old", false, 101),
            instance("web", "new", true, 3),
            instance("web-stand-in", "stand-in-1", false, 51),
            instance("web-stand-in", "stand-in-2", false, 31),
        ];
        let summary =
            &serde_json::from_value(json!({"routes": [{"instances": instances}]})).unwrap();
        let counts = Counts {
            summary,
            host: "h",
            queues: &["stand-in-2".to_owned()].into(),
        };
        assert_eq!(counts.served(), [("web".to_owned(), 32)].into());
        assert_eq!(counts.of_queue("web").requests(), 30);
        assert_eq!(counts.of_container("new").requests(), 3);
    }

    #[test]
    fn only_missing_successes_make_4xx_a_failure() {
        let responses = |(served, refused)| Responses {
            served,
            refused,
            ..Responses::default()
        };
        for (usual, new, expected) in [
            ((180, 0), (0, 30), Some(10)),
            ((180, 0), (1, 30), Some(10)),
            ((24, 0), (0, 5), Some(30)),
            // A scanner has arrived, or was already there before the update.
            ((180, 0), (25, 900), None),
            ((180, 900), (0, 150), None),
            // The old version had so few clients that their absence proves nothing.
            ((8, 0), (0, 900), None),
            ((180, 0), (0, 4), None),
        ] {
            let found = responses(new).refuses_clients(responses(usual), Duration::from_secs(10));
            assert_eq!(
                found.map(|span| span.as_secs()),
                expected,
                "{usual:?} {new:?}"
            );
        }
    }
}
