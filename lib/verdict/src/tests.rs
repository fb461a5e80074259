//! A shop on three hosts: `web` on h1 calls `api` on h2, which calls `db` and `cache` on h3.

use serde_json::{Value, json};

use super::{Evidence, Graph, Keys};
use crate::trace::Trace;

pub(crate) fn record(name: &str, node: &str, image: &str) -> (String, Value) {
    let container = json!({"id": name, "name": format!("{name}-1"), "image": image, "port": 80, "project": "shop", "service": name,
        "started_at": format!("2026-01-01T00:00:0{}Z", name.len() % 10)});
    let value = json!({"version": 1, "id": name, "instance": node, "name": name, "node": node, "address": "10.0.0.1",
        "addresses": [{"address": "10.0.0.1", "family": "ipv4"}], "port": 80, "proto": "tcp", "port_name": "80", "weight": 100,
        "priority": 10, "state": "up", "tags": [], "meta": {}, "container": container, "updated_at": ""});
    (format!("/services/{name}/{node}"), value)
}

fn status(node: &str, report: &Value) -> (String, Value) {
    let value = json!({"agent": "registrator", "version": 1, "node": node, "program": "", "since": "", "revision": 1,
        "containers": 1, "services": 1, "instances": 1, "pending": 0, "report": report});
    (format!("/muster/status/registrator/{node}"), value)
}

fn link(user: &str, service: &str) -> Value {
    json!({"container": format!("to-{service}"), "grant": user, "link": service, "users": [user]})
}

fn grant(name: &str, services: &Value) -> (String, Value) {
    (
        format!("/muster/grants/rights/{name}"),
        json!({"version": 1, "connect": services}),
    )
}

fn usage(host: &str, grant: &str, service: &str, calls: &Value) -> (String, Value) {
    let value = json!({"grants": {grant: {"services": {service: calls}}}});
    (format!("/muster/grants/usage/{host}"), value)
}

fn gone(key: &str) -> (String, Value) {
    (key.to_owned(), Value::Null)
}

/// The shop, after these changes to its keys.
fn shop(changes: impl IntoIterator<Item = (String, Value)>) -> Keys {
    let mut all = std::collections::BTreeMap::from([
        record("web", "h1", "site:1"),
        record("api", "h2", "backend:1"),
        record("db", "h3", "postgres"),
        record("cache", "h3", "redis"),
        status("h1", &json!({"callers": [link("web", "api")]})),
        status(
            "h2",
            &json!({"callers": [link("api", "db"), link("api", "cache")]}),
        ),
        status("h3", &json!({})),
        grant("web", &json!(["api"])),
        grant("api", &json!(["db", "cache"])),
    ]);
    all.extend(changes);
    let mut keys = Keys::default();
    for (key, value) in all.iter().filter(|(_, value)| !value.is_null()) {
        keys.add(key, value.to_string().as_bytes(), 1);
    }
    keys
}

fn silent(host: &str) -> (String, Value) {
    (
        format!("/muster/fleet/status/{host}"),
        json!({"silent_since": "2026-01-01T00:00:00Z"}),
    )
}

#[test]
fn the_first_cause_is_the_deepest_failure() {
    let (no_cache, no_api) = (gone("/services/cache/h3"), gone("/services/api/h2"));
    let remembered = usage("h2", "api", "cache", &json!({"last_host": "h3"}));
    let stopped = json!({"outages": [{"container": "cache-1", "services": ["cache"], "reason": "has stopped", "since": "1"}]});
    let mut stopped_link = link("api", "db");
    stopped_link["outage"] = "has stopped".into();
    let sibling =
        json!({"outages": [{"container": "queue-1", "reason": "is paused", "users": ["db"]}]});
    for (changes, expected) in [
        (vec![], None),
        (vec![no_cache.clone()], Some("cache has no instance")),
        (
            vec![no_cache.clone(), remembered.clone()],
            Some("cache has no instance; it last ran on h3"),
        ),
        (
            vec![no_cache.clone(), status("h3", &stopped)],
            Some("cache has no instance; it last ran on h3, where cache-1 has stopped"),
        ),
        // The API's check fails because of the cache, and the web server is refused because of that.
        (
            vec![
                no_cache,
                no_api,
                remembered,
                usage("h1", "web", "api", &json!({"refusing": true})),
            ],
            Some("cache has no instance; it last ran on h3"),
        ),
        (
            vec![silent("h2")],
            Some("api has no instance that answers; its host h2 is silent"),
        ),
        (
            vec![gone("/muster/grants/rights/web")],
            Some("the link to-api to api on h1 is refused: its grant web does not exist"),
        ),
        (
            vec![grant("api", &json!(["db"]))],
            Some(
                "the link to-cache to cache on h2 is refused: its grant api does not include that service",
            ),
        ),
        (
            vec![status("h2", &json!({"callers": [stopped_link]}))],
            Some("the link to-db to db on h2 has stopped"),
        ),
        (
            vec![usage(
                "h2",
                "api",
                "db",
                &json!({"failure": "it did not accept", "refusing": true}),
            )],
            Some("db gets no connections from h2: it did not accept"),
        ),
        (
            vec![status("h3", &sibling)],
            Some("queue-1 on h3 is paused, and is in the Compose project of db"),
        ),
    ] {
        let keys = shop(changes);
        let chain = Graph::new(&keys).chain("web");
        assert_eq!(chain.causes.first().map(|one| &*one.text), expected);
    }
}

#[test]
fn a_cause_fails_a_trace_only_if_the_route_fails() {
    for (refusing, status, verdict) in [
        (false, 200, "note"),
        (true, 200, "note"),
        (false, 502, "FAILED"),
    ] {
        let calls = usage("h2", "api", "cache", &json!({"refusing": refusing}));
        let keys = shop([gone("/services/cache/h3"), calls]);
        let mut trace = Trace::default();
        trace.response(status, "a status", &catalog::route::Options::default());
        trace.calls(&Graph::new(&keys).chain("web"), 0);
        assert!(
            trace.text.starts_with(&format!(
                "  {verdict:6} cause       cache has no instance\n"
            )),
            "{}",
            trace.text
        );
        assert!(trace.text.contains("web → api → cache\n") && !trace.text.contains("must listen"));
        assert_eq!(trace.has_failed, verdict == "FAILED");
    }
}

#[test]
fn a_circle_ends() {
    let circle = status(
        "h3",
        &json!({"callers": [link("db", "web"), link("db", "db")]}),
    );
    let keys = shop([circle, grant("db", &json!(["web", "db"]))]);
    let chain = Graph::new(&keys).chain("web");
    assert_eq!(
        (chain.nodes.len(), chain.calls.len(), chain.causes.len()),
        (4, 4, 0)
    );
}

#[test]
fn among_200_services_the_failing_one_is_found_and_shown() {
    let names = Vec::from_iter((0..200).map(|number| format!("s{number:03}")));
    let links = names
        .iter()
        .map(|name| json!({"container": name, "grant": "", "link": name, "users": ["api"]}));
    let records = names[..199].iter().map(|name| record(name, "h3", "part"));
    let keys = shop(records.chain([status("h2", &json!({"callers": Vec::from_iter(links)}))]));
    let chain = Graph::new(&keys).chain("web");
    assert_eq!(chain.path(&chain.causes[0].service), ["web", "api", "s199"]);
    assert_eq!(
        (chain.nodes.len(), chain.causes[0].evidence),
        (24, Evidence::Broken)
    );
    assert_eq!(
        chain.unseen,
        ["178 more services were checked, and are not shown"]
    );
}

#[test]
fn grants_that_cannot_be_read_refuse_nothing() {
    let mut keys = shop([gone("/muster/grants/rights/web")]);
    assert_eq!(Graph::new(&keys).refusals().len(), 1);
    keys.unread.push(catalog::grant::PREFIX.to_owned());
    assert_eq!(Graph::new(&keys).refusals().len(), 0);
}

#[test]
fn an_unpublished_container_beside_a_published_one_is_a_note() {
    let note = "web also gets requests at containers without a published port: web-1";
    for (host, expected) in [("h1", &[note][..]), ("h2", &[])] {
        let (key, mut second) = record("web", host, "site:1");
        second["id"] = "second".into();
        second["origin"] = json!({"unpublished": true});
        let keys = shop([(key + "-second", second)]);
        let notes = Graph::new(&keys).notes().into_iter();
        assert_eq!(notes.map(|note| note.text).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_second_copy_is_a_note_without_a_holder_and_a_problem_with_one() {
    let with_volume = |host| {
        status(
            host,
            &json!({"volumes": ["db-1"], "images": {"postgres": [host]}}),
        )
    };
    let copies = [
        record("db", "h1", "postgres"),
        with_volume("h1"),
        with_volume("h3"),
    ];
    let keys = shop(copies.clone());
    let notes = Vec::from_iter(Graph::new(&keys).notes().into_iter().map(|one| one.text));
    let expected = [
        "db has copies with writable volumes in h1/shop/db, h3/shop/db, and all of them get connections",
        "db runs 2 versions: postgres (h1) on h1; postgres (h3) on h3",
    ];
    assert_eq!(notes, expected);

    for (holder, usable) in [
        (json!({"host": "h3", "project": "shop", "service": "db"}), 1),
        (json!("damaged"), 0),
    ] {
        let keys = shop(
            copies
                .iter()
                .cloned()
                .chain([(catalog::single::key("db"), holder)]),
        );
        let graph = Graph::new(&keys);
        assert_eq!(graph.chain("api").nodes[1].up, usable);
        assert_eq!(graph.second_copies().len(), 2 - usable);
    }
}

#[test]
fn a_stopped_link_is_a_problem_only_in_a_project_that_runs() {
    for is_missed in [false, true] {
        let mut stopped = link("queue", "db");
        (stopped["outage"], stopped["is_missed"]) = ("has stopped".into(), is_missed.into());
        let keys = shop([status("h1", &json!({"callers": [stopped]}))]);
        let graph = Graph::new(&keys);
        assert_eq!(graph.broken_calls().len(), usize::from(is_missed));
        assert_eq!(graph.may_have_broken_calls(), is_missed);
    }
}

#[test]
fn a_copy_that_may_get_connections_is_not_said_to_get_none() {
    let holder = (
        catalog::single::key("db"),
        json!({"host": "h3", "project": "shop", "service": "db"}),
    );
    let (_, mut twin) = record("db", "h3", "postgres");
    twin["container"]["name"] = "db-new".into();
    let replica =
        json!({"second_copies": [{"service": "db", "container": "db-2", "place": holder.1}]});
    let denied = json!({"holderless": [{"service": "db", "place": {"host": "h1"}, "serves": true, "failure": "denied"}]});
    for (changes, expected) in [
        (vec![], None),
        (
            vec![record("db", "h1", "postgres"), status("h1", &denied)],
            Some(
                "db-1 on h1 is a second copy of db, which belongs to h3/shop/db; it is still up, because its registrator may not read the holder",
            ),
        ),
        (
            vec![("/services/db/twin".to_owned(), twin)],
            Some("db-new on h3 is a second copy of db, and shares its connections with db-1"),
        ),
        (
            vec![status("h3", &replica)],
            Some(
                "db-2 on h3 is a second copy of db and gets no connections: only the first replica does",
            ),
        ),
    ] {
        let keys = shop(changes.into_iter().chain([holder.clone()]));
        let found = Graph::new(&keys).second_copies();
        assert_eq!(
            Vec::from_iter(found.iter().map(|one| &*one.text)),
            Vec::from_iter(expected)
        );
    }
}

#[test]
fn a_held_route_is_blamed_on_a_container_by_its_routes_and_not_by_its_text() {
    let text = "muster.route is a URL; write myshop.test";
    let routes = |host: &str| json!([{"host": host, "path": "/"}]);
    for (unrouted, is_blamed) in [
        // As version 0.8 writes them.
        (json!({"container": "new", "reason": text}), false),
        (
            json!({"container": "new", "reason": text, "routes": routes("shop.test")}),
            true,
        ),
        (
            json!({"container": "new", "reason": text, "kind": "label", "label": "muster.route", "routes": routes("myshop.test")}),
            false,
        ),
        (
            json!({"container": "new", "reason": "a typo", "kind": "label", "label": "muster.rout", "routes": routes("shop.test")}),
            true,
        ),
    ] {
        let (key, mut value) = status("h1", &json!({}));
        value["unrouted"] = json!([unrouted]);
        let lock = (
            "/muster/routes/services/shop.test/".to_owned(),
            json!({"service": "old"}),
        );
        let keys = shop([(key, value), lock]);
        let verdict = crate::judge(&keys);
        let trace = verdict.trace(&verdict.routes["shop.test/"]).text;
        assert_eq!(
            trace.contains("new on h1 lacks a route"),
            is_blamed,
            "{unrouted}: {trace}"
        );
        let (_, finding) = verdict.unrouted().next().unwrap();
        assert!(finding.text.ends_with(unrouted["reason"].as_str().unwrap()));
        let fix = unrouted["label"]
            .as_str()
            .map_or("fix that,".to_owned(), |label| {
                format!("check the label {label},")
            });
        assert!(finding.hint.starts_with(&fix), "{}", finding.hint);
    }
}
