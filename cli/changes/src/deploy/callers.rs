//! The project's other containers during an update. It requests their routes, and renews those that have lost a dependency:
//! a program may keep an address or a connection for good.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use catalog::traffic::Tally;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::baseline;
use crate::deploy::context::Deployer;
use crate::deploy::decide::baseline::Answers;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::options::Peer;
use crate::deploy::decide::probe::Target;
use crate::deploy::decide::trial::STEADY;
use crate::deploy::observer::Callers;
use crate::deploy::prober::{Prober, measure};
use crate::deploy::terminal::say;
use crate::deploy::watchdog::Watchdog;
use crate::errors::is_failing;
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
                || !context.wants_route(&one)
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
                .extend(Target::all_of(&one, forecast.records.values()));
            for record in forecast.records.into_values() {
                let instance = format!("{} on {}", one.name(), record.node);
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

    /// Which routes of these services answer now.
    pub(crate) async fn answers(
        self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Answers, Failure> {
        let mut answers = Answers::default();
        for (target, result) in measure(self.routes_of(is_wanted).await?.targets).await {
            answers.add(&target, target.fault(&result).is_none());
        }
        Ok(answers)
    }

    /// Those of these services whose clients keep getting 5xx from a container, each with a description. The command's own
    /// requests try only one path.
    pub(crate) async fn failing_clients(
        self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<(String, String)>, Failure> {
        let routes = self.routes_of(is_wanted).await?;
        if routes.peers.is_empty() {
            return Ok(Vec::new());
        }
        let mut first = self.observe_with(&[], &[], &routes.callers).await?.routed();
        let mut last = first.clone();
        let observe = async || {
            let observation = self.observe_with(&[], &[], &routes.callers).await;
            last = observation.unwrap_or_default().routed();
            last.clone()
        };
        baseline::complete(&mut first, observe).await;
        let mut failing = Vec::new();
        for (name, now) in last.since(&first) {
            let Some(peer) = routes.peers.iter().find(|one| one.instances.contains(name)) else {
                continue;
            };
            let Tally { requests, errors } = now;
            let text = format!("answered {errors} of {requests} requests with 5xx");
            if is_failing(now) {
                failing.push((
                    peer.service.clone(),
                    format!("{name} keeps failing: it {text}"),
                ));
            } else if errors > 0 {
                say(
                    &peer.service,
                    &format!("note: {name} {text}, too few to fail this run"),
                );
            }
        }
        Ok(failing)
    }

    /// Restarts the services whose routes have answered `before` and fail now, since the services in `moved` got other
    /// containers. Returns those that still fail, each with a description.
    pub(crate) async fn mend_routes(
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
        let mut chain = Vec::from_iter(project.needs(name).into_iter().filter(|need| {
            let needs = project.needs(need);
            !moved.contains(need)
                && !project.is_job(need)
                && moved.iter().any(|other| needs.contains(other))
        }));
        chain.push(name);
        let mut restarted = Vec::new();
        for service in project.in_order(chain, |_| 0) {
            // A container that shares another's network loses it at that one's restart.
            let mut containers = self.context.of_group(service).await?;
            containers.retain(|one| {
                (one.is_running() || one.is_restarting()) && !one.is_among(&restarted)
            });
            for one in containers.chunks(1) {
                let watchdog = Watchdog::for_restart(one);
                // A failure shows when its route is requested.
                let runs = engine.stop(one).await.is_ok() && engine.start(one).await.is_ok();
                if let Some(watchdog) = watchdog {
                    watchdog.dismiss();
                }
                if runs && project.group(service).len() == 1 {
                    let _ = self
                        .await_ready(one, &BTreeSet::new(), Duration::ZERO)
                        .await?;
                }
            }
            restarted.extend(containers);
        }
        Ok(())
    }

    /// Has each nginx that may call a service look up its addresses again, which it does only when it loads its file.
    /// A reload has no gap, and also reaches the paths that the command does not request.
    pub(crate) async fn reload_nginx(self, name: &str) -> Result<(), Failure> {
        let (context, containers) = (self.context, self.context.containers().await?);
        let (group, has_route) = (
            context.project.group(name),
            context.has_route(name, &containers),
        );
        let own = containers.iter().filter(|one| one.service() == name);
        let networks = BTreeSet::from_iter(
            own.flat_map(Container::networks)
                .map(|(network, _)| network),
        );
        for one in &containers {
            let may_call = !group.contains(&one.service())
                && (context.project.needs(one.service()).contains(name)
                    || (!has_route && !context.project.needs(name).contains(one.service())))
                && one
                    .networks()
                    .any(|(network, _)| networks.contains(network));
            if may_call
                && one.is_running()
                && context.engine().runs(one, "nginx: master process").await
            {
                // If this fails, so does the route, and the container is restarted.
                let _ = context
                    .engine()
                    .exec(one, &json!(["nginx", "-s", "reload"]))
                    .await;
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
        loop {
            let probes = prober.follow(
                routes
                    .targets
                    .iter()
                    .filter(|target| before.expects(target)),
            );
            let span = started.elapsed().saturating_sub(grace);
            let open = probes.iter().filter(|probe| probe.passed.is_none());
            let failing =
                open.map(|probe| Some((probe.target.service.clone(), probe.failure_within(span)?)));
            if let Some(failing) = failing.collect::<Option<Vec<_>>>() {
                return Ok(down.into_iter().chain(failing).collect());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
