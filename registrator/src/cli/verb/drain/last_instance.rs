//! Keeps a drain from taking a service's last instance out of traffic: `--unless-last` refuses, and an operator who
//! types `--then` is asked.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::Duration;

use agent::clock::unix_nanos;
use catalog::record::{Record, State};
use catalog::route::Route;
use catalog::timestamp::parse_nanos;
use tokio::time::{Instant, sleep};

use super::instances::{Instance, Instances};
use crate::cli::verb::front_ends;
use crate::cli::verb::show::printable;

/// 5 s: a container that crashes at its start is registered during each of its first runs.
const STEADY_SECONDS: i64 = 5;
/// 250 ms between polls: each reads the whole registry, and a container's start takes longer.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The services for which the target serves, or would after an `undrain`, and its open routes.
pub(super) struct Services {
    names: BTreeSet<String>,
    routes: Vec<Route>,
}

impl Services {
    fn of(all: &[Instance]) -> Self {
        let can_serve = |record: &Record| matches!(record.state, State::Up | State::Draining);
        let own = all
            .iter()
            .filter(|one| one.is_target && one.record.as_deref().is_none_or(can_serve));
        let records = own.clone().filter_map(|one| one.record.as_deref());
        Self {
            names: own.map(|one| one.service.clone()).collect(),
            routes: records.flat_map(open_routes).cloned().collect(),
        }
    }

    /// The names of those without another instance that is up and was started by `started_by_nanos`.
    fn lacking(&self, all: &[Instance], started_by_nanos: i64) -> Option<String> {
        let serves = |record: &Record| is_serving(record, started_by_nanos);
        // Beside records, the keys of another layout only repeat them.
        let has_records = all.iter().any(|one| one.record.is_some());
        let others = all
            .iter()
            .filter(|one| !one.is_target && one.record.as_deref().map_or(!has_records, serves));
        let served = BTreeSet::from_iter(others.map(|one| &one.service));
        let lacking = self.names.iter().filter(|name| !served.contains(name));
        let names = Vec::from_iter(lacking.map(|name| printable(name)));
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Fails unless other instances that have stayed up serve each service and each route.
    async fn check(&self, instances: &Instances<'_>, mut all: Vec<Instance>) -> Result<(), String> {
        self.check_among(instances, &all)?;
        let Some(registry) = front_ends::registry(instances.config) else {
            return Ok(());
        };
        // A user who may not read the agents' statuses is not told of a proxy either.
        let reports = front_ends::reports(&registry, async |prefix| {
            instances.store.read_prefix(prefix).await
        })
        .await;
        let held_back = reports.unwrap_or_default().held_back();
        let is_waiting = |one: &mut Instance| {
            !one.is_target && self.names.contains(&one.service) && held_back.contains_key(&one.key)
        };
        let waiting: Vec<Instance> = all.extract_if(.., is_waiting).collect();
        match waiting.first() {
            Some(first) if self.check_among(instances, &all).is_err() => Err(format!(
                "{} was left as it is: {} gives its replacement {} no requests until an error is fixed\n\
                 hint: `muster agents` shows that error",
                instances.target,
                printable(&held_back[&first.key]),
                printable(&first.key)
            )),
            _ => Ok(()),
        }
    }

    fn check_among(&self, instances: &Instances<'_>, all: &[Instance]) -> Result<(), String> {
        let since_nanos = steady_since_nanos();
        if let Some(names) = self.lacking(all, since_nanos) {
            return Err(refusal(instances, &names));
        }
        let others = all
            .iter()
            .filter(|one| !one.is_target)
            .filter_map(|one| one.record.as_deref())
            .filter(|record| is_serving(record, since_nanos));
        let served: BTreeSet<_> = others.flat_map(open_routes).map(Route::match_key).collect();
        let lost = self
            .routes
            .iter()
            .find(|route| !served.contains(&route.match_key()));
        lost.map_or(Ok(()), |route| Err(route_refusal(instances, route)))
    }

    /// Waits until each service and route of the target has another instance that has stayed up.
    pub(super) async fn await_others(
        instances: &Instances<'_>,
        limit: Duration,
    ) -> Result<Self, String> {
        let deadline = Instant::now() + limit;
        loop {
            let all = instances.read().await?;
            let services = Self::of(&all);
            match services.check(instances, all).await {
                Ok(()) => return Ok(services),
                Err(reason) if Instant::now() >= deadline => return Err(reason),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Fails if the other instances have crashed or were drained meanwhile.
    pub(super) async fn check_again(&self, instances: &Instances<'_>) -> Result<(), String> {
        self.check(instances, instances.read().await?).await
    }
}

fn is_serving(record: &Record, started_by_nanos: i64) -> bool {
    let container = record.container.as_ref();
    let started = container.and_then(|one| parse_nanos(&one.started_at));
    record.takes_traffic() && started <= Some(started_by_nanos)
}

/// The routes that are neither closed nor owned by another service.
fn open_routes(record: &Record) -> impl Iterator<Item = &Route> {
    let routes = record.routes.iter();
    routes.filter(|route| !route.options.access.is_closed() && route.owned_by.is_none())
}

fn steady_since_nanos() -> i64 {
    unix_nanos().saturating_sub(STEADY_SECONDS * 1_000_000_000)
}

fn refusal(instances: &Instances<'_>, names: &str) -> String {
    format!(
        "{} was left as it is: no other instance of {names} is up and has run for {STEADY_SECONDS} s\n\
         hint: see `muster services` and the new container's `docker logs`; --timeout gives a slow start more time",
        instances.target
    )
}

fn route_refusal(instances: &Instances<'_>, route: &Route) -> String {
    format!(
        "{} was left as it is: no other instance that is up and has run for {STEADY_SECONDS} s serves the route {}\n\
         hint: `muster routes` shows closed routes; if you renamed or removed this one on purpose, drain without --unless-last",
        instances.target,
        printable(&route.to_string())
    )
}

/// Asks before the last instance of a service is stopped. A script is never asked.
pub(super) async fn confirm(instances: &Instances<'_>) -> Result<(), String> {
    if !is_typed() {
        return Ok(());
    }
    let all = instances.read().await?;
    let Some(names) = Services::of(&all).lacking(&all, i64::MAX) else {
        return Ok(());
    };
    eprint!("No other instance of {names} is up. Stop the last one? [y/N] ");
    let read = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()?.ok());
    let answer = read.await.ok().flatten().unwrap_or_default();
    ["y", "yes"]
        .contains(&answer.trim().to_ascii_lowercase().as_str())
        .then_some(())
        .ok_or_else(|| "nothing was changed".to_owned())
}

/// A script has its caller's terminal too, but only an interactive shell gives a command a process group of its own. A
/// command that leads its session was started by a program such as `ssh -t`.
fn is_typed() -> bool {
    let own = std::process::id().cast_signed();
    agent::process::Stat::of(own).is_some_and(|stat| stat.group == own && stat.session != own)
        && std::io::stdin().is_terminal()
        && std::io::stderr().is_terminal()
}
