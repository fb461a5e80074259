//! How labels and manual overrides change registrations.

use super::*;
use crate::rules::template::Filter;

fn labelled(container: &Container, labels: &[(&str, &str)]) -> Container {
    let mut container = container.clone();
    for (name, value) in labels {
        container.labels.insert((*name).into(), (*value).into());
    }
    container
}

#[test]
fn names_as_upstream_gives_them() {
    let mut container = base();
    for (text, at) in [("80", "0.0.0.0:1080"), ("443", "0.0.0.0:1443")] {
        container.published.insert(port(text), vec![binding(at)]);
    }
    let mut upstream = rules(&["10.0.0.1"], &[]);
    upstream.upstream_names = true;
    // An ignored port still counts, so the other one keeps its suffix.
    let container = labelled(
        &container,
        &[("SERVICE_443_IGNORE", "1"), ("SERVICE_NAME", "web")],
    );
    let want = "/s/web-80/h1:front:80 = 10.0.0.1:1080\n443/tcp: SERVICE_443_IGNORE is set";
    assert_eq!(decide(&container, &upstream), want);
    upstream.admission.explicit = true;
    assert_eq!(decide(&container, &upstream), want);
    let named = labelled(
        &container,
        &[
            ("SERVICE_443_IGNORE", ""),
            ("SERVICE_NAME", ""),
            ("SERVICE_80_NAME", "x"),
        ],
    );
    let want = "/s/x/h1:front:80 = 10.0.0.1:1080\n443/tcp: it has no service name, which --explicit requires";
    assert_eq!(decide(&named, &upstream), want);
}

#[test]
fn a_second_name_of_a_port_is_marked_with_the_paths_that_its_routes_protect() {
    let mut rules = rules(&["10.0.0.1"], &[]);
    rules.internal = true;
    for (number, expected) in [("8080", &["/admin"][..]), ("9090", &[])] {
        let labels = [
            ("muster.ports.admin.port", "8080"),
            ("muster.ports.admin.route", "a.test/admin"),
            ("muster.ports.admin.route.allow", "10.0.0.0/8"),
            ("muster.ports.site.port", number),
            ("muster.ports.site.route", "a.test"),
        ];
        let evaluation = evaluate(&labelled(&base(), &labels), &rules, State::Up, "now");
        let mut marked = Vec::new();
        for verdict in &evaluation.verdicts {
            if let Outcome::Registered(record) = &verdict.outcome {
                marked.extend(record.marked_paths());
            }
        }
        assert_eq!(marked, expected, "{number}");
    }
}

/// Name, port and routes of each record.
fn routed(container: &Container, rules: &Rules) -> Vec<String> {
    let evaluation = evaluate(container, rules, State::Up, "now");
    assert_eq!(evaluation.warnings, [""; 0]);
    let records = evaluation.verdicts.iter().filter_map(|verdict| {
        let Outcome::Registered(record) = &verdict.outcome else {
            return None;
        };
        let routes = record.routes.iter().map(|route| format!(" {route}"));
        Some(format!(
            "{}:{}{}",
            record.name,
            record.port,
            routes.collect::<String>()
        ))
    });
    records.collect()
}

#[test]
fn records_have_the_routes_of_their_port() {
    let mut container = base();
    container.exposed.insert(port("80"));
    let mut rules = rules(&["10.0.0.1"], &[]);
    rules.internal = true;
    let own = labelled(&container, &[("muster.route", "a.test")]);
    assert_eq!(routed(&own, &rules), ["nginx:80 a.test"]);
    // nginx-proxy reaches ports that the image does not declare. The others keep their names.
    let mut other = container.clone();
    other.env = vec!["VIRTUAL_HOST=a.test".into(), "VIRTUAL_PORT=8080".into()];
    assert_eq!(
        routed(&other, &rules),
        ["nginx:80", "nginx-8080:8080 a.test"]
    );
    other.exposed.clear();
    assert_eq!(routed(&other, &rules), ["nginx:8080 a.test"]);
    // With published ports, the route uses the published port.
    rules.internal = false;
    other
        .published
        .insert(port("8080"), vec![binding("0.0.0.0:1080")]);
    assert_eq!(routed(&other, &rules), ["nginx:1080 a.test"]);
}

#[test]
fn the_service_prefix_is_prepended_to_names_and_ids() {
    let mut container = base();
    let at = binding("0.0.0.0:1080");
    container.published.insert(port("80"), vec![at]);
    let mut rules = rules(&["10.0.0.1"], &[]);
    rules.service_prefix = Some("trial".to_owned());
    let want = "/s/trial-nginx/trial:h1:front:80 = 10.0.0.1:1080";
    assert_eq!(decide(&container, &rules), want);
}

#[test]
fn opt_in_and_filters_decide_which_containers_are_registered() {
    let mut container = base();
    container
        .published
        .insert(port("80"), vec![binding("0.0.0.0:1080")]);
    let key = "/s/nginx/h1:front:80 = 10.0.0.1:1080";
    let filter = |text: &str| Admission {
        filter: Some(Filter::parse(text).unwrap()),
        ..Admission::default()
    };
    let opt_in = Admission {
        opt_in: true,
        ..Admission::default()
    };
    let on = &[("muster.enable", "true")][..];
    let off = &[("muster.enable", "no")][..];
    for (admission, labels, want) in [
        (Admission::default(), &[][..], key.to_owned()),
        (
            Admission::default(),
            off,
            "skipped: its label muster.enable is false".to_owned(),
        ),
        (
            opt_in.clone(),
            &[],
            "skipped: it has no label muster.enable=true, which --opt-in requires".to_owned(),
        ),
        (opt_in, on, key.to_owned()),
        (filter("name == \"front\""), &[], key.to_owned()),
        (
            filter("labels.tier == \"x\""),
            &[],
            "skipped: it does not match the filter labels.tier == \"x\"".to_owned(),
        ),
    ] {
        let mut rules = rules(&["10.0.0.1"], &[]);
        rules.admission = admission;
        assert_eq!(decide(&labelled(&container, labels), &rules), want);
    }
}

#[test]
fn labels_select_the_registered_address() {
    let mut container = base();
    container
        .published
        .insert(port("80"), vec![binding("0.0.0.0:1080")]);
    container.networks.push(Network {
        name: "shop_back".into(),
        v4: Some([10, 9, 0, 2].into()),
        v6: Some("fd00::9".parse().unwrap()),
        driver: None,
    });
    container
        .labels
        .insert("com.docker.compose.project".into(), "shop".into());
    let on = |name: &str, value: &str| {
        let container = labelled(&container, &[(name, value)]);
        let text = decide(&container, &rules(&["10.0.0.1"], &[]));
        text.trim_start_matches("/s/nginx/h1:front:80 = ")
            .to_owned()
    };
    for (name, value, want) in [
        ("muster.source", "host", "10.0.0.1:1080"),
        ("muster.source", "container", "172.17.0.2:80"),
        ("muster.network", "shop_back", "10.9.0.2:80"),
        ("muster.network", "back", "10.9.0.2:80"),
        (
            "muster.network",
            "front",
            "80/tcp: the container has no address on network front",
        ),
        ("muster.address", "192.0.2.7", "192.0.2.7:1080"),
        ("muster.address", "192.0.2.7:8", "192.0.2.7:8"),
        ("muster.address", "127.0.0.1", "127.0.0.1:1080"),
    ] {
        assert_eq!(on(name, value), want, "{name}={value}");
    }
    let mut internal = rules(&[], &[]);
    internal.internal = true;
    let mut with = |networks: &[&str], ranges: &[&str], families| {
        internal.preference = Preference {
            networks: networks.iter().map(|name| (*name).to_owned()).collect(),
            ranges: ranges.iter().map(|range| range.parse().unwrap()).collect(),
            families,
        };
        let Outcome::Registered(record) =
            &evaluate(&container, &internal, State::Up, "").verdicts[0].outcome
        else {
            panic!("not registered");
        };
        let all: Vec<String> = record
            .addresses
            .iter()
            .map(|a| a.address.to_string())
            .collect();
        all.join(" ")
    };
    use crate::rules::address::Families;
    assert_eq!(with(&[], &[], Families::V4First), "172.17.0.2");
    assert_eq!(
        with(&["none", "shop_back"], &[], Families::V4First),
        "10.9.0.2 fd00::9"
    );
    assert_eq!(
        with(&["shop_back"], &[], Families::V6First),
        "fd00::9 10.9.0.2"
    );
    assert_eq!(
        with(&[], &["fd00::/8", "10.0.0.0/8"], Families::V4First),
        "fd00::9 10.9.0.2"
    );
    assert_eq!(
        with(&[], &["10.0.0.0/8"], Families::V4First),
        "10.9.0.2 fd00::9"
    );
    assert_eq!(with(&["bridge"], &[], Families::V6), "fd00::9");
}

#[test]
fn the_configured_address_label_sets_the_address() {
    let mut container = base();
    container
        .published
        .insert(port("80"), vec![binding("0.0.0.0:1080")]);
    let mut rules = rules(&["10.0.0.1"], &[]);
    rules.admission.address_label = Some("ip".into());
    for (text, want) in [
        ("192.168.9.9/24", "/s/nginx/h1:front:80 = 192.168.9.9:1080"),
        ("fd00::3", "/s/nginx/h1:front:80 = [fd00::3]:1080"),
        (
            "me",
            "80/tcp: its address label \"me\" is not an IP address",
        ),
    ] {
        assert_eq!(decide(&labelled(&container, &[("ip", text)]), &rules), want);
    }
    assert_eq!(
        decide(&container, &rules),
        "/s/nginx/h1:front:80 = 10.0.0.1:1080"
    );
}

#[test]
fn a_broken_template_keeps_only_its_own_port_out() {
    let mut container = base();
    for (text, at) in [("80", "0.0.0.0:1080"), ("81", "0.0.0.0:1081")] {
        container.published.insert(port(text), vec![binding(at)]);
    }
    let container = labelled(
        &container,
        &[
            ("muster.ports.a.port", "80"),
            ("muster.ports.a.name", "{{ labels.none }}"),
            ("muster.ports.b.port", "81"),
            ("muster.ports.b.name", "{{ name }}-x"),
        ],
    );
    let text = decide(&container, &rules(&["10.0.0.1"], &[]));
    let (key, fault) = text.split_once('\n').unwrap();
    assert_eq!(key, "/s/front-x/h1:front:81 = 10.0.0.1:1081");
    assert!(
        fault.starts_with("80/tcp: label muster.ports.a.name: "),
        "{fault}"
    );
}

#[test]
fn overrides_and_maintenance_take_out_of_layouts_without_states() {
    let mut container = base();
    container
        .published
        .insert(port("80"), vec![binding("0.0.0.0:1080")]);
    let mut rules = rules(&["10.0.0.1"], &[]);
    rules.layouts = vec![
        Layout::new(Kind::Native, "n"),
        Layout::new(Kind::Registrator, "s"),
    ];
    let state = |container: &Container, rules: &Rules| {
        let evaluation = evaluate(container, rules, State::Up, "");
        let Outcome::Registered(record) = &evaluation.verdicts[0].outcome else {
            panic!("{evaluation:?}");
        };
        (record.state, record.weight, evaluation.wanted.len())
    };
    assert_eq!(state(&container, &rules), (State::Up, 100, 2));
    let unhealthy = labelled(
        &container,
        &[("muster.maintenance", "true"), ("muster.weight", "5")],
    );
    assert_eq!(state(&unhealthy, &rules), (State::Maintenance, 5, 1));
    let stored = [(
        "/muster/overrides/container/h1/front",
        &br#"{"state":"draining","weight":1}"#[..],
    )];
    rules.overrides = Overrides::read(stored);
    assert_eq!(state(&container, &rules), (State::Draining, 1, 1));
    let chosen = labelled(&container, &[("muster.layout", "registrator,grpc")]);
    let evaluation = evaluate(&chosen, &rules, State::Up, "");
    assert_eq!(
        evaluation.warnings,
        ["label muster.layout: the agent does not write grpc"]
    );
}

#[test]
fn an_invalid_tag_is_dropped_and_the_service_is_kept() {
    let mut container = base();
    let at = vec![binding("0.0.0.0:1080")];
    container.published.insert(port("80"), at);
    let mut configured = rules(&["10.0.0.1"], &[]);
    configured.tags = vec!["good".into(), "{{ labels.none }}".into()];
    let evaluation = evaluate(&container, &configured, State::Up, "now");
    let Outcome::Registered(record) = &evaluation.verdicts[0].outcome else {
        panic!("{evaluation:?}");
    };
    assert_eq!(record.tags, ["good"]);
    let warnings = &evaluation.verdicts[0].warnings;
    assert!(
        warnings[0].contains("registered without the tag"),
        "{warnings:?}"
    );
    let of_container = labelled(&container, &[("muster.tags", "a,{{ labels.none }}")]);
    assert!(decide(&of_container, &configured).starts_with("/s/nginx/h1:front:80 = 10.0.0.1:1080"));
    // Without a name nothing can be registered, and nothing that is there may go.
    let nameless = labelled(&container, &[("muster.name", "{{ labels.none }}")]);
    let evaluation = evaluate(&nameless, &configured, State::Up, "now");
    let outcome = &evaluation.verdicts[0].outcome;
    assert!(
        matches!(outcome, Outcome::Skipped(why) if why.is_invalid()),
        "{outcome:?}"
    );
}

#[test]
fn a_label_declares_a_port_only_by_its_name() {
    let mut internal = rules(&["10.0.0.1"], &[]);
    internal.internal = true;
    let container = base();
    let plain = decide(&container, &internal);
    for label in [("SERVICE_9999_TAGS", "x"), ("SERVICE_9999_IGNORE", "true")] {
        assert_eq!(
            decide(&labelled(&container, &[label]), &internal),
            plain,
            "{label:?}"
        );
    }
    let named = labelled(&container, &[("SERVICE_9999_NAME", "more")]);
    assert!(
        decide(&named, &internal).contains("/s/more/"),
        "{}",
        decide(&named, &internal)
    );
    // As gliderlabs registrator: declared ports only.
    internal.upstream_names = true;
    assert_eq!(decide(&named, &internal), plain);
}

/// `SERVICE_IP` replaces the host's address, so it has no effect where the container's own address is used.
#[test]
fn another_address_of_the_host() {
    let mut container = labelled(&base(), &[("SERVICE_IP", "10.9.9.9")]);
    let published = vec![binding("0.0.0.0:10000")];
    container.published.insert(port("80"), published);
    container.exposed.insert(port("80"));
    let outside = rules(&[], &["192.168.1.102"]);
    let inside = Rules {
        internal: true,
        ..outside.clone()
    };
    for (rules, at) in [(outside, "= 10.9.9.9:10000"), (inside, "= 172.17.0.2:80")] {
        let decided = decide(&container, &rules);
        assert!(decided.ends_with(at), "{decided}");
    }
}

#[test]
fn the_network_label_of_another_proxy_selects_the_address() {
    let traefik = ("traefik.http.routers.a.rule", "Host(`a.test`)");
    for (labels, expected) in [
        (
            [traefik, ("traefik.docker.network", "proxy")],
            "10.0.1.2:80",
        ),
        (
            [traefik, ("traefik.docker.network", "absent")],
            "10.0.0.97:80",
        ),
        (
            [("caddy", "a.test"), ("caddy_ingress_network", "proxy")],
            "10.0.1.2:80",
        ),
    ] {
        let mut container = crate::decide::agent::tests::web("a", 0);
        container.networks.push(Network {
            name: "proxy".into(),
            v4: Some([10, 0, 1, 2].into()),
            v6: None,
            driver: None,
        });
        container.labels = labels
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        let rules = crate::decide::agent::tests::rules(Kind::Registrator);
        let wanted = evaluate(&container, &rules, State::Up, "now").wanted;
        assert_eq!(
            wanted.into_values().collect::<Vec<_>>(),
            [expected],
            "{labels:?}"
        );
    }
}

#[test]
fn consul_gets_two_named_ports_with_one_number_and_an_id_with_a_slash() {
    let mut container = base();
    container
        .published
        .insert(port("80"), vec![binding("0.0.0.0:1080")]);
    let mut rules = rules(&["10.0.0.1"], &[]);
    rules.layouts = vec![Layout::new(Kind::Consul, "")];
    let ids = |labels: &[(&str, &str)]| -> Vec<String> {
        let evaluation = evaluate(&labelled(&container, labels), &rules, State::Up, "now");
        evaluation.wanted.keys().cloned().collect()
    };
    let ports = [
        ("muster.ports.api.port", "80"),
        ("muster.ports.web.port", "80"),
    ];
    assert_eq!(ids(&ports), ["h1:front:80", "h1:front:80-web"]);
    assert_eq!(ids(&[("SERVICE_ID", "team/shop")]), ["team/shop"]);
    assert_eq!(ids(&[("SERVICE_ID", "team/../shop")]), [""; 0]);
}

#[test]
fn a_container_with_a_route_is_registered_on_a_bridge_unless_another_network_is_chosen() {
    for (label, preferred, expected) in [
        (("muster.route", "a.test"), None, "172.18.0.2"),
        (("muster.tags", "a"), None, "10.0.0.2"),
        (("muster.route", "a.test"), Some("lan"), "10.0.0.2"),
    ] {
        let mut container = base();
        container.exposed.insert(port("80"));
        container.labels.insert(label.0.into(), label.1.into());
        let networks = [
            ("lan", "macvlan", [10, 0, 0, 2]),
            ("web", "bridge", [172, 18, 0, 2]),
        ];
        let networks = networks.map(|(name, driver, v4)| Network {
            name: name.into(),
            v4: Some(v4.into()),
            v6: None,
            driver: Some(driver.into()),
        });
        container.networks = networks.into();
        let mut rules = rules(&[], &[]);
        (rules.internal, rules.has_proxy) = (true, true);
        rules
            .preference
            .networks
            .extend(preferred.map(str::to_owned));
        let found = decide(&container, &rules);
        assert!(
            found.contains(&format!("= {expected}:80")),
            "{label:?}: {found}"
        );
    }
}

#[test]
fn without_a_route_an_unknown_label_protects_only_if_it_resembles_a_protection() {
    let is_protected = |label: &str| {
        let mut container = crate::decide::agent::tests::web("a", 0);
        let (name, value) = label.split_once('=').unwrap();
        container.labels.insert(name.into(), value.into());
        let rules = crate::decide::agent::tests::rules(Kind::Native);
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        assert_eq!(evaluation.warnings.len(), 1, "{label}");
        let record = evaluation.records().next().unwrap();
        record
            .origin
            .as_ref()
            .is_some_and(|origin| origin.protected)
    };
    for label in [
        "muster.auth=x",
        "muster.auht=x",
        "muster.alow=::1",
        "muster.basic-auth=x",
        "muster.forwardauth=x",
        "muster.ipallowlist=::1",
        "muster.password=x",
        "muster.rout=a.test",
        "muster.routes=a.test",
        "muster.enabled=false",
        "muster.enable=flase",
        "muster.disable=true",
        "muster.ports.80.auth=x",
        "muster_route_auth=x",
        "Muster.Route.Allow=::1",
        "muster.auth:ann=",
    ] {
        assert!(is_protected(label), "{label}");
    }
    for label in [
        "muster.tag=v2",
        "muster.nmae=shop",
        "muster.version=2",
        "muster.author=ann",
        "muster.role=primary",
        "muster.table=users",
        "muster.team=auth",
        "muster.path=/health",
        "muster.timeout=5s",
        "muster.check.htp=/",
        "muster.wieght=5",
        "muster.drain.dealy=5s",
        "muster.tag:auth=",
        "muster_name=shop",
    ] {
        assert!(!is_protected(label), "{label}");
    }
}
