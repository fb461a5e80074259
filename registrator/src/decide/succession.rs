//! [pure] Recognises a rename: the owner's last container on this engine is removed, and a container that has not claimed
//! the route before claims it afterwards. A service with a waiting container never counts, even after a restart, unless
//! it replaces the removed one in the same Compose service: Compose 1 starts the new container first.
//! Another project with the owner's image only borrows the route: the owner gets it back if it returns and still has its name.
//! `registry/etcd/locks.rs` checks the other hosts and moves the lock.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use catalog::merged;
use catalog::record::Record;
use catalog::route::lock::{self, HeldBy, Lock, Mark, Owner, Owners};

/// 10,000 containers with routes, far more than an engine runs. The limit is reached only if removals go unnoticed; the
/// oldest container is then forgotten.
const CONTAINERS_MAX: usize = 10_000;

/// The claims of this engine's containers, from their first start to their removal.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// By container id. No list is empty.
    claims: BTreeMap<Arc<str>, Vec<Claim>>,
    /// The routes whose owner's last container was removed, by lock.
    vacancies: BTreeMap<String, Vacancy>,
    /// The routes that a project with its service's name has lost in its absence, by lock. Each has that project and a serial.
    lost: BTreeMap<String, (Owner, u64)>,
    /// The number of claims and losses so far.
    serial: u64,
}

#[derive(Debug)]
struct Claim {
    lock: Box<str>,
    claimant: Owner,
    /// A hash of the container's Compose project and service.
    compose: Option<u64>,
    /// See [`Mark::options`].
    options: u64,
    /// See [`Tenure::logins`].
    login: Option<Box<(String, String)>>,
    /// See [`Record::owns_name`].
    owns_name: bool,
    serial: u64,
    at_ms: u64,
}

#[derive(Debug)]
struct Vacancy {
    owner: Owner,
    /// As in the removed container's claim.
    compose: Option<u64>,
    /// As in the removed container's claim.
    owns_name: bool,
    /// The last claim before the removal.
    serial: u64,
    at_ms: u64,
}

/// The ledger's conclusions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tenure {
    /// The locks whose owner has a container on this engine, running or not.
    pub present: BTreeMap<String, Mark>,
    /// Oldest first.
    pub successors: Vec<Successor>,
    /// The names of this engine's containers that have a protected route, running or not, by lock. Each has its claimant.
    pub holders: BTreeMap<String, BTreeSet<(String, Owner)>>,
    /// The claims of the holders that do not run and do not own their route, each as the lock and the claimant.
    pub stopped: BTreeSet<(String, Owner)>,
    /// Whether `holders` includes the containers that were stopped before the agent's start.
    pub knows_stopped: bool,
    /// The host name and path of each forward auth service that may be a route.
    pub logins: BTreeSet<(String, String)>,
}

impl Tenure {
    /// The container that a lock should name, given the one that it names. `host` changes no other host's entry.
    pub(crate) fn held_by(&self, host: &str, name: &str, lock: &Lock) -> Option<HeldBy> {
        let holders = self.holders.get(name).into_iter().flatten();
        let mut own = holders.filter(|(_, claimant)| lock.owner().admits(claimant));
        let stays = |held: &HeldBy| {
            held.host != host
                || !self.knows_stopped
                || own
                    .clone()
                    .any(|(container, _)| *container == held.container)
        };
        lock.held_by.clone().filter(stays).or_else(|| {
            Some(HeldBy {
                host: host.to_owned(),
                container: own.next()?.0.clone(),
            })
        })
    }
}

/// A claim that was made after the owner's removal. It gets one attempt; after that it is a waiting claim.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Successor {
    /// Identifies the claim.
    pub serial: u64,
    pub lock: String,
    pub claimant: Owner,
    /// The removed owner, or the project that has borrowed the claimant's route.
    pub owner: Owner,
    /// The time from the removal to the claim; `None` if the claimant gets a borrowed route back.
    pub gap: Option<Duration>,
}

impl Ledger {
    /// Takes in the routes of one of a container's records.
    pub(crate) fn claimed(&mut self, now_ms: u64, id: &Arc<str>, record: &Record) {
        let claimant = merged::claimant(record);
        for route in &record.routes {
            let (lock, options) = (lock::name(route), lock::digest(route));
            let login = route.options.access.login();
            let login = login.filter(|login| login.host.contains('.'));
            let login = login.map(|login| Box::new((login.host.clone(), login.uri.clone())));
            if self
                .vacancies
                .get(&lock)
                .is_some_and(|vacancy| vacancy.owner.admits(&claimant))
            {
                self.vacancies.remove(&lock);
            }
            let known = self.claims.entry(Arc::clone(id)).or_default();
            if let Some(claim) = known
                .iter_mut()
                .find(|one| *one.lock == *lock && one.claimant == claimant)
            {
                (claim.options, claim.login, claim.owns_name) =
                    (options, login, record.owns_name());
                continue;
            }
            self.serial += 1;
            known.reserve_exact(1);
            known.push(Claim {
                lock: lock.into(),
                claimant: claimant.clone(),
                compose: compose_service(record),
                options,
                login,
                owns_name: record.owns_name(),
                serial: self.serial,
                at_ms: now_ms,
            });
        }
        if self.claims.len() > CONTAINERS_MAX {
            let oldest = self.claims.values().map(|all| all[0].serial).min();
            self.claims.retain(|_, all| Some(all[0].serial) != oldest);
        }
    }

    pub(crate) fn removed(&mut self, now_ms: u64, id: &str, owners: &Owners) {
        for claim in self.claims.remove(id).unwrap_or_default() {
            let mut others = self.claims.values().flatten();
            if claim.owns(owners)
                && !others.any(|other| other.lock == claim.lock && other.owns(owners))
                && let Some(owner) = owners.get(&*claim.lock)
            {
                let vacancy = Vacancy {
                    owner: owner.clone(),
                    compose: claim.compose,
                    owns_name: claim.owns_name,
                    serial: self.serial,
                    at_ms: now_ms,
                };
                self.vacancies.insert(claim.lock.into(), vacancy);
            }
        }
    }

    pub(crate) fn owners_changed(&mut self, before: &Owners, owners: &Owners) {
        let present = self
            .claims
            .values()
            .flatten()
            .filter(|claim| claim.owns_name && claim.owns(before));
        let present = present.map(|claim| (&*claim.lock, &claim.claimant));
        let removed = self
            .vacancies
            .iter()
            .filter(|(_, vacancy)| vacancy.owns_name);
        let removed = removed.map(|(lock, vacancy)| (lock.as_str(), &vacancy.owner));
        let has =
            |lock: &str, former: &Owner| owners.get(lock).is_some_and(|owner| owner.admits(former));
        for (lock, former) in present
            .chain(removed)
            .filter(|(lock, former)| !has(lock, former))
        {
            self.serial += 1;
            self.lost
                .insert(lock.to_owned(), (former.clone(), self.serial));
        }
        self.lost.retain(|lock, (former, _)| !has(lock, former));
        if self.lost.len() > CONTAINERS_MAX {
            let oldest = self.lost.values().map(|(_, serial)| *serial).min();
            self.lost.retain(|_, (_, serial)| Some(*serial) != oldest);
        }
        self.vacancies
            .retain(|lock, vacancy| owners.get(lock) == Some(&vacancy.owner));
    }

    pub(crate) fn tenure(&self, owners: &Owners) -> Tenure {
        let mut tenure = Tenure::default();
        let mut claims = Vec::from_iter(self.claims.values().flatten());
        claims.sort_unstable_by_key(|claim| claim.serial);
        for claim in claims {
            if claim.owns(owners) {
                tenure.logins.extend(claim.login.as_deref().cloned());
                let mark = Mark {
                    owner: claim.claimant.service.clone(),
                    options: claim.options,
                };
                tenure.present.insert(claim.lock.to_string(), mark);
            } else {
                tenure.successors.extend(self.successor(claim, owners));
            }
        }
        tenure.successors.sort();
        tenure
    }

    fn successor(&self, claim: &Claim, owners: &Owners) -> Option<Successor> {
        let successor = |serial, owner: &Owner, gap| Successor {
            serial,
            lock: claim.lock.to_string(),
            claimant: claim.claimant.clone(),
            owner: owner.clone(),
            gap,
        };
        if let Some((former, serial)) = self.lost.get(&*claim.lock)
            && let Some(borrower) = owners.get(&*claim.lock)
            && claim.owns_name
            && *former == claim.claimant
            && former.service == borrower.service
        {
            return Some(successor(*serial, borrower, None));
        }
        let vacancy = self.vacancies.get(&*claim.lock)?;
        let gap = Duration::from_millis(claim.at_ms.saturating_sub(vacancy.at_ms));
        (self.is_new(claim, vacancy)
            || (claim.compose.is_some() && claim.compose == vacancy.compose))
            .then(|| successor(claim.serial, &vacancy.owner, Some(gap)))
    }

    /// Whether the claim came after the removal, and no container of its service has been waiting since before.
    fn is_new(&self, claim: &Claim, vacancy: &Vacancy) -> bool {
        let mut all = self.claims.values().flatten();
        !all.any(|one| {
            one.lock == claim.lock && one.claimant == claim.claimant && one.serial <= vacancy.serial
        })
    }
}

impl Claim {
    fn owns(&self, owners: &Owners) -> bool {
        owners
            .get(&*self.lock)
            .is_some_and(|owner| owner.admits(&self.claimant))
    }
}

fn compose_service(record: &Record) -> Option<u64> {
    let container = record.container.as_ref()?;
    let mut hasher = DefaultHasher::new();
    (container.project.as_ref()?, container.service.as_ref()?).hash(&mut hasher);
    Some(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(event: &str) -> Record {
        let compose = event.split_once('@').map(|(_, service)| service);
        let json = serde_json::json!({"version": 1, "id": "", "instance": "", "name": event[..1], "node": "",
            "address": "::1", "addresses": [], "port": 1, "proto": "tcp", "port_name": "", "weight": 1, "priority": 1,
            "state": "up", "tags": [], "meta": {}, "updated_at": "", "routes": [{"host": "x.test", "path": "/"}],
            "container": {"id": "", "name": "", "image": "", "port": 1, "started_at": "", "project": "p", "service": compose}});
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn a_host_names_one_of_its_containers_in_a_lock_and_withdraws_only_its_own() {
        let held = |text: &str| {
            let (host, container) = text.split_once('/')?;
            let (host, container) = (host.to_owned(), container.to_owned());
            Some(HeldBy { host, container })
        };
        for (stored, containers, knows_stopped, expected) in [
            ("", "a b", true, "own/a"),
            ("own/b", "a b", true, "own/b"),
            ("own/b", "a", true, "own/a"),
            ("own/b", "", true, ""),
            ("own/b", "", false, "own/b"),
            ("other/c", "a", true, "other/c"),
            ("other/c", "", true, "other/c"),
        ] {
            let containers = containers.split_whitespace();
            let containers = containers
                .map(|name| (name.to_owned(), "shop".into()))
                .collect();
            let tenure = Tenure {
                holders: [("x.test/".into(), containers)].into(),
                knows_stopped,
                ..Tenure::default()
            };
            let lock = Lock {
                service: "shop".into(),
                held_by: held(stored),
                ..Lock::default()
            };
            assert_eq!(
                tenure.held_by("own", "x.test/", &lock),
                held(expected),
                "{stored}"
            );
        }
    }

    #[test]
    fn another_project_only_borrows_the_route_of_a_project_that_keeps_its_name() {
        let owners = |project: &str| {
            let owner = Owner {
                service: "a".into(),
                project: Some(project.into()),
            };
            Owners::from([("x.test/".into(), owner)])
        };
        let of = |project: &str, owns_name| {
            let mut record = record("a");
            let container = record.container.as_mut().unwrap();
            (container.image, container.project) = ("a".into(), Some(project.into()));
            record.origin.get_or_insert_default().owns_name = owns_name;
            record
        };
        let successors = |ledger: &Ledger, owner: &str| {
            let found = ledger.tenure(&owners(owner)).successors.into_iter();
            found
                .filter_map(|successor| successor.claimant.project)
                .collect::<String>()
        };
        let mut ledger = Ledger::default();
        ledger.claimed(0, &"1".into(), &of("prod", true));
        ledger.removed(0, "1", &owners("prod"));
        ledger.claimed(0, &"2".into(), &of("staging", false));
        assert_eq!(successors(&ledger, "prod"), "staging");
        ledger.owners_changed(&owners("prod"), &owners("staging"));
        ledger.claimed(0, &"3".into(), &of("prod", false));
        assert_eq!(successors(&ledger, "staging"), "");
        ledger.claimed(0, &"3".into(), &of("prod", true));
        assert_eq!(successors(&ledger, "staging"), "prod");
        ledger.owners_changed(&owners("staging"), &owners("prod"));
        assert_eq!(successors(&ledger, "prod"), "");

        // The lock expires while production is stopped.
        ledger.owners_changed(&owners("prod"), &Owners::new());
        ledger.owners_changed(&Owners::new(), &owners("staging"));
        assert_eq!(successors(&ledger, "staging"), "prod");

        // A project that never had the route gets none by its name.
        let mut ledger = Ledger::default();
        ledger.claimed(0, &"3".into(), &of("prod", true));
        ledger.owners_changed(&Owners::new(), &owners("staging"));
        assert_eq!(successors(&ledger, "staging"), "");
    }

    #[test]
    fn only_a_first_claim_after_the_last_removal_succeeds() {
        // `a1` is a start of container 1 of service a, and `-a1` its removal. `@` adds the Compose service. The owner is a.
        for (events, successors, is_present) in [
            ("a1 -a1 b1", "b", false),
            ("a1 -a1 c1 b1", "cb", false),
            ("a1 b1", "", true),
            ("a1 b1 -a1", "", false),
            ("a1 b1 -a1 b1", "", false),
            ("a1 b1 -a1 b2", "", false),
            ("a1 b1 -a1 b2 -b1", "b", false),
            ("a1 b1 -a1 -b1 b2", "b", false),
            ("a1 a2 -a1 b1", "", true),
            ("a1 a2 -a1 b1 -a2", "", false),
            ("a1 -a1 a2 b1", "", true),
            ("a1 -a1 b1 a2 -a2", "", false),
            ("b1 -b1 c1", "", false),
            ("a1@web c1@db b1@web -a1", "b", false),
        ] {
            let owners = Owners::from([("x.test/".into(), "a".into())]);
            let mut ledger = Ledger::default();
            for event in events.split(' ') {
                match event.strip_prefix('-') {
                    Some(id) => ledger.removed(0, id, &owners),
                    None => ledger.claimed(0, &event[..2].into(), &record(event)),
                }
            }
            let tenure = ledger.tenure(&owners);
            let found: String = tenure
                .successors
                .iter()
                .map(|one| &*one.claimant.service)
                .collect();
            assert_eq!(
                (&*found, !tenure.present.is_empty()),
                (successors, is_present),
                "{events}"
            );
        }
    }
}
