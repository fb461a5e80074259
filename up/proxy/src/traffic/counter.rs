//! Pure: The last 15 minutes of each route and instance. Only a roster adds routes and instances; they stay for 15 minutes
//! after it has dropped them. Times are milliseconds since counting began.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use catalog::traffic::{
    Change, Counts, FAILING_ERRORS_MIN, HISTORY_SECONDS, Instance, InstanceSample, NO_ROUTE, Query,
    RouteSample, STEP_SECONDS, Sample, Tally,
};
use confd::{ListedRoute, Roster};
use serde::{Deserialize, Serialize};

use super::line::{Outcome, Request};
use super::metrics::{Histogram, Totals};
use super::series::{Failures, Series};

const STEP_MS: u64 = STEP_SECONDS as u64 * 1000;
const HISTORY_STEPS: u32 = HISTORY_SECONDS / STEP_SECONDS;
/// A route is judged by its last 5 to 10 s. That period grows, up to a minute, until it has this many requests per instance.
const RECENT_REQUESTS_MIN: u64 = 20;
const RECENT_STEPS_MAX: u32 = 60 / STEP_SECONDS;
/// The proxy takes about this long to follow a roster, and to report the requests from before.
const RELOAD_MS: u64 = 1000;
/// Changes and former instances of one route. Beyond this, as in a crash loop, the oldest are dropped.
const PAST_MAX: usize = 200;
/// The refused forwarders of one route; a report names no more. Beyond this, the oldest are dropped.
const FORWARDERS_MAX: usize = 4;

/// The requests of one proxy.
#[derive(Debug, Default)]
pub struct Counter {
    /// The first is [`NO_ROUTE`]. Empty before the first roster.
    routes: Vec<Route>,
    /// The positions in `routes`, by the proxy's names.
    positions: BTreeMap<String, usize>,
    /// The step of the last expiry.
    expired: u32,
    /// When lines may last have been lost.
    pub(super) gap_ms: Option<u64>,
    /// The failing instances of an earlier process that no roster has listed yet.
    restored: Vec<Failing>,
}

/// An instance whose last requests have failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failing {
    route: String,
    /// See [`Instance::id`].
    instance: String,
    errors: u64,
    abandoned: u64,
}

impl Failing {
    pub(super) fn name(&self) -> (&str, &str) {
        (&self.route, &self.instance)
    }
}

#[derive(Debug, Default)]
struct Route {
    name: String,
    service: String,
    names: Vec<String>,
    /// The step in which the roster dropped it.
    left: Option<u32>,
    /// The listed ones, then the former ones from the latest on. A name means the first that has it.
    servers: Vec<Server>,
    /// The answers that the proxy gave itself.
    own: Series,
    /// The first step after an instance last began to serve. The proxy's earlier errors may have had that cause.
    mended: u32,
    changes: VecDeque<(u64, Instance, bool)>,
    durations: Histogram,
    /// See [`RouteSample::forwarders`]. Each has the step of its last request, and the latest is last.
    forwarders: Vec<(IpAddr, u32)>,
}

#[derive(Debug, Default)]
struct Server {
    instance: Instance,
    names: Vec<String>,
    serves: bool,
    left: Option<u32>,
    series: Series,
}

fn step_of(time_ms: u64) -> u32 {
    u32::try_from(time_ms / STEP_MS).unwrap_or(u32::MAX)
}

impl Counter {
    pub fn follow(&mut self, now_ms: u64, roster: &Roster) {
        self.expire(now_ms);
        let is_first = self.routes.is_empty();
        let known = BTreeSet::from_iter(self.routes.iter().map(|one| one.name.as_str()));
        let names = [NO_ROUTE]
            .into_iter()
            .chain(roster.keys().map(String::as_str));
        let new = Vec::from_iter(names.filter(|name| !known.contains(name)));
        self.routes.extend(new.into_iter().map(|name| Route {
            name: name.to_owned(),
            ..Route::default()
        }));
        for route in &mut self.routes[1..] {
            route.follow(now_ms, roster.get(&route.name));
            if is_first {
                route.changes = VecDeque::new();
            }
        }
        self.index();
        self.apply_restored();
    }

    /// The instances to save for the next process, in the order of their names.
    #[must_use]
    pub fn failing(&self) -> Vec<Failing> {
        let mut all = self.restored.clone();
        for route in &self.routes {
            for server in &route.servers {
                let streak = server.series.failures.streak(u64::MAX);
                let (errors, abandoned) = (streak.errors, streak.abandoned);
                if errors + abandoned >= FAILING_ERRORS_MIN && !streak.is_brief() {
                    let (route, instance) = (route.name.clone(), server.instance.id.clone());
                    all.push(Failing {
                        route,
                        instance,
                        errors,
                        abandoned,
                    });
                }
            }
        }
        all.sort_by(|a, b| a.name().cmp(&b.name()));
        all
    }

    pub fn restore(&mut self, failing: Vec<Failing>) {
        self.restored = failing;
        self.apply_restored();
    }

    fn apply_restored(&mut self) {
        self.restored.retain(|saved| {
            let routes = self
                .routes
                .iter_mut()
                .filter(|route| route.name == saved.route);
            let mut servers = routes.flat_map(|route| &mut route.servers);
            let Some(server) = servers.find(|server| server.instance.id == saved.instance) else {
                return true;
            };
            server.series.failures = Failures::restored(saved.errors, saved.abandoned);
            false
        });
    }

    fn index(&mut self) {
        let routes = self.routes.iter().enumerate();
        let names =
            routes.flat_map(|(at, route)| route.names.iter().map(move |name| (name.clone(), at)));
        self.positions = names.collect();
    }

    fn expire(&mut self, now_ms: u64) {
        let step = step_of(now_ms);
        if std::mem::replace(&mut self.expired, step) == step {
            return;
        }
        let first = step.saturating_sub(HISTORY_STEPS);
        let is_kept = |left: Option<u32>| left.is_none_or(|left| left >= first);
        self.restored.retain(|_| first == 0);
        let before = self.routes.len();
        self.routes.retain(|route| is_kept(route.left));
        for route in &mut self.routes {
            route.servers.retain(|server| is_kept(server.left));
            route.changes.retain(|(at_ms, ..)| step_of(*at_ms) >= first);
            route.own.expire(first);
            route
                .servers
                .iter_mut()
                .for_each(|one| one.series.expire(first));
        }
        if self.routes.len() != before {
            self.index();
        }
    }

    /// Counts the request of a line from the proxy. Ignores a line without the `mark`.
    pub fn count_line(&mut self, now_ms: u64, text: &str, mark: &str) {
        if let Some(request) = super::line::parse(text, mark) {
            self.count(now_ms, &request);
        }
    }

    pub(super) fn count(&mut self, now_ms: u64, request: &Request<'_>) {
        self.expire(now_ms);
        let at = self.positions.get(request.route).copied().unwrap_or(0);
        let Some(route) = self.routes.get_mut(at) else {
            return;
        };
        route.durations.count(request);
        let mut servers = route.servers.iter_mut();
        let server = servers.find(|one| one.names.iter().any(|name| name == request.server));
        let step = step_of(now_ms);
        if request.outcome == Outcome::Answered {
            route.own.failures = Failures::recovered(now_ms);
        } else if server.is_none() && step >= route.mended {
            route.own.failures.count(now_ms, request);
        }
        if let Some(server) = server {
            server.series.failures.count(now_ms, request);
            server.series.count(step, request);
        } else {
            route.own.count(step, request);
            if let Some(sender) = request.forwarder {
                route.forwarders.retain(|(known, _)| *known != sender);
                if route.forwarders.len() == FORWARDERS_MAX {
                    route.forwarders.remove(0);
                }
                route.forwarders.push((sender, step));
            }
        }
    }

    pub fn sample(&mut self, now_ms: u64, query: &Query) -> Sample {
        self.expire(now_ms);
        let window_ms = u64::from(query.seconds.min(HISTORY_SECONDS)) * 1000;
        let first = step_of(now_ms.saturating_sub(window_ms));
        let recent = step_of(now_ms).saturating_sub(RECENT_STEPS_MAX);
        let is_wanted = |route: &&Route| {
            let is_listed = route.left.is_none() && route.name != NO_ROUTE;
            let is_named = match &query.route {
                Some(name) => *name == route.name,
                None => is_listed || route.tally(first).requests > 0,
            };
            is_named
                && (query.services.is_empty() || query.services.contains(&route.service))
                && (!query.only_errors
                    || route.tally(recent).errors > 0
                    || route.series().any(|one| one.abandoned(recent) > 0)
                    || route.forwarders(first).next().is_some()
                    || route.has_streak())
        };
        let routes = self.routes.iter().filter(is_wanted).map(|route| {
            let mut sample = route.sample(now_ms, first);
            if query.route.is_some() {
                route.add_history(now_ms, &mut sample);
            }
            (route.name.clone(), sample)
        });
        Sample {
            seconds: now_ms / 1000,
            has_gap: self.gap_ms.is_some_and(|at_ms| step_of(at_ms) >= first),
            routes: routes.collect(),
            ..Sample::default()
        }
    }

    /// The routes that have had a request.
    pub(super) fn totals(&mut self, now_ms: u64) -> Vec<Totals> {
        self.expire(now_ms);
        let is_used = |route: &&Route| route.series().any(|one| one.classes != [0; 5]);
        let totals = self.routes.iter().filter(is_used).map(|route| {
            let servers = route
                .servers
                .iter()
                .map(|one| (one.instance.clone(), one.series.classes));
            Totals {
                route: route.name.clone(),
                service: route.service.clone(),
                instances: servers
                    .chain([(Instance::default(), route.own.classes)])
                    .collect(),
                durations: route.durations,
            }
        });
        totals.collect()
    }
}

impl Route {
    fn follow(&mut self, now_ms: u64, listed: Option<&ListedRoute>) {
        let step = step_of(now_ms);
        self.left = self.left.or(Some(step)).filter(|_| listed.is_none());
        if let Some(listed) = listed {
            self.service.clone_from(&listed.service);
            self.names.clone_from(&listed.names);
        }
        let mut former = VecDeque::from(std::mem::take(&mut self.servers));
        for one in listed.iter().flat_map(|route| &route.servers) {
            let at = former
                .iter()
                .position(|old| old.instance.id == one.instance.id);
            let mut server = at.and_then(|at| former.remove(at)).unwrap_or_default();
            (server.instance, server.names, server.left) =
                (one.instance.clone(), one.names.clone(), None);
            self.push(now_ms, server, one.serves);
        }
        for mut server in former.into_iter().take(PAST_MAX) {
            server.left.get_or_insert(step);
            self.push(now_ms, server, false);
        }
        self.servers.shrink_to_fit();
        self.changes
            .drain(..self.changes.len().saturating_sub(PAST_MAX));
    }

    fn push(&mut self, now_ms: u64, mut server: Server, serves: bool) {
        if std::mem::replace(&mut server.serves, serves) != serves {
            self.changes
                .push_back((now_ms, server.instance.clone(), serves));
            if serves {
                self.mended = step_of(now_ms + RELOAD_MS) + 1;
                self.own.failures = Failures::default();
            }
        }
        self.servers.push(server);
    }

    fn series(&self) -> impl Iterator<Item = &Series> {
        self.servers
            .iter()
            .map(|one| &one.series)
            .chain([&self.own])
    }

    /// Whether a serving instance, or the route, has not recovered from a failure.
    fn has_streak(&self) -> bool {
        let serving = self.servers.iter().filter(|server| server.serves);
        let mut series = serving.map(|server| &server.series).chain([&self.own]);
        self.left.is_none() && series.any(|series| !series.failures.is_empty())
    }

    fn forwarders(&self, first: u32) -> impl Iterator<Item = IpAddr> {
        let all = self.forwarders.iter();
        all.filter_map(move |(sender, step)| (*step >= first).then_some(*sender))
    }

    fn tally(&self, first: u32) -> Tally {
        let mut sum = Tally::default();
        self.series()
            .for_each(|series| sum.add(series.tally(first)));
        sum
    }

    /// The first of the steps by which the route is judged.
    fn recent(&self, step: u32) -> u32 {
        let serving = self.servers.iter().filter(|one| one.serves).count().max(1) as u64;
        let earliest = step.saturating_sub(RECENT_STEPS_MAX);
        let is_enough = |first: &u32| self.tally(*first).requests >= RECENT_REQUESTS_MIN * serving;
        (earliest..step).rev().find(is_enough).unwrap_or(earliest)
    }

    fn sample(&self, now_ms: u64, first: u32) -> RouteSample {
        let seconds = Duration::from_millis(now_ms - u64::from(first) * STEP_MS)
            .as_secs_f64()
            .max(1.0);
        let recent = self.recent(step_of(now_ms));
        let sample = |series: &Series, serves, tally, abandoned| {
            let mut window = Counts::default();
            series
                .since(first)
                .for_each(|cell| cell.add_to(&mut window, seconds));
            InstanceSample {
                serves,
                window,
                recent: if serves { tally } else { Tally::default() },
                abandoned: if serves { abandoned } else { 0 },
                total: Tally::of(&series.classes),
                streak: series.failures.streak(now_ms),
            }
        };
        let servers = self.servers.iter().map(|one| {
            // Clients that wait send few requests, so the earlier responses would hide a hang for long.
            let first = one.series.hangs_since(recent).unwrap_or(recent);
            (
                Some(one.instance.clone()),
                sample(
                    &one.series,
                    one.serves,
                    one.series.tally(first),
                    one.series.abandoned(first),
                ),
            )
        });
        let own = (self.own.classes != [0; 5]).then(|| {
            let recent = recent.max(self.mended);
            let tally = Tally {
                errors: self.own.tally(recent).errors,
                ..self.tally(recent)
            };
            (
                None,
                sample(
                    &self.own,
                    self.left.is_none() && self.name != NO_ROUTE,
                    tally,
                    0,
                ),
            )
        });
        RouteSample {
            service: self.service.clone(),
            instances: servers.chain(own).collect(),
            forwarders: self.forwarders(first).collect(),
            ..RouteSample::default()
        }
    }

    fn add_history(&self, now_ms: u64, sample: &mut RouteSample) {
        let step = step_of(now_ms);
        let steps = step.min(HISTORY_STEPS);
        sample.history = vec![Counts::default(); steps as usize];
        let cells = self.series().flat_map(|series| series.since(step - steps));
        for cell in cells.filter(|cell| cell.step < step) {
            cell.add_to(
                &mut sample.history[(step - 1 - cell.step) as usize],
                STEP_SECONDS.into(),
            );
        }
        let changes = self.changes.iter().map(|(at_ms, instance, serves)| Change {
            seconds_ago: (now_ms - at_ms) / 1000,
            instance: instance.clone(),
            serves: *serves,
        });
        sample.changes = changes.collect();
    }
}
