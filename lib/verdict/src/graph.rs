//! Who calls whom, and why one call fails.

use std::collections::BTreeMap;

use super::outages::engine_hint;
use super::{Cause, Evidence, Keys, word};
use catalog::agent::line;
use catalog::fleet::Role;
use catalog::grant::service::{Exclusion, Service, Verdict};
use catalog::grant::{self, Grant};
use catalog::record::Record;
use catalog::report::{Caller, ContainerState, ENTRIES_MAX, Ending, Outage, Report, USERS_MAX};
use catalog::usage::Calls;

/// The keys, indexed. Each `&str` beside a caller or an outage is its host.
#[derive(Debug)]
pub struct Graph<'a> {
    pub(crate) keys: &'a Keys,
    /// By service.
    pub(crate) records: BTreeMap<&'a str, Vec<&'a Record>>,
    /// By the services that use them.
    pub(crate) callers: BTreeMap<&'a str, Vec<(&'a str, &'a Caller)>>,
    pub(crate) outages: BTreeMap<&'a str, Vec<(&'a str, &'a Outage)>>,
}

impl<'a> Graph<'a> {
    #[must_use]
    pub fn new(keys: &'a Keys) -> Self {
        let mut graph = Self {
            keys,
            records: BTreeMap::new(),
            callers: BTreeMap::new(),
            outages: BTreeMap::new(),
        };
        for record in &keys.records {
            graph.records.entry(&record.name).or_default().push(record);
        }
        for (host, report) in graph.reports() {
            for caller in report.callers.iter().take(ENTRIES_MAX) {
                for user in caller.users.iter().take(USERS_MAX) {
                    graph.callers.entry(user).or_default().push((host, caller));
                }
            }
            for outage in report.outages.iter().take(ENTRIES_MAX) {
                for user in outage.users.iter().take(USERS_MAX) {
                    graph.outages.entry(user).or_default().push((host, outage));
                }
            }
        }
        graph
    }

    /// The reports by host. That of a silent host is out of date.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&'a str, &'a Report)> + use<'a> {
        let (all, silent) = (self.keys.registrators.iter(), &self.keys.places.silent);
        let heard = all.filter(move |one| !silent.contains(&one.node));
        heard.filter_map(|one| Some((one.node.as_str(), one.report.as_deref()?)))
    }

    pub(crate) fn engine_fault(&self, host: &str) -> Option<&'a str> {
        let mut own = self.reports().filter(|(at, _)| *at == host);
        own.find_map(|(_, report)| report.engine_fault.as_deref())
    }

    /// All callers, each with its host.
    pub fn all_callers(&self) -> impl Iterator<Item = (&'a str, &'a Caller)> + use<'a> {
        self.reports().flat_map(|(host, report)| {
            let callers = report.callers.iter().take(ENTRIES_MAX);
            callers.map(move |caller| (host, caller))
        })
    }

    /// The services that a caller may reach.
    #[must_use]
    pub fn called_by(&self, caller: &'a Caller) -> Vec<&'a Service> {
        let granted = self.keys.grants.get(&caller.grant).and_then(Option::as_ref);
        match &caller.link {
            Some(service) => vec![service],
            None => granted.iter().flat_map(|grant| &grant.connect).collect(),
        }
    }

    pub(crate) fn verdicts(&self, service: &Service) -> Vec<Verdict<'a>> {
        let later = self.records.range(service.name.as_str()..);
        let alike = later.take_while(|(name, _)| name.starts_with(&service.name));
        let records = alike.flat_map(|(_, records)| records.iter().copied());
        service.judge(records, &self.keys.places, None)
    }

    /// What a host reports on the socket that a caller uses.
    pub(crate) fn socket(
        &self,
        host: &str,
        caller: &Caller,
        service: &Service,
    ) -> Option<&'a Calls> {
        let grant = self.keys.usages.get(host)?.grants.get(&caller.grant)?;
        grant.services.get(service)
    }

    /// Why a caller on `host` does not reach a service.
    pub(crate) fn cause(&self, host: &str, caller: &Caller, service: &Service) -> Option<Cause> {
        let container = line(&caller.container);
        let cause = |text: String, hint: String, evidence| Cause {
            service: service.name.clone(),
            text,
            hint,
            evidence,
        };
        if let Some(reason) = &caller.outage {
            let text = format!(
                "the link {container} to {service} on {host} {}",
                line(reason)
            );
            let hint = format!("on {host}, run `docker compose up -d` in its project");
            return Some(match caller.is_missed {
                true => cause(
                    text,
                    hint + ", or remove the link if nothing needs it",
                    Evidence::Broken,
                ),
                false => cause(text, hint, Evidence::Possible),
            });
        }
        if let Some(refusal) = self.refusal(host, caller) {
            return Some(refusal);
        }
        let socket = self.socket(host, caller, service);
        // The relay of a silent host serves on if only its muster has stopped.
        let is_silent = || {
            self.verdicts(service)
                .iter()
                .any(|(_, why)| matches!(why, Some(Exclusion::Silent(_))))
        };
        let evidence = match (socket.is_some_and(|one| one.refusing), &caller.link) {
            (true, _) => Evidence::Refusing,
            (false, Some(_)) if !is_silent() => Evidence::Broken,
            (false, _) => Evidence::Possible,
        };
        if let Some(absence) = self.absence(service) {
            return Some(Cause {
                evidence,
                ..absence
            });
        }
        let socket = socket?;
        let (reason, evidence) = match (&socket.problem, &socket.failure) {
            (Some(problem), _) => (problem, evidence),
            (None, Some(failure)) if socket.refusing => (failure, evidence),
            (None, failure) => (failure.as_ref()?, Evidence::Possible),
        };
        let text = format!(
            "{service} gets no connections from {host}: {}",
            line(reason)
        );
        let hint = format!(
            "`muster explain {service}` lists its instances, and `muster hosts` the problems between hosts"
        );
        Some(cause(text, hint, evidence))
    }

    /// Why the grant that a running caller mounts gives it nothing, or not the service of its link.
    #[must_use]
    pub fn refusal(&self, host: &str, caller: &Caller) -> Option<Cause> {
        let name = &caller.grant;
        let is_known = self.keys.may_read(grant::PREFIX) && self.keys.registry() == grant::RECORDS;
        (is_known && caller.outage.is_none() && grant::check_name(name).is_ok()).then_some(())?;
        let entry = self.keys.places.hosts.iter().find(|one| one.name == host);
        let role = entry.map_or(Role::Member, |one| one.role);
        let connect = match &caller.link {
            Some(service) => format!(" --connect {service}"),
            None => " --connect SERVICE".to_owned(),
        };
        let hosts = format!(" --hosts {host}");
        let lacks_link = |grant: &Grant| {
            caller
                .link
                .as_ref()
                .is_some_and(|one| !grant.connect.contains(one))
        };
        let (fault, flags) = match self.keys.grants.get(name) {
            None if role == Role::Worker => ("does not exist".to_owned(), connect + &hosts),
            None => ("does not exist".to_owned(), connect),
            Some(Some(grant)) if lacks_link(grant) => {
                ("does not include that service".to_owned(), connect)
            }
            Some(Some(grant)) if entry.is_some() && !grant.is_on(host, role) => {
                (format!("is not given to {host}"), hosts)
            }
            Some(_) => return None,
        };
        let container = line(&caller.container);
        let (service, subject) = match &caller.link {
            Some(service) => (
                service.name.clone(),
                format!("the link {container} to {service} on {host} is refused"),
            ),
            None => (String::new(), format!("{container} on {host} is cut off")),
        };
        Some(Cause {
            service,
            text: format!("{subject}: its grant {name} {fault}"),
            hint: format!(
                "run `muster grant add {name}{flags}` on a member, or remove the container"
            ),
            evidence: Evidence::Broken,
        })
    }

    /// Why no instance of a service takes connections.
    #[must_use]
    pub fn absence(&self, service: &Service) -> Option<Cause> {
        let verdicts = self.verdicts(service);
        let best = verdicts.iter().min_by_key(|(_, exclusion)| exclusion);
        let (text, hint) = match best {
            Some((_, None)) => return None,
            Some((_, Some(Exclusion::Silent(host)))) => (
                format!("{service} has no instance that answers; its host {host} is silent"),
                format!(
                    "check that {host} and its `muster up` run; `muster hosts` has the last contact"
                ),
            ),
            None | Some((_, Some(Exclusion::SecondCopy(_)))) => self.disappearance(service),
            Some((record, Some(reason))) => (
                format!(
                    "{service} has no instance that takes connections; on {}, {reason}",
                    line(&record.node)
                ),
                format!("`muster explain {service}` lists its instances"),
            ),
        };
        Some(Cause {
            service: service.name.clone(),
            text,
            hint,
            evidence: Evidence::Broken,
        })
    }

    /// The text and the hint for a service without a record.
    fn disappearance(&self, service: &Service) -> (String, String) {
        let holder = service.holder(&self.keys.places.holders);
        let is_place = |host: &str| holder.is_none_or(|one| one.host == host);
        let outages = self.reports().flat_map(|(host, report)| {
            let own = report
                .outages
                .iter()
                .filter(|one| one.services.iter().any(|name| service.leads_to(name)));
            own.map(move |one| (host, one))
        });
        // An outage without a time goes on in a running container.
        let outage = (outages.filter(|(host, _)| is_place(host)))
            .max_by_key(|(_, one)| (one.since.is_none(), &one.since));
        let uses = self
            .keys
            .usages
            .values()
            .flat_map(|usage| usage.grants.values());
        let mut remembered = uses.filter_map(|one| one.services.get(service)?.last_host.as_deref());
        let host = (holder.map(|one| one.host.as_str()))
            .or_else(|| remembered.next())
            .or(outage.map(|(host, _)| host));
        let Some(host) = host.map(line) else {
            let name = &service.name;
            let hint =
                format!("start a container with an exposed port and the label muster.name={name}");
            return (format!("{service} has no instance"), hint);
        };
        let text = format!("{service} has no instance; it last ran on {host}");
        match outage.filter(|(at, _)| *at == host) {
            _ if self.keys.places.silent.contains(&host) => (
                format!("{text}, which is silent"),
                format!(
                    "check that {host} and its `muster up` run; `muster hosts` has the last contact"
                ),
            ),
            _ if self.engine_fault(&host).is_some() => (
                format!("{text}, whose container engine does not answer"),
                engine_hint(&host),
            ),
            Some((_, outage)) => {
                let container = line(&outage.container);
                let hint = match outage.state {
                    ContainerState::Exited | ContainerState::Gone
                        if outage.ending != Ending::Failed =>
                    {
                        format!(
                            "on {host}, see `docker logs {}`, or `docker compose up -d` in its project",
                            word(&container)
                        )
                    }
                    _ => self.keys.outage_hint(&host, outage),
                };
                (
                    format!("{text}, where {container} {}", line(&outage.reason)),
                    hint,
                )
            }
            None => (
                text,
                format!(
                    "on {host}, `docker ps --all` shows whether it runs, and `muster explain CONTAINER` why it has no record"
                ),
            ),
        }
    }
}
