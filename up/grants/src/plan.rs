//! Pure: Derives from grants, hosts and records what one host's relay serves and allows,
//! and from the relay's counts what the host reports.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use catalog::agent::Drains;
use catalog::fleet::Role;
use catalog::grant::service::{Places, Service};
use catalog::grant::{Grants, RECORDS};
use catalog::record::{Record, State};
use catalog::relay::services::{Choice, Counts, ServiceSocket, Services, socket_file};
use catalog::relay::{Target, instance_id};
use catalog::usage::Calls;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) table: Services,
    problems: BTreeMap<Service, String>,
    /// See [`Drains::prefixes`].
    prefixes: BTreeSet<String>,
    /// The id of each drained instance, by the key of its record.
    drained: BTreeMap<String, String>,
}

impl Plan {
    /// `sockets` is the folder in which the relay listens.
    pub(crate) fn new(
        (own, role): (&str, Role),
        sockets: &Path,
        grants: &Grants,
        places: &Places,
        records: &[Record],
    ) -> Self {
        let mut plan = Self::default();
        for (name, grant) in grants {
            for service in &grant.connect {
                let verdicts = service.judge(records, places, Some(own));
                let usable = verdicts
                    .iter()
                    .filter(|(_, exclusion)| exclusion.is_none())
                    .map(|(record, _)| *record);
                if !grant.hosts.is_empty() {
                    let callers = plan.table.callers.entry(service.clone()).or_default();
                    callers.hosts.extend(grant.hosts.iter().cloned());
                    callers.instances.extend(
                        usable
                            .clone()
                            .filter(|one| one.node == own)
                            .map(instance_id),
                    );
                }
                if !grant.is_on(own, role) {
                    continue;
                }
                let socket = ServiceSocket {
                    grant: name.clone(),
                    service: service.clone(),
                };
                plan.table.sockets.insert(
                    sockets.join(socket_file(name, &service.to_string())),
                    socket,
                );
                let choice = |one: &Record| Choice {
                    target: Target::of(one),
                    priority: one.priority,
                    weight: one.weight,
                };
                plan.table
                    .choices
                    .insert(service.clone(), usable.map(choice).collect());
                let holder = service.holder(&places.holders);
                (plan.table.holders).extend(holder.map(|one| (service.clone(), one.clone())));
                if let Some(problem) = service.problem(&verdicts) {
                    plan.problems.insert(service.clone(), problem);
                }
                for (record, _) in &verdicts {
                    plan.note_drain(record);
                }
            }
        }
        plan
    }

    fn note_drain(&mut self, record: &Record) {
        let prefix = format!("{RECORDS}{}/", record.name);
        if matches!(record.state, State::Draining | State::Maintenance) {
            self.drained
                .insert(format!("{prefix}{}", record.instance), instance_id(record));
        }
        self.prefixes.insert(prefix);
    }

    /// The state of one socket. For `unreached`, see [`catalog::relay::State`].
    pub(crate) fn calls(
        &self,
        socket: &ServiceSocket,
        counts: &Counts,
        unreached: &BTreeMap<String, String>,
    ) -> Calls {
        let choices = self
            .table
            .choices
            .get(&socket.service)
            .into_iter()
            .flatten();
        let silent: Option<Vec<_>> = choices
            .map(|one| unreached.get_key_value(&one.target.host))
            .collect();
        let silent = silent.and_then(|all| {
            all.first()
                .map(|(host, reason)| format!("the instance on {host} is not reached: {reason}"))
        });
        let name = socket.to_string();
        Calls {
            open: counts.by_socket.get(&name).copied().unwrap_or(0),
            problem: self.problems.get(&socket.service).cloned().or(silent),
            failure: counts.failures.get(&name).cloned(),
            ..Calls::default()
        }
    }

    /// See [`catalog::usage::Usage::idle`].
    pub(crate) fn idle(&self, counts: &Counts) -> BTreeMap<String, usize> {
        let drained = self.drained.iter();
        drained
            .filter_map(|(key, id)| Some((key.clone(), *counts.idle.get(id)?)))
            .collect()
    }

    pub(crate) fn drains(&self, counts: &Counts) -> Drains {
        let open = |(key, id): (&String, &String)| {
            (
                key.clone(),
                counts.by_instance.get(id).copied().unwrap_or(0),
            )
        };
        Drains {
            prefixes: self.prefixes.clone(),
            open: self.drained.iter().map(open).collect(),
        }
    }
}
