//! The containers that do not work. They have no record, so only their registrators' reports name them.
//! A route that they leave without an instance has the finding instead; see `routes.rs`.

use std::collections::BTreeSet;

use catalog::agent::{Unrouted, WITHHELD_MAX, Withheld, line};
use catalog::record::{Record, State};
use catalog::report::{ContainerState, ENTRIES_MAX, Ending, Outage};

use crate::{Condition, Finding, Keys, Kind, Severity, Verdict, word};

impl<'a> Verdict<'a> {
    /// The outages that still matter, each with its host.
    pub(crate) fn outages(&self) -> impl Iterator<Item = (&'a str, &'a Outage)> {
        let all = self.keys.writers().flat_map(|agent| {
            let own = agent.report.iter().flat_map(|report| &report.outages);
            own.take(ENTRIES_MAX).map(|one| (&*agent.node, one))
        });
        let holders = &self.keys.places.holders;
        let has_moved = move |host: &str, service: &String| {
            holders
                .get(service)
                .is_some_and(|holder| holder.host != host)
        };
        let all = all.filter(move |(host, outage)| {
            !outage
                .services
                .iter()
                .any(|service| has_moved(host, service))
        });
        all.chain(self.keys.lost_containers(&self.table))
    }

    /// What has happened to a container, and what to do.
    #[must_use]
    pub fn describe(&self, host: &str, outage: &Outage) -> Finding {
        let container = (host, outage.container.as_str());
        let mut finding = Finding::of_container(Kind::Container, container, &line(&outage.reason));
        finding.service = line(outage.services.first().map_or("", String::as_str));
        finding.hint = self.keys.outage_hint(host, outage);
        if self.graph.engine_fault(host).is_some() {
            let name = line(&outage.container);
            finding.text =
                format!("the container engine on {host}, which ran {name}, does not answer");
            finding.hint = engine_hint(host);
        }
        finding
    }

    /// The workers and replicas that have failed, unless a route, a call or an engine has the finding.
    pub(crate) fn failed_containers(&self, calls: &BTreeSet<Finding>) -> Vec<Finding> {
        let dead = self
            .routes
            .values()
            .filter(|one| one.condition == Condition::Failing && one.has_no_sound_instance());
        let named = dead.flat_map(|one| &one.outages);
        let mut named = BTreeSet::from_iter(named.map(|(host, one)| (*host, &one.container)));
        let failed = self.outages().filter(|&(host, one)| {
            one.ending == Ending::Failed
                && one.state != ContainerState::HostLost
                && self.graph.engine_fault(host).is_none()
                && !calls
                    .iter()
                    .any(|call| one.services.contains(&call.service))
                && named.insert((host, &one.container))
        });
        failed
            .map(|(host, outage)| self.describe(host, outage))
            .collect()
    }

    /// Notes on containers that have listened and then exited with 0, as a server may do, but also a job. Only the latest container
    /// of a service that has no instance gets one, so that repeated jobs add none.
    pub(crate) fn finished_servers(&self) -> Vec<Finding> {
        let records = self.records.iter();
        let mut known: BTreeSet<&str> = records.map(|record| record.name.as_str()).collect();
        let finished = self.outages().filter_map(|(host, outage)| {
            let service = outage.services.first()?;
            let is_noted = outage.ending == Ending::Finished && outage.is_suspect;
            (is_noted && known.insert(service)).then(|| {
                let finding = self.describe(host, outage);
                Finding {
                    text: format!("{}, after it had listened on a port", finding.text),
                    severity: Severity::Note,
                    ..finding
                }
            })
        });
        finished.collect()
    }

    /// The running containers that lack a route, each with its finding.
    pub fn unrouted(&self) -> impl Iterator<Item = (&Unrouted, Finding)> {
        self.keys.writers().flat_map(|agent| {
            let listed = agent.unrouted.iter().take(WITHHELD_MAX);
            listed.map(|unrouted| (unrouted, Finding::unrouted(&agent.node, unrouted)))
        })
    }
}

impl Finding {
    /// For a running container on `host` that lacks a route.
    #[must_use]
    pub fn unrouted(host: &str, unrouted: &Unrouted) -> Self {
        let (name, reason) = (word(&unrouted.container), &unrouted.reason);
        let fix = match &reason.label {
            Some(label) => format!(
                "check the label {}, and create the container again if you change it",
                line(label)
            ),
            None => "fix that, and create the container again if you change its labels".to_owned(),
        };
        let predicate = format!("lacks a route: {}", line(&reason.text));
        Self {
            hint: format!(
                "{fix}; on {host}, `muster explain {name}` has the details; {}",
                dismissed_by(&format!("docker stop {name}"))
            ),
            ..Self::of_container(Kind::Label, (host, &name), &predicate)
        }
    }

    /// For a container that the registrator on `host` keeps out of the registry.
    #[must_use]
    pub fn withheld(host: &str, withheld: &Withheld) -> Self {
        let name = &withheld.container;
        let hint = match withheld.state {
            _ if withheld.refused => format!(
                "fix that, and {host} writes the record by itself; for wider limits, run `muster hosts remove {host}` and join it with a new invitation"
            ),
            State::Starting => format!(
                "it gets requests once the check passes; if that takes too long, see `docker logs {name}` on {host}"
            ),
            _ => format!(
                "on {host}, see `docker logs {name}`; if it has a check (HEALTHCHECK or muster.check.*), compare that with what it serves, and `docker inspect {name}` has the output of a HEALTHCHECK; {}",
                dismissed_by(&format!("docker stop {}", word(name)))
            ),
        };
        let predicate = format!("gets no requests: {}", withheld.reason);
        Self {
            hint,
            ..Self::of_container(Kind::Container, (host, name), &predicate)
        }
    }
}

impl Keys {
    /// What to do about a container. For a warning, that includes the command that dismisses it.
    pub(crate) fn outage_hint(&self, host: &str, outage: &Outage) -> String {
        let name = word(&outage.container);
        let (logs, start) = (
            format!("see `docker logs {name}`"),
            format!("run `docker start {name}`"),
        );
        let (fix, dismissal) = match outage.state {
            ContainerState::HostLost => return self.lost_host_hint(host),
            ContainerState::Paused => (format!("run `docker unpause {name}`"), "docker stop"),
            ContainerState::Exited if outage.ending == Ending::Stopped && !outage.is_suspect => {
                (start, "docker rm")
            }
            ContainerState::Exited => (format!("{logs}, then {start}"), "docker rm"),
            ContainerState::Running => (logs, "docker stop"),
            ContainerState::NotListening => {
                let unknown = || format!("{logs} and `muster explain {name}`");
                (
                    outage.fix.as_deref().map_or_else(unknown, line),
                    "docker stop",
                )
            }
            ContainerState::Gone => ("run it again".to_owned(), "muster drain"),
        };
        if outage.ending == Ending::Failed {
            format!(
                "on {host}, {fix}; {}",
                dismissed_by(&format!("{dismissal} {name}"))
            )
        } else if outage.is_suspect {
            format!("on {host}, {fix}; if it is no longer needed, run `{dismissal} {name}`")
        } else {
            format!("on {host}, {fix}")
        }
    }
}

/// Whether a record is that of a container that keeps crashing and is up for the moment, or that does not listen.
pub(crate) fn is_crashing(record: &Record, (host, outage): (&str, &Outage)) -> bool {
    let container = record.container.as_ref();
    outage.ending == Ending::Failed
        && record.node == host
        && container.is_some_and(|one| one.name == outage.container)
}

/// Whether nothing listens on the port of a record.
pub(crate) fn is_deaf(record: &Record, (host, outage): (&str, &Outage)) -> bool {
    let mut ports = record.container.iter().map(|container| container.port);
    outage.state == ContainerState::NotListening
        && is_crashing(record, (host, outage))
        && (outage.ports.is_empty() || ports.any(|port| outage.ports.contains(&port)))
}

pub(crate) fn engine_hint(host: &str) -> String {
    format!("start it on {host}; `systemctl status docker` there says why it has stopped")
}

/// The end of a warning's hint.
pub(crate) fn dismissed_by(command: &str) -> String {
    format!("if it is no longer needed, `{command}` dismisses this warning")
}
