//! [pure] An observation of a service during an update, and the failures of the new version that a single observation can show.
//! `machine.rs` decides how to react to these failures.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use agent::Failure;
use catalog::agent::Protocol;
use catalog::drain::{Caveat, Wait};
use catalog::record::State;
use catalog::route::{Route, lock};
use catalog::traffic::Tally;

use super::activity::Activity;
use super::baseline::Baseline;
use super::clients::Responses;
use crate::errors::{ERRORS_MIN, InstanceKey, Requests, Routed, is_worse};
use crate::probe::{Probe, Target};
use catalog::connection::Connection;

/// How long a container may take to become ready, unless a health check needs more time.
const READY_DEFAULT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default)]
pub(crate) struct ContainerState {
    pub(crate) name: String,
    /// How the container ended, as in "exited with status 1". `None` while the container runs.
    pub(crate) end: Option<String>,
    pub(crate) has_completed: bool,
    /// Whether the container has ended, and its restart policy will start it again.
    pub(crate) is_restarting: bool,
    pub(crate) restarts: u64,
    /// The result of the engine's health check, while the container runs.
    pub(crate) health: Option<State>,
    /// How long after the container's start all health checks have a result.
    pub(crate) check_time: Duration,
    /// Each registered port with its routes.
    pub(crate) ports: BTreeMap<u16, Vec<Route>>,
    /// The registered address of each port that has a route, or that the user's own proxy reads.
    pub(crate) served: BTreeMap<u16, SocketAddr>,
    /// The container's services that such a proxy reads.
    pub(crate) proxied: BTreeMap<String, Protocol>,
    /// All its services, each with the attributes by which a template may select an instance.
    pub(crate) services: BTreeMap<String, String>,
    /// For each service and each proxy's file that follows the instances, whether the file has this container.
    pub(crate) listed: BTreeMap<(String, String), bool>,
    /// Each service that no other Compose service has, with each proxy's file that reads it.
    pub(crate) readers: BTreeSet<(String, String)>,
    pub(crate) open_ports: BTreeSet<u16>,
    /// All fixed ports on which the container listens, registered or not.
    pub(crate) listening: BTreeSet<u16>,
    /// A container on the host's network gets its routes only after it has begun to listen.
    pub(crate) is_on_host_network: bool,
    /// Whether the command has run the container's health check itself, and the check has passed.
    pub(crate) is_checked: bool,
    /// The container's main process, if the command can see that process.
    pub(crate) process: Option<String>,
    /// A sample of the container's activity. Only some observations have a sample, and only while a container with a writable
    /// volume is starting.
    pub(crate) activity: Option<Activity>,
    pub(crate) targets: Vec<Target>,
    /// The text of the finding that the container lacks a route that its labels ask for.
    pub(crate) unrouted: Option<String>,
    /// The services that own a route of this container and have no instance.
    pub(crate) absent_owners: BTreeSet<String>,
    /// The state in the store of each record that the container should have. `None` stands for a missing record.
    pub(crate) records: Vec<Option<State>>,
    /// The registrator's reason for a missing record.
    pub(crate) withheld: Option<String>,
    /// Whether a grant names any of the container's services.
    pub(crate) is_linked: bool,
    /// The value of the label `muster.drain.delay`.
    pub(crate) drain_delay: Duration,
    pub(crate) tally: Tally,
    /// The container's responses, including the responses to requests that waited in the request queue.
    pub(crate) responses: Responses,
    /// The number of requests that waited in the request queue. `tally` does not include these requests.
    pub(crate) queued: u64,
    /// Whether any routed port of the container has an open connection.
    pub(crate) is_called: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Observation {
    pub(crate) old: Vec<ContainerState>,
    pub(crate) new: Vec<ContainerState>,
    /// What the drain of the old containers is still waiting for.
    pub(crate) waits: Vec<Wait>,
    pub(crate) caveats: Vec<Caveat>,
    /// The requests to the old containers within the last minute.
    pub(crate) recent: Tally,
    /// Why some or all requests are not counted.
    pub(crate) uncounted: Option<String>,
    /// The reason for each route that a proxy rejects, by the name of the route's lock.
    pub(crate) rejected: BTreeMap<String, String>,
    /// A resource whose proxy lacks the new containers until an error is fixed.
    pub(crate) held_back_by: Option<String>,
    /// Whether an instance outside this update is up.
    pub(crate) has_others: bool,
    /// The routed instances that may call the service. These are the instances of the same project, or of the whole fleet if the
    /// service is behind a link.
    pub(crate) callers: Routed,
    /// The request counts of the instances that serve the same routes on other hosts.
    pub(crate) siblings: Requests,
    /// See [`super::clients::Counts::served`].
    pub(crate) served: BTreeMap<String, u64>,
    /// All connections to the routed ports of the old containers, while requests in flight delay the drain. Empty if the command
    /// cannot see every connection.
    pub(crate) connections: Vec<Connection>,
    /// The results of the test requests to the new containers and to the other routed services.
    pub(crate) probes: Vec<Probe>,
}

impl ContainerState {
    pub(crate) fn routes(&self) -> impl Iterator<Item = &Route> {
        self.ports.values().flatten()
    }

    /// Says why the container cannot take requests yet. The container must be healthy, and must listen on its routed ports and on
    /// the registered ports that were `open` before the update.
    pub(crate) fn unready(&self, open: &BTreeSet<u16>) -> Option<String> {
        let is_healthy = self.health == Some(State::Up)
            || (self.is_checked && self.health == Some(State::Starting));
        self.closed_port(open).or_else(|| {
            (!is_healthy).then(|| format!("{} has not passed its health check", self.name))
        })
    }

    pub(crate) fn closed_port(&self, open: &BTreeSet<u16>) -> Option<String> {
        let (port, _) = self.ports.iter().find(|(port, routes)| {
            let is_served = |route: &Route| {
                route.options.redirect.is_none() && !route.options.access.is_closed()
            };
            (routes.iter().any(is_served) || open.contains(port)) && !self.open_ports.contains(port)
        })?;
        let others = Vec::from_iter(
            self.listening
                .iter()
                .filter(|other| *other != port)
                .map(u16::to_string),
        )
        .join(", ");
        let only = if others.is_empty() { "" } else { ", only on " };
        Some(format!(
            "{} does not listen on port {port}{only}{others}",
            self.name
        ))
    }

    /// Says why the container has no route at all, although its labels ask for a route.
    pub(crate) fn missing_route(&self) -> Option<String> {
        self.unrouted
            .clone()
            .filter(|_| self.routes().next().is_none())
    }

    /// Describes a route that serves no client, because the route is reserved for a service that has no instance. The routes in
    /// `known` are ignored.
    pub(crate) fn held_route(&self, known: &[Route]) -> Option<String> {
        self.routes().find_map(|route| {
            let owner = (route.owned_by.as_ref()).filter(|owner| self.absent_owners.contains(*owner))?;
            let is_new = known.iter().all(|old| old.match_key() != route.match_key());
            is_new.then(|| format!("{} lacks the route {route}, which is held for {owner}; label it with muster.name={owner}, or wait for the end of the hold", self.name))
        })
    }

    /// Says why the container lacks a healthy record. A record that an operator has drained counts as healthy.
    pub(crate) fn unregistered(&self) -> Option<String> {
        let is_out =
            |state: &Option<State>| matches!(state, None | Some(State::Starting | State::Down));
        let reason = self
            .withheld
            .as_deref()
            .unwrap_or("its check does not pass, or the registrator has stopped");
        self.records
            .iter()
            .any(is_out)
            .then(|| format!("{} is not registered: {reason}", self.name))
    }

    pub(crate) fn crash(&self) -> Option<String> {
        let unhealthy = (self.health == Some(State::Down)).then_some("fails its health check");
        Some(format!(
            "{} {}",
            self.name,
            self.end.as_deref().or(unhealthy)?
        ))
    }

    pub(crate) fn serves(&self) -> bool {
        self.crash().is_none() && self.unregistered().is_none()
    }
}

impl Observation {
    pub(crate) fn is_linked(&self) -> bool {
        self.old.iter().chain(&self.new).any(|one| one.is_linked)
    }

    pub(crate) fn new_routes(&self) -> impl Iterator<Item = &Route> {
        self.new.iter().flat_map(ContainerState::routes)
    }

    /// The request counts that a baseline measures: an entry for each caller, and the sum of the old containers under the empty key.
    pub(crate) fn routed(&self) -> Routed {
        let (mut all, total, recent) = (self.callers.clone(), sum(&self.old), self.recent);
        all.instances
            .insert(InstanceKey::default(), Requests { total, recent });
        all
    }

    /// How long the new containers may take to become ready. `timeout` is the value of `--timeout`.
    pub(crate) fn ready_limit(&self, timeout: Option<Duration>) -> Duration {
        let checks = self.new.iter().map(|one| one.check_time);
        timeout.unwrap_or_else(|| checks.fold(READY_DEFAULT, Duration::max))
    }

    pub(crate) fn drain_delay(&self) -> Duration {
        let delays = self.old.iter().map(|one| one.drain_delay);
        delays.max().unwrap_or_default()
    }

    /// Returns a failure if the old version serves a route or a proxied service that the new version would not serve.
    pub(crate) fn loss(&self, before: &Baseline, may_drop: bool) -> Option<Failure> {
        self.lost_route(before, may_drop)
            .or_else(|| self.lost_service(before).filter(|_| !may_drop))
    }

    fn lost_service(&self, before: &Baseline) -> Option<Failure> {
        let names: BTreeSet<&String> = self
            .new
            .iter()
            .flat_map(|state| state.services.keys())
            .collect();
        // After a rename, each file that had the old version must read the new name too.
        let readers: BTreeSet<&String> = (self.new.iter().flat_map(|state| &state.readers))
            .filter_map(|(service, file)| (!before.proxied.contains(service)).then_some(file))
            .collect();
        let is_renamed = |name: &String| {
            let mut files = before.listed.iter().filter(|(service, _)| service == name);
            !readers.is_empty() && files.all(|(_, file)| readers.contains(file))
        };
        let lost =
            (before.proxied.iter()).find(|name| !names.contains(name) && !is_renamed(name))?;
        let instead = if names.is_empty() {
            "is not registered".to_owned()
        } else {
            format!("is registered as {}", verdict::listed(names))
        };
        let text = format!(
            "{} {instead}, but your proxy's template reads the service {lost}",
            self.new.first()?.name
        );
        Some(Failure::new(text).hint(format!(
            "check its labels, such as muster.name={lost} and muster.enable; to rename the service, first let the template read both names; to remove it from the proxy, pass --drop-routes"
        )))
    }

    /// Describes a proxy's file that had the old version, and lacks the new one. The flag says whether the versions have the same
    /// attributes, so that the template probably lists only one instance.
    pub(crate) fn unlisted(&self, before: &Baseline) -> Option<(String, bool)> {
        let missing = before.listed.iter().filter(|(service, file)| {
            let is_renamed = (self.new.iter()).all(|state| !state.services.contains_key(service));
            let listed = self.new.iter().flat_map(|state| &state.listed);
            let own = listed
                .filter(|((name, other), _)| other == file && (name == service || is_renamed));
            own.map(|(_, is_listed)| *is_listed).max() == Some(false)
        });
        let described = missing.map(|(service, file)| {
            let attributes = |states: &[ContainerState]| {
                states
                    .iter()
                    .find_map(|state| state.services.get(service).cloned())
            };
            (
                format!("the file of {file} lists no new instance of {service}"),
                attributes(&self.old) == attributes(&self.new),
            )
        });
        described.min_by_key(|(_, is_alike)| *is_alike)
    }

    fn lost_route(&self, before: &Baseline, may_drop: bool) -> Option<Failure> {
        let mut served = (before.routes.iter())
            .filter(|route| !route.options.access.is_closed() && route.owned_by.is_none());
        served.find_map(|route| {
            let found = self
                .new_routes()
                .find(|own| own.match_key() == route.match_key());
            let (text, hint) = match found {
                None if may_drop => return None,
                None => (
                    format!("lacks the route {route}"),
                    "check its labels; if you mean that, pass --drop-routes".to_owned(),
                ),
                Some(Route {
                    owned_by: Some(owner),
                    ..
                }) => (
                    format!("has another service name than {owner}, which owns the route {route}"),
                    format!("label it with muster.name={owner}"),
                ),
                Some(own) if own.options.access.is_closed() => (
                    format!(
                        "would close the route {route}: {}",
                        own.closed_reason().unwrap_or("an option is invalid")
                    ),
                    "`muster registrator lint FILE` checks the labels".to_owned(),
                ),
                Some(_) => return None,
            };
            Some(Failure::new(format!("{} {text}", self.new.first()?.name)).hint(hint))
        })
    }

    /// Whether the old version has had at least [`ERRORS_MIN`] requests since the update began.
    pub(crate) fn has_clients(&self, before: &Baseline) -> bool {
        sum(&self.old).requests >= before.requests + ERRORS_MIN
    }

    /// Describes a new version that hangs, provided that the old version had steady traffic and served at least half of those
    /// requests. The proxies do not count a hanging request until the request ends.
    pub(crate) fn stall(&self, before: &Baseline) -> Option<String> {
        let old = responses(&self.old);
        let was_busy = self.has_clients(before) && old.served * 2 >= old.requests();
        self.unserved().filter(|_| was_busy)
    }

    /// Describes a new version that gets requests and has served none.
    pub(crate) fn unserved(&self) -> Option<String> {
        let new = responses(&self.new);
        if new.served > 0 || self.uncounted.is_some() {
            return None;
        }
        if new.abandoned >= ERRORS_MIN {
            return Some(format!(
                "the new version has served none of {} requests: it answered with errors, or their clients gave up",
                new.requests()
            ));
        }
        let called = self
            .new
            .iter()
            .find(|state| state.is_called && new.requests() < ERRORS_MIN)?;
        Some(format!(
            "{} accepts requests and has served none",
            called.name
        ))
    }

    /// Describes a proxy that holds the new version back.
    pub(crate) fn hold(&self) -> Option<String> {
        let resource = self.held_back_by.as_ref()?;
        Some(format!(
            "{resource} gives the new version no requests until the error in `muster agents` is fixed"
        ))
    }

    /// A route of the new version that a proxy has begun to reject.
    pub(crate) fn rejection(&self, before: &Baseline) -> Option<String> {
        self.new_routes().find_map(|route| {
            let name = lock::name(route);
            let reason = self
                .rejected
                .get(&name)
                .filter(|_| !before.rejected.contains(&name))?;
            Some(format!("a proxy rejects the route {route}: {reason}"))
        })
    }
}

pub(crate) fn sum(containers: &[ContainerState]) -> Tally {
    Tally {
        requests: containers.iter().map(|one| one.tally.requests).sum(),
        errors: containers.iter().map(|one| one.tally.errors).sum(),
    }
}

pub(crate) fn responses(containers: &[ContainerState]) -> Responses {
    let all = containers.iter().map(|state| state.responses);
    all.fold(Responses::default(), Responses::plus)
}

/// Describes the new version's share of 5xx responses if that share is clearly above the old version's.
pub(crate) fn regression(new: &Tally, old: &Tally, is_last: bool) -> Option<String> {
    is_worse(new, old, is_last).then(|| {
        format!(
            "the new version answered {} of {} requests with 5xx, the old one {} of {}",
            new.errors, new.requests, old.errors, old.requests
        )
    })
}
