//! [pure] Decides whether a share of 5xx has clearly risen: that of a new version, or that of any routed instance. The
//! latter judges a change whose own responses no proxy sees, such as a setting or a service behind a link.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use catalog::traffic::{InstanceSummary, Summary, Tally};
use serde::{Deserialize, Serialize};

/// 2 s: enough for a change to reach the front ends, and for their counts to come back.
pub(crate) const SETTLE: Duration = Duration::from_secs(2);
/// The share of 5xx may rise by 5 points: a new version starts with cold caches.
const TOLERANCE: f64 = 0.05;
/// Fewer errors count only at the end, and only if they are most of the requests.
pub(crate) const ERRORS_MIN: u64 = 5;
/// Standard deviations that are put down to chance. Four, because the counts are judged at every observation.
const DEVIATIONS: f64 = 4.0;
/// This many requests show a share of errors to within about 10 points.
const SAMPLE: u64 = 100;

/// Below this, the requests may be those of one visitor who reloads one broken page.
const FEW: u64 = 30;

/// A container or a static service, with all its ports. A restore point stores it as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) struct InstanceKey {
    container: String,
    host: String,
}

/// One observation of the requests of the routed instances.
#[derive(Clone, Debug, Default)]
pub(crate) struct Routed {
    /// The front ends that have answered. The counts are their sum.
    pub(crate) front_ends: Vec<String>,
    pub(crate) instances: BTreeMap<InstanceKey, Requests>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Requests {
    /// Since the front ends started.
    pub(crate) total: Tally,
    /// Within the last minute, or while the baseline was measured.
    pub(crate) recent: Tally,
}

impl InstanceKey {
    pub(crate) fn new(container: &str, host: &str) -> Self {
        Self {
            container: container.to_owned(),
            host: host.to_owned(),
        }
    }
}

impl fmt::Display for InstanceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.container, self.host)
    }
}

impl From<String> for InstanceKey {
    fn from(text: String) -> Self {
        let (container, host) = text.rsplit_once(" on ").unwrap_or((&text, ""));
        Self::new(container, host)
    }
}

impl From<InstanceKey> for String {
    fn from(key: InstanceKey) -> Self {
        key.to_string()
    }
}

impl Requests {
    /// Those of the instances on other hosts that serve a route of these.
    pub(crate) fn of_siblings(summary: &Summary, own: &[InstanceKey]) -> Self {
        let mut sum = Self::default();
        for route in &summary.routes {
            let all = route.instances.iter().filter_map(|one| {
                let instance = one.instance.as_ref()?;
                Some((InstanceKey::new(&instance.container, &instance.host), one))
            });
            if let Some((found, _)) = all.clone().find(|(key, _)| own.contains(key)) {
                all.filter(|(key, one)| one.serves && key.host != found.host)
                    .for_each(|(_, one)| sum.add(one));
            }
        }
        sum
    }

    fn add(&mut self, one: &InstanceSummary) {
        self.total.add(one.total);
        self.recent.requests += one.figures.requests;
        self.recent.errors += one.figures.status_5xx;
    }
}

impl Routed {
    /// Leaves out stand-ins, and the containers with the `excluded` ids.
    pub(crate) fn of(summary: &Summary, excluded: &[&str]) -> Self {
        let mut instances = BTreeMap::<_, Requests>::new();
        for one in summary.routes.iter().flat_map(|route| &route.instances) {
            if let Some(instance) = &one.instance
                && !excluded.contains(&instance.container_id.as_str())
                && !instance
                    .container_id
                    .starts_with(catalog::stand_in::ID_PREFIX)
            {
                let key = InstanceKey::new(&instance.container, &instance.host);
                instances.entry(key).or_default().add(one);
            }
        }
        Self {
            front_ends: summary.front_ends.clone(),
            instances,
        }
    }

    /// Counts from a `later` observation on, if other front ends have answered that one. Their sums cannot be compared.
    pub(crate) fn skip_gap(&mut self, later: &Self) {
        if self.front_ends != later.front_ends {
            self.clone_from(later);
        }
    }

    /// The requests of each instance since an earlier observation.
    pub(crate) fn since<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = (&'a InstanceKey, Tally)> {
        let all = self.instances.iter();
        all.map(|(name, one)| (name, difference(one.total, earlier.of_instance(name).total)))
    }

    /// An instance that an observation lacks has no requests there, so nothing excuses its errors.
    pub(crate) fn of_instance(&self, name: &InstanceKey) -> Requests {
        self.instances.get(name).copied().unwrap_or_default()
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.instances.values().any(|one| one.recent.errors > 0)
    }

    /// Whether an instance that has been failing had some requests until a `later` observation, but too few to show its share.
    pub(crate) fn is_unclear(&self, later: &Self) -> bool {
        later.since(self).any(|(name, now)| {
            self.of_instance(name).recent.errors >= ERRORS_MIN
                && (1..SAMPLE).contains(&now.requests)
        })
    }

    /// Takes an instance's requests until a `later` observation as its usual ones, if it had any. The last minute understates an
    /// outage that began within it, so its repair would get the blame. And an outage that ended within it would excuse a bad
    /// change.
    pub(crate) fn adopt_present(&mut self, later: &Self) {
        for (name, one) in &mut self.instances {
            let now = difference(later.of_instance(name).total, one.total);
            if now.requests > 0 {
                one.recent = now;
            }
        }
    }

    /// Takes the requests of the `last_seconds` as the usual ones if they show that all errors have ended, and says so.
    pub(crate) fn adopt_recovery(&mut self, last_seconds: &Self) -> bool {
        let has_recovered =
            !last_seconds.has_errors() && self.front_ends == last_seconds.front_ends;
        for (key, one) in self.instances.iter_mut().filter(|_| has_recovered) {
            let now = last_seconds.of_instance(key).recent;
            if now.requests > 0 {
                one.recent = now;
            }
        }
        has_recovered
    }

    /// Describes an instance whose share of 5xx since an `earlier` observation is clearly above its share `before` the change.
    pub(crate) fn failing(&self, earlier: &Self, before: &Self) -> Option<String> {
        let usual = |name: &InstanceKey| before.of_instance(name).recent;
        self.all_failing(earlier, usual)
            .next()
            .map(|(_, text)| text)
    }

    /// The names and descriptions of all such instances. `usual` gives an instance's requests before the change.
    pub(crate) fn all_failing<'a>(
        &'a self,
        earlier: &'a Self,
        usual: impl Fn(&InstanceKey) -> Tally,
    ) -> impl Iterator<Item = (&'a InstanceKey, String)> {
        self.since(earlier).filter_map(move |(name, now)| {
            let usual = usual(name);
            is_worse(&now, &usual, false).then(|| {
                let text = format!(
                    "{name} answered {} of {} requests with 5xx, and {} of {} before the change",
                    now.errors, now.requests, usual.errors, usual.requests
                );
                (name, text)
            })
        })
    }
}

pub(crate) const fn difference(later: Tally, earlier: Tally) -> Tally {
    Tally {
        requests: later.requests.saturating_sub(earlier.requests),
        errors: later.errors.saturating_sub(earlier.errors),
    }
}

fn number(count: u64) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

/// Whether a share of 5xx is clearly above the tolerance, whatever it was before.
pub(crate) fn is_failing(now: Tally) -> bool {
    let tolerated = number(now.requests) * TOLERANCE;
    let chance = DEVIATIONS * (tolerated * (1.0 - TOLERANCE)).sqrt();
    is_worse(&now, &Tally::default(), true) && number(now.errors) > tolerated + chance
}

/// Whether a few requests have failed no more often than those of the route's other instances. Many errors are never excused:
/// the others may run the same bad version, or suffer from it.
pub(crate) fn is_shared(own: Tally, siblings: Tally) -> bool {
    own.requests < FEW && siblings.errors > 0 && !is_worse(&own, &siblings, true)
}

pub(crate) fn is_worse(new: &Tally, old: &Tally, is_last: bool) -> bool {
    let (requests, earlier) = (number(new.requests), number(old.requests.max(1)));
    let share = number(old.errors) / earlier;
    // Both shares are samples, so both add to the variance.
    let chance =
        DEVIATIONS * (requests * share * (1.0 - share) * (1.0 + requests / earlier)).sqrt();
    let is_enough = new.errors >= ERRORS_MIN || (is_last && new.errors * 2 > new.requests);
    is_enough && number(new.errors) > requests * (share + TOLERANCE) + chance
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn siblings_serve_the_same_route_on_another_host() {
        let one = |container, host, serves, requests| serde_json::json!({"instance": {"container": container, "host": host}, "serves": serves, "requests": requests});
        let own = [
            one("new", "a", true, 1),
            one("old", "a", true, 2),
            one("new", "b", true, 4),
            one("gone", "b", false, 8),
        ];
        let routes = serde_json::json!({"routes": [{"instances": own}, {"instances": [one("other", "b", true, 16)]}]});
        let key = serde_json::from_str(r#""new on a""#).unwrap();
        let found = Requests::of_siblings(&serde_json::from_value(routes).unwrap(), &[key]);
        assert_eq!(found.recent.requests, 4);
    }

    #[test]
    fn a_few_errors_are_no_failure() {
        for (errors, requests, expected) in [
            (0, 0, false),
            (2, 3, true),
            (4, 10, false),
            (5, 10, true),
            (13, 100, false),
            (14, 100, true),
            (600, 10_000, true),
        ] {
            let tally = Tally { requests, errors };
            assert_eq!(is_failing(tally), expected, "{tally:?}");
        }
    }
}
