//! [pure] Decides which names a move or `--forget-holder` concerns, where they go, and when a move has succeeded.

use std::collections::BTreeSet;

use catalog::record::{Record, State};
use catalog::report::ClaimFailure;
use catalog::route::Route;
use catalog::single::Holder;
use store_ctl::failure::Failure;
use verdict::{Graph, Keys, listed};

use crate::printable;

/// A holder or a reservation.
pub(super) struct Stored {
    pub(super) key: String,
    pub(super) revision: i64,
    pub(super) service: String,
    pub(super) place: Holder,
}

pub(super) struct Move {
    pub(super) place: Holder,
    /// The services that get this holder.
    pub(super) names: BTreeSet<String>,
    /// Those of them that the new copy has.
    offered: BTreeSet<String>,
}

/// A name without the port that the registrator may have added.
fn base(name: &str) -> &str {
    let parts = name.rsplit_once('-');
    parts
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .map_or(name, |(base, _)| base)
}

/// The service itself may have a name like `db-1`.
fn differ_by_port(one: &str, other: &str) -> bool {
    base(one) == base(other) || one == base(other) || other == base(one)
}

/// The names of all ports of `service`. `known` has the single services, each with a place. Only that place shows that
/// `db-1` and `db-2` are ports of one container.
pub(super) fn names(service: &str, known: &[(&str, &Holder)]) -> Result<BTreeSet<String>, Failure> {
    let ports_of = |service: &str| {
        let ports = known.iter().filter(|(name, place)| {
            differ_by_port(name, service) && known.contains(&(service, place))
        });
        BTreeSet::from_iter(ports.map(|(name, _)| (*name).to_owned()))
    };
    let exact = ports_of(service);
    if !exact.is_empty() {
        return Ok(exact);
    }
    let meant = BTreeSet::from_iter(
        known
            .iter()
            .map(|one| one.0)
            .filter(|name| base(name) == service),
    );
    let found = ports_of(meant.first().ok_or_else(|| not_single(service))?);
    // A lone `db-2` is no port of `db`: only a container with several ports gets such names.
    match meant.len() > 1 && meant.iter().all(|name| found.contains(*name)) {
        true => Ok(found),
        false => Err(refusal(
            &format!("no single service is named {service}"),
            &format!("similar names: {}", listed(meant)),
        )),
    }
}

impl Move {
    /// Fails while the present holder runs, because it may still get writes. Without a holder, each copy that serves counts
    /// as that.
    pub(super) fn new(
        keys: &Keys,
        stored: &[Stored],
        service: &str,
        target: &str,
    ) -> Result<Self, Failure> {
        let (graph, holders) = (Graph::new(keys), &keys.places.holders);
        let mut holderless = Vec::from_iter(graph.holderless());
        let mut known = Vec::from_iter(stored.iter().map(|one| (&*one.service, &one.place)));
        known.extend(holderless.iter().map(|one| (&*one.service, &one.place)));
        let mut names = names(service, &known)?;
        holderless.retain(|one| names.contains(&one.service));
        if !holderless.is_empty()
            && holderless
                .iter()
                .all(|one| one.failure == ClaimFailure::Unsupported)
        {
            return Err(
                Failure::error(ClaimFailure::Unsupported.to_string()).hint("nothing was changed")
            );
        }

        let former = BTreeSet::from_iter(names.iter().filter_map(|name| holders.get(name)));
        let mut copies = Vec::from_iter(
            graph
                .copies()
                .into_iter()
                .map(|(name, _, place)| (name, place)),
        );
        let held = copies
            .iter()
            .filter(|(name, place)| names.contains(*name) && former.contains(place));
        let mut active = Vec::from_iter(held.map(|(_, place)| place.clone()));
        for one in holderless {
            active.extend(one.serves.then(|| one.place.clone()));
            copies.push((&one.service, one.place.clone()));
        }
        // A copy without the label has no key for its own name.
        for one in keys
            .records
            .iter()
            .filter(|one| !holders.contains_key(&one.name))
        {
            let place = Holder::of(one);
            let is_port = |(name, at): &(&str, &Holder)| {
                names.contains(*name) && **at == place && differ_by_port(name, &one.name)
            };
            if names.contains(&one.name) || known.iter().any(is_port) {
                names.insert(one.name.clone());
                active.extend(
                    (one.state == State::Up || former.contains(&place)).then(|| place.clone()),
                );
                copies.push((&one.name, place));
            }
        }

        let places = copies.iter().filter(|(name, _)| names.contains(*name));
        let place = choose(service, places.map(|(_, place)| place).collect(), target)?;
        let place = place.cloned().ok_or_else(|| {
            let host = target.split_once('/').map_or(target, |(host, _)| host);
            match &*withheld(keys, host, &names) {
                "" => refusal(
                    &format!("no copy of {service} runs in {target}"),
                    "start it there first",
                ),
                reasons => refusal(
                    &format!("no copy of {service} is up in {target}{reasons}"),
                    "run this again once it is",
                ),
            }
        })?;
        if let Some(other) = active.iter().find(|one| **one != place) {
            return Err(refusal(
                &format!("{service} still runs in {other}"),
                "stop it there first; the record of a dead host ends with its lease",
            ));
        }
        // A port with a name of its own moves too, or the old copy would get its connections again.
        let moves = |name: &str| {
            names.contains(name) || holders.get(name).is_some_and(|one| former.contains(one))
        };
        let offered = copies
            .iter()
            .filter(|(name, at)| *at == place && moves(name));
        let offered = BTreeSet::from_iter(offered.map(|(name, _)| (*name).to_owned()));
        names.extend(offered.iter().cloned());
        Ok(Self {
            place,
            names,
            offered,
        })
    }

    pub(super) fn includes(&self, record: &Record) -> bool {
        self.names.contains(&record.name) && Holder::of(record) == self.place
    }

    /// A worker must be allowed to register every port, because routes, DNS or templates may use any of them. Links also
    /// need an invitation that names the service. Only a grant shows that there are any; without one, this returns a note.
    pub(super) fn check_invitation(&self, keys: &Keys) -> Result<Option<String>, Failure> {
        let (graph, host) = (Graph::new(keys), &self.place.host);
        let Some(entry) = keys.places.hosts.iter().find(|one| one.name == *host) else {
            return Ok(None);
        };
        let hint = format!(
            "run `muster hosts remove {host}`, and join it with an invitation whose --services has {}",
            Vec::from_iter(self.offered.iter().cloned()).join(",")
        );
        let mut note = None;
        for name in self
            .offered
            .iter()
            .filter(|name| !entry.is_trusted_with(name))
        {
            let text =
                format!("links do not reach {name} on {host}, whose invitation does not name it");
            if graph.links_to(name).next().is_some() {
                return Err(refusal(&text, &hint));
            }
            if !entry.may_register(name) {
                return Err(refusal(&format!("{host} may not register {name}"), &hint));
            }
            note = Some(printable(&text));
        }
        Ok(note)
    }

    /// Fails if a route of the new copy belongs to another service, is closed, or is rejected by a proxy.
    pub(super) fn check_routes(&self, keys: &Keys) -> Result<(), Failure> {
        let unserved = verdict::judge(keys).unserved(|one| self.includes(one));
        unserved.first().map_or(Ok(()), |(_, text)| {
            Err(failure(
                &format!("the copy in {} does not serve {text}", self.place),
                "the service has moved; `muster routes` shows the state of its routes",
            ))
        })
    }

    /// Fails if the service owns the route that is locked at `key`, and the new copy does not claim it.
    pub(super) fn check_lock(
        &self,
        records: &[Record],
        key: &str,
        route: &Route,
        owner: &str,
    ) -> Result<(), Failure> {
        let own = records.iter().filter(|one| self.includes(one));
        let mut claimed = own.flat_map(|one| &one.routes);
        if !self.names.contains(owner) || claimed.any(|one| one.match_key() == route.match_key()) {
            return Ok(());
        }
        Err(failure(
            &format!(
                "the copy in {} does not claim {route}, which is a route of {owner}",
                self.place
            ),
            &format!(
                "the service has moved; add the route to the copy's labels, or give it up with `muster ctl del '{key}'`"
            ),
        ))
    }

    /// Fails until the new copy is up with the routes that it asks for, and every grant that connects to it can use it.
    pub(super) fn check_served(&self, keys: &Keys) -> Result<(), Failure> {
        let host = &self.place.host;
        let is_up = |name: &String| {
            let mut own = keys.records.iter().filter(|one| self.includes(one));
            own.any(|one| one.name == *name && one.takes_traffic())
        };
        if !self.offered.iter().all(is_up) {
            let reasons = withheld(keys, host, &self.offered);
            return Err(failure(
                &format!("the copy in {} is not up{reasons}", self.place),
                &format!(
                    "it gets the connections once it is; on {host}, `muster explain CONTAINER` says what it lacks"
                ),
            ));
        }
        let own = keys.records.iter().filter(|one| self.includes(one));
        let containers = Vec::from_iter(own.filter_map(|one| Some(&one.container.as_ref()?.name)));
        let agents = keys.registrators.iter().filter(|one| one.node == *host);
        let mut unrouted = agents.flat_map(|one| &one.unrouted);
        if let Some(one) = unrouted.find(|one| containers.contains(&&one.container)) {
            return Err(failure(
                &verdict::Finding::unrouted(host, one).text,
                "the service has moved, and gets the route once that is corrected",
            ));
        }
        let graph = Graph::new(keys);
        let mut links = self.names.iter().flat_map(|name| graph.links_to(name));
        let cause = links.find_map(|one| graph.absence(one));
        cause.map_or(Ok(()), |one| Err(failure(&one.text, &one.hint)))
    }
}

/// Why the host's copies with these names have no record. Each reason follows a semicolon.
fn withheld(keys: &Keys, host: &str, names: &BTreeSet<String>) -> String {
    let agents = keys
        .registrators
        .iter()
        .filter(|one| one.node.eq_ignore_ascii_case(host));
    let copies = agents
        .flat_map(|one| &one.withheld)
        .filter(|one| names.contains(&one.service));
    let reasons = copies.map(|one| format!("; {}: {}", one.container, one.reason));
    BTreeSet::from_iter(reasons).into_iter().collect()
}

/// The place that `target` means.
fn choose<'a>(
    service: &str,
    places: BTreeSet<&'a Holder>,
    target: &str,
) -> Result<Option<&'a Holder>, Failure> {
    match Vec::from_iter(places.into_iter().filter(|place| place.is_within(target)))[..] {
        [place] => Ok(Some(place)),
        [] => Ok(None),
        ref several => Err(refusal(
            &format!("{target} has several copies of {service}"),
            &format!(
                "name one of {}",
                listed(several.iter().map(ToString::to_string))
            ),
        )),
    }
}

fn failure(text: &str, hint: &str) -> Failure {
    Failure::error(printable(text)).hint(printable(hint))
}

fn refusal(text: &str, hint: &str) -> Failure {
    failure(text, &format!("nothing was changed; {hint}"))
}

fn not_single(service: &str) -> Failure {
    Failure::error(format!("{service:?} is not a single service with a holder"))
        .hint("give its container the label muster.single=true; if it has the label, see the log of its host")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ports_of_one_container_go_together() {
        let [a, b] = ["a", "b"].map(|name| Holder::new("h1", None, Some(name)));
        let known = [
            ("db-80", &a),
            ("db-90", &a),
            ("ui-2", &a),
            ("pg-1", &a),
            ("pg-2", &b),
            ("pg-2-80", &b),
        ];
        for (asked, expected) in [
            ("db", Some("db-80, db-90")),
            ("db-90", Some("db-80, db-90")),
            ("pg-1", Some("pg-1")),
            ("pg-2", Some("pg-2, pg-2-80")),
            ("pg", None),
            ("ui", None),
            ("db-70", None),
        ] {
            assert_eq!(
                names(asked, &known).ok().map(listed).as_deref(),
                expected,
                "{asked}"
            );
        }
    }
}
