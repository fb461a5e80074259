//! Looks at a service's containers in the engine, the store and the front ends' counts.
//! It feeds a trial with what it sees, and writes the stages that the trial asks for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use catalog::agent::{CONFD_PREFIX, FrontEnd};
use catalog::fleet::{HOSTS_PREFIX, Host};
use catalog::grant::{USAGE_PREFIX, usage};
use catalog::overrides::Stage;
use catalog::record::{Record, State};
use registrator::node::{Node, in_flight};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::deploy::decide::container::Container;
use crate::deploy::decide::sight::{Seen, Sight};
use crate::deploy::decide::trial::{DRAIN_MAX, Trial, Verdict, busy};
use crate::deploy::engine::Engine;
use crate::deploy::registry::{Claim, stages};
use crate::deploy::terminal::{Interrupt, say};
use crate::errors::Routed;
use crate::store::{LEASE_WAIT, POLL_INTERVAL};

/// A host that is switched off costs this much at each look.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct Watch<'a> {
    pub(crate) node: &'a Node,
    pub(crate) claim: &'a mut Claim,
    pub(crate) old: &'a [Container],
    pub(crate) new: &'a [Container],
}

/// What one look has read from the store.
#[derive(Default)]
struct Stored {
    statuses: Vec<Vec<u8>>,
    /// What the hosts report about their grants, by key.
    usages: BTreeMap<String, Vec<u8>>,
    services: BTreeSet<String>,
    /// All records of those services, by key.
    records: BTreeMap<String, Record>,
}

impl Watch<'_> {
    /// Runs a trial, in which only the containers in `staged` get the stages of the new version. Fails without a verdict if the
    /// store or the engine stays away.
    pub(crate) async fn run(
        &mut self,
        service: &str,
        mut trial: Trial,
        staged: &[Container],
        interrupt: &Interrupt,
    ) -> Result<Verdict, Failure> {
        // Only the time with a view of the service counts as watched.
        let (mut now, mut seen_at) = (Duration::ZERO, Instant::now());
        // `None` after a call that failed, and so may have reached only some containers.
        let mut is_old_stopped = Some(false);
        loop {
            let started = Instant::now();
            if *interrupt.borrow() {
                trial.fail(
                    now,
                    Failure::new("the command was interrupted")
                        .hint("run it again to update the service"),
                );
            }
            let (old, new) = trial.stages();
            let mut written = self
                .claim
                .stage(stages(&[(self.old, old), (staged, new)]))
                .await;
            for line in trial.lines.drain(..) {
                say(service, &line);
            }
            if written.is_ok() && is_old_stopped != Some(trial.stops_old()) {
                written = match trial.stops_old() {
                    true => Engine(self.node).stop(self.old).await,
                    false => Engine(self.node).start(self.old).await,
                };
                is_old_stopped = written.is_ok().then(|| trial.stops_old());
            }
            sleep(POLL_INTERVAL).await;
            let sight = match written {
                Ok(()) => self.look().await,
                Err(failure) => Err(failure),
            };
            match sight {
                Ok(sight) => {
                    (now, seen_at) = (now + started.elapsed(), Instant::now());
                    if let Some(verdict) = trial.step(now, &sight) {
                        trial.lines.iter().for_each(|line| say(service, line));
                        return Ok(verdict);
                    }
                }
                Err(failure) if seen_at.elapsed() >= LEASE_WAIT => return Err(failure),
                Err(_) => {}
            }
        }
    }

    /// Drains the old containers, and waits for their requests.
    pub(crate) async fn drain(&mut self, link_wait: Duration) -> Result<(), Failure> {
        self.claim
            .stage(stages(&[(self.old, Stage::Draining)]))
            .await?;
        let started = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let sight = self.look().await?;
            let elapsed = started.elapsed();
            if busy(&sight.old, elapsed < link_wait).is_none()
                || elapsed >= DRAIN_MAX.max(link_wait)
            {
                sleep(sight.drain_delay()).await;
                return Ok(());
            }
        }
    }

    pub(crate) async fn look(&self) -> Result<Sight, Failure> {
        let registry = &self.claim.registry;
        let statuses = registry.below(CONFD_PREFIX).await?.into_values().collect();
        let mut stored = Stored {
            statuses,
            // A store with users may refuse this, and has no grants.
            usages: registry.below(USAGE_PREFIX).await.unwrap_or_default(),
            ..Stored::default()
        };
        let mut sight = Sight::default();
        for (containers, seen) in [(self.old, &mut sight.old), (self.new, &mut sight.new)] {
            for one in containers {
                seen.push(Box::pin(self.see(one, &mut stored)).await?);
            }
        }
        for withheld in registry
            .agent()
            .await?
            .into_iter()
            .flat_map(|agent| agent.withheld)
        {
            if let Some(one) = sight
                .new
                .iter_mut()
                .find(|one| one.name == withheld.container)
            {
                one.withheld = Some(withheld.reason);
            }
        }
        let front_ends = stored
            .statuses
            .iter()
            .flat_map(|status| FrontEnd::from_status(status, &self.node.registry));
        sight.rejected = front_ends.flat_map(|one| one.proxy.left_out).collect();
        sight.has_others = stored.records.values().any(|record| {
            let id = record.container.as_ref().map(|one| one.id.as_str());
            record.state == State::Up
                && !self
                    .old
                    .iter()
                    .chain(self.new)
                    .any(|one| Some(one.id()) == id)
        });
        if !stored.services.is_empty() {
            let silent = self.count(stored.services, &mut sight).await;
            for host in self.stranded(silent, &stored.statuses).await? {
                for one in sight
                    .old
                    .iter_mut()
                    .filter(|one| one.routes().next().is_some())
                {
                    one.in_flight.push((
                        format!("the proxy on {host}, whose muster does not answer,"),
                        None,
                    ));
                }
            }
        }
        Ok(sight)
    }

    async fn see(&self, container: &Container, stored: &mut Stored) -> Result<Seen, Failure> {
        let mut seen = Seen {
            name: container.name().to_owned(),
            ..Seen::default()
        };
        let forecast = self
            .node
            .forecast(container.id())
            .await
            .map_err(Failure::new)?;
        if let Some(forecast) = forecast {
            let mut drained = BTreeMap::new();
            for (key, record) in forecast.records {
                self.read_service(&key, &record.name, stored).await?;
                let mut usages = stored.usages.values();
                seen.is_linked |= usages.any(|value| usage::has_link_to(value, &record));
                let found = stored.records.get(&key);
                seen.records.push(found.map(|one| one.state));
                let listed = found.filter(|one| one.state != State::Down);
                drained.extend(listed.map(|one| (key, (one.address, one.port).into())));
                let port = record.container.map_or(record.port, |one| one.port);
                seen.ports.entry(port).or_default().extend(record.routes);
            }
            let statuses = stored.statuses.iter();
            seen.in_flight = statuses
                .flat_map(|status| in_flight(status, &self.node.registry, &drained))
                .collect();
            let links = stored
                .usages
                .iter()
                .filter_map(|(key, value)| usage::in_flight(key, value, drained.keys()));
            seen.links = links.map(|(host, open)| (host.to_owned(), open)).collect();
            seen.is_called = forecast.is_called;
            (seen.health, seen.unrouted) = (Some(forecast.health), forecast.unrouted);
            (seen.open_ports, seen.drain_delay) = (forecast.open_ports, forecast.drain_delay);
        }
        // Read last, so that a crash does not pass for a missing record.
        match Engine(self.node).inspect(container.id()).await? {
            Some(now) => {
                (seen.end, seen.has_completed) =
                    (now.end(container.restarts()), now.has_completed());
            }
            None => seen.end = Some("was removed".to_owned()),
        }
        Ok(seen)
    }

    /// Reads the records beside `key`, once for each service.
    async fn read_service(
        &self,
        key: &str,
        name: &str,
        stored: &mut Stored,
    ) -> Result<(), Failure> {
        if stored.services.insert(name.to_owned()) {
            let folder = key.trim_end_matches(|char| char != '/');
            let values = self.claim.registry.below(folder).await?.into_iter();
            stored.records.extend(
                values.filter_map(|(key, json)| Some((key, Record::from_json(&json).ok()?))),
            );
        }
        Ok(())
    }

    /// Those of the `silent` hosts whose proxy runs on without its muster. It has no status, and knows only the old containers.
    async fn stranded(
        &self,
        mut silent: BTreeSet<String>,
        statuses: &[Vec<u8>],
    ) -> Result<Vec<String>, Failure> {
        let (mut ports, mut found) = (BTreeSet::new(), Vec::new());
        for one in statuses
            .iter()
            .flat_map(|status| FrontEnd::from_status(status, &self.node.registry))
        {
            silent.retain(|host| !one.name.starts_with(&format!("{host}/")));
            ports.extend(one.proxy.http.map(|address| address.port()));
        }
        if silent.is_empty() {
            return Ok(found);
        }
        let (hosts, port) = (
            self.claim.registry.below(HOSTS_PREFIX).await?,
            ports.first().copied().unwrap_or(80),
        );
        for host in hosts
            .values()
            .filter_map(|json| Host::from_json(json))
            .filter(|host| silent.contains(&host.name))
        {
            let connected =
                timeout(CONNECT_TIMEOUT, TcpStream::connect((host.address, port))).await;
            found.extend(matches!(connected, Ok(Ok(_))).then_some(host.name));
        }
        Ok(found)
    }

    /// Returns the front ends whose requests are missing.
    async fn count(&self, services: BTreeSet<String>, sight: &mut Sight) -> BTreeSet<String> {
        let has_callers = sight.is_linked();
        // An empty list stands for all services.
        let services = Vec::from_iter(services.into_iter().filter(|_| !has_callers));
        let summary = match self.claim.registry.traffic(services).await {
            Ok(summary) => summary,
            Err(reason) => {
                sight.uncounted = Some(reason);
                return BTreeSet::new();
            }
        };
        sight.uncounted = summary.first_gap();
        let containers = self.old.iter().chain(self.new);
        for (seen, container) in sight.old.iter_mut().chain(&mut sight.new).zip(containers) {
            seen.tally = summary.of_container(container.id());
            let all = summary.routes.iter().flat_map(|route| &route.instances);
            let own = all.filter(|one| {
                one.instance
                    .as_ref()
                    .is_some_and(|one| one.container_id == container.id())
            });
            seen.served = own
                .map(|one| {
                    one.figures
                        .requests
                        .saturating_sub(one.figures.status_4xx + one.figures.status_5xx)
                })
                .sum();
        }
        for one in summary.routes.iter().flat_map(|route| &route.instances) {
            let id = one
                .instance
                .as_ref()
                .map(|instance| instance.container_id.as_str());
            if self.old.iter().any(|old| Some(old.id()) == id) {
                sight.recent.requests += one.figures.requests;
                sight.recent.errors += one.figures.status_5xx;
            }
        }
        let own = Vec::from_iter(self.old.iter().chain(self.new).map(Container::id));
        sight.callers = Routed::of(&summary, &own);
        if !has_callers {
            sight.callers.instances.clear();
        }
        summary.silent.into_keys().collect()
    }
}
