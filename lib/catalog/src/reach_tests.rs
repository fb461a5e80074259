use super::*;

const SHARED: &str = "172.17.0.2";

fn network(range: &str, bridge: Option<&str>) -> Network {
    Network {
        range: range.parse().unwrap(),
        bridge: bridge.map(str::to_owned),
        link: None,
    }
}

/// A process on host number `host`, with the networks that it sees. Every container has the same host name.
fn process(host: u8, boot: &str, is_container: bool) -> (Place, Vec<Network>) {
    let (node, namespace) = match is_container {
        true => ("app".to_owned(), String::new()),
        false => (format!("h{host}"), format!("net:[{host}]")),
    };
    let place = Place {
        node,
        boot: boot.to_owned(),
        namespace,
        is_container,
        granted_on: None,
    };
    let bridge = format!("bridge of {host}");
    (place, vec![network("172.17.0.1/16", Some(&bridge))])
}

fn refuses(
    (place, networks): &(Place, Vec<Network>),
    source: Source<'_>,
    standing: Standing<'_>,
    address: &str,
) -> bool {
    let refusal = place.refusal(source, standing, address.parse().unwrap(), || networks);
    refusal.is_some()
}

#[test]
fn a_bridge_address_is_used_exactly_on_its_host_for_every_kind_of_writer_and_reader() {
    // The boot ids that host 1, its containers, host 2 and its containers see: own kernels, one kernel, and LXC.
    for boots in [["a", "a", "b", "b"], ["a"; 4], ["a", "k", "b", "k"]] {
        let kinds = [(1, false), (1, true), (2, false), (2, true)];
        let all = Vec::from_iter(
            kinds
                .iter()
                .zip(boots)
                .map(|(&(host, is_container), boot)| (host, process(host, boot, is_container))),
        );
        for (home, (writer, networks)) in &all {
            let own = writer.origin(SHARED.parse().unwrap(), networks).unwrap();
            let of_engine = Origin {
                host: None,
                ..own.clone()
            };
            let mut records = vec![(None, &own)];
            records.extend((!writer.is_container).then_some((own.host.as_deref(), &of_engine)));
            for (engine, origin) in records {
                let source = Source {
                    node: &writer.node,
                    engine,
                    origin: Some(origin),
                };
                for (host, reader) in &all {
                    for standing in [Standing::Alone, Standing::Stranger] {
                        let is_refused = refuses(reader, source, standing, SHARED);
                        assert_eq!(is_refused, host != home, "{source:?} at {reader:?}");
                    }
                }
            }
        }
    }
}

#[test]
fn an_address_that_means_the_same_everywhere_is_used_everywhere() {
    let address = "192.0.2.7";
    for (is_container, is_tied) in [(false, false), (true, true)] {
        let (writer, networks) = process(1, "a", is_container);
        let origin = writer.origin(address.parse().unwrap(), &networks);
        assert_eq!(origin.is_some(), is_tied);
        let source = Source {
            node: &writer.node,
            engine: None,
            origin: origin.as_ref(),
        };
        for reader in [process(2, "b", false), process(2, "b", true)] {
            assert!(!refuses(&reader, source, Standing::Stranger, address));
        }
    }
}

#[test]
fn a_fleet_uses_no_local_address_of_an_unknown_host_and_no_bridge_of_a_sidecar_elsewhere() {
    let reader = process(1, "a", false);
    let untied = Source {
        node: "old",
        ..Source::default()
    };
    let origin = Origin {
        host: Some("b".to_owned()),
        bridge: Some("another".to_owned()),
        ..Origin::default()
    };
    let sidecar = Source {
        origin: Some(&origin),
        ..untied
    };
    for (source, address, in_fleet) in [
        (untied, SHARED, true),
        (untied, "127.0.0.1", true),
        (untied, "192.0.2.7", false),
        (sidecar, "172.30.0.2", true),
    ] {
        assert!(!refuses(&reader, source, Standing::Alone, address));
        let is_refused = refuses(&reader, source, Standing::Stranger, address);
        assert_eq!(is_refused, in_fleet, "{address}");
    }
}

#[test]
fn a_record_without_a_bridge_is_of_another_host_only_on_evidence() {
    let (place, networks) = process(1, "b1", false);
    for (node, engine, expected) in [
        ("h2", Some("b2"), true),
        ("h2", Some("b2/net:[1]"), true),
        ("h2", Some("b1/net:[2]"), true),
        ("h2", None, false),
        ("renamed", Some("b1"), false),
        ("renamed", Some("b1/net:[1]"), false),
        ("h1", Some("before the reboot"), false),
    ] {
        let source = Source {
            node,
            engine,
            origin: None,
        };
        let is_elsewhere = |place: &Place| {
            place.is_elsewhere(source, SHARED.parse().unwrap(), || &networks) == Some(true)
        };
        assert_eq!(is_elsewhere(&place), expected, "{node} {engine:?}");
        assert!(!is_elsewhere(&Place::default()));
    }
}

#[test]
fn only_loopback_and_own_bridges_keep_an_address_on_the_host() {
    let bridges = [network("10.1.15.1/24", None)];
    for (address, expected) in [
        ("10.1.15.4", Some("10.1.15.0/24")),
        ("127.0.0.2", Some("127.0.0.0/8")),
        ("::1", Some("::1/128")),
        ("::ffff:10.1.15.4", Some("10.1.15.0/24")),
        ("10.1.20.4", None),
    ] {
        let found = local_network(address.parse().unwrap(), &bridges);
        assert_eq!(found.map(|one| one.to_string()).as_deref(), expected);
    }
}

#[test]
fn a_bridge_that_may_span_hosts_is_not_an_engines_own() {
    for (name, port, expected) in [
        ("docker0", "veth1a", true),
        ("br-0123456789ab", "veth1a", true),
        ("podman1", "veth0", true),
        ("docker0", "vxlan0", false),
        ("br-lan", "veth1a", false),
        ("weave", "vethwe-bridge", false),
    ] {
        assert_eq!(
            is_engine_bridge(name, || vec![port.to_owned()]),
            expected,
            "{name}"
        );
    }
}
