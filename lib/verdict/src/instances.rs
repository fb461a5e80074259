//! The health of each instance and service. A record alone does not show it: a container that does not listen has a record that is
//! up, and a container that has crashed has none.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use catalog::agent::{Withheld, line};
use catalog::record::{Record, State};
use catalog::report::{ContainerState, Ending, Outage};

use crate::outages::is_deaf;
use crate::services::name_of;
use crate::{Condition, Finding, Kind, RouteVerdict, Verdict};

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Down,
    /// Its host does not answer.
    Silent,
    /// A service that is needed, and of which no container is known.
    Missing,
    /// A service that has an instance up, and a route that fails.
    Failing,
    /// A service that has an instance up, and has lost another, for example.
    Impaired,
    /// An operator has stopped or paused it.
    Stopped,
    Maintenance,
    Draining,
    Starting,
    Up,
}

/// A registered instance, or a container that should have a record.
#[derive(Clone, Debug)]
pub struct InstanceVerdict<'a> {
    pub service: &'a str,
    pub host: &'a str,
    pub container: &'a str,
    /// `None` for a container that does not run.
    pub address: Option<SocketAddr>,
    pub record: Option<&'a Record>,
    pub health: Health,
    /// Whether it is out of traffic although nobody wants that.
    pub has_failed: bool,
    /// Follows its name in a sentence.
    pub reason: Option<String>,
    /// Whether its container has ended without a failure. Such a container may be years old.
    is_retired: bool,
}

#[derive(Clone, Debug)]
pub struct ServiceVerdict<'a> {
    /// The worst first.
    pub instances: Vec<InstanceVerdict<'a>>,
    /// The instances that take traffic.
    pub up: usize,
    pub health: Health,
    /// Whether its clients get errors although nobody wants that.
    pub has_failed: bool,
    pub findings: Vec<Finding>,
}

impl From<State> for Health {
    fn from(state: State) -> Self {
        match state {
            State::Starting => Self::Starting,
            State::Up => Self::Up,
            State::Draining => Self::Draining,
            State::Down => Self::Down,
            State::Maintenance => Self::Maintenance,
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Down => "down",
            Self::Silent => "silent",
            Self::Missing => "missing",
            Self::Failing => "failing",
            Self::Impaired => "warning",
            Self::Stopped => "stopped",
            Self::Maintenance => "maintenance",
            Self::Draining => "draining",
            Self::Starting => "starting",
            Self::Up => "up",
        })
    }
}

impl<'a> InstanceVerdict<'a> {
    /// An entry of a layout that has only an address, and lists only instances that are up.
    #[must_use]
    pub fn of_entry(service: &'a str, id: &'a str, address: SocketAddr) -> Self {
        Self {
            service,
            host: "",
            container: id,
            address: Some(address),
            record: None,
            health: Health::Up,
            has_failed: false,
            reason: None,
            is_retired: false,
        }
    }

    fn of_withheld((host, withheld): (&'a str, &'a Withheld)) -> Self {
        Self {
            host,
            health: withheld.state.into(),
            has_failed: withheld.state == State::Down,
            reason: Some(format!("is not registered: {}", line(&withheld.reason))),
            ..Self::of_entry(&withheld.service, &withheld.container, withheld.address)
        }
    }

    /// `None` if nothing is expected of the container.
    fn of_outage(service: &'a str, (host, outage): (&'a str, &'a Outage)) -> Option<Self> {
        let health = match outage.ending {
            Ending::Failed => Health::Down,
            Ending::Stopped => Health::Stopped,
            _ => return None,
        };
        Some(Self {
            service,
            host,
            container: &outage.container,
            address: None,
            record: None,
            health,
            has_failed: outage.ending == Ending::Failed,
            reason: Some(line(&outage.reason)),
            is_retired: health == Health::Stopped && outage.state != ContainerState::Paused,
        })
    }

    #[must_use]
    pub fn takes_traffic(&self) -> bool {
        self.health == Health::Up && self.record.is_none_or(Record::takes_traffic)
    }
}

/// Adds the containers of `outages` that are not among the instances yet, and sorts all. A stopped container is listed only if
/// nothing has replaced it.
fn complete<'a>(instances: &mut Vec<InstanceVerdict<'a>>, outages: Vec<InstanceVerdict<'a>>) {
    let is_replaced = !instances.is_empty();
    if !outages.is_empty() {
        let mut known: BTreeSet<_> = instances
            .iter()
            .map(|instance| (instance.host, instance.container))
            .collect();
        instances.extend(outages.into_iter().filter(|absent| {
            !(absent.is_retired && is_replaced) && known.insert((absent.host, absent.container))
        }));
    }
    instances.sort_by_key(|instance| (instance.health, instance.container, instance.host));
}

impl<'a> ServiceVerdict<'a> {
    fn new(
        instances: Vec<InstanceVerdict<'a>>,
        findings: Vec<Finding>,
        has_failing_route: bool,
    ) -> Self {
        let up = instances
            .iter()
            .filter(|instance| instance.takes_traffic())
            .count();
        let is_warned = findings.iter().any(Finding::is_warning)
            || instances.iter().any(|instance| instance.has_failed);
        let health = match instances.first().map(|worst| worst.health) {
            None => Health::Missing,
            Some(worst) if up == 0 && worst != Health::Up => worst,
            _ if has_failing_route => Health::Failing,
            _ if is_warned || up == 0 => Health::Impaired,
            _ => Health::Up,
        };
        Self {
            instances,
            up,
            health,
            has_failed: has_failing_route || (up == 0 && is_warned),
            findings,
        }
    }
}

impl RouteVerdict<'_> {
    /// Whether one of its instances is registered as up, but does not listen.
    #[must_use]
    pub fn is_deaf(&self, record: &Record) -> bool {
        self.outages.iter().any(|outage| is_deaf(record, *outage))
    }
}

impl<'a> Verdict<'a> {
    /// The health of a record, and the reason if its state does not tell it.
    pub(crate) fn health(&self, record: &Record) -> (Health, Option<String>) {
        let mut outages = self.not_listening.iter();
        match outages.find(|outage| is_deaf(record, **outage)) {
            _ if self.keys.places.silent.contains(&record.node) => (Health::Silent, None),
            Some((_, outage)) if record.state == State::Up => {
                (Health::Down, Some(line(&outage.reason)))
            }
            _ => (record.state.into(), None),
        }
    }

    fn of_record(&self, record: &'a Record) -> InstanceVerdict<'a> {
        let (health, reason) = self.health(record);
        let address = SocketAddr::new(record.address, record.port);
        InstanceVerdict {
            host: &record.node,
            record: Some(record),
            health,
            has_failed: health <= Health::Silent,
            reason,
            ..InstanceVerdict::of_entry(&record.name, name_of(record), address)
        }
    }

    /// The health of each record.
    #[must_use]
    pub fn registered(&self) -> Vec<InstanceVerdict<'a>> {
        self.records
            .iter()
            .map(|record| self.of_record(record))
            .collect()
    }

    /// The containers that claim a route, the worst first. Includes those whose claim does not count.
    #[must_use]
    pub fn instances_of(&self, route: &RouteVerdict<'a>) -> Vec<InstanceVerdict<'a>> {
        let served = route
            .instances()
            .iter()
            .map(|record| self.of_record(record));
        let rejected = route.rejected.iter().map(|claim| InstanceVerdict {
            reason: Some(format!("does not count: {}", claim.reason)),
            ..self.of_record(claim.record)
        });
        let withheld = route
            .withheld
            .iter()
            .copied()
            .map(InstanceVerdict::of_withheld);
        let mut instances = served.chain(rejected).chain(withheld).collect();
        let absent = route
            .outages
            .iter()
            .filter_map(|outage| InstanceVerdict::of_outage(route.service, *outage));
        complete(&mut instances, absent.collect());
        instances
    }

    /// Every service that has an instance, or should have one, by name. `entries` are the instances of other layouts.
    #[must_use]
    pub fn services(
        &self,
        entries: Vec<InstanceVerdict<'a>>,
    ) -> BTreeMap<String, ServiceVerdict<'a>> {
        #[derive(Default)]
        struct Parts<'a> {
            instances: Vec<InstanceVerdict<'a>>,
            absent: Vec<InstanceVerdict<'a>>,
            findings: Vec<Finding>,
        }
        let mut all = BTreeMap::<&str, Parts<'a>>::new();
        let withheld = self
            .withheld
            .iter()
            .copied()
            .map(InstanceVerdict::of_withheld);
        for instance in self.registered().into_iter().chain(withheld).chain(entries) {
            all.entry(instance.service)
                .or_default()
                .instances
                .push(instance);
        }
        for (host, outage) in self.outages() {
            for service in &outage.services {
                let absent = InstanceVerdict::of_outage(service, (host, outage));
                all.entry(service).or_default().absent.extend(absent);
            }
        }
        let labels: BTreeMap<&str, &Finding> = (self.findings.iter())
            .filter(|finding| finding.kind == Kind::Label && finding.service.is_empty())
            .map(|finding| (finding.subject.as_str(), finding))
            .collect();
        for parts in all.values_mut().filter(|_| !labels.is_empty()) {
            let subjects: BTreeSet<String> = parts
                .instances
                .iter()
                .map(|instance| format!("{}/{}", instance.host, instance.container))
                .collect();
            let own = subjects
                .iter()
                .filter_map(|subject| labels.get(subject.as_str()));
            parts.findings.extend(own.map(|finding| (*finding).clone()));
        }
        let missing = self.graph.missing();
        let others = self
            .findings
            .iter()
            .filter(|finding| !missing.contains(finding));
        for finding in missing.iter().chain(others) {
            if finding.concerns_services() && !finding.service.is_empty() {
                all.entry(&finding.service)
                    .or_default()
                    .findings
                    .push(finding.clone());
            }
        }
        let failing = self
            .routes
            .values()
            .filter(|route| route.condition == Condition::Failing);
        let failing: BTreeSet<&str> = failing.map(|route| route.service).collect();
        let services = all.into_iter().filter_map(|(name, mut parts)| {
            let is_missed = !parts.findings.is_empty();
            parts
                .absent
                .retain(|absent| !absent.is_retired || is_missed);
            complete(&mut parts.instances, parts.absent);
            let is_listed =
                !parts.instances.is_empty() || parts.findings.iter().any(Finding::is_warning);
            let service =
                ServiceVerdict::new(parts.instances, parts.findings, failing.contains(name));
            is_listed.then(|| (name.to_owned(), service))
        });
        services.collect()
    }
}
