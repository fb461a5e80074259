#[path = "desired_tests/labels.rs"]
mod labels;
#[path = "desired_tests/secrets.rs"]
mod secrets;
#[path = "desired_tests/service_checks.rs"]
mod service_checks;
#[path = "desired_tests/traefik.rs"]
mod traefik;
#[path = "desired_tests/unpublished.rs"]
mod unpublished;

use std::collections::BTreeMap;

use catalog::layout::Kind;
use proptest::prelude::*;

use catalog::record::Proto;

use super::draft::default_name;
use super::entries::VALUE_BYTES_MAX;
use super::*;
use crate::rules::container::{Binding, Network, Run};
use crate::rules::routes::LabelKinds;

fn port(text: &str) -> Port {
    Port::parse(text).unwrap()
}

fn binding(text: &str) -> Binding {
    let at: std::net::SocketAddr = text.parse().unwrap();
    Binding {
        address: at.ip(),
        port: at.port(),
    }
}

/// A running container of image `nginx:1.27` with one address.
fn base() -> Container {
    Container {
        agent_tags: Vec::new(),
        agent_tags_fault: None,
        id: "0123456789abcdef".into(),
        name: "front".into(),
        image: "registry.example:5000/team/nginx:1.27@sha256:aa".into(),
        labels: BTreeMap::new(),
        env: Vec::new(),
        run: Run::Running,
        health: None,
        started_at: String::new(),
        started_nanos: None,
        exposed: BTreeSet::new(),
        published: BTreeMap::new(),
        network_mode: NetworkMode::Own,
        listening: None,
        process: None,
        engine: None,
        networks: vec![Network {
            name: "bridge".into(),
            v4: Some([172, 17, 0, 2].into()),
            v6: None,
            driver: None,
        }],
        stop_signal: 15,
        stop_timeout_seconds: 10,
        setup: Default::default(),
    }
}

fn rules(given: &[&str], detected: &[&str]) -> Rules {
    let parse = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
    Rules {
        host: HostAddresses {
            configured: parse(given),
            detected: parse(detected),
        },
        context: Context::for_all_proxies(),
        ..Rules::new("h1", vec![Layout::new(Kind::Registrator, "s")])
    }
}

/// The decisions as text: keys with values, then the omissions.
fn decide(container: &Container, rules: &Rules) -> String {
    let evaluation = evaluate(container, rules, State::Up, "now");
    let mut lines: Vec<String> = evaluation
        .wanted
        .iter()
        .map(|(key, value)| format!("{key} = {value}"))
        .collect();
    for verdict in &evaluation.verdicts {
        if let Outcome::Skipped(why) = &verdict.outcome {
            lines.push(format!("{}: {why}", verdict.port));
        }
        lines.extend(
            verdict
                .warnings
                .iter()
                .map(|warning| format!("warning: {warning}")),
        );
    }
    lines.extend(
        evaluation
            .skipped
            .iter()
            .map(|why| format!("skipped: {why}")),
    );
    lines.join("\n")
}

#[test]
fn a_one_off_container_is_skipped_and_its_labels_are_no_error() {
    let rules = Rules {
        internal: true,
        ..Rules::new("h1", vec![Layout::new(Kind::Native, "s")])
    };
    for (value, is_registered) in [("True", false), ("False", true)] {
        let mut container = base();
        container.exposed.insert(port("80/tcp"));
        let labels = [
            ("com.docker.compose.oneoff", value),
            ("muster.route", "a.test"),
        ];
        container.labels = labels.map(|(key, value)| (key.into(), value.into())).into();
        let found = evaluate(&container, &rules, State::Up, "now");
        assert_eq!(!found.wanted.is_empty(), is_registered);
        assert_eq!(found.unrouted, None);
    }
}

#[test]
fn a_name_for_all_ports_stands_for_one_and_renames_none() {
    let traefik = "traefik.http.routers.a.rule=Host(`a.test`) traefik.http.services.a.loadbalancer.server.port=9090";
    for (ports, labels, upstream_names, expected) in [
        ("22 80 53/udp", "", false, "80"),
        ("22 3000", "", false, "3000"),
        ("3306 33060 53/udp", "", false, "3306"),
        ("53 53/udp 9153", "", false, "53 53-udp"),
        ("80 9090", traefik, false, "9090"),
        (
            "80 9090",
            "muster.ports.a.port=80 muster.ports.b.port=9090",
            false,
            "a b",
        ),
        ("80 9090", "", true, "80 9090"),
    ] {
        let mut container = base();
        container.exposed = ports.split(' ').map(port).collect();
        let labels = labels.split_whitespace().chain(["muster.name=web"]);
        let labels = labels.filter_map(|label| label.split_once('='));
        container.labels = labels
            .map(|(key, value)| (key.into(), value.into()))
            .collect();
        let rules = Rules {
            internal: true,
            upstream_names,
            context: Context::for_all_proxies(),
            ..Rules::new("h1", vec![Layout::new(Kind::Native, "s")])
        };
        let mut main = Vec::new();
        for verdict in evaluate(&container, &rules, State::Up, "now").verdicts {
            let Outcome::Registered(record) = verdict.outcome else {
                panic!("{verdict}")
            };
            assert_eq!(record.name, "web");
            main.extend((!record.is_secondary()).then(|| record.port_name.clone()));
        }
        assert_eq!(main.join(" "), expected, "{ports}");
    }
}

#[test]
fn a_route_without_a_registered_port_names_why_the_port_is_skipped() {
    let mut container = base();
    container.exposed.insert(port("80/tcp"));
    container.networks.clear();
    for (label, internal, advice) in [
        ("muster.route", false, "publish it with -p"),
        ("muster.route", true, "muster.source=host"),
        ("caddy", false, "publish it with -p"),
    ] {
        container.labels = [
            (label, "a.test"),
            ("caddy.reverse_proxy", "{{upstreams 80}}"),
        ]
        .iter()
        .take(if label == "caddy" { 2 } else { 1 })
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
        let rules = Rules {
            internal,
            ..rules(&["10.0.0.1"], &[])
        };
        let found = evaluate(&container, &rules, State::Up, "now");
        let text = [found.warnings, found.unsupported].concat().join("\n");
        assert!(
            text.contains("a.test: port 80 is not registered: "),
            "{text}"
        );
        assert!(text.contains(advice), "{text}");
    }
}

#[test]
fn addresses_of_published_ports() {
    let v4 = &["192.168.1.102"][..];
    let both = &["192.168.1.102", "fd00::102"][..];
    // Description, bindings, configured addresses, detected addresses, expected result.
    type Case<'a> = (
        &'a str,
        &'a [&'a str],
        &'a [&'a str],
        &'a [&'a str],
        &'a str,
    );
    let known: &[Case] = &[
        (
            "everywhere",
            &["0.0.0.0:10000"],
            &[],
            v4,
            "= 192.168.1.102:10000",
        ),
        (
            "everywhere, both families",
            &["0.0.0.0:10000", "[::]:10000"],
            &[],
            both,
            "= 192.168.1.102:10000",
        ),
        (
            "IPv6 only",
            &["[::]:10000"],
            &[],
            both,
            "= [fd00::102]:10000",
        ),
        (
            "IPv6 only, none known",
            &["[::]:10000"],
            &[],
            v4,
            "no address of this host is known",
        ),
        (
            "one address",
            &["10.1.1.1:10000"],
            &[],
            v4,
            "= 10.1.1.1:10000",
        ),
        (
            "told",
            &["0.0.0.0:10000"],
            &["10.9.9.9"],
            v4,
            "= 10.9.9.9:10000",
        ),
        (
            "configured, bound elsewhere",
            &["10.1.1.1:10000"],
            &["10.9.9.9"],
            v4,
            "= 10.9.9.9:10000",
        ),
        (
            "configured for the other family",
            &["[::]:10000"],
            &["10.9.9.9"],
            v4,
            "not published for the address family",
        ),
        (
            "local",
            &["127.0.0.1:10000"],
            &[],
            v4,
            "published on 127.0.0.1 only",
        ),
        (
            "local, another address configured",
            &["127.0.0.1:10000"],
            &["10.9.9.9"],
            v4,
            "published on 127.0.0.1 only",
        ),
        (
            "local, configured as such",
            &["127.0.0.1:10000"],
            &["127.0.0.1"],
            v4,
            "= 127.0.0.1:10000",
        ),
        (
            "local and real",
            &["127.0.0.1:10000", "10.1.1.1:10000"],
            &[],
            v4,
            "= 10.1.1.1:10000",
        ),
        (
            "nothing known",
            &["0.0.0.0:10000"],
            &[],
            &[],
            "no address of this host is known",
        ),
    ];
    for (what, bindings, configured, detected, want) in known {
        let mut container = base();
        container.exposed.insert(port("80"));
        let bindings = bindings.iter().map(|text| binding(text)).collect();
        container.published.insert(port("80"), bindings);
        let decided = decide(&container, &rules(configured, detected));
        assert!(decided.contains(want), "{what}: {decided}");
        assert_eq!(decided.lines().count(), 1, "{what}: {decided}");
    }
}

#[test]
fn every_address_of_a_port_is_in_the_record() {
    let mut container = base();
    let bindings = vec![binding("[::]:10000"), binding("0.0.0.0:10000")];
    container.published.insert(port("80"), bindings);
    let evaluation = evaluate(
        &container,
        &rules(&[], &["fd00::102", "192.168.1.102"]),
        State::Up,
        "now",
    );
    let Outcome::Registered(record) = &evaluation.verdicts[0].outcome else {
        panic!("{evaluation:?}");
    };
    let addresses: Vec<String> = record
        .addresses
        .iter()
        .map(|address| address.address.to_string())
        .collect();
    assert_eq!(addresses, ["192.168.1.102", "fd00::102"]);
    assert_eq!(record.address, record.addresses[0].address);
}

#[test]
fn several_bindings_of_one_port_are_several_instances() {
    let mut container = base();
    let bindings = vec![binding("0.0.0.0:10000"), binding("0.0.0.0:10001")];
    container.published.insert(port("80"), bindings);
    assert_eq!(
        decide(&container, &rules(&["10.0.0.1"], &[])),
        "/s/nginx/h1:front:80 = 10.0.0.1:10000\n/s/nginx/h1:front:80-10001 = 10.0.0.1:10001"
    );
}

#[test]
fn names() {
    let configured = rules(&["10.0.0.1"], &[]);
    let two_ports = |labels: &[(&str, &str)]| {
        let mut container = base();
        container
            .published
            .insert(port("80"), vec![binding("0.0.0.0:1080")]);
        container
            .published
            .insert(port("443"), vec![binding("0.0.0.0:1443")]);
        for (key, value) in labels {
            container
                .labels
                .insert((*key).to_owned(), (*value).to_owned());
        }
        decide(&container, &configured)
    };
    for (labels, want) in [
        (
            &[][..],
            "/s/nginx-443/h1:front:443 = 10.0.0.1:1443\n/s/nginx-80/h1:front:80 = 10.0.0.1:1080",
        ),
        (
            &[("SERVICE_NAME", "web")],
            "/s/web-443/h1:front:443 = 10.0.0.1:1443\n/s/web-80/h1:front:80 = 10.0.0.1:1080",
        ),
        (
            &[("SERVICE_80_NAME", "web"), ("SERVICE_443_NAME", "webs")],
            "/s/web/h1:front:80 = 10.0.0.1:1080\n/s/webs/h1:front:443 = 10.0.0.1:1443",
        ),
        // Upstream counts the ignored port and calls the other one web-80.
        (
            &[("SERVICE_NAME", "web"), ("SERVICE_443_IGNORE", "1")],
            "/s/web/h1:front:80 = 10.0.0.1:1080\n443/tcp: SERVICE_443_IGNORE is set",
        ),
        (
            &[("SERVICE_80_ID", "one"), ("SERVICE_443_IGNORE", "x")],
            "/s/nginx/one = 10.0.0.1:1080\n443/tcp: SERVICE_443_IGNORE is set\n\
             warning: SERVICE_443_IGNORE=x is not a boolean; treating it as true, as registrator does",
        ),
        (
            &[("SERVICE_NAME", "a\nb"), ("SERVICE_443_NAME", "good")],
            "/s/good/h1:front:443 = 10.0.0.1:1443\n\
             80/tcp: service name \"a\\nb-80\" contains control characters",
        ),
        (
            &[
                ("SERVICE_80_NAME", "x"),
                ("SERVICE_443_NAME", "x"),
                ("SERVICE_ID", "same"),
            ],
            "/s/x/same = 10.0.0.1:1080\n443/tcp: another port of this container has the key /s/x/same",
        ),
    ] {
        assert_eq!(two_ports(labels), want, "{labels:?}");
    }
}

#[test]
fn default_names() {
    const COMPOSE: &str = "com.docker.compose.service";
    const SWARM: &str = "com.docker.swarm.service.name";
    for (image, service, want) in [
        ("redis", None, "redis"),
        ("redis:7", None, "redis"),
        ("gliderlabs/redis:7", Some((COMPOSE, "cache")), "redis"),
        ("host:5000/a/b", None, "b"),
        ("redis@sha256:0123", None, "redis"),
        // As Swarm names the image of a task.
        ("redis:7@sha256:0123", Some((SWARM, "cache")), "redis"),
        ("sha256:0123456789ab", None, "front"),
        ("sha256:0123456789ab", Some((COMPOSE, "cache")), "cache"),
        ("sha256:0123456789ab", Some((SWARM, "cache")), "cache"),
        ("0123456789abcdef", Some((COMPOSE, "cache")), "cache"),
        ("", None, "front"),
    ] {
        let mut container = base();
        container.image = image.into();
        if let Some((label, service)) = service {
            container.labels.insert(label.into(), service.into());
        }
        assert_eq!(default_name(&container), want, "{image:?}");
    }
}

#[test]
fn container_addresses() {
    let mut configured = rules(&["10.0.0.1"], &[]);
    configured.internal = true;
    let mut container = base();
    container.exposed.extend([port("80"), port("53/udp")]);
    container
        .published
        .insert(port("80"), vec![binding("0.0.0.0:1080")]);
    assert_eq!(
        decide(&container, &configured),
        "/s/nginx-53/h1:front:53:udp = 172.17.0.2:53\n/s/nginx-80/h1:front:80 = 172.17.0.2:80"
    );
    // A label may name an undeclared port.
    container.exposed.clear();
    container.published.clear();
    container
        .labels
        .insert("SERVICE_9000_NAME".into(), "app".into());
    assert_eq!(
        decide(&container, &configured),
        "/s/app/h1:front:9000 = 172.17.0.2:9000"
    );
    // The first network with an address counts, in the engine's order of preference.
    container.networks.insert(
        0,
        Network {
            name: "empty".into(),
            v4: None,
            v6: None,
            driver: None,
        },
    );
    container.networks.insert(
        1,
        Network {
            name: "six".into(),
            v4: None,
            v6: Some("fd00::7".parse().unwrap()),
            driver: None,
        },
    );
    assert_eq!(
        decide(&container, &configured),
        "/s/app/h1:front:9000 = [fd00::7]:9000"
    );
    // Swarm's mesh is the last choice, unless it is named explicitly.
    let network = |name: &str, v4: [u8; 4]| Network {
        name: name.into(),
        v4: Some(v4.into()),
        v6: None,
        driver: None,
    };
    container.networks = vec![
        network("ingress", [10, 0, 0, 5]),
        network("shop", [10, 0, 1, 5]),
    ];
    let at = |address: &str| format!("/s/app/h1:front:9000 = {address}:9000");
    assert_eq!(decide(&container, &configured), at("10.0.0.5"));
    let task = "com.docker.swarm.task.id";
    container.labels.insert(task.into(), "t1".into());
    assert_eq!(decide(&container, &configured), at("10.0.1.5"));
    configured.preference.networks = vec!["ingress".into()];
    assert_eq!(decide(&container, &configured), at("10.0.0.5"));
    container.networks.clear();
    assert_eq!(
        decide(&container, &configured),
        "9000/tcp: the container has no address on any network (with a rootless engine, publish the port with -p and add the label muster.source=host)"
    );
}

#[test]
fn other_ways_to_be_attached() {
    let configured = rules(&["10.0.0.1"], &[]);
    let mut container = base();
    container.exposed.insert(port("80"));
    for (mode, want) in [
        (
            NetworkMode::Host,
            "80/tcp: it shares the host's network, and the agent cannot see whether it listens (label SERVICE_80_NAME registers it)",
        ),
        (NetworkMode::None, "skipped: it has no network"),
        (
            NetworkMode::Container("abc".into()),
            "skipped: it shares the network of container abc, which does not run",
        ),
        (
            NetworkMode::Own,
            "80/tcp: it is not published (publish it with -p, or start the agent with --internal)",
        ),
    ] {
        container.network_mode = mode;
        assert_eq!(decide(&container, &configured), want);
    }
    container.network_mode = NetworkMode::Host;
    container.listening = Some(BTreeSet::new());
    assert_eq!(
        decide(&container, &configured),
        format!("80/tcp: {}", SkipReason::NotListening)
    );
    assert!(evaluate(&container, &configured, State::Up, "now").waits_for_listener());
    container.listening = Some([port("80")].into());
    let want = "/s/nginx/h1:front:80 = 10.0.0.1:80";
    assert_eq!(decide(&container, &configured), want);
    // A label on the port, or a name where only one port can be meant, has the same effect.
    container.listening = None;
    for (label, want) in [
        ("SERVICE_80_X", "/s/nginx/h1:front:80 = 10.0.0.1:80"),
        ("SERVICE_NAME", "/s/x/h1:front:80 = 10.0.0.1:80"),
    ] {
        container.labels = BTreeMap::from([(label.to_owned(), "x".to_owned())]);
        assert_eq!(decide(&container, &configured), want);
    }
    container.labels.clear();
    container.listening = Some([port("80")].into());
    assert_eq!(
        decide(&container, &rules(&[], &[])),
        "80/tcp: no address of this host is known (set one with --ip)"
    );
    container.exposed.clear();
    assert_eq!(
        decide(&container, &configured),
        "skipped: it exposes and publishes no port"
    );
}

#[test]
fn stopped_paused_and_restarting_containers_are_skipped() {
    for (run, why) in [
        (Run::Stopped, "skipped: it does not run"),
        (Run::Paused, "skipped: it is paused"),
        (Run::Restarting, "skipped: it waits to be restarted"),
    ] {
        let mut container = base();
        container
            .published
            .insert(port("80"), vec![binding("0.0.0.0:1080")]);
        container.run = run;
        assert_eq!(decide(&container, &rules(&["10.0.0.1"], &[])), why);
    }
}

#[test]
fn tags_attributes_and_the_container_are_in_the_record() {
    let mut container = base();
    container
        .published
        .insert(port("53/udp"), vec![binding("0.0.0.0:1053")]);
    for (key, value) in [
        ("SERVICE_TAGS", "a, b"),
        ("SERVICE_REGION", "us2"),
        ("com.docker.compose.project", "shop"),
        ("com.docker.compose.service", "dns"),
    ] {
        container.labels.insert(key.into(), value.into());
    }
    let evaluation = evaluate(&container, &rules(&["10.0.0.1"], &[]), State::Up, "now");
    let Outcome::Registered(record) = &evaluation.verdicts[0].outcome else {
        panic!("{evaluation:?}");
    };
    assert_eq!(record.tags, ["a", "b", "udp"]);
    assert_eq!(
        record.meta,
        BTreeMap::from([("region".to_owned(), "us2".to_owned())])
    );
    assert_eq!(record.instance, "h1-0123456789ab-53-udp");
    let of = record.container.as_ref().unwrap();
    assert_eq!(
        (of.project.as_deref(), of.service.as_deref(), of.port),
        (Some("shop"), Some("dns"), 53)
    );
}

fn any_container() -> impl Strategy<Value = Container> {
    let ports = prop::collection::btree_set((1_u16..6, any::<bool>()), 0..4);
    let bindings = prop::collection::vec(
        (1_u16..6, any::<bool>(), any::<IpAddr>(), 1_u16..9, 0_u8..4),
        0..6,
    );
    let labels = prop::collection::btree_map(
        "SERVICE_([1-5]_)?(NAME|ID|TAGS|IGNORE|X)",
        "([a-c]|true|\\PC){0,4}",
        0..5,
    );
    (ports, bindings, labels, 0_u8..3).prop_map(|(ports, bindings, labels, mode)| {
        let make = |(number, udp)| Port {
            number,
            proto: if udp { Proto::Udp } else { Proto::Tcp },
        };
        let mut container = base();
        container.exposed = ports.into_iter().map(make).collect();
        container.labels = labels;
        container.network_mode = if mode == 0 {
            NetworkMode::Host
        } else {
            NetworkMode::Own
        };
        for (number, udp, address, host_port, kind) in bindings {
            let address = match kind {
                0 => "0.0.0.0".parse().unwrap(),
                1 => "::".parse().unwrap(),
                2 => "127.0.0.1".parse().unwrap(),
                _ => address,
            };
            container
                .published
                .entry(make((number, udp)))
                .or_default()
                .push(Binding {
                    address,
                    port: host_port,
                });
        }
        container
    })
}

#[test]
fn a_record_refused_by_one_layout_is_still_written_to_the_others() {
    let mut rules = rules(&[], &[]);
    rules.internal = true;
    rules.layouts = ["native=n", "skydns=cluster.local", "traefik"]
        .map(|text| Layout::parse(text, "").unwrap())
        .into();
    let mut container = base();
    container.exposed = [port("80")].into();
    for (name, keys, warnings) in [("web", 3, 0), ("8080", 2, 1), ("___", 1, 2), ("a/b", 1, 2)] {
        container.labels = [("SERVICE_NAME".to_owned(), name.to_owned())].into();
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        let verdict = &evaluation.verdicts[0];
        assert_eq!(
            (evaluation.wanted.len(), verdict.warnings.len()),
            (keys, warnings),
            "{verdict:?}"
        );
        let registered = matches!(verdict.outcome, Outcome::Registered(_));
        assert_eq!(registered, keys > 0, "{verdict:?}");
    }
    // Attributes are in the first one alone.
    container.labels = [("SERVICE_LONG".to_owned(), "x".repeat(VALUE_BYTES_MAX))].into();
    let evaluation = evaluate(&container, &rules, State::Up, "now");
    assert_eq!(evaluation.wanted.len(), 2);
    let configured = &evaluation.verdicts[0].warnings;
    assert!(
        configured[0].starts_with("not written under /n/: its value would have"),
        "{configured:?}"
    );
}

proptest! {
    #[test]
    fn every_registered_record_is_reachable_and_readable(
        container in any_container(),
        internal: bool,
        configured: bool,
    ) {
        let mut rules = rules(if configured { &["10.0.0.1"] } else { &[] }, &["10.0.0.2", "fd00::2"]);
        rules.internal = internal;
        rules.layouts = vec![Layout::new(Kind::Registrator, "s"), Layout::new(Kind::Native, "n")];
        let evaluation = evaluate(&container, &rules, State::Up, "2026-11-20T04:48:44.123Z");
        let mut keys = 0;
        for verdict in &evaluation.verdicts {
            let Outcome::Registered(record) = &verdict.outcome else { continue };
            prop_assert!(record.port > 0);
            for address in &record.addresses {
                let ip = address.address;
                prop_assert!(!ip.is_unspecified() && !ip.is_loopback(), "{ip}");
            }
            // Address and port come from one source.
            let of_container = record.port == verdict.port.number;
            if container.network_mode == NetworkMode::Host || internal {
                prop_assert!(of_container);
            } else {
                let bindings = &container.published[&verdict.port];
                let served = bindings.iter().any(|binding| {
                    binding.port == record.port && binding.address.is_ipv4() == record.address.is_ipv4()
                });
                prop_assert!(served, "{record:?} of {bindings:?}");
            }
            for (layout, key) in rules.layouts.iter().zip(["/s", "/n"]) {
                let Ok(mut entries) = layout.entries(record) else {
                    let configured = format!("not written under {}", layout.root());
                    prop_assert!(verdict.warnings.iter().any(|text| text.starts_with(&configured)));
                    continue;
                };
                let entry = entries.remove(0);
                keys += 1;
                prop_assert!(entry.key.starts_with(key));
                prop_assert_eq!(&evaluation.wanted[&entry.key], &entry.value);
            }
        }
        prop_assert_eq!(keys, evaluation.wanted.len());
        prop_assert!(!evaluation.verdicts.is_empty() || evaluation.skipped.is_some());
    }
}

#[test]
fn a_container_on_another_one_s_network_is_reached_through_it() {
    let mut owner = base();
    owner
        .published
        .insert(port("80"), vec![binding("0.0.0.0:1080")]);
    owner
        .published
        .insert(port("9000"), vec![binding("0.0.0.0:19000")]);
    let mut own = base();
    own.name = "side".into();
    own.network_mode = NetworkMode::Container("front".into());
    own.networks.clear();
    own.exposed.insert(port("9000"));
    let attached = own.on_network_of(&owner, &labelled_ports(&own));
    let want = "/s/nginx/h1:side:9000 = 10.0.0.1:19000";
    assert_eq!(decide(&attached, &rules(&["10.0.0.1"], &[])), want);
    let mut internal = rules(&[], &[]);
    internal.internal = true;
    assert_eq!(
        decide(&attached, &internal),
        "/s/nginx/h1:side:9000 = 172.17.0.2:9000"
    );
}

#[test]
fn a_container_that_lacks_its_route_has_a_reason_unless_it_is_excluded() {
    let mut rules = Rules::new("h1", vec![Layout::new(Kind::Native, "s")]);
    rules.internal = true;
    rules.context = Context::for_all_proxies();
    let traefik = "traefik.http.routers.a.rule=Header(`a`,`b`)";
    for (labels, has_port, has_network, expected) in [
        ("", true, true, None),
        ("", false, false, None),
        ("muster.nmae=a", true, true, None),
        ("muster.route=none", false, true, None),
        ("muster.route=a.test", true, true, None),
        (
            "muster.route=a.test muster.check.tcp=true",
            true,
            true,
            None,
        ),
        ("muster.route=a.test muster.enable=false", false, true, None),
        (
            "muster.route=a.test",
            false,
            true,
            Some("no port; set the label muster.port"),
        ),
        (
            "muster.route=a.test",
            true,
            false,
            Some("no network; create it again"),
        ),
        (
            "muster.rout=a.test",
            true,
            true,
            Some("did you mean muster.route? (it asks for a.test)"),
        ),
        ("muster.route=https://a.test/", true, true, Some("is a URL")),
        (
            "muster.route=a.test,https://b.test/",
            true,
            true,
            Some("is a URL"),
        ),
        (traefik, true, true, Some("no route from traefik")),
    ] {
        let mut container = base();
        let pairs = labels.split(' ').filter_map(|label| label.split_once('='));
        container.labels = pairs
            .map(|(key, value)| (key.into(), value.into()))
            .collect();
        container.exposed.extend(has_port.then(|| port("80")));
        if !has_network {
            container.network_mode = NetworkMode::None;
        }
        let found = evaluate(&container, &rules, State::Up, "now").unrouted;
        let found = found.map(|reason| reason.text);
        match (&found, expected) {
            (Some(found), Some(part)) => assert!(found.contains(part), "{labels}: {found}"),
            _ => assert_eq!(found.as_deref(), expected, "{labels}"),
        }
        container.run = Run::Stopped;
        assert_eq!(
            evaluate(&container, &rules, State::Up, "now").unrouted,
            None
        );
    }
}

#[test]
fn a_missing_route_has_its_kind_its_label_and_its_address() {
    use catalog::reason::ReasonKind::{Label, OtherProxy, Skipped};
    let mut rules = Rules::new("h1", vec![Layout::new(Kind::Native, "s")]);
    rules.internal = true;
    rules.context.labels = LabelKinds::default();
    for (label, value, has_port, kind) in [
        ("muster.rout", "a.test", true, Label),
        ("muster.route", "https://a.test/", true, Label),
        ("muster.route", "'a.test'", true, Label),
        ("muster.route", "a.test:8080", true, Label),
        ("muster.route", "a.test", false, Skipped),
        ("caddy", "a.test", true, OtherProxy),
    ] {
        let mut container = crate::decide::agent::tests::web("a", 0);
        container.labels = [(label.into(), value.into())].into();
        if kind == OtherProxy {
            let directive = ("caddy.reverse_proxy".into(), "{{upstreams 80}}".into());
            container.labels.extend([directive]);
        }
        if !has_port {
            (container.exposed, container.published) = Default::default();
        }
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        let reason = evaluation.unrouted.expect(value);
        let expected = (kind, (kind == Label).then_some(label));
        assert_eq!((reason.kind, reason.label.as_deref()), expected, "{value}");
        let missing: Vec<String> = evaluation
            .missing_routes
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(missing, ["a.test"], "{value}");
    }
}

#[test]
fn a_container_without_the_required_traefik_enable_lacks_no_route() {
    let mut rules = Rules::new("h1", vec![Layout::new(Kind::Native, "s")]);
    rules.internal = true;
    rules.context.labels = LabelKinds::parse("traefik").unwrap();
    rules.context.requires_traefik_enable = Some(true);
    let mut container = base();
    container.labels = [(
        "traefik.http.routers.a.rule".into(),
        "Host(`a.test`)".into(),
    )]
    .into();
    container.exposed.extend([port("80")]);
    let evaluation = evaluate(&container, &rules, State::Up, "now");
    assert_eq!(evaluation.unrouted, None);
    assert!(
        evaluation
            .unsupported
            .concat()
            .contains("traefik.enable: it is missing")
    );
}

#[test]
fn a_port_without_an_address_of_the_chosen_family_names_the_flag() {
    for (label, internal) in [("", true), ("bridge", true), ("", false)] {
        let mut container = crate::decide::agent::tests::web("a", 0);
        let binding = Binding {
            address: "0.0.0.0".parse().unwrap(),
            port: 8080,
        };
        container.published.insert(port("80/tcp"), vec![binding]);
        if !label.is_empty() {
            (container.labels).insert("muster.network".to_owned(), label.to_owned());
        }
        let mut rules = Rules::new("h1", vec![Layout::new(Kind::Native, "s")]);
        rules.internal = internal;
        rules.host.detected = vec!["10.0.0.1".parse().unwrap()];
        rules.preference.families = crate::rules::address::Families::V6;
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        let Outcome::Skipped(reason) = &evaluation.verdicts[0].outcome else {
            panic!("{label} {internal}: registered");
        };
        let reason = reason.to_string();
        assert!(reason.contains("--family ipv6 excludes"), "{reason}");
        assert!(!reason.contains("rootless"), "{reason}");
    }
}
