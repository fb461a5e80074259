//! The records of one service, and the paths at which each is protected.

use serde_json::json;

use super::*;
use crate::record::tests::example;

/// A port, and then routes and marks. After a route, `!` is an allowlist, `?` closes it, `~` loses it, and `+` admits everybody.
fn record(text: &str) -> Record {
    let mut record = example();
    let (port, words) = text.split_once(' ').unwrap_or((text, ""));
    (record.port, record.routes) = (port.parse().unwrap(), Vec::new());
    let origin = record.origin.insert(Default::default());
    let container = record.container.as_mut().unwrap();
    (container.name, container.image) = (format!("c{port}"), "other".to_owned());
    for word in words.split_whitespace() {
        match word.split_once('=') {
            Some(("node", node)) => record.node = node.to_owned(),
            Some(("mark", "all")) => origin.protected = true,
            Some(("mark", path)) => origin.protected_paths = vec![path.to_owned()],
            Some(("waits", reason)) => {
                origin.waits = serde_json::from_value(json!({"reason": reason})).unwrap();
            }
            Some((_, project)) => {
                container.image.clone_from(&record.name);
                container.project = Some(project.to_owned());
            }
            None => record.routes.push(route(word)),
        }
    }
    record
}

fn route(word: &str) -> Route {
    let mut route = Route::parse(word.trim_end_matches(['!', '?', '~', '+'])).unwrap();
    for (sign, networks) in [('!', "10.0.0.0/8"), ('+', "0.0.0.0/0 ::/0")] {
        if word.contains(sign) {
            let networks = networks.split(' ').map(str::to_owned).collect();
            route.options.access = Protection::Allowlist(networks).into();
        }
    }
    if word.contains('?') {
        route.options.access.close("the label x is unknown");
    }
    route.owned_by = word.contains('~').then(|| "other".to_owned());
    route
}

fn bypasses(text: &str) -> Vec<Option<Arc<Bypass>>> {
    let records: Vec<Record> = text.split("; ").map(record).collect();
    of_service(&records.iter().collect::<Vec<_>>())
}

fn assert_paths(table: &[(&str, &str)]) {
    for (text, expected) in table {
        let paths = bypasses(text).into_iter().map(|bypass| match bypass {
            Some(bypass) => bypass.paths.iter().cloned().collect::<Vec<_>>().join(","),
            None => "-".to_owned(),
        });
        assert_eq!(paths.collect::<Vec<_>>().join(" "), *expected, "{text}");
    }
}

#[test]
fn a_protection_covers_all_records_of_its_address_and_all_instances_of_its_route() {
    assert_paths(&[
        ("1 a.test a.test/admin!; 1", "/admin /admin"),
        ("1 a.test; 1 a.test/admin!", "/admin /admin"),
        ("1 a.test?; 1", "/ /"),
        ("1 a.test! b.test~", "/"),
        ("1 mark=/admin", "/admin"),
        ("1 mark=all; 1", "/ /"),
        ("1 a.test; 2 a.test!", "/ /"),
        ("1 a.test/x; 2 a.test/x!", "/ /"),
        ("1 a.test; 2 a.test! node=h2", "/ /"),
        ("1 a.test; 2 a.test a.test/admin!", "/admin /admin"),
        (
            "1 a.test; 1; 2 a.test; 2 a.test/admin!",
            "/admin /admin /admin /admin",
        ),
        ("1 a.test project=prod; 2 a.test! project=prod", "/ /"),
    ]);
}

#[test]
fn another_containers_protection_leaves_a_harmless_instance_alone() {
    assert_paths(&[
        ("1 a.test; 2 a.test", "- -"),
        ("1 a.test b.test~", "-"),
        ("1 a.test; 2 a.test!~", "- /"),
        ("1 a.test~; 2 a.test!", "- /"),
        ("1 a.test; 2 a.test?", "- /"),
        ("1 a.test; 2 a.test a.test/admin?", "- /admin"),
        ("1 a.test; 2 a.test! waits=taken", "- /"),
        ("1 a.test project=prod; 2 a.test! project=staging", "- /"),
        ("1 a.test; 2 staging.test!", "- /"),
        ("1 a.test; 2 a.test/admin!", "- /"),
        ("1; 2 a.test!", "- /"),
        ("1 a.test; 2 mark=all", "- /"),
        ("1; 1 a.test! node=elsewhere", "- /"),
        ("1 a.test; 2 a.test+", "- -"),
        ("1 a.test b.test; 2 a.test! b.test", "- -"),
    ]);
}

#[test]
fn the_result_names_its_cause_and_says_whether_other_instances_remain() {
    for (text, cause, is_part, is_isolated) in [
        (
            "1 a.test; 2 a.test!",
            "the route a.test of c2 has muster.route.allow",
            false,
            false,
        ),
        (
            "1 a.test?; 2 a.test",
            "of c1 is closed: the label x is unknown",
            true,
            true,
        ),
        (
            "1 a.test!~; 2 waits=taken",
            "the route a.test of c1 has",
            false,
            true,
        ),
        (
            "1 mark=all; 2",
            "`muster explain c1` names the label",
            true,
            true,
        ),
    ] {
        let bypass = bypasses(text).remove(0).unwrap();
        assert!(bypass.cause.contains(cause), "{text}: {}", bypass.cause);
        assert_eq!(
            (bypass.is_part, bypass.is_isolated),
            (is_part, is_isolated),
            "{text}"
        );
    }
}
