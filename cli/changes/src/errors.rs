//! [pure] Decides whether a share of 5xx has clearly risen: that of a new version, or that of any routed instance. The
//! latter judges a change whose own responses no proxy sees, such as a setting or a service behind a link.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::traffic::{Summary, Tally};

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

/// One observation of the requests of the routed instances.
#[derive(Clone, Debug, Default)]
pub(crate) struct Routed {
    /// The front ends that have answered. The counts are their sum.
    pub(crate) front_ends: Vec<String>,
    /// By name.
    pub(crate) instances: BTreeMap<String, Requests>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Requests {
    /// Since the front ends started.
    pub(crate) total: Tally,
    /// Within the last minute, or while the baseline was measured.
    pub(crate) recent: Tally,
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
                let name = format!("{} on {}", instance.container, instance.host);
                let sum = instances.entry(name).or_default();
                sum.total.add(one.total);
                sum.recent.requests += one.figures.requests;
                sum.recent.errors += one.figures.status_5xx;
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
    ) -> impl Iterator<Item = (&'a String, Tally)> {
        let all = self.instances.iter();
        all.map(|(name, one)| (name, difference(one.total, earlier.of_instance(name).total)))
    }

    /// An instance that an observation lacks has no requests there, so nothing excuses its errors.
    fn of_instance(&self, name: &str) -> Requests {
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

    /// Describes an instance whose share of 5xx since an `earlier` observation is clearly above its share `before` the change.
    pub(crate) fn failing(&self, earlier: &Self, before: &Self) -> Option<String> {
        let usual = |name: &str| before.of_instance(name).recent;
        self.all_failing(earlier, usual)
            .next()
            .map(|(_, text)| text)
    }

    /// The names and descriptions of all such instances. `usual` gives an instance's requests before the change.
    pub(crate) fn all_failing<'a>(
        &'a self,
        earlier: &'a Self,
        usual: impl Fn(&str) -> Tally,
    ) -> impl Iterator<Item = (&'a String, String)> {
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
