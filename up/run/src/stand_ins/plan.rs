//! Pure: Derives from this host's records which stand-ins the relay has and where their connections go, and from the
//! relay's answer what their records say.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use catalog::grant::service::inner_port;
use catalog::record::{Record, State};
use catalog::relay::{StandInState, instance_id};
use catalog::single::Holder;
use relay::{StandIn, StandInTable};

/// A proxy may send connections for this long after the record has gone, since its reload can be slow.
const RELOAD_TIME: Duration = Duration::from_secs(30);

/// The stand-ins by key, each with the time by which its last connection has left the queue.
#[derive(Default)]
pub(super) struct Plan(BTreeMap<String, (Record, Duration)>);

/// The relay's socket for a stand-in.
pub(super) struct Listener {
    pub(super) state: StandInState,
    /// The run of the relay's process. The port may pass to another program after it.
    pub(super) process: Option<String>,
    pub(super) boot: &'static str,
    pub(super) is_worker: bool,
}

impl Plan {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn table(
        &mut self,
        now: Duration,
        records: &BTreeMap<String, Record>,
    ) -> StandInTable {
        for (key, record) in records {
            if let Some(limit) = record.wait_limit() {
                self.0
                    .insert(key.clone(), (record.clone(), now + RELOAD_TIME + limit));
            }
        }
        self.0.retain(|_, (_, end)| now < *end);
        let entries = self.0.iter().map(|(key, (own, _))| {
            let is_holding = records.contains_key(key);
            // An inner proxy is only drained. At the limit, its own answer is better than none.
            let runs = |one: &&Record| {
                one.state == State::Up || (is_holding && one.state == State::Draining)
            };
            let successors = records
                .values()
                .filter(runs)
                .filter(|one| succeeds(one, own));
            let entry = StandIn {
                limit: own.wait_limit().unwrap_or_default(),
                is_holding,
                instance: successors
                    .min_by_key(|one| (one.state, one.priority))
                    .map(instance_id),
            };
            (key.clone(), entry)
        });
        entries.collect()
    }
}

impl Listener {
    pub(super) fn record(self, stored: &Record, entry: &StandIn) -> Record {
        let mut record = stored.clone();
        record.port = self.state.port;
        record.state = match self.state.is_overdue && entry.instance.is_none() {
            true => State::Down,
            false => State::Up,
        };
        let origin = record.origin.get_or_insert_default();
        origin.bridge = None;
        // A worker may not register loopback. Only relays lead to its stand-in, and they do not use the address.
        origin.unpublished |= self.is_worker;
        if !self.is_worker {
            record.address = Ipv4Addr::LOCALHOST.into();
            record.addresses = vec![record.address.into()];
        }
        if let Some(container) = &mut record.container {
            container.process = self.process;
            container.engine.get_or_insert_with(|| self.boot.to_owned());
        }
        record
    }
}

/// Whether an instance may get the connections of a stand-in. A proxy has admitted them by the stand-in's routes, so a
/// version that protects more must not get them.
fn succeeds(record: &Record, stand_in: &Record) -> bool {
    let is_protected = record.routes.iter().all(|new| {
        let same = stand_in
            .routes
            .iter()
            .find(|old| old.match_key() == new.match_key());
        let mut wider = stand_in.routes.iter().filter(|old| old.contains(new));
        match same {
            Some(old) => old.options.access.covers(&new.options.access),
            None => wider.all(|old| old.options.access.covers(&new.options.access)),
        }
    });
    let is_same_port = match stand_in.routes.is_empty() {
        true => inner_port(record) == inner_port(stand_in),
        false => stand_in.routes.iter().any(|old| {
            record
                .routes
                .iter()
                .any(|new| new.match_key() == old.match_key())
        }),
    };
    !record.is_stand_in()
        && record.proto == stand_in.proto
        && Holder::of(record) == Holder::of(stand_in)
        && is_same_port
        && is_protected
}

#[cfg(test)]
mod tests {
    use catalog::route::{Protection, Route};
    use serde_json::json;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    fn web() -> Record {
        let value = json!({
            "version": 1, "id": "a", "instance": "h-a-80", "name": "web", "node": "h", "address": "172.17.0.2",
            "addresses": [{"address": "172.17.0.2", "family": "ipv4"}], "port": 80, "proto": "tcp", "port_name": "80",
            "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": "",
            "container": {"id": "a", "name": "a", "image": "a", "port": 80, "project": "p", "service": "web", "started_at": ""},
        });
        Record {
            routes: vec![Route::parse("a.test").unwrap()],
            ..serde_json::from_value(value).unwrap()
        }
    }

    fn protected(route: &str) -> Route {
        let mut route = Route::parse(route).unwrap();
        route.options = Protection::Allowlist(vec!["10.0.0.0/8".to_owned()]).into();
        route
    }

    #[test]
    fn only_the_same_service_without_a_further_protection_gets_the_connections() {
        type Edit = fn(&mut Record);
        let cases: [(Edit, bool); 8] = [
            (|_| {}, true),
            (|one| one.container.as_mut().unwrap().port = 8080, true),
            (|one| one.routes.push(protected("b.test")), true),
            (|one| one.routes.push(protected("a.test/admin")), false),
            (|one| one.routes = vec![protected("a.test")], false),
            (|one| one.routes.clear(), false),
            (
                |one| one.container.as_mut().unwrap().project = Some("q".to_owned()),
                false,
            ),
            (|one| *one = one.to_stand_in(2, LIMIT), false),
        ];
        for (edit, expected) in cases {
            let mut record = web();
            edit(&mut record);
            assert_eq!(
                succeeds(&record, &web().to_stand_in(1, LIMIT)),
                expected,
                "{record:?}"
            );
        }
    }

    #[test]
    fn a_stand_in_holds_while_it_has_a_record_and_then_stays_for_its_connections() {
        let mut plan = Plan::default();
        for (seconds, has_record, state, expected) in [
            (0, true, State::Draining, Some((true, true))),
            (1, true, State::Down, Some((true, false))),
            (2, false, State::Draining, Some((false, false))),
            (60, false, State::Up, Some((false, true))),
            (61, false, State::Up, None),
        ] {
            let mut records = BTreeMap::from([("web".to_owned(), Record { state, ..web() })]);
            records.extend(has_record.then(|| (String::new(), web().to_stand_in(1, LIMIT))));
            let entry = plan
                .table(Duration::from_secs(seconds), &records)
                .remove("");
            assert_eq!(
                entry.map(|one| (one.is_holding, one.instance.is_some())),
                expected,
                "{seconds}"
            );
        }
    }
}
