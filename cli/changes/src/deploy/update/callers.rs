//! The project's other containers during an update. It requests their routes, and renews those that have lost a dependency:
//! a program may keep an address or a connection for good.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use catalog::agent::Agent;
use catalog::fleet::{HOSTS_PREFIX, Host};
use catalog::record::Record;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::deploy::access::context::Deployer;
use crate::deploy::access::watchdog::Watchdog;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::update::baseline::{Answers, Baseline};
use crate::deploy::decide::update::callers::{Callee, Fleet, failing, nginx_reload, restart_chain};
use crate::deploy::decide::update::clients::LastServed;
use crate::deploy::decide::update::machine::STEADY;
use crate::deploy::decide::update::options::Peer;
use crate::deploy::terminal::say;
use crate::deploy::update::observer::Callers;
use crate::errors::{InstanceKey, Routed};
use crate::probe::Target;
use crate::prober::Prober;
use crate::store::POLL_INTERVAL;

/// The running, routed containers of some services.
#[derive(Default)]
pub(crate) struct Routes {
    pub(crate) peers: Vec<Peer>,
    pub(crate) callers: Callers,
    pub(crate) targets: Vec<Target>,
}

impl Deployer<'_> {
    pub(crate) async fn routes_of(
        self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Routes, Failure> {
        let (context, mut routes) = (self.context, Routes::default());
        let mut instances = BTreeMap::<_, Vec<_>>::new();
        for one in context.containers().await? {
            let is_active = context
                .project
                .services
                .get(one.service())
                .is_some_and(|service| service.replicas() > 0);
            if !is_active
                || !is_wanted(one.service())
                || !one.is_running()
                || !context.is_tested(&one)
            {
                continue;
            }
            let Some(forecast) = context
                .node
                .forecast(one.id())
                .await
                .map_err(Failure::new)?
            else {
                continue;
            };
            routes
                .targets
                .extend(context.targets(&one, &forecast.records));
            for record in forecast.records.into_values() {
                let instance = InstanceKey::new(one.name(), &record.node);
                instances
                    .entry(one.service().to_owned())
                    .or_default()
                    .push(instance.clone());
                routes.callers.instances.insert(instance);
                routes.callers.services.insert(record.name);
            }
        }
        let peer = |(service, instances)| Peer {
            service,
            instances,
            ..Peer::default()
        };
        routes.peers = instances.into_iter().map(peer).collect();
        Ok(routes)
    }

    /// The routes outside the project, which may call a service through a link.
    pub(crate) async fn distant_targets(self) -> Result<Vec<Target>, Failure> {
        let (node, registry) = (&self.context.node, &self.claim.registry);
        let records = registry.below(&node.registry).await?.into_values();
        // A store that refuses these has no fleet.
        let hosts = registry
            .below(HOSTS_PREFIX)
            .await
            .unwrap_or_default()
            .into_values();
        let agents = registry
            .below(catalog::agent::PREFIX)
            .await
            .unwrap_or_default();
        let reports = agents
            .values()
            .filter_map(|json| match Agent::from_json(json)? {
                Agent::Registrator(status) => status.report,
                _ => None,
            });
        let fleet = Fleet {
            records: records
                .filter_map(|json| Record::from_json(&json).ok())
                .collect(),
            front_ends: registry.front_ends(node).await?,
            addresses: hosts
                .filter_map(|json| Host::from_json(&json))
                .map(|one| (one.name, one.address))
                .collect(),
            link_users: reports
                .flat_map(|one| one.callers)
                .flat_map(|one| one.users)
                .collect(),
        };
        Ok(fleet.targets(node.name(), &self.context.project.name))
    }

    /// Restarts the services whose routes have answered `before` and fail now, since the services in `moved` got other
    /// containers. Returns those that still fail, each with a description.
    pub(crate) async fn repair_routes(
        self,
        before: &Answers,
        moved: &[&str],
    ) -> Result<BTreeMap<String, String>, Failure> {
        let failing = self.failing_routes(before, Duration::ZERO).await?;
        let may_call = |name: &String| moved.iter().any(|other| other != name);
        if !failing.keys().any(may_call) {
            return Ok(failing);
        }
        for (name, text) in failing.iter().filter(|(name, _)| may_call(name)) {
            say(name, &format!("restarting, because {text}"));
            self.restart(name, moved).await?;
        }
        self.failing_routes(before, STEADY).await
    }

    /// Restarts a service, and first the services through which it reaches those in `moved`.
    pub(crate) async fn restart(self, name: &str, moved: &[&str]) -> Result<(), Failure> {
        let (project, engine) = (self.context.project, self.context.engine());

        let mut restarted = Vec::new();
        for service in restart_chain(project, name, moved) {
            // A container that shares another's network loses it at that one's restart.
            let mut containers = self.context.of_group(service).await?;
            containers.retain(|one| {
                (one.is_running() || one.is_restarting()) && !one.is_among(&restarted)
            });
            for one in containers.chunks(1) {
                let before = Baseline::new(
                    &self.observe(one, &[]).await?,
                    Routed::default(),
                    Answers::default(),
                );
                let watchdog = Watchdog::for_restart(one);
                // A failure shows when its route is requested.
                let runs = engine.stop(one).await.is_ok() && engine.start(one).await.is_ok();
                if let Some(watchdog) = watchdog {
                    watchdog.dismiss();
                }
                if runs && project.group(service).len() == 1 {
                    let _ = self.await_ready(one, &before, Duration::ZERO).await?;
                }
            }
            restarted.extend(containers);
        }
        Ok(())
    }

    /// Has each nginx that may call a service look up its addresses again, which it does only when it loads its file.
    /// A reload has no downtime, and also reaches the paths that the command does not request.
    pub(crate) async fn reload_nginx(self, name: &str) -> Result<(), Failure> {
        let (context, containers) = (self.context, self.context.containers().await?);
        let callee = Callee {
            project: context.project,
            name,
            is_served: context.is_service_served(name, &containers),
        };
        let own = containers.iter().filter(|one| one.service() == name);
        let networks = BTreeSet::from_iter(
            own.flat_map(Container::networks)
                .map(|(network, _)| network),
        );
        for one in &containers {
            let may_call = callee.may_be_behind(one.service())
                && one
                    .networks()
                    .any(|(network, _)| networks.contains(network));
            if may_call
                && one.is_running()
                && let Some(command) = nginx_reload(&context.engine().processes(one).await)
            {
                // If this fails, so does the route, and the container is restarted.
                let _ = context.engine().exec(one, &json!(command)).await;
            }
        }
        Ok(())
    }

    /// Failures within the first `grace` do not count.
    async fn failing_routes(
        self,
        before: &Answers,
        grace: Duration,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let routes = self.routes_of(|_| true).await?;
        let (mut prober, started) = (Prober::default(), Instant::now());
        let containers = self.context.containers().await?;
        let is_down = |name: &&str| {
            !containers
                .iter()
                .any(|one| one.service() == *name && one.is_running())
        };
        let down = before.services().filter(is_down);
        let down = BTreeMap::from_iter(
            down.map(|name| (name.to_owned(), format!("no container of {name} runs"))),
        );
        let mut last_served = LastServed::default();
        loop {
            let mut probes = prober.follow(
                routes
                    .targets
                    .iter()
                    .filter(|target| before.expects(target)),
            );
            let served = self.observe_with(&[], &[], &routes.callers).await?.served;
            last_served.credit(started.elapsed(), &served, &mut probes);
            let span = started.elapsed().saturating_sub(grace);
            if let Some(failing) = failing(&probes, span) {
                return Ok(down.into_iter().chain(failing).collect());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
