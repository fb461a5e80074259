//! The ports that a host of a fleet registers only for its relay.

use catalog::record::Record;

use super::*;

/// Returns the added records. `labels` are separated by spaces.
fn added(exposed: &[&str], published: &[&str], labels: &str, demand: Demand) -> String {
    let mut container = base();
    container.exposed = exposed.iter().map(|text| port(text)).collect();
    let bound = |text: &&str| (port(text), vec![binding(&format!("0.0.0.0:30{text}"))]);
    container.published = published.iter().map(bound).collect();
    let labels = labels.split(' ').filter_map(|label| label.split_once('='));
    container.labels = labels
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    let mut rules = rules(&[], &["10.0.0.1"]);
    rules.layouts.push(Layout::new(Kind::Native, "native"));
    let before = evaluate(&container, &rules, State::Up, "now");
    rules.unpublished = Some(demand);
    let mut after = evaluate(&container, &rules, State::Up, "now");
    for (key, value) in &before.wanted {
        assert_eq!(after.wanted.remove(key).as_ref(), Some(value), "{key}");
    }
    let lines = after.wanted.values().map(|json| {
        let record = Record::from_json(json.as_bytes()).unwrap();
        assert!(record.is_unpublished());
        let routes = String::from_iter(record.routes.iter().map(|one| format!(" {}", one.host)));
        format!("{} {}:{}{routes}", record.name, record.address, record.port)
    });
    let checks = after
        .checks
        .iter()
        .map(|one| format!("checks {}", one.address));
    Vec::from_iter(lines.chain(checks)).join(", ")
}

#[test]
fn unpublished_ports_are_added_and_change_no_other_record() {
    let traefik = "traefik.http.routers.a.rule=Host(`a.test`) traefik.http.services.a.loadbalancer.server.port=3000";
    for (exposed, published, labels, expected) in [
        (
            &["80"][..],
            &[][..],
            "muster.route=a.test",
            "nginx 172.17.0.2:80 a.test",
        ),
        (&["80"], &["80"], "muster.route=a.test", ""),
        (&["80", "81"], &["80"], "", "nginx-81 172.17.0.2:81"),
        (
            &["80", "81"],
            &["81"],
            "muster.route=a.test",
            "nginx-80 172.17.0.2:80",
        ),
        (
            &["22"],
            &["22"],
            traefik,
            "nginx-3000 172.17.0.2:3000 a.test",
        ),
        (&[], &[], traefik, "nginx 172.17.0.2:3000 a.test"),
        (
            &["80", "81"],
            &["80"],
            "SERVICE_80_NAME=web SERVICE_81_NAME=web",
            "",
        ),
        (
            &["80"],
            &[],
            "muster.check.tcp=true",
            "checks 172.17.0.2:80",
        ),
        (&["80"], &[], "muster.enable=false", ""),
        (&["80"], &[], "muster.source=host", ""),
        (&["80"], &[], "muster.layout=registrator", ""),
        (&["53/udp"], &[], "", ""),
    ] {
        let all = Demand {
            all: true,
            ..Demand::default()
        };
        assert_eq!(
            added(exposed, published, labels, all),
            expected,
            "{exposed:?} {published:?} {labels}"
        );
    }
}

#[test]
fn only_a_route_or_a_demand_adds_a_port() {
    let mut demand = Demand::default();
    let mut protected = base();
    protected.exposed.insert(port("80"));
    protected.labels.extend([
        ("muster.route".into(), "a.test".into()),
        ("muster.route.forward-auth".into(), "http://gate".into()),
    ]);
    let mut rules = rules(&[], &[]);
    (rules.internal, rules.layouts) = (true, vec![Layout::new(Kind::Native, "services")]);
    for (key, value) in evaluate(&protected, &rules, State::Up, "now").wanted {
        demand.add_key(&key, value.as_bytes());
    }
    for (labels, expected) in [
        ("", ""),
        ("muster.name=cache muster.check.tcp=true", ""),
        ("muster.route=a.test", "nginx 172.17.0.2:80 a.test"),
        ("muster.name=gate", "gate 172.17.0.2:80"),
        (
            "muster.name=gate muster.check.tcp=true",
            "checks 172.17.0.2:80",
        ),
        (
            "muster.name=sso com.docker.compose.service=Gate",
            "sso 172.17.0.2:80",
        ),
    ] {
        assert_eq!(
            added(&["80"], &[], labels, demand.clone()),
            expected,
            "{labels}"
        );
    }
    let link = br#"{"grants": {"": {"services": {"db:80": {}}}}}"#;
    demand.add_key("/muster/grants/usage/h1", link);
    assert_eq!(added(&["80"], &[], "", demand), "nginx 172.17.0.2:80");
}
