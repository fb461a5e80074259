//! Decides how an agent changes route locks (`registrator_catalog::route::lock`).
//! `registry/etcd/locks.rs` applies the changes.

use std::collections::{BTreeMap, BTreeSet};

use registrator_catalog::route::Route;
use registrator_catalog::route::lock::{self, Lock, Owners};

/// A service of this host that wants a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claimant {
    /// Name of the route's lock.
    pub lock: String,
    /// Name of the service.
    pub service: String,
}

/// A change to one lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Move {
    /// The route is free.
    Acquire,
    /// The claim is new. It takes the lock if the owner has no instance on any host, and waits otherwise. So a service that
    /// replaces a removed one has the route at once.
    Challenge,
    /// The claim is new, and the owner runs on this host.
    Wait,
}

/// The next change of each lock. Claimants come oldest first.
pub(crate) fn moves<'a>(
    claimants: &'a [Claimant],
    locks: &BTreeMap<&str, &Lock>,
) -> Vec<(&'a Claimant, Move)> {
    let here: BTreeSet<_> = claimants
        .iter()
        .map(|one| (&one.lock, &one.service))
        .collect();
    let mut changed = BTreeSet::new();
    let next = |one: &'a Claimant| {
        let step = match locks.get(one.lock.as_str()) {
            None => Move::Acquire,
            Some(lock) if lock.service == one.service || lock.waiting.contains(&one.service) => {
                return None;
            }
            Some(lock) if here.contains(&(&one.lock, &lock.service)) => Move::Wait,
            Some(_) => Move::Challenge,
        };
        changed.insert(&one.lock).then_some((one, step))
    };
    claimants.iter().filter_map(next).collect()
}

/// The routes of a service; those that another service owns are marked and reported.
pub(crate) fn marked(
    routes: &[Route],
    service: &str,
    owners: &Owners,
    warnings: &mut Vec<String>,
) -> Vec<Route> {
    let mut routes = routes.to_vec();
    for route in &mut routes {
        let owner = owners.get(&lock::name(route));
        if let Some(owner) = owner.filter(|owner| *owner != service) {
            warnings.push(format!(
                "route {route} gets no requests: service {owner} had it before"
            ));
            route.owned_by = Some(owner.clone());
        }
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_move_for_each_lock() {
        for (services, stored, expected) in [
            ("b a", None, Some(("b", Move::Acquire))),
            ("a a", Some(("a", "")), None),
            ("b a", Some(("a", "")), Some(("b", Move::Wait))),
            ("b", Some(("a", "")), Some(("b", Move::Challenge))),
            // After a reboot the second claim may start first.
            ("b", Some(("a", "b")), None),
            ("b c", Some(("a", "b")), Some(("c", Move::Challenge))),
        ] {
            let claimant = |service: &str| Claimant {
                lock: "x.test/".into(),
                service: service.into(),
            };
            let claimants: Vec<_> = services.split(' ').map(claimant).collect();
            let lock = stored.map(|(service, waiting)| Lock {
                service: service.into(),
                waiting: waiting.split_whitespace().map(Into::into).collect(),
            });
            let locks = lock.iter().map(|lock| ("x.test/", lock)).collect();
            let found = moves(&claimants, &locks);
            let found: Vec<_> = found
                .iter()
                .map(|(one, step)| (one.service.as_str(), *step))
                .collect();
            assert_eq!(found, Vec::from_iter(expected), "{services} {stored:?}");
        }
    }
}
