//! Sums the samples of the front ends, and decides which instances fail. The command, the page, the board and `explain`
//! all show this result.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{Change, Counts, Instance, InstanceSample, Query, RouteSample, Sample, Streak, Tally};

/// An instance fails if this share of its recent requests got 5xx, and chance does not explain that. The shipped alert has
/// the same rule.
const FAILING_PERCENT: u64 = 5;
/// One or two errors of a quiet route are no pattern.
pub const FAILING_ERRORS_MIN: u64 = 3;
/// It hangs if the clients of this share have given up. Clients of long polls give up too, but get other responses as well.
const HANGING_PERCENT: u64 = 90;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The window that was asked for.
    pub seconds: u32,
    /// The hosts whose requests are included.
    pub front_ends: Vec<String>,
    /// The front ends whose requests are missing, each with the reason.
    pub silent: BTreeMap<String, String>,
    /// Those of `front_ends` that have counted only a part of the window, each with the reason.
    pub partial: BTreeMap<String, String>,
    /// Failing routes first, and otherwise by name.
    pub routes: Vec<RouteSummary>,
    /// Present if they were asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<Vec<super::Connections>>,
    /// The hosts whose connections are missing, each with the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub uncounted: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteSummary {
    pub route: String,
    pub service: String,
    #[serde(flatten)]
    pub figures: Figures,
    pub instances: Vec<InstanceSummary>,
    /// See [`RouteSample::history`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Figures>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Change>,
    /// See [`RouteSample::forwarders`]. Each has the host of the proxy that has refused it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub forwarders: Vec<(String, IpAddr)>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceSummary {
    /// `None` stands for the answers that the proxy gave itself.
    pub instance: Option<Instance>,
    /// Whether it takes new requests.
    pub serves: bool,
    #[serde(flatten)]
    pub figures: Figures,
    /// Since the front ends started.
    pub total: Tally,
    /// Present while it fails.
    pub problem: Option<String>,
    /// The problem is that requests get no response, rather than errors.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hangs: bool,
    /// Present instead of the problem if its last requests have failed, but only briefly and a while ago.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    pub requests: u64,
    pub per_second: f64,
    pub status_4xx: u64,
    pub status_5xx: u64,
    /// See [`Counts::abandoned`].
    pub abandoned: u64,
    pub median_ms: Option<u64>,
    pub p99_ms: Option<u64>,
}

impl Summary {
    /// `answers` has the sample of each front end, or the reason why there is none.
    #[must_use]
    pub fn new(query: &Query, answers: BTreeMap<String, Result<Sample, String>>) -> Self {
        let mut summary = Self {
            seconds: query.seconds,
            ..Self::default()
        };
        let mut routes = BTreeMap::<String, Vec<(String, RouteSample)>>::new();
        for (name, answer) in answers {
            let sample = match answer {
                Err(reason)
                | Ok(Sample {
                    refusal: Some(reason),
                    ..
                }) => {
                    summary.silent.insert(name, reason);
                    continue;
                }
                Ok(sample) => sample,
            };
            if sample.has_gap {
                let reason = "fell behind its proxy, and may have missed requests";
                summary.partial.insert(name.clone(), reason.to_owned());
            } else if sample.seconds < query.seconds.into() {
                let reason = format!("began to count {} s ago", sample.seconds);
                summary.partial.insert(name.clone(), reason);
            }
            for (route, sample) in sample.routes {
                routes
                    .entry(route)
                    .or_default()
                    .push((name.clone(), sample));
            }
            summary.front_ends.push(name);
        }
        let routes = routes.into_iter();
        summary.routes = routes
            .map(|(route, all)| RouteSummary::new(route, all))
            .collect();
        summary
            .routes
            .sort_by_key(|route| route.problems().next().is_none());
        summary
    }

    #[must_use]
    pub fn from_json(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    /// Takes the answers of the hosts, by name. A host speaks only for itself.
    pub fn add_connections(
        &mut self,
        answers: BTreeMap<String, Result<Vec<super::Connections>, String>>,
    ) {
        let all = self.connections.get_or_insert_default();
        for (host, answer) in answers {
            match answer {
                Ok(own) => all.extend(own.into_iter().map(|one| super::Connections {
                    host: host.clone(),
                    ..one
                })),
                Err(reason) => drop(self.uncounted.insert(host, reason)),
            }
        }
        all.sort_by(|one, other| one.service.cmp(&other.service));
    }

    /// Names a front end whose requests are missing, with the reason.
    #[must_use]
    pub fn first_gap(&self) -> Option<String> {
        let (name, reason) = self.silent.first_key_value()?;
        Some(format!("{name}: {reason}"))
    }

    /// The requests that a container has got since the front ends started, over all its routes and ports.
    #[must_use]
    pub fn of_container(&self, container_id: &str) -> Tally {
        let mut sum = Tally::default();
        for one in self.routes.iter().flat_map(|route| &route.instances) {
            if one
                .instance
                .as_ref()
                .is_some_and(|one| one.container_id == container_id)
            {
                sum.add(one.total);
            }
        }
        sum
    }
}

impl RouteSummary {
    /// Each sample has the host of its proxy.
    fn new(route: String, mut samples: Vec<(String, RouteSample)>) -> Self {
        // All front ends see the same changes. The last one has seen them for longest.
        samples.sort_by_key(|(_, sample)| sample.history.len());
        let mut summary = Self {
            route,
            ..Self::default()
        };
        let mut instances = BTreeMap::<_, (InstanceSample, Vec<Streak>)>::new();
        let (mut window, mut history) = (Counts::default(), Vec::new());
        for (host, sample) in samples {
            let senders = sample.forwarders.iter();
            (summary.forwarders).extend(senders.map(|sender| (host.clone(), *sender)));
            for (instance, one) in sample.instances {
                let (sum, streaks) = instances.entry(instance).or_default();
                streaks.push(one.streak);
                sum.serves |= one.serves;
                sum.window.add(&one.window);
                sum.recent.add(one.recent);
                sum.abandoned += one.abandoned;
                sum.total.add(one.total);
                window.add(&one.window);
            }
            history.resize(sample.history.len(), Counts::default());
            for (sum, step) in history.iter_mut().zip(&sample.history) {
                sum.add(step);
            }
            (summary.service, summary.changes) = (sample.service, sample.changes);
        }
        summary.figures = Figures::of(&window);
        summary.history = history.iter().map(Figures::of).collect();
        // A success at any instance ends the errors that the proxy gave itself.
        let streaks = instances.values().flat_map(|(_, streaks)| streaks);
        let route_success = Streak {
            success_ms_ago: streaks.filter_map(|streak| streak.success_ms_ago).min(),
            ..Streak::default()
        };
        let instances = instances
            .into_iter()
            .map(|(instance, (mut sum, mut streaks))| {
                streaks.extend(instance.is_none().then_some(route_success));
                let streak = lasting_streak(&sum, &streaks);
                let is_brief = instance.is_some() && streak.is_some_and(|streak| streak.is_brief());
                // Silence ends no problem, so the failures of a long streak count as the recent requests.
                if let Some(Streak { errors, abandoned, .. }) = streak.filter(|_| !is_brief) {
                    let requests = errors + abandoned;
                    (sum.recent, sum.abandoned) = (Tally { requests, errors }, abandoned);
                }
                let errors = problem(instance.as_ref(), &sum);
                let hang = instance.as_ref().and_then(|instance| hang(instance, &sum));
                let is_noted = is_brief && errors.is_none() && hang.is_none();
                let noted = instance.as_ref().zip(streak).filter(|_| is_noted);
                InstanceSummary {
                    note: noted.map(|(instance, Streak { errors, .. })| {
                        format!("{errors} requests in a row to {instance} failed with 5xx, and no page was requested since")
                    }),
                    hangs: errors.is_none() && hang.is_some(),
                    problem: errors.or(hang),
                    instance,
                    serves: sum.serves,
                    figures: Figures::of(&sum.window),
                    total: sum.total,
                }
            });
        summary.instances = instances.collect();
        summary
            .instances
            .sort_by_key(|one| (one.problem.is_none(), one.instance.is_none(), !one.serves));
        summary
    }

    /// Each failing instance with its problem.
    pub fn problems(&self) -> impl Iterator<Item = (&InstanceSummary, &str)> {
        self.instances
            .iter()
            .filter_map(|one| Some((one, one.problem.as_deref()?)))
    }
}

impl InstanceSummary {
    /// What to do about its problem.
    #[must_use]
    pub fn hint(&self) -> String {
        match &self.instance {
            None => "`muster explain ROUTE` says why no instance takes them".to_owned(),
            Some(one) if one.container_id.is_empty() => {
                format!("read that service's log on {}", one.host)
            }
            Some(one) => format!("run `docker logs {}` on {}", one.container, one.host),
        }
    }
}

impl Figures {
    fn of(counts: &Counts) -> Self {
        Self {
            requests: counts.classes.iter().sum(),
            per_second: (counts.per_second * 1000.0).round() / 1000.0,
            status_4xx: counts.classes[3],
            status_5xx: counts.classes[4],
            abandoned: counts.abandoned,
            median_ms: counts.percentile_ms(50),
            p99_ms: counts.percentile_ms(99),
        }
    }
}

/// The failures since the last success, if they are enough for a problem and began before the recent requests.
/// `streaks` are those of all front ends, because a success at one ends the earlier failures at the others.
fn lasting_streak(sample: &InstanceSample, streaks: &[Streak]) -> Option<Streak> {
    let success_ms_ago = streaks
        .iter()
        .filter_map(|streak| streak.success_ms_ago)
        .min();
    let is_open = |streak: &Streak| {
        streak.errors + streak.abandoned > 0
            && success_ms_ago.is_none_or(|success| streak.failure_ms_ago <= success)
    };
    let open = streaks.iter().copied().filter(is_open);
    let streak = open.reduce(Streak::join)?;
    let failures = streak.errors + streak.abandoned;
    let is_longer = failures + streak.assets > sample.recent.requests;
    (sample.serves && failures >= FAILING_ERRORS_MIN && is_longer).then_some(streak)
}

fn hang(instance: &Instance, sample: &InstanceSample) -> Option<String> {
    let (abandoned, requests) = (sample.abandoned, sample.recent.requests);
    // An application that waits for a dead database answers some requests with 5xx instead.
    let failures = abandoned + sample.recent.errors;
    let hangs = abandoned > 0
        && failures >= FAILING_ERRORS_MIN
        && failures * 100 >= requests * HANGING_PERCENT;
    hangs.then(|| format!("{abandoned} of the last {requests} requests to {instance} got no response before their clients gave up"))
}

fn problem(instance: Option<&Instance>, sample: &InstanceSample) -> Option<String> {
    let Tally { requests, errors } = sample.recent;
    // The window shows a share that a quiet route's recent requests are too few for. That of the proxy lacks the other requests.
    let is_clear = sample.recent.is_above_tolerance()
        || (instance.is_some() && Tally::of(&sample.window.classes).is_above_tolerance());
    let fails =
        is_clear && errors >= FAILING_ERRORS_MIN && errors * 100 >= requests * FAILING_PERCENT;
    fails.then(|| match instance {
        Some(instance) => {
            format!("{errors} of the last {requests} requests to {instance} failed with 5xx")
        }
        None => format!(
            "{errors} of the last {requests} requests failed with 5xx and reached no instance"
        ),
    })
}
