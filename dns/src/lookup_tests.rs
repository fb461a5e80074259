//! A small registry, and the answer to each query about it.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr as _;

use rand::SeedableRng as _;

use super::*;
use crate::table::Settings;

/// A registration, with the fields that differ between these tests.
struct Entry {
    service: &'static str,
    instance: &'static str,
    node: &'static str,
    addresses: &'static [&'static str],
    port: u16,
    port_name: &'static str,
    state: &'static str,
    weight: u32,
    priority: u32,
    tags: &'static [&'static str],
    meta: &'static str,
    /// Whether a container is behind it.
    contained: bool,
}

const BASE: Entry = Entry {
    service: "shop",
    instance: "a",
    node: "n1",
    addresses: &["10.0.0.1"],
    port: 8080,
    port_name: "80",
    state: "up",
    weight: 100,
    priority: 10,
    tags: &[],
    meta: "{}",
    contained: true,
};

fn key(entry: &Entry) -> String {
    format!("/services/{}/{}", entry.service, entry.instance)
}

fn value(entry: &Entry) -> String {
    let addresses: Vec<String> = entry
        .addresses
        .iter()
        .map(|address| {
            let family = if address.contains(':') {
                "ipv6"
            } else {
                "ipv4"
            };
            format!(r#"{{"address":"{address}","family":"{family}"}}"#)
        })
        .collect();
    let inside = entry
        .port_name
        .trim_end_matches("-udp")
        .parse()
        .unwrap_or(80);
    let proto = match entry.port_name.ends_with("-udp") {
        true => "udp",
        false => "tcp",
    };
    let container = match entry.contained {
        true => format!(
            r#""container":{{"id":"id-{0}","name":"c-{0}","image":"x","port":{inside},"started_at":""}},"#,
            entry.instance
        ),
        false => String::new(),
    };
    let tags: Vec<String> = entry.tags.iter().map(|tag| format!("{tag:?}")).collect();
    format!(
        r#"{{"version":1,"id":"x","instance":"{}","name":"{}","node":"{}","address":"{}","addresses":[{}],
        "port":{},"proto":"{proto}","port_name":"{}","weight":{},"priority":{},"state":"{}","tags":[{}],"meta":{},
        {container}"updated_at":"2026-11-20T04:48:44.123Z"}}"#,
        entry.instance,
        entry.service,
        entry.node,
        entry.addresses[0],
        addresses.join(","),
        entry.port,
        entry.port_name,
        entry.weight,
        entry.priority,
        entry.state,
        tags.join(","),
        entry.meta,
    )
}

fn settings(domains: &[&str]) -> Settings {
    Settings {
        domains: domains
            .iter()
            .map(|domain| Name::from_str(domain).unwrap())
            .collect(),
        prefix: "/services".into(),
        node: "n1".into(),
        zone: None,
        ttl: 1,
    }
}

fn table(entries: &[Entry]) -> Table {
    let mut table = Table::new(settings(&[
        "muster.internal.",
        "consul.",
        "service.consul.",
    ]));
    for entry in entries {
        table.record_change(key(entry).as_bytes(), Some(value(entry).as_bytes()));
    }
    let host = r#"{"agent":"registrator","version":1,"node":"n1","program":"","since":"","revision":0,
        "containers":0,"services":0,"instances":0,"pending":0,"addresses":["10.0.0.9","fd00::9"]}"#;
    table.record_change(b"/muster/status/registrator/n1", Some(host.as_bytes()));
    table.set_revision(42);
    table.apply_pending(0);
    table
}

/// The answer as lines: the code if it is not a plain success, then records without class, sorted; those of the authority section
/// begin with a star, additional ones with a plus.
fn records_of(table: &Table, question: &str) -> Vec<String> {
    let (kind, name) = question.split_once(' ').unwrap();
    let name = Name::from_ascii(format!("{name}.")).unwrap();
    let question = Question {
        name: &name,
        kind: RecordType::from_str(kind).unwrap(),
        server: Ipv4Addr::LOCALHOST.into(),
        records_max: usize::MAX,
    };
    let Some(answer) = table.answer(question, &mut SmallRng::seed_from_u64(1)) else {
        return vec!["foreign".into()];
    };
    let shown = |mark: &str, records: &[Record]| -> Vec<String> {
        let line = |record: &Record| {
            let (name, data) = (record.name.to_ascii(), &record.data);
            format!(
                "{mark}{} {} {data}",
                name.trim_end_matches('.'),
                record.record_type()
            )
        };
        let mut lines: Vec<String> = records.iter().map(line).collect();
        lines.sort();
        lines
    };
    let code = match answer.code {
        ResponseCode::NoError => None,
        other => Some(format!("{other:?}")),
    };
    code.into_iter()
        .chain(shown("", &answer.answers))
        .chain(shown("*", &answer.authorities))
        .chain(shown("+", &answer.additionals))
        .collect()
}

fn some() -> Table {
    table(&[
        Entry {
            addresses: &["10.0.0.1", "fd00::1"],
            tags: &["v1"],
            meta: r#"{"txt":"path=/","secret":"x"}"#,
            ..BASE
        },
        Entry {
            instance: "b",
            node: "n2",
            addresses: &["10.0.0.2"],
            port: 80,
            weight: 50,
            tags: &["v2", "Blue Green"],
            ..BASE
        },
        Entry {
            instance: "down",
            node: "n2",
            addresses: &["10.0.0.3"],
            state: "draining",
            tags: &["v3"],
            ..BASE
        },
        Entry {
            instance: "spare",
            node: "n2",
            addresses: &["10.0.0.4"],
            priority: 20,
            ..BASE
        },
        Entry {
            instance: "idle",
            node: "n2",
            addresses: &["10.0.0.5"],
            weight: 0,
            ..BASE
        },
        Entry {
            service: "my_db",
            instance: "c",
            addresses: &["10.0.0.9"],
            port: 5432,
            port_name: "pg",
            ..BASE
        },
        Entry {
            service: "dns",
            instance: "d",
            addresses: &["10.0.0.6"],
            port: 53,
            port_name: "53-udp",
            ..BASE
        },
        Entry {
            service: "gone",
            instance: "e",
            state: "down",
            addresses: &["10.0.0.7"],
            ..BASE
        },
        Entry {
            service: "mail",
            instance: "m",
            addresses: &["192.0.2.7"],
            port: 25,
            port_name: "25",
            contained: false,
            ..BASE
        },
    ])
}

const SOA: &str =
    "*muster.internal SOA muster.internal. hostmaster.muster.internal. 42 10800 3600 1209600 1";

#[test]
fn questions_and_answers() {
    let table = some();
    for (question, wanted) in [
        // Addresses: of the best priority, taking traffic, in the family that is asked for.
        (
            "A shop.muster.internal",
            &[
                "shop.muster.internal A 10.0.0.1",
                "shop.muster.internal A 10.0.0.2",
            ][..],
        ),
        (
            "AAAA shop.muster.internal",
            &["shop.muster.internal AAAA fd00::1"],
        ),
        (
            "A ShOp.MuSTer.internal",
            &[
                "ShOp.MuSTer.internal A 10.0.0.1",
                "ShOp.MuSTer.internal A 10.0.0.2",
            ],
        ),
        (
            "A my-db.muster.internal",
            &["my-db.muster.internal A 10.0.0.9"],
        ),
        (
            "A my_db.muster.internal",
            &["my_db.muster.internal A 10.0.0.9"],
        ),
        // One instance, and tags.
        (
            "A b.shop.muster.internal",
            &["b.shop.muster.internal A 10.0.0.2"],
        ),
        (
            "A spare.shop.muster.internal",
            &["spare.shop.muster.internal A 10.0.0.4"],
        ),
        (
            "A v2.shop.muster.internal",
            &["v2.shop.muster.internal A 10.0.0.2"],
        ),
        (
            "A blue-green.v2.shop.muster.internal",
            &["blue-green.v2.shop.muster.internal A 10.0.0.2"],
        ),
        ("A v1.v2.shop.muster.internal", &["NXDomain", SOA]),
        ("A v1.b.shop.muster.internal", &["NXDomain", SOA]),
        // No records, and no such name.
        ("AAAA b.shop.muster.internal", &[SOA]),
        ("A down.shop.muster.internal", &[SOA]),
        ("A v3.shop.muster.internal", &[SOA]),
        ("A gone.muster.internal", &[SOA]),
        ("MX shop.muster.internal", &[SOA]),
        ("A none.muster.internal", &["NXDomain", SOA]),
        ("A none.shop.muster.internal", &["NXDomain", SOA]),
        ("A _tcp.shop.muster.internal", &[SOA]),
        ("SRV _tcp.shop.muster.internal", &[SOA]),
        ("SRV _udp.shop.muster.internal", &["NXDomain", SOA]),
        ("SRV _http.shop.muster.internal", &["NXDomain", SOA]),
        ("A _http._tcp.shop.muster.internal", &[SOA]),
        ("SRV _x._http._tcp.shop.muster.internal", &["NXDomain", SOA]),
        // Ports.
        (
            "SRV _http._tcp.shop.muster.internal",
            &[
                "_http._tcp.shop.muster.internal SRV 10 100 8080 a.shop.muster.internal.",
                "_http._tcp.shop.muster.internal SRV 10 50 80 b.shop.muster.internal.",
                "_http._tcp.shop.muster.internal SRV 20 100 8080 spare.shop.muster.internal.",
                "+a.shop.muster.internal A 10.0.0.1",
                "+a.shop.muster.internal AAAA fd00::1",
                "+b.shop.muster.internal A 10.0.0.2",
                "+spare.shop.muster.internal A 10.0.0.4",
            ],
        ),
        (
            "SRV _80._tcp.v2.shop.muster.internal",
            &[
                "_80._tcp.v2.shop.muster.internal SRV 10 50 80 b.shop.muster.internal.",
                "+b.shop.muster.internal A 10.0.0.2",
            ],
        ),
        (
            "SRV _PG._tcp.my_db.muster.internal",
            &[
                "_PG._tcp.my_db.muster.internal SRV 10 100 5432 c.my_db.muster.internal.",
                "+c.my_db.muster.internal A 10.0.0.9",
            ],
        ),
        (
            "SRV dns.muster.internal",
            &[
                "dns.muster.internal SRV 10 100 53 d.dns.muster.internal.",
                "+d.dns.muster.internal A 10.0.0.6",
            ],
        ),
        (
            "SRV _dns._udp.muster.internal",
            &[
                "_dns._udp.muster.internal SRV 10 100 53 d.dns.muster.internal.",
                "+d.dns.muster.internal A 10.0.0.6",
            ],
        ),
        ("SRV _dns._tcp.muster.internal", &["NXDomain", SOA]),
        ("SRV _none._tcp.muster.internal", &["NXDomain", SOA]),
        ("A _tcp.muster.internal", &[SOA]),
        // Only the attribute that is meant for it.
        (
            "TXT shop.muster.internal",
            &["shop.muster.internal TXT path=/"],
        ),
        ("TXT b.shop.muster.internal", &[SOA]),
        (
            "ANY shop.muster.internal",
            &["shop.muster.internal HINFO RFC8482 "],
        ),
        // Hosts.
        (
            "A n1.node.muster.internal",
            &["n1.node.muster.internal A 10.0.0.9"],
        ),
        (
            "AAAA n1.node.muster.internal",
            &["n1.node.muster.internal AAAA fd00::9"],
        ),
        ("TXT n1.node.muster.internal", &[SOA]),
        ("A n3.node.muster.internal", &["NXDomain", SOA]),
        ("A node.muster.internal", &[SOA]),
        // The domain.
        ("SOA muster.internal", &[&SOA[1..]]),
        (
            "NS muster.internal",
            &["muster.internal NS muster.internal."],
        ),
        ("A muster.internal", &["muster.internal A 127.0.0.1"]),
        ("AAAA muster.internal", &[SOA]),
        // Several domains: the longest that fits.
        (
            "A v2.shop.service.consul",
            &["v2.shop.service.consul A 10.0.0.2"],
        ),
        ("A n1.node.consul", &["n1.node.consul A 10.0.0.9"]),
        // Back from addresses.
        (
            "PTR 2.0.0.10.in-addr.arpa",
            &["2.0.0.10.in-addr.arpa PTR b.shop.muster.internal."],
        ),
        (
            "PTR 9.0.0.10.IN-ADDR.ARPA",
            &["9.0.0.10.IN-ADDR.ARPA PTR n1.node.muster.internal."],
        ),
        (
            "PTR 1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa",
            &[
                "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa PTR a.shop.muster.internal.",
            ],
        ),
        (
            "A 2.0.0.10.in-addr.arpa",
            &[
                "*2.0.0.10.in-addr.arpa SOA 2.0.0.10.in-addr.arpa. hostmaster.2.0.0.10.in-addr.arpa. 42 10800 3600 1209600 1",
            ],
        ),
        // Outside the zone: also the address of a service that is only listed here.
        ("PTR 7.2.0.192.in-addr.arpa", &["foreign"]),
        ("PTR 0.0.10.in-addr.arpa", &["foreign"]),
        ("PTR x.in-addr.arpa", &["foreign"]),
        ("A example.com", &["foreign"]),
        ("A muster.internal.example.com", &["foreign"]),
        ("A notmuster.internal", &["foreign"]),
    ] {
        assert_eq!(records_of(&table, question), wanted, "{question}");
    }
}

#[test]
fn overrides_hold_at_once_and_end() {
    let mut table = some();
    let drain = br#"{"state":"draining","until":"1970-01-01T00:00:10.000Z"}"#;
    let addresses = |table: &Table| records_of(table, "A shop.muster.internal").len();
    assert_eq!(addresses(&table), 2);
    table.record_change(b"/muster/overrides/node/n2", Some(drain));
    assert_eq!(table.apply_pending(4_000), Some(6_000));
    assert_eq!(
        records_of(&table, "A shop.muster.internal"),
        ["shop.muster.internal A 10.0.0.1"]
    );
    assert_eq!(records_of(&table, "A v2.shop.muster.internal"), [SOA]);
    assert_eq!(table.apply_pending(9_000), Some(1_000));
    assert_eq!(addresses(&table), 1);
    assert_eq!(table.apply_pending(10_000), None);
    assert_eq!(addresses(&table), 2);
    let weight = br#"{"weight":7}"#;
    table.record_change(b"/muster/overrides/container/n2/c-b", Some(weight));
    table.apply_pending(11_000);
    assert_eq!(
        records_of(&table, "SRV v2.shop.muster.internal")[0],
        "v2.shop.muster.internal SRV 10 7 80 b.shop.muster.internal."
    );
    table.record_change(b"/muster/overrides/container/n2/c-b", None);
    table.apply_pending(12_000);
    assert!(records_of(&table, "SRV v2.shop.muster.internal")[0].contains("SRV 10 50 80"));
}

#[test]
fn a_deleted_instance_leaves_no_records() {
    let entries = [
        BASE,
        Entry {
            instance: "b",
            ..BASE
        },
    ];
    let mut table = table(&entries);
    for (left, entry) in [(1, &entries[0]), (0, &entries[1])] {
        table.record_change(key(entry).as_bytes(), None);
        table.apply_pending(0);
        assert_eq!(table.counts().instances, left);
    }
    table.record_change(b"/muster/status/registrator/n1", None);
    for question in [
        "A shop.muster.internal",
        "A n1.node.muster.internal",
        "A node.muster.internal",
    ] {
        assert_eq!(
            records_of(&table, question),
            ["NXDomain", SOA],
            "{question}"
        );
    }
    for question in ["PTR 1.0.0.10.in-addr.arpa", "PTR 9.0.0.10.in-addr.arpa"] {
        assert_eq!(records_of(&table, question), ["foreign"], "{question}");
    }
    assert_eq!(table.counts(), crate::table::Counts::default());
}

#[test]
fn the_closest_name_has_the_label() {
    let named = |service, address| Entry {
        service,
        addresses: address,
        ..BASE
    };
    let long = "x".repeat(64);
    let long: &'static str = Box::leak(long.into_boxed_str());
    let entries = [
        named("my-app", &["10.0.0.1"]),
        named("my_app", &["10.0.0.2"]),
        named("My App", &["10.0.0.3"]),
        named(long, &["10.0.0.4"]),
    ];
    let mut table = table(&entries);
    assert_eq!(
        records_of(&table, "A my-app.muster.internal"),
        ["my-app.muster.internal A 10.0.0.1"]
    );
    assert_eq!(
        records_of(&table, "A my_app.muster.internal"),
        ["my_app.muster.internal A 10.0.0.2"]
    );
    assert_eq!(table.counts().nameless, ["My App", long]);
    // The label is free again.
    table.record_change(b"/services/my-app/a", None);
    table.apply_pending(0);
    assert_eq!(
        records_of(&table, "A my-app.muster.internal"),
        ["my-app.muster.internal A 10.0.0.3"]
    );
}

#[test]
fn the_nearest_instances_are_returned_first() {
    let zoned = |instance, node, addresses, meta| Entry {
        instance,
        node,
        addresses,
        meta,
        ..BASE
    };
    let table = table(&[
        zoned("a", "n2", &["10.0.0.1"], r#"{"zone":"west"}"#),
        zoned("b", "n3", &["10.0.0.2"], r#"{"zone":"east"}"#),
        zoned("c", "n1", &["10.0.0.3"], r#"{"zone":"east"}"#),
        zoned("d", "n4", &["10.0.0.4"], "{}"),
    ]);
    let name = Name::from_str("shop.muster.internal.").unwrap();
    let mut rng = SmallRng::seed_from_u64(3);
    for records_max in [1, 2, 4] {
        let question = Question {
            name: &name,
            kind: RecordType::A,
            server: Ipv6Addr::LOCALHOST.into(),
            records_max,
        };
        let answer = table.answer(question, &mut rng).unwrap();
        let actual: Vec<String> = answer
            .answers
            .iter()
            .map(|one| one.data.to_string())
            .collect();
        assert_eq!(actual.len(), records_max);
        assert_eq!(
            actual[..records_max.min(2)],
            ["10.0.0.3", "10.0.0.2"][..records_max.min(2)]
        );
    }
}

#[test]
fn ten_thousand_instances_are_a_bounded_answer() {
    let mut table = Table::new(settings(&["muster.internal."]));
    for number in 0..10_000_u32 {
        let key = format!("/services/big/h:{number}:80");
        let value = format!("{}:80", Ipv4Addr::from_bits(0x0a00_0000 + number));
        table.record_change(key.as_bytes(), Some(value.as_bytes()));
    }
    table.apply_pending(0);
    assert_eq!(
        records_of(&table, "A big.muster.internal").len(),
        RECORDS_MAX
    );
    assert_eq!(table.counts().instances, 10_000);
}

#[test]
fn a_name_is_explained_up_to_the_step_that_fails() {
    let table = some();
    for (name, answers, wanted) in [
        (
            "shop",
            true,
            "shop.muster.internal
  service   shop, 5 instances
  instance  a at 10.0.0.1 port 8080 on n1: served, weight 100
  instance  b at 10.0.0.2 port 80 on n2: served, weight 50
  instance  down at 10.0.0.3 port 8080 on n2: left out: draining
  instance  idle at 10.0.0.5 port 8080 on n2: left out: its weight is 0
  instance  spare at 10.0.0.4 port 8080 on n2: served in SRV records only, weight 100: its priority is 20, the best is 10
  answer    A 10.0.0.1
  answer    A 10.0.0.2
  answer    AAAA fd00::1
  answer    SRV 10 100 8080 a.shop.muster.internal.
  answer    SRV 10 50 80 b.shop.muster.internal.
  answer    SRV 20 100 8080 spare.shop.muster.internal.
  answer    TXT path=/
",
        ),
        (
            "gone.muster.internal.",
            false,
            "gone.muster.internal
  service   gone, 1 instance
  instance  e at 10.0.0.7 port 8080 on n1: left out: down
  answer    the name exists and has no records (NODATA): nothing under it takes traffic
",
        ),
        (
            "shops.muster.internal",
            false,
            "shops.muster.internal
  service   no service is called shops; similar: shop
  answer    no such name (NXDOMAIN)
",
        ),
        (
            "example.com",
            false,
            "example.com
  domain    not under muster.internal., consul., service.consul.: left to the upstream servers (--forward)
",
        ),
    ] {
        let actual = table.explain(&Name::from_ascii(name).unwrap());
        assert_eq!((actual.text.as_str(), actual.answers), (wanted, answers));
    }
}

#[test]
fn consul_s_forms_of_a_name_are_answered() {
    let table = table(&[
        Entry {
            tags: &["v2", "v1.2"],
            ..BASE
        },
        Entry {
            instance: "b",
            addresses: &["10.0.0.2"],
            priority: 20,
            ..BASE
        },
    ]);
    for name in [
        "shop.service.dc1.consul",
        "v2.shop.service.dc1.dc.consul",
        "_shop._v2.service.consul",
        "v1.2.shop.service.consul",
    ] {
        assert_eq!(
            records_of(&table, &format!("A {name}")),
            [format!("{name} A 10.0.0.1")]
        );
    }
    assert_eq!(
        records_of(&table, "SRV _shop._v2.service.dc1.consul"),
        [
            "_shop._v2.service.dc1.consul SRV 10 100 8080 a.shop.service.dc1.consul.",
            "+a.shop.service.dc1.consul A 10.0.0.1"
        ]
    );
    assert_eq!(
        records_of(&table, "A n1.node.dc1.consul"),
        ["n1.node.dc1.consul A 10.0.0.9"]
    );
    for name in [
        "shop.service.dc2.consul",
        "_shop._v3.service.consul",
        "shop.service.muster.internal",
    ] {
        assert_eq!(
            records_of(&table, &format!("A {name}"))[0],
            "NXDomain",
            "{name}"
        );
    }
}

#[test]
fn the_cost_of_a_query_does_not_grow_with_the_service() {
    let fastest = |instances: u32, name: &str, kind| {
        let mut table = table(&[]);
        for number in 0..instances {
            let address = format!("{}:80", Ipv4Addr::from_bits(0x0a00_0000 + number));
            table.record_change(
                format!("/services/shop/h:c{number}:80").as_bytes(),
                Some(address.as_bytes()),
            );
        }
        table.apply_pending(0);
        let name = Name::from_ascii(name).unwrap();
        let question = Question {
            name: &name,
            kind,
            server: Ipv4Addr::LOCALHOST.into(),
            records_max: 33,
        };
        let mut rng = SmallRng::seed_from_u64(1);
        let time = |_| {
            let started = std::time::Instant::now();
            assert!(table.answer(question, &mut rng).is_some());
            started.elapsed()
        };
        (0..50).map(time).min().unwrap()
    };
    for (name, kind) in [
        ("shop.muster.internal.", RecordType::A),
        ("shop.muster.internal.", RecordType::SRV),
        ("none.shop.muster.internal.", RecordType::A),
    ] {
        let (small, large) = (fastest(50, name, kind), fastest(5_000, name, kind));
        assert!(large < small * 5, "{name} {kind}: {small:?}, {large:?}");
    }
}

fn bridge(range: &str) -> catalog::reach::Network {
    catalog::reach::Network {
        range: range.parse().unwrap(),
        bridge: None,
        link: None,
    }
}

#[test]
fn a_fleet_s_host_is_answered_only_with_addresses_that_others_may_use() {
    let mut table = table(&[]);
    table.reach.place.node = "n1".into();
    table.set_networks(vec![bridge("172.17.0.1/16")], Vec::new());
    let host = |name: &str| format!("{}{name}", catalog::fleet::HOSTS_PREFIX);
    for (name, role) in [("n1", "member"), ("n2", "member"), ("n3", "worker")] {
        let entry = format!(
            r#"{{"version":1,"id":"","name":"{name}","role":"{role}","address":"10.0.0.{}","port":1,"certificate":"","joined_at":""}}"#,
            &name[1..]
        );
        table.record_change(host(name).as_bytes(), Some(entry.as_bytes()));
    }
    let rows: [(_, _, &[&str], _, _); 8] = [
        ("own", "n1", &["172.17.0.2"], true, true),
        ("published", "n2", &["10.0.0.2"], false, true),
        ("static", "n2", &["10.0.0.77"], false, true),
        ("bridged", "n2", &["172.30.0.2"], true, false),
        ("workers", "n3", &["10.0.0.3"], false, true),
        ("foreign", "n3", &["10.0.0.78"], false, false),
        ("untied", "n4", &["172.17.0.3"], false, false),
        ("outside", "n4", &["172.30.0.3"], true, true),
    ];
    let is_answered = |table: &mut Table, service: &str| {
        table.apply_pending(0);
        let lines = records_of(table, &format!("A {service}.muster.internal"));
        lines.iter().any(|line| line.starts_with(service))
    };
    for (service, node, addresses, is_containers, expected) in rows {
        let entry = Entry {
            service,
            node,
            addresses,
            ..BASE
        };
        let mut text = value(&entry);
        if is_containers {
            text = text.replace(r#""image""#, r#""engine":"b","image""#);
        }
        table.record_change(key(&entry).as_bytes(), Some(text.as_bytes()));
        assert_eq!(is_answered(&mut table, service), expected, "{service}");
    }
    table.record_change(host("n2").as_bytes(), None);
    assert!(!is_answered(&mut table, "bridged"));
}

#[test]
fn a_container_gets_the_addresses_behind_other_bridges_last() {
    let entry = |instance, node, addresses| Entry {
        instance,
        node,
        addresses,
        ..BASE
    };
    let mut table = table(&[
        entry("apart", "n1", &["172.19.0.2"]),
        entry("published", "n3", &["10.0.0.3"]),
    ]);
    let bridges = ["172.18.0.1/16", "172.19.0.1/16"].map(bridge);
    let clients = Vec::from_iter(bridges.iter().map(|one| one.range));
    table.set_networks(bridges.into(), clients);
    table.apply_pending(0);
    let name = Name::from_ascii("shop.muster.internal.").unwrap();
    for (client, expected) in [
        ("172.18.0.5", ["10.0.0.3", "172.19.0.2"]),
        ("172.19.0.5", ["172.19.0.2", "10.0.0.3"]),
        ("172.18.0.1", ["172.19.0.2", "10.0.0.3"]),
    ] {
        let question = Question {
            name: &name,
            kind: RecordType::A,
            server: Ipv4Addr::LOCALHOST.into(),
            records_max: usize::MAX,
        };
        let mut answer = table
            .answer(question, &mut SmallRng::seed_from_u64(1))
            .unwrap();
        table.restrict(&mut answer, client.parse().unwrap());
        let found = Vec::from_iter(answer.answers.iter().map(|one| one.data.to_string()));
        assert_eq!(found, expected, "{client}");
    }
}

#[test]
fn the_name_of_an_image_that_projects_share_has_only_the_instances_that_chose_it() {
    let addresses = |members: &[(&'static str, &'static [&'static str], &str)]| {
        let mut table = table(&[]);
        for &(project, addresses, origin) in members {
            let entry = Entry {
                instance: project,
                addresses,
                ..BASE
            };
            let value = value(&entry)
                .replace(
                    r#""image":"x""#,
                    &format!(r#""image":"shop:1","project":"{project}""#),
                )
                .replace(
                    r#""updated_at""#,
                    &format!(r#""origin":{{{origin}}},"updated_at""#),
                );
            table.record_change(key(&entry).as_bytes(), Some(value.as_bytes()));
        }
        table.apply_pending(0);
        ["shop", "prod.shop"].map(|name| {
            let lines = records_of(&table, &format!("A {name}.muster.internal"));
            let found = lines
                .iter()
                .filter_map(|line| line.split_once(" A 10.0.0."));
            found.map(|(_, last)| last).collect::<String>()
        })
    };
    let (prod, staging, named) = (&["10.0.0.1"][..], &["10.0.0.2"][..], r#""named":true"#);
    assert_eq!(addresses(&[("prod", prod, "")]), ["1", "1"]);
    assert_eq!(
        addresses(&[("staging", staging, r#""shared":true"#)]),
        ["", ""]
    );
    assert_eq!(
        addresses(&[("prod", prod, ""), ("staging", staging, "")]),
        ["", "1"]
    );
    assert_eq!(
        addresses(&[("prod", prod, named), ("staging", staging, "")]),
        ["1", "1"]
    );
    assert_eq!(
        addresses(&[("prod", prod, named), ("staging", staging, named)]),
        ["12", "1"]
    );
}

#[test]
fn a_secondary_port_is_in_srv_records_only_if_the_query_names_it() {
    let mut table = table(&[BASE]);
    let entry = Entry {
        instance: "b",
        port: 9090,
        port_name: "9090",
        ..BASE
    };
    let value = value(&entry).replace(
        r#""updated_at""#,
        r#""origin":{"secondary":true},"updated_at""#,
    );
    table.record_change(key(&entry).as_bytes(), Some(value.as_bytes()));
    table.apply_pending(0);
    for (name, port) in [
        ("shop", " 8080 "),
        ("_shop._tcp", " 8080 "),
        ("_9090._tcp.shop", " 9090 "),
    ] {
        let mut lines = records_of(&table, &format!("SRV {name}.muster.internal"));
        lines.retain(|line| line.contains(" SRV "));
        assert!(
            matches!(&lines[..], [line] if line.contains(port)),
            "{lines:?}"
        );
    }
}
