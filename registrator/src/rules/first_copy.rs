//! [pure] Chooses the place for a single service that has no holder. The copy that came first has the data.

use std::collections::BTreeMap;

use catalog::fleet::{Host, Role};
use catalog::record::State;
use catalog::single::Holder;

/// What a host's invitation allows for one service, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Right {
    None,
    Register,
    Hold,
}

impl Right {
    pub(crate) fn of(host: &Host, service: &str) -> Self {
        let named = &host.limits.services;
        if host.role == Role::Member || named.iter().any(|one| one == service) {
            Self::Hold
        } else if named.is_empty() {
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
    pub(crate) rights: BTreeMap<String, Right>,
    /// Whether a grant connects to the service. Its links reach only the hosts that may hold it.
    pub(crate) is_linked: bool,
}

impl Copies {
    /// The holder that the host of the copy in `own` should store.
    ///
    /// # Errors
    /// The first copy, if only an operator may make it the holder or pass it over.
    pub(crate) fn holder<'a>(&'a self, own: &'a Holder) -> Result<&'a Holder, &'a Holder> {
        let first = self.first(own, |_| true);
        let chosen = self.reservations.get(&own.host).map_or(first, |one| &one.1);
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
        // A host speaks only for its own copies.
        let reserved = (self.reservations.iter())
            .filter(|(node, (_, place))| place.host == **node && self.may(node, Right::Register))
            .map(|(_, (created, place))| (*created, place));
        let serving = self.with_state(|state| state == State::Up).chain(reserved);
        let started = self.with_state(|state| state != State::Starting);
        let first = (serving.filter(|one| counts(one.1)).min())
            .or_else(|| started.filter(|one| counts(one.1)).min());
        first.map_or(own, |(_, place)| place)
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
                is_linked: false,
            };
            let own = on("me");
            let chosen = [copies.holder(&own).ok(), copies.reservation(&own)];
            let hosts = chosen.map(|one| one.map_or("", |one| &one.host));
            assert_eq!(hosts, expected, "{copies:?}");
            assert_eq!(copies.reservation(&on("x")), None);
        }
    }
}
