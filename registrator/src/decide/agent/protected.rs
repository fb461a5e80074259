//! The protected routes of each container, until the engine removes it. They keep their locks while the container does not run,
//! so that no wider route gets their requests. A container that was removed because of its crash keeps them as long as its warning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::expected::Expected;
use catalog::route::lock::{self, Lock, Owner};

use super::input::Now;
use super::{Agent, restarting};
use crate::decide::status::Status;
use crate::rules::container::{Binding, Container, Run};
use crate::rules::desired::{Evaluation, evaluate_as_reachable};
use crate::rules::routes::ownership::Claimant;

#[derive(Debug, Default)]
pub(super) struct Protected {
    /// By container id. Each has at least one claim.
    by_id: BTreeMap<Arc<str>, Claims>,
    /// The unprotected routes of each container, running or not: the name of the lock, and the claimant. No list is empty.
    open: BTreeMap<Arc<str>, Vec<(String, Owner)>>,
    /// Whether the containers that were stopped before the agent's start are known.
    pub(super) is_complete: bool,
}

#[derive(Debug)]
struct Claims {
    container: String,
    claimants: Vec<Claimant>,
    /// Whether the agent has seen the container run. Otherwise the claims follow from its labels alone.
    has_run: bool,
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
        let mut open = Vec::new();
        for record in evaluation.records() {
            for route in &record.routes {
                let (lock, owner) = (lock::name(route), catalog::merged::claimant(record));
                if route.options.access.is_protected() || !route.options.closed_parts.is_empty() {
                    claimants.push(Claimant {
                        lock,
                        owner,
                        strip: route.strip,
                        is_protected: true,
                        is_withheld: true,
                    });
                } else {
                    open.push((lock, owner));
                }
            }
        }
        for instance in &evaluation.withheld {
            let locks = instance.routes.iter().map(lock::name);
            let locks =
                locks.filter(|lock| claimants.iter().all(|claimant| claimant.lock != *lock));
            open.extend(locks.map(|lock| (lock, instance.service.as_str().into())));
        }
        // A running container without a record may only have lost its address.
        if claimants.is_empty()
            && open.is_empty()
            && has_run
            && evaluation.records().next().is_none()
        {
            return;
        }
        self.removed(&container.id);
        if !open.is_empty() {
            self.open.insert(container.id.as_str().into(), open);
        }
        if !claimants.is_empty() {
            let claims = Claims {
                container: container.name.clone(),
                claimants,
                has_run,
            };
            self.by_id.insert(container.id.as_str().into(), claims);
        }
    }

    fn removed(&mut self, id: &str) {
        self.by_id.remove(id);
        self.open.remove(id);
    }

    /// The value of [`Expected::holds`] for a container.
    pub(super) fn holds(&self, id: &str) -> BTreeMap<String, Lock> {
        let claimants = self
            .by_id
            .get(id)
            .into_iter()
            .flat_map(|claims| &claims.claimants);
        let hold = |claimant: &Claimant| {
            let lock = Lock {
                service: claimant.owner.service.clone(),
                project: claimant.owner.project.clone(),
                strip: claimant.strip,
                ..Lock::default()
            };
            (claimant.lock.clone(), lock)
        };
        claimants.map(hold).collect()
    }

    /// The id of another service's container that has the same route without a protection. If the other route were protected
    /// too, both would yield, and a wider route would get their requests.
    fn yields_to(&self, claimant: &Claimant) -> Option<&Arc<str>> {
        let is_rival = |(lock, owner): &(String, Owner)| {
            *lock == claimant.lock && !owner.admits(&claimant.owner)
        };
        let mut all = self.open.iter();
        all.find(|(_, routes)| routes.iter().any(is_rival))
            .map(|(id, _)| id)
    }
}

/// The claims of a removed container, without those that a successor has taken over.
fn claims_after_removal(saved: &Expected) -> impl Iterator<Item = Claimant> {
    let is_own = |name: &str| saved.routes.iter().any(|route| lock::name(route) == name);
    let holds = saved.holds.iter().filter(move |(name, _)| is_own(name));
    holds.map(|(name, lock)| Claimant {
        lock: name.clone(),
        owner: lock.owner(),
        strip: lock.strip,
        is_protected: true,
        is_withheld: true,
    })
}

impl Agent {
    /// Adds the claims of the containers with protected routes, and the containers that the shell has to inspect again.
    pub(super) fn report_holds(&self, status: &mut Status) {
        let existing = self.protected.by_id.iter().flat_map(|(id, claims)| {
            let claimants = claims.claimants.iter().cloned();
            claimants.map(move |claimant| (id, &claims.container, claimant))
        });
        let crashed = self.expectations.by_id.iter().filter(|(id, own)| {
            own.saved.is_auto_removed
                && own.is_expected()
                && !self.protected.by_id.contains_key(*id)
        });
        let crashed = crashed.flat_map(|(id, own)| {
            claims_after_removal(&own.saved).map(move |claimant| (id, &own.saved.name, claimant))
        });
        let mut watched: BTreeSet<&Arc<str>> = self.protected.by_id.keys().collect();
        for (id, container, claimant) in existing.chain(crashed) {
            let holders = status
                .tenure
                .holders
                .entry(claimant.lock.clone())
                .or_default();
            holders.insert((container.clone(), claimant.owner.clone()));
            let is_running = self
                .containers
                .get(id)
                .is_some_and(|tracked| tracked.is_running());
            let owner = self.rules.owners.get(&claimant.lock);
            if !is_running && !owner.is_some_and(|owner| owner.admits(&claimant.owner)) {
                if let Some(rival) = self.protected.yields_to(&claimant) {
                    watched.insert(rival);
                    continue;
                }
                status
                    .tenure
                    .stopped
                    .insert((claimant.lock.clone(), claimant.owner.clone()));
            }
            status.claimants.push(claimant);
        }
        status.tenure.knows_stopped = self.protected.is_complete;
        let claims = self
            .names
            .claims
            .own
            .values()
            .flat_map(|entry| &entry.claims);
        let named = claims
            .flat_map(|claim| &claim.containers)
            .map(String::as_str);
        let ids = watched
            .into_iter()
            .map(|id| &**id)
            .chain(named)
            .chain(self.logins.own.keys().map(String::as_str));
        let stopped = ids.filter(|id| !self.containers.contains_key(*id));
        status.stopped_holders = stopped.map(Arc::from).collect();
    }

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
        self.logins.removed(id);
        self.names.bearers.removed(id, &mut self.names.dirty);
    }
}
