//! Decides which route locks an agent takes (`catalog::route::lock`), and derives the owners from the
//! records where it has no locks. `registry/etcd/locks.rs` and `registry/owners.rs` do the I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::merged;
use catalog::record::Record;
use catalog::route::lock::{self, Owner, Owners};
use catalog::route::{Route, conflict_reason};

/// A service of this host that wants a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claimant {
    /// Name of the route's lock.
    pub lock: String,
    /// The owner that it would be.
    pub owner: Owner,
    /// See [`lock::Lock::strip`].
    pub strip: bool,
    /// Whether the route refuses some clients, so that no wider route may get its requests.
    pub is_protected: bool,
    /// Its check keeps it out of the registry.
    pub is_withheld: bool,
}

/// The owners of routes, as successive reads of the records show them.
#[derive(Debug, Default)]
pub(crate) struct Observed(BTreeMap<String, Ownership>);

#[derive(Debug)]
struct Ownership {
    owner: Owner,
    /// Time of the first read that found no instance of the owner.
    absent_since: Option<Duration>,
}

impl Observed {
    /// Takes in a complete read. An absent owner keeps its route for `hold`.
    pub(crate) fn update(&mut self, now: Duration, hold: Duration, mut records: Vec<Record>) {
        records.sort_by(|a, b| (&a.updated_at, &a.name).cmp(&(&b.updated_at, &b.name)));
        let mut claims: BTreeMap<String, Vec<_>> = self
            .0
            .keys()
            .map(|name| (name.clone(), Vec::new()))
            .collect();
        for record in &records {
            for route in &record.routes {
                let claim = (merged::claimant(record), route.owned_by.as_deref());
                claims.entry(lock::name(route)).or_default().push(claim);
            }
        }
        for (name, claims) in claims {
            let unmarked = claims.iter().filter(|(_, owner)| owner.is_none());
            let served: Vec<&Owner> = unmarked.map(|(claimant, _)| claimant).collect();
            let before = self.0.remove(&name);
            let absent = before
                .filter(|before| !served.iter().any(|claimant| before.owner.admits(claimant)));
            let absent = absent.map(|before| (before.owner, before.absent_since.unwrap_or(now)));
            let (owner, absent_since) = match (absent, served.first(), claims.first()) {
                (Some((owner, since)), ..) if now.saturating_sub(since) < hold => {
                    (owner, Some(since))
                }
                // Among simultaneous claims, all agents choose the oldest record.
                (_, Some(oldest), _) => ((*oldest).clone(), None),
                // A restarted agent learns of an absent owner from the marks.
                (None, None, Some((_, Some(owner)))) => (Owner::from(*owner), Some(now)),
                (_, None, Some((waiting, _))) => (waiting.clone(), None),
                (_, None, None) => continue,
            };
            self.0.insert(
                name,
                Ownership {
                    owner,
                    absent_since,
                },
            );
        }
    }

    pub(crate) fn owners(&self) -> Owners {
        let all = self.0.iter();
        all.map(|(name, one)| (name.clone(), one.owner.clone()))
            .collect()
    }
}

/// The first claimant of each route that has no lock and no other known owner. `decide/succession.rs` has the only case in which a lock is
/// taken over.
pub(crate) fn acquisitions<'a>(
    claimants: &'a [Claimant],
    is_locked: impl Fn(&str) -> bool,
    observed: &Owners,
) -> Vec<&'a Claimant> {
    let mut taken = BTreeSet::new();
    let acquires = |one: &&'a Claimant| {
        !is_locked(&one.lock)
            && observed
                .get(&one.lock)
                .is_none_or(|owner| owner.admits(&one.owner))
            && taken.insert(&one.lock)
    };
    claimants.iter().filter(acquires).collect()
}

/// The routes of a claimant; those that another service or project owns are marked and reported.
pub(crate) fn mark_lost_routes(
    routes: &[Route],
    claimant: &Owner,
    owners: &Owners,
    warnings: &mut Vec<String>,
) -> Vec<Route> {
    let mut routes = routes.to_vec();
    for route in &mut routes {
        let owner = owners.get(&lock::name(route));
        if let Some(owner) = owner.filter(|owner| !owner.admits(claimant)) {
            let reason = conflict_reason(&owner.service, &claimant.service);
            warnings.push(format!(
                "route {route} gets no requests: {reason}; `muster explain {}{}` shows how to release it", route.host, route.path
            ));
            route.owned_by = Some(owner.service.clone());
        }
    }
    routes
}

/// The first claimant of each lock and service, and whether all of them are unprotected.
pub(crate) fn unprotected(claimants: &[Claimant]) -> Vec<(&Claimant, bool)> {
    let mut found = BTreeMap::new();
    for one in claimants {
        let (_, is_open) = found.entry((&one.lock, &one.owner)).or_insert((one, true));
        *is_open &= !one.is_protected;
    }
    found.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_free_route_is_acquired() {
        let claimants = ["b", "a"].map(|service| Claimant {
            lock: "x.test/".into(),
            owner: service.into(),
            strip: false,
            is_protected: false,
            is_withheld: false,
        });
        let of = |service: &str| Owners::from([("x.test/".into(), service.into())]);
        let none = Owners::new();
        assert_eq!(acquisitions(&claimants, |_| false, &none), [&claimants[0]]);
        assert_eq!(
            acquisitions(&claimants, |_| false, &of("a")),
            [&claimants[1]]
        );
        assert!(acquisitions(&claimants, |lock| of("absent").contains_key(lock), &none).is_empty());
    }

    /// `b>a` is a record of b that names a as the owner.
    fn record((age, text): (usize, &str)) -> Record {
        let mut names = text.split('>');
        let json = serde_json::json!({"version": 1, "id": "", "instance": "", "name": names.next(), "node": "",
            "address": "::1", "addresses": [], "port": 1, "proto": "tcp", "port_name": "", "weight": 1, "priority": 1,
            "state": "up", "tags": [], "meta": {}, "updated_at": age.to_string(),
            "routes": [{"host": "x.test", "path": "/", "owned_by": names.next()}]});
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn an_observed_owner_stays_until_the_hold_ends() {
        // One read per second, oldest record first; the hold is 2 s.
        for (reads, expected) in [
            ("a | a b>a | b>a a", "aaa"),
            ("a | | b>a | b>a a | b>a", "aaaaa"),
            ("a | b>a | b>a | b>a | b>a | b a>b", "aaabbb"),
            ("a | | | | b", "aaa-b"),
            ("b>a | b>a | b>a", "aab"),
            ("b | a b", "ba"),
        ] {
            let mut observed = Observed::default();
            let owners = (0..).zip(reads.split('|')).map(|(second, read)| {
                let records = read.split_whitespace().enumerate().map(record);
                observed.update(
                    Duration::from_secs(second),
                    Duration::from_secs(2),
                    records.collect(),
                );
                observed
                    .owners()
                    .remove("x.test/")
                    .map_or("-".into(), |owner| owner.service)
            });
            assert_eq!(owners.collect::<String>(), expected, "{reads}");
        }
    }
}
