//! The containers that do not work. They have no record, so only their registrators' reports name them.
//! A route that they leave without an instance has the finding instead; see `routes.rs`.

use std::collections::BTreeSet;

use catalog::agent::{Unrouted, WITHHELD_MAX, line};
use catalog::record::Record;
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
    pub fn describe(&self, host: &str, outage: &Outage) -> (String, String) {
        let container = line(&outage.container);
        if self.graph.engine_fault(host).is_some() {
            return (
                format!("the container engine on {host}, which ran {container}, does not answer"),
                engine_hint(host),
            );
        }
        (
            format!("{container} on {host} {}", line(&outage.reason)),
            self.keys.outage_hint(host, outage),
        )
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
        let found = failed.map(|(host, one)| {
            let (text, hint) = self.describe(host, one);
            Finding {
                service: one
                    .services
                    .first()
                    .map(|name| line(name))
                    .unwrap_or_default(),
                text,
                hint,
                ..Finding::of(Kind::Container, &format!("{host}/{}", one.container))
            }
        });
        found.collect()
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
                let (text, hint) = self.describe(host, outage);
                Finding {
                    service: line(service),
                    text: format!("{text}, after it had listened on a port"),
                    hint,
                    severity: Severity::Note,
                    ..Finding::of(Kind::Container, &format!("{host}/{}", outage.container))
                }
            })
        });
        finished.collect()
    }

    /// The running containers that lack a route, each with its finding.
    pub(crate) fn unrouted(&self) -> impl Iterator<Item = (&Unrouted, Finding)> {
        self.keys.writers().flat_map(|agent| {
            agent.unrouted.iter().take(WITHHELD_MAX).map(|unrouted| {
                let (host, name) = (&agent.node, word(&unrouted.container));
                let finding = Finding {
                    text: format!("{name} on {host} lacks a route: {}", line(&unrouted.reason)),
                    hint: format!(
                        "fix that, and create the container again if you change its labels; on {host}, `muster explain {name}` has the details; {}",
                        dismissed_by(&format!("docker stop {name}"))
                    ),
                    ..Finding::of(Kind::Label, &format!("{host}/{name}"))
                };
                (unrouted, finding)
            })
        })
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
