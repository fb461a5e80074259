//! Selects the instances of a service that are eligible for load balancing.
//! `strategy.rs` picks one of them.

use catalog::record::Record;

/// Of the instances that are up with a weight above 0, returns those with the lowest priority number. Sorts them by
/// name, so that all clients get the same table.
#[must_use]
pub(crate) fn eligible(records: impl IntoIterator<Item = Record>) -> Vec<Record> {
    let mut eligible: Vec<Record> = records
        .into_iter()
        .filter(|record| record.takes_traffic())
        .collect();
    let preferred = eligible.iter().map(|record| record.priority).min();
    eligible.retain(|record| Some(record.priority) == preferred);
    eligible.sort_by(|a, b| a.instance.cmp(&b.instance));
    eligible
}

#[cfg(test)]
mod tests {
    use catalog::record::State;

    use std::collections::BTreeMap;
    use std::net::IpAddr;

    use catalog::record::{PRIORITY_DEFAULT, Proto, VERSION};

    use super::*;

    fn record(instance: &str, state: State, weight: u32, priority: u32) -> Record {
        let address = IpAddr::from([10, 0, 0, 1]);
        Record {
            version: VERSION,
            id: instance.to_owned(),
            instance: instance.to_owned(),
            name: "web".to_owned(),
            node: "n".to_owned(),
            address,
            addresses: vec![address.into()],
            port: 80,
            proto: Proto::Tcp,
            port_name: "80".to_owned(),
            weight,
            priority,
            state,
            health: None,
            tags: Vec::new(),
            meta: BTreeMap::new(),
            routes: Vec::new(),
            container: None,
            origin: None,
            updated_at: String::new(),
        }
    }

    #[test]
    fn only_up_instances_with_weight_and_the_best_priority_are_eligible() {
        let of = |records: Vec<Record>| {
            let eligible = eligible(records).into_iter();
            eligible.map(|record| record.instance).collect::<Vec<_>>()
        };
        let plain = PRIORITY_DEFAULT;
        assert_eq!(
            of(vec![
                record("c", State::Up, 1, plain),
                record("b", State::Draining, 1, plain),
                record("a", State::Up, 100, plain),
                record("d", State::Up, 0, plain),
                record("e", State::Up, 1, plain + 1),
                record("f", State::Down, 1, plain - 1),
            ]),
            ["a", "c"]
        );
        assert_eq!(of(vec![record("e", State::Up, 1, plain + 1)]), ["e"]);
        assert_eq!(of(vec![record("e", State::Starting, 1, 1)]), [""; 0]);
    }
}
