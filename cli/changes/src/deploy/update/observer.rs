//! Observes containers in the engine, the store and the proxies' counts, and waits for states outside of an update.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use catalog::drain::{Reports, Wait};
use catalog::overrides::Stage;
use catalog::record::{Record, State};
use catalog::served::Served;
use catalog::traffic::{STEP_SECONDS, Tally};
use catalog::usage;
use registrator::node::{drain_waits, reports};
use tokio::time::{Instant, sleep};

use crate::deploy::access::context::Deployer;
use crate::deploy::access::sockets;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::plan::names::project_of;
use crate::deploy::decide::update::baseline::Baseline;
use crate::deploy::decide::update::clients::Counts;
use crate::deploy::decide::update::downtime::{compose_service, is_peer};
use crate::deploy::decide::update::drain::{Drain, Progress};
use crate::deploy::decide::update::observation::{ContainerState, Observation};
use crate::deploy::decide::update::options::Options;
use crate::deploy::decide::update::readiness::Startup;
use crate::deploy::terminal::say;

use crate::errors::{InstanceKey, Requests, Routed, SETTLE};
use crate::prober::Prober;
use crate::store::{POLL_INTERVAL, patiently};

/// The routed containers whose requests an observation counts beside the service's own.
#[derive(Clone, Default)]
pub(crate) struct Callers {
    /// The names under which they are registered.
    pub(crate) services: BTreeSet<String>,
    pub(crate) instances: BTreeSet<InstanceKey>,
    /// The window of the recent requests, if it is not a minute.
    pub(crate) seconds: Option<u32>,
}

/// What one observation has read from the store.
struct Stored {
    reports: Reports,
    /// The proxies' files as they are now.
    served: Served,
    services: BTreeSet<String>,
    /// All records of those services, by key.
    records: BTreeMap<String, Record>,
}

impl Deployer<'_> {
    pub(crate) async fn observe(
        self,
        old: &[Container],
        new: &[Container],
    ) -> Result<Observation, Failure> {
        self.observe_with(old, new, &Callers::default()).await
    }

    pub(crate) async fn observe_with(
        self,
        old: &[Container],
        new: &[Container],
        callers: &Callers,
    ) -> Result<Observation, Failure> {
        patiently(async || self.observe_once(old, new, callers).await).await
    }

    /// Waits until containers are as ready as they were `before`. `elapsed` is the part of their time that has passed already.
    /// The inner error says why one is not.
    pub(crate) async fn await_ready(
        self,
        containers: &[Container],
        before: &Baseline,
        elapsed: Duration,
    ) -> Result<Result<(), Failure>, Failure> {
        let (started, mut has_told) = (Instant::now(), false);
        let (mut startup, mut prober) = (Startup::default(), Prober::default());
        let options = Options {
            timeout: self.context.args.timeout,
            ..Options::default()
        };
        loop {
            let mut observation = self.observe(&[], containers).await?;

            let targets = observation.new.iter().flat_map(|one| &one.targets);
            observation.probes =
                prober.follow(targets.filter(|target| before.answers.expects(target)));
            let now = elapsed.saturating_add(started.elapsed());
            let reason = match startup.evaluate_known(now, &observation, before, &options) {
                Ok(Some(reason)) => reason,
                end => return Ok(end.map(drop)),
            };
            if started.elapsed() >= 2 * SETTLE && !std::mem::replace(&mut has_told, true) {
                say(containers[0].service(), &format!("waiting: {reason}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// See [`Routed::adopt_recovery`]. `routed` has the last minute of these containers and callers.
    pub(crate) async fn has_recovered(
        self,
        routed: &mut Routed,
        old: &[Container],
        callers: &Callers,
    ) -> Result<bool, Failure> {
        let last = Callers {
            seconds: Some(STEP_SECONDS),
            ..callers.clone()
        };
        Ok(!routed.has_errors()
            || routed.adopt_recovery(&self.observe_with(old, &[], &last).await?.routed()))
    }

    /// Takes containers out of traffic, and waits for their requests.
    pub(crate) async fn drain(self, name: &str, containers: &[Container]) -> Result<(), Failure> {
        self.claim
            .stage(name, &[(containers, Stage::Draining)])
            .await?;
        self.await_drain(name, containers).await
    }

    pub(crate) async fn await_drain(
        self,
        name: &str,
        containers: &[Container],
    ) -> Result<(), Failure> {
        let (started, mut has_told) = (Instant::now(), false);
        let mut drain = Drain::new(self.context.drain_limits());
        loop {
            let observation = self.observe(containers, &[]).await?;
            match drain.evaluate(&observation, started.elapsed()) {
                Progress::Waiting(reason) => {
                    if started.elapsed() >= 2 * SETTLE && !std::mem::replace(&mut has_told, true) {
                        say(name, &format!("waiting: {reason}"));
                    }
                }
                _ => {
                    for caveat in &observation.caveats {
                        say(name, &caveat.to_string());
                    }
                    sleep(observation.drain_delay()).await;
                    return Ok(());
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn observe_once(
        self,
        old: &[Container],
        new: &[Container],
        callers: &Callers,
    ) -> Result<Observation, Failure> {
        let registry = &self.claim.registry;
        let below = async |prefix: &str| registry.below(prefix).await;
        let reports = reports(&self.context.node.registry, &below).await?;
        let mut stored = Stored {
            served: Served::from_statuses(reports.statuses.values().map(Vec::as_slice)),
            reports,
            services: BTreeSet::new(),
            records: BTreeMap::new(),
        };
        let mut observation = Observation::default();
        for (containers, states) in [(old, &mut observation.old), (new, &mut observation.new)] {
            for one in containers {
                states.push(Box::pin(self.state_of(one, &mut stored)).await?);
            }
        }
        for withheld in registry
            .agent()
            .await?
            .into_iter()
            .flat_map(|agent| agent.withheld)
        {
            if let Some(one) = observation
                .new
                .iter_mut()
                .find(|one| one.name == withheld.container)
            {
                one.withheld = Some(withheld.reason);
            }
        }
        let is_of = |containers: &[Container], record: &Record| {
            let id = record.container.as_ref().map(|one| one.id.as_str());
            containers.iter().any(|one| Some(one.id()) == id)
        };
        observation.rejected = stored
            .reports
            .front_ends()
            .flat_map(|one| one.proxy.left_out)
            .collect();
        let mut held_back = stored.reports.held_back().into_iter();
        let is_new = |key: &String| {
            stored
                .records
                .get(key)
                .is_some_and(|record| is_of(new, record))
        };
        observation.held_back_by =
            held_back.find_map(|(key, resource)| is_new(&key).then_some(resource));
        // A worker with the same image has the same name by default, and serves no route.
        let has_route = observation
            .old
            .iter()
            .chain(&observation.new)
            .any(|one| one.routes().next().is_some());
        let mut own = (stored.records.values()).filter(|one| is_of(old, one) || is_of(new, one));
        let waits = own.any(|record| record.wait().is_some());
        let mut alike = stored.records.values().filter(|one| {
            (!has_route || !one.routes.is_empty())
                && is_peer(one, &self.context.project.name, waits)
        });
        observation.has_others = alike.any(|one| {
            one.takes_traffic() && !one.is_stand_in() && !is_of(old, one) && !is_of(new, one)
        });
        let mut drained = stored.records;
        drained.retain(|_, one| is_of(old, one) && !matches!(one.state, State::Up | State::Down));
        observation.waits = drain_waits(&stored.reports, &drained, &below).await;
        if observation
            .waits
            .iter()
            .any(|wait| matches!(wait, Wait::Requests { .. }))
        {
            observation.connections = sockets::connections_to(&observation.old).unwrap_or_default();
        }
        observation.caveats = stored.reports.caveats(&drained);
        stored.services.extend(callers.services.iter().cloned());
        if !stored.services.is_empty() {
            self.count(stored.services, (old, new), callers, &mut observation)
                .await;
        }
        Ok(observation)
    }

    async fn state_of(
        self,
        container: &Container,
        stored: &mut Stored,
    ) -> Result<ContainerState, Failure> {
        let served = &self.context.served;
        let mut state = ContainerState {
            name: container.name().to_owned(),
            check_time: container.check_time(),
            is_on_host_network: container.text("/HostConfig/NetworkMode") == "host",
            ..ContainerState::default()
        };
        let forecast = self
            .context
            .node
            .forecast(container.id())
            .await
            .map_err(Failure::new)?;
        if let Some(forecast) = forecast {
            state.targets = self.context.targets(container, &forecast.records);
            for (key, record) in forecast.records {
                self.read_service(&key, &record.name, stored).await?;
                let mut usages = stored.reports.usages.values();
                state.is_linked |= usages.any(|value| usage::has_link_to(value, &record));
                state
                    .records
                    .push(stored.records.get(&key).map(|one| one.state));
                for owner in record
                    .routes
                    .iter()
                    .filter_map(|route| route.owned_by.as_ref())
                {
                    let root = key.rsplitn(3, '/').last().unwrap_or_default();
                    let records = self
                        .claim
                        .registry
                        .below(&format!("{root}/{owner}/"))
                        .await?;
                    state
                        .absent_owners
                        .extend(records.is_empty().then(|| owner.clone()));
                }
                let port = record
                    .container
                    .as_ref()
                    .map_or(record.port, |one| one.port);
                if served.contains(&key, &record) {
                    state
                        .served
                        .insert(port, (record.address, record.port).into());
                }
                let protocol = served.protocol(&key, &record);
                state
                    .proxied
                    .extend(protocol.map(|protocol| (record.name.clone(), protocol)));
                state.services.insert(
                    record.name.clone(),
                    format!("{:?} {:?}", record.tags, record.meta),
                );
                let is_foreign = |other: &Record| {
                    other.name == record.name
                        && (project_of(other), compose_service(other))
                            != (project_of(&record), compose_service(&record))
                };
                if !stored.records.values().any(is_foreign) {
                    let files = served.files_of(&key, &record);
                    state
                        .readers
                        .extend(files.map(|file| (record.name.clone(), file.name.clone())));
                }
                for file in &stored.served.files {
                    if let Some(is_listed) = file.lists(&key).filter(|_| protocol.is_some()) {
                        *state
                            .listed
                            .entry((record.name.clone(), file.name.clone()))
                            .or_default() |= is_listed;
                    }
                }
                state.ports.entry(port).or_default().extend(record.routes);
            }
            (state.is_called, state.check_time) = (
                forecast.is_called,
                state.check_time.max(forecast.check_time),
            );
            state.health = Some(forecast.health);
            state.unrouted = forecast.unrouted.map(|finding| finding.text);
            (state.listening, state.process) = (forecast.listening, forecast.process);
            (state.open_ports, state.drain_delay) = (forecast.open_ports, forecast.drain_delay);
        }
        // Read last, so that a crash does not pass for a missing record.
        match self.context.engine().inspect(container.id()).await? {
            Some(now) => {
                (state.end, state.has_completed) = (now.end(), now.has_completed());
                (state.is_restarting, state.restarts) = (now.is_restarting(), now.restarts());
            }
            None => state.end = Some("was removed".to_owned()),
        }
        Ok(state)
    }

    /// Reads the records beside `key`, once for each service.
    async fn read_service(self, key: &str, name: &str, stored: &mut Stored) -> Result<(), Failure> {
        if stored.services.insert(name.to_owned()) {
            let folder = key.trim_end_matches(|char| char != '/');
            let values = self.claim.registry.below(folder).await?.into_iter();
            stored.records.extend(
                values.filter_map(|(key, json)| Some((key, Record::from_json(&json).ok()?))),
            );
        }
        Ok(())
    }

    async fn count(
        self,
        services: BTreeSet<String>,
        (old, new): (&[Container], &[Container]),
        callers: &Callers,
        observation: &mut Observation,
    ) {
        let is_linked = observation.is_linked();
        // An empty list stands for all services.
        let services = Vec::from_iter(services.into_iter().filter(|_| !is_linked));
        let summary = match self.claim.registry.traffic(services, callers.seconds).await {
            Ok(summary) => summary,
            Err(reason) => {
                observation.uncounted = Some(reason);
                return;
            }
        };
        observation.uncounted = summary.first_gap();
        let states = observation.old.iter_mut().chain(&mut observation.new);
        let counts = Counts {
            summary: &summary,
            host: self.context.node.name(),
            queues: &self.claim.queues.borrow(),
        };
        for (state, container) in states.zip(old.iter().chain(new)) {
            let (own, queued) = (
                counts.of_container(container.id()),
                counts.of_queue(container.name()),
            );
            state.tally = summary.of_container(container.id());
            (state.responses, state.queued) = (own.plus(queued), queued.requests());
            if container.is_among(old) {
                observation.recent.add(Tally {
                    requests: own.requests(),
                    errors: own.errors,
                });
            }
        }
        observation.served = counts.served();
        let keys = old
            .iter()
            .chain(new)
            .map(|one| InstanceKey::new(one.name(), self.context.node.name()));
        observation.siblings = Requests::of_siblings(&summary, &Vec::from_iter(keys));
        observation.callers = Routed::of(
            &summary,
            &Vec::from_iter(old.iter().chain(new).map(Container::id)),
        );
        (observation.callers.instances)
            .retain(|name, _| is_linked || callers.instances.contains(name));
    }
}
