//! What every part of a run works with: the flags, the project, Compose, the engine and the store.

use std::collections::BTreeMap;
use std::time::Duration;

use agent::Failure;
use catalog::agent::CONFD_PREFIX;
use catalog::grant::RECORDS;
use catalog::record::Record;
use catalog::served::{ProxyFile, Served};

use registrator::node::Node;

use crate::deploy::access::compose::Compose;
use crate::deploy::access::engine::Engine;
use crate::deploy::access::store::{Claim, Registry};
use crate::deploy::args::Args;
use crate::deploy::decide::container::{Container, names};
use crate::deploy::decide::plan::order::Subject;
use crate::deploy::decide::project::Project;
use crate::deploy::decide::update::drain::Limits;
use crate::deploy::decide::update::machine::STEADY;
use crate::deploy::decide::update::options::Options;
use crate::deploy::decide::update::targets::Sources;
use crate::deploy::terminal::{Interrupt, quote, say};
use crate::probe::Target;
use crate::store::patiently;

/// 10 s: long enough for a few requests on a quiet site, and short enough to wait for.
const MONITOR_DEFAULT: Duration = Duration::from_secs(10);

pub(crate) struct Context<'a> {
    pub(crate) args: &'a Args,
    pub(crate) compose: Compose,
    pub(crate) node: Node,
    pub(crate) started: std::time::Instant,
    pub(crate) project: &'a Project,
    pub(crate) interrupt: Interrupt,
    /// The files of the user's own proxies when the run began. A file may drop a service while it has no instance.
    pub(crate) served: Served,
    /// The project's services that those files read, each with the key of such a record when the run began.
    pub(crate) proxied: BTreeMap<String, String>,
}

/// A context with the right to change the project.
#[derive(Clone, Copy)]
pub(crate) struct Deployer<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) claim: &'a Claim,
}

impl Context<'_> {
    pub(crate) fn engine(&self) -> Engine<'_> {
        Engine(&self.node)
    }

    /// The containers of the whole project, oldest first.
    pub(crate) async fn containers(&self) -> Result<Vec<Container>, Failure> {
        self.engine().of_project(&self.project.name, None).await
    }

    /// Those of a service, and of the services that are replaced with it.
    pub(crate) async fn of_group(&self, name: &str) -> Result<Vec<Container>, Failure> {
        let mut all = Vec::new();
        for member in self.project.group(name) {
            all.extend(self.of_service(member).await?);
        }
        Ok(all)
    }

    pub(crate) async fn of_service(&self, name: &str) -> Result<Vec<Container>, Failure> {
        self.engine()
            .of_project(&self.project.name, Some(name))
            .await
    }

    pub(crate) async fn remove(&self, name: &str, containers: &[Container]) -> Result<(), Failure> {
        if !containers.is_empty() {
            say(name, &format!("removing {}", names(containers)));
        }
        self.engine().remove(containers).await
    }

    pub(crate) async fn show_logs(&self, name: &str, containers: &[Container]) {
        for one in containers {
            let log = self.engine().log(one).await;
            if !log.is_empty() {
                say(name, &format!("the log of {} ends with:", one.name()));
                quote(&log);
            }
        }
    }

    /// Reads the host's policies and the proxies' files.
    pub(crate) async fn refresh(&mut self, registry: &Registry) -> Result<(), Failure> {
        self.node.refresh().await.map_err(Failure::new)?;
        let statuses = patiently(async || registry.below(CONFD_PREFIX).await).await?;
        self.served = Served::from_statuses(statuses.values().map(Vec::as_slice));
        for container in self.containers().await? {
            let mut records = self.records_for_files(&container).await?.into_iter();
            let is_read = |(key, record): &(String, Record)| {
                self.served.files_of(key, record).next().is_some()
            };
            if let Some((key, _)) = records.find(is_read) {
                self.proxied
                    .entry(container.service().to_owned())
                    .or_insert(key);
            }
        }
        Ok(())
    }

    /// The proxies' files that read a service of this container.
    pub(crate) async fn files_of(&self, container: &Container) -> Result<Vec<&ProxyFile>, Failure> {
        let records = self.records_for_files(container).await?;
        let is_reader =
            |file: &&ProxyFile| records.iter().any(|(key, record)| file.reads(key, record));
        Ok(self.served.files.iter().filter(is_reader).collect())
    }

    /// Spares the engine's call if no file could read the records.
    async fn records_for_files(
        &self,
        container: &Container,
    ) -> Result<BTreeMap<String, Record>, Failure> {
        if self.served.files.is_empty() {
            return Ok(BTreeMap::new());
        }
        let forecast = self
            .node
            .forecast(container.id())
            .await
            .map_err(Failure::new)?;
        Ok(forecast
            .map(|forecast| forecast.records)
            .unwrap_or_default())
    }

    /// Whether the container asks for a route, or the user's own proxy reads its service.
    pub(crate) fn is_served(&self, container: &Container) -> bool {
        self.proxied.contains_key(container.service())
            || self.node.wants_route(&container.labels(), &container.env())
    }

    /// Whether the container is served, or its service names a test request.
    pub(crate) fn is_tested(&self, container: &Container) -> bool {
        let service = self.project.services.get(container.service());
        self.is_served(container) || service.is_some_and(|service| service.test.is_some())
    }

    /// The test requests for a container that gets these records.
    pub(crate) fn targets(
        &self,
        container: &Container,
        records: &BTreeMap<String, Record>,
    ) -> Vec<Target> {
        let service = self.project.services.get(container.service());
        let sources = Sources {
            served: &self.served,
            former_key: self.proxied.get(container.service()).map(String::as_str),
            named: service.and_then(|service| service.test.as_ref()?.as_ref().ok()),
        };
        Target::all_of(container, records, sources)
    }

    /// Whether a service is served, according to the file or a present container.
    pub(crate) fn is_service_served(&self, name: &str, containers: &[Container]) -> bool {
        let service = &self.project.services[name];
        self.node.wants_route(&service.labels, &service.env())
            || containers
                .iter()
                .any(|one| one.service() == name && self.is_served(one))
    }

    /// The inner error says why no request can wait.
    pub(crate) async fn gap_wait(
        &self,
        registry: Option<&Registry>,
    ) -> Result<Result<Duration, &'static str>, Failure> {
        let agent = match registry {
            Some(registry) => patiently(async || registry.agent().await).await?,
            None => None,
        };
        Ok(if self.gap_limit().is_zero() {
            Err("--gap-wait is 0")
        } else if agent.is_some_and(|one| !one.stand_ins) {
            Err("this host's registrator is not part of a current `muster up` with its own store")
        } else if self.node.registry != RECORDS {
            Err("this host's records are not below /services/")
        } else {
            Ok(self.gap_limit())
        })
    }

    pub(crate) fn gap_limit(&self) -> Duration {
        self.args.wait_flags().queue_limit()
    }

    pub(crate) fn subject<'a>(&'a self, name: &'a str, containers: &'a [Container]) -> Subject<'a> {
        Subject {
            project: self.project,
            name,
            containers,
            is_served: self.is_service_served(name, containers),
        }
    }

    pub(crate) fn drain_limits(&self) -> Limits {
        self.args.wait_flags().drain()
    }

    /// For the update of a service.
    pub(crate) fn options(&self, name: &str) -> Options {
        let monitor = self.project.services[name].monitor();
        Options {
            service: name.to_owned(),
            rolls_back: self.project.services[name].rolls_back(),
            checks_data: !self.project.services[name].always_rolls_back(),
            timeout: self.args.timeout,
            monitor: monitor.unwrap_or(MONITOR_DEFAULT),
            monitor_alone: monitor.unwrap_or(STEADY),
            drain: self.drain_limits(),
            may_drop_routes: self.args.drop_routes,
            ..Options::default()
        }
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        *self.interrupt.borrow()
    }

    pub(crate) fn check_interrupt(&self) -> Result<(), Failure> {
        match self.is_interrupted() {
            true => Err(Failure::new("the command was interrupted")
                .hint("run it again to update the remaining services")),
            false => Ok(()),
        }
    }
}
