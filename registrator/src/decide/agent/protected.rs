//! The protected routes of each container, until the engine removes it. They keep their locks while the container does not run,
//! so that no wider route gets their requests. Also finds the containers whose project gains their forward auth service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::route::lock;

use super::input::Now;
use super::inspection::Change;
use super::{Agent, restarting};
use crate::rules::container::{Binding, Container, Run};
use crate::rules::desired::{Evaluation, evaluate_as_reachable};
use crate::rules::routes::ownership::Claimant;

#[derive(Debug, Default)]
pub(super) struct Protected {
    /// By container id. Each has at least one claim.
    by_id: BTreeMap<Arc<str>, Claims>,
    /// Whether the containers that were stopped before the agent's start are known.
    pub(super) is_complete: bool,
}

#[derive(Debug)]
struct Claims {
    container: String,
    claimants: Vec<Claimant>,
    /// Whether the agent has seen the container run. Otherwise the claims follow from its labels alone.
    has_run: bool,
    /// The forward auth services that its Compose project lacks, each as the project and the service.
    foreign_logins: Vec<(String, String)>,
}

impl Protected {
    /// Takes in the evaluation of a container, before its health is considered.
    pub(super) fn claimed(
        &mut self,
        container: &Container,
        evaluation: &Evaluation,
        has_run: bool,
    ) {
        let mut claimants = evaluation.reserved.clone();
        let mut foreign_logins = Vec::new();
        for record in evaluation.records() {
            let routes = record.routes.iter().filter(|route| {
                route.options.access.is_protected() || !route.options.closed_parts.is_empty()
            });
            claimants.extend(routes.map(|route| Claimant {
                lock: lock::name(route),
                owner: catalog::merged::claimant(record),
                strip: route.strip,
                is_protected: true,
                is_withheld: true,
            }));
            let project = record
                .container
                .as_ref()
                .and_then(|own| own.project.clone());
            let known = &container.setup.project_services;
            let hosts = record.login_hosts().map(str::to_owned);
            let hosts = hosts.filter(|host| !known.is_empty() && !known.contains(host));
            foreign_logins.extend(hosts.filter_map(|host| Some((project.clone()?, host))));
        }
        if !claimants.is_empty() {
            let claims = Claims {
                container: container.name.clone(),
                claimants,
                has_run,
                foreign_logins,
            };
            self.by_id.insert(container.id.as_str().into(), claims);
        } else if !has_run || evaluation.records().next().is_some() {
            // A running container without a record may only have lost its address.
            self.removed(&container.id);
        }
    }

    pub(super) fn removed(&mut self, id: &str) {
        self.by_id.remove(id);
    }

    /// Each claim with the name of its container.
    pub(super) fn claims(&self) -> impl Iterator<Item = (&Claimant, &str)> {
        self.by_id.values().flat_map(|claims| {
            let claimants = claims.claimants.iter();
            claimants.map(|claimant| (claimant, claims.container.as_str()))
        })
    }
}

impl Agent {
    /// Finds the protected routes of a container that has no record, because it does not run or cannot be reached.
    pub(super) fn hold_routes(&mut self, now: Now, container: &Container) {
        let known = self.protected.by_id.get_mut(container.id.as_str());
        if let Some(claims) = known.filter(|claims| claims.has_run) {
            claims.container.clone_from(&container.name);
            return;
        }
        let mut running = restarting::as_running(container);
        for port in &container.setup.bound_ports {
            let binding = Binding {
                address: std::net::Ipv4Addr::UNSPECIFIED.into(),
                port: port.number,
            };
            running.published.entry(*port).or_insert(vec![binding]);
        }
        running.listening = Some(container.exposed.clone());
        let evaluation = evaluate_as_reachable(&running, &self.rules);
        self.protected.claimed(container, &evaluation, false);
        // The ledger lets a new service take the route at once after this container's removal.
        if let Some((id, _)) = self.protected.by_id.get_key_value(container.id.as_str()) {
            for record in evaluation.records() {
                self.ledger.claimed(now.mono_ms, id, record);
            }
        }
    }

    pub(super) fn on_rechecked(&mut self, now: Now, found: Vec<(String, Option<Container>)>) {
        self.protected.is_complete = true;
        for (id, container) in found {
            match container {
                Some(container) if container.run == Run::Running => {}
                Some(container) => self.hold_routes(now, &container),
                None => self.forget_routes(now, &id),
            }
        }
    }

    /// The engine has removed the container.
    pub(super) fn forget_routes(&mut self, now: Now, id: &str) {
        self.ledger.removed(now.mono_ms, id, &self.rules.owners);
        self.protected.removed(id);
        self.names.bearers.removed(id, &mut self.names.dirty);
    }

    /// The containers that hold protected routes or names, and that the agent no longer follows.
    pub(super) fn stopped_holders(&self) -> Vec<Arc<str>> {
        let claims = self
            .names
            .claims
            .own
            .values()
            .flat_map(|entry| &entry.claims);
        let named = claims
            .flat_map(|claim| &claim.containers)
            .map(String::as_str);
        let ids = self.protected.by_id.keys().map(|id| &**id).chain(named);
        ids.filter(|id| !self.containers.contains_key(*id))
            .map(Arc::from)
            .collect()
    }

    /// Inspects the containers again that ask this one for forward auth, and were inspected before it was created.
    pub(super) fn reinspect_askers(&mut self, container: &Container) {
        let label = |name| container.labels.get(&format!("com.docker.compose.{name}"));
        let Some((project, service)) = label("project").zip(label("service")) else {
            return;
        };
        let own = (project.clone(), service.to_ascii_lowercase());
        let all = self.protected.by_id.iter();
        let askers = all.filter(|(_, claims)| claims.foreign_logins.contains(&own));
        let ids: BTreeSet<Arc<str>> = askers.map(|(id, _)| Arc::clone(id)).collect();
        for id in ids {
            self.queue_inspection(&id, Change::Content);
        }
    }
}
