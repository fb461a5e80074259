//! [pure] Chooses the place for a single service that has no holder. The copy that came first has the data.

use std::collections::{BTreeMap, BTreeSet};

use catalog::fleet::Host;
use catalog::grant::service::inner_port;
use catalog::overrides::reservation::Reservation;
use catalog::record::{Record, State};
use catalog::single::Holder;
use verdict::{Graph, Keys};

/// A container that wants a holder for one of its services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applicant {
    pub place: Holder,
    /// The service's name without a port.
    pub base: String,
    /// The names that must all get one holder: those of its other ports, and those of a copy with more or fewer ports.
    pub names: BTreeSet<String>,
}

impl Applicant {
    /// `all` is [`super::desired::Evaluation::single_names`].
    pub(crate) fn new(service: &str, place: Holder, all: &[(String, String)]) -> Self {
        let base = all.iter().find(|(_, name)| name == service);
        let base = base.map_or(service, |(base, _)| base).to_owned();
        let names = all.iter().filter(|one| one.0 == base).map(|one| &*one.1);
        let names = names.chain([service]).map(str::to_owned).collect();
        Self { place, base, names }
    }

    /// Drops the names that only look like those of its ports, as `db-81` does for a container with the port 80.
    pub(crate) fn without_lookalikes(&self, service: &str, records: &[(i64, Record)]) -> Self {
        let mut own = self.clone();
        for (_, record) in records {
            let is_port = record.name == format!("{}-{}", self.base, inner_port(record));
            if record.name == self.base || is_port {
                continue;
            }
            own.names
                .retain(|name| name == service || (record.name != service && record.name != *name));
        }
        own
    }
}

/// What a host's invitation allows for one service, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Right {
    None,
    Register,
    Hold,
}

impl Right {
    fn of(host: &Host, service: &str) -> Self {
        if host.is_trusted_with(service) {
            Self::Hold
        } else if host.may_register(service) {
            Self::Register
        } else {
            Self::None
        }
    }
}

/// What the store has about one service. Each number is the revision at which the record or reservation appeared.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    pub(crate) records: Vec<(i64, State, Holder)>,
    /// By the host that wrote it.
    pub(crate) reservations: BTreeMap<String, (i64, Holder)>,
    /// By host. Empty outside a fleet.
    rights: BTreeMap<String, Right>,
    /// Whether a grant connects to the service. Its links reach only the hosts that may hold it.
    is_linked: bool,
    /// The holder of another of its names.
    pub(crate) inherited: Option<Holder>,
}

impl Copies {
    /// `fleet` has the hosts and the grants.
    pub(crate) fn new(
        service: &str,
        own: &Applicant,
        fleet: &Keys,
        reservations: impl Iterator<Item = (i64, Reservation)>,
    ) -> Self {
        let right = |host: &Host| {
            let names = own.names.iter().filter(|_| host.name != own.place.host);
            let rights = names.map(|name| Right::of(host, name));
            (
                host.name.clone(),
                rights.fold(Right::of(host, service), Right::max),
            )
        };
        let graph = Graph::new(fleet);
        let mut copies = Self {
            rights: fleet.places.hosts.iter().map(right).collect(),
            is_linked: own
                .names
                .iter()
                .any(|name| graph.links_to(name).next().is_some()),
            ..Self::default()
        };
        for (created, one) in reservations.filter(|(_, one)| own.names.contains(&one.service)) {
            if one.service == service {
                copies.reservations.insert(one.node, (created, one.place));
            } else if copies.speaks_for(&one.node, &one.place) {
                copies.records.push((created, State::Up, one.place));
            }
        }
        copies
    }

    /// The holder that the host of the copy in `own` should store.
    ///
    /// # Errors
    /// The first copy, if only an operator may make it the holder or pass it over.
    pub(crate) fn holder<'a>(&'a self, own: &'a Holder) -> Result<&'a Holder, &'a Holder> {
        let first = self.first(own, |_| true);
        let reserved = self.reservations.get(&own.host).map(|one| &one.1);
        let chosen = self.inherited.as_ref().or(reserved).unwrap_or(first);
        // The store itself judges the writer's own host.
        let is_barred = |one: &&Holder| one.host != own.host && !self.may(&one.host, Right::Hold);
        [chosen, first]
            .into_iter()
            .find(is_barred)
            .map_or(Ok(chosen), Err)
    }

    /// The reservation to store if there can be no holder. A copy that is up keeps its traffic against a host that may not
    /// take it. `None` if there is one already, or this host may not register the service.
    pub(crate) fn reservation<'a>(&'a self, own: &'a Holder) -> Option<&'a Holder> {
        if self.reservations.contains_key(&own.host)
            || self.rights.get(&own.host) == Some(&Right::None)
        {
            return None;
        }
        // A copy that no link reaches must not keep out the one that they do reach.
        let is_reached = |place: &Holder| self.is_linked && self.may(&place.host, Right::Hold);
        let first = self.first(own, |place| is_reached(place) || !is_reached(own));
        let serving = self.with_state(|state| state == State::Up);
        let serving = serving.filter(|(_, place)| place.host == own.host).min();
        let kept = serving.filter(|_| !self.may(&first.host, Right::Hold));
        Some(kept.map_or(first, |(_, place)| place))
    }

    fn first<'a>(&'a self, own: &'a Holder, counts: impl Fn(&Holder) -> bool) -> &'a Holder {
        if let Some(holder) = &self.inherited {
            return holder;
        }
        let reserved = (self.reservations.iter())
            .filter(|(node, (_, place))| self.speaks_for(node, place))
            .map(|(_, (created, place))| (*created, place));
        let serving = self.with_state(|state| state == State::Up).chain(reserved);
        let started = self.with_state(|state| state != State::Starting);
        let first = (serving.filter(|one| counts(one.1)).min())
            .or_else(|| started.filter(|one| counts(one.1)).min());
        first.map_or(own, |(_, place)| place)
    }

    /// A host speaks only for its own copies.
    fn speaks_for(&self, node: &str, place: &Holder) -> bool {
        place.host == node && self.may(node, Right::Register)
    }

    fn with_state(&self, is_wanted: fn(State) -> bool) -> impl Iterator<Item = (i64, &Holder)> {
        let wanted = self.records.iter().filter(move |one| is_wanted(one.1));
        wanted.map(|(created, _, place)| (*created, place))
    }

    fn may(&self, host: &str, needed: Right) -> bool {
        self.rights.is_empty() || self.rights.get(host).is_some_and(|one| *one >= needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_copy_is_chosen() {
        use State::{Down, Draining, Starting, Up};
        let on = |host: &str| Holder::new(host, None, Some("db"));
        let rights = [
            ("me", Right::Hold),
            ("a", Right::Hold),
            ("b", Right::Hold),
            ("w", Right::Register),
            ("x", Right::None),
        ];
        // Records, reservations as their writer and place, and the hosts of the holder and of a new reservation.
        for (records, reservations, expected) in [
            (vec![(1, Starting, "a")], vec![], ["me", "me"]),
            (vec![(1, Down, "a")], vec![], ["a", "a"]),
            (vec![(2, Up, "me"), (1, Up, "b")], vec![], ["b", "b"]),
            (vec![(1, Draining, "a"), (2, Up, "b")], vec![], ["b", "b"]),
            (vec![(2, Up, "b")], vec![(1, "a", "a")], ["a", "a"]),
            (vec![(1, Up, "w")], vec![], ["", "w"]),
            (vec![(1, Down, "me")], vec![(2, "w", "w")], ["", "w"]),
            (vec![(1, Up, "me")], vec![(2, "w", "w")], ["me", "me"]),
            (vec![(2, Up, "me")], vec![(1, "w", "w")], ["", "me"]),
            (vec![], vec![(1, "w", "w"), (2, "me", "me")], ["", ""]),
            (vec![], vec![(1, "me", "a")], ["a", ""]),
            (vec![], vec![(1, "me", "removed")], ["", ""]),
            (vec![], vec![(1, "removed", "removed")], ["me", "me"]),
            (vec![], vec![(1, "w", "b")], ["me", "me"]),
            (vec![], vec![(1, "x", "x")], ["me", "me"]),
        ] {
            let copies = Copies {
                records: Vec::from_iter(records.iter().map(|one| (one.0, one.1, on(one.2)))),
                reservations: (reservations.into_iter())
                    .map(|(created, node, host)| (String::from(node), (created, on(host))))
                    .collect(),
                rights: rights.map(|(host, right)| (host.to_owned(), right)).into(),
                ..Copies::default()
            };
            let own = on("me");
            let chosen = [copies.holder(&own).ok(), copies.reservation(&own)];
            let hosts = chosen.map(|one| one.map_or("", |one| &one.host));
            assert_eq!(hosts, expected, "{copies:?}");
            assert_eq!(copies.reservation(&on("x")), None);
        }
    }
}
