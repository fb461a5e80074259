use serde_json::{Value, json};

use super::*;

const KEY: &str = "/services/web/a";

/// `engine` is set if the address is the container's own, or loopback.
fn instance(address: &str, engine: Option<&str>) -> Instance {
    let address: SocketAddr = address.parse().unwrap();
    let record = json!({"version": 1, "id": "a", "instance": "a", "name": "web", "node": "h1", "address": address.ip(),
        "addresses": [], "port": address.port(), "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10,
        "state": "up", "tags": [], "meta": {}, "updated_at": "",
        "container": {"id": "a", "name": "web-1", "image": "web", "port": 80, "started_at": "", "engine": engine}});
    Instance {
        key: KEY.to_owned(),
        address,
        record: Some(serde_json::from_value(record).unwrap()),
    }
}

fn confd(listings: &Value, failure: &Value) -> Confd {
    let resource = json!({"name": "app", "dest": "/app.conf", "state": "current", "revision": 1, "failure": failure});
    let status = json!({"version": 1, "node": "edge", "program": "", "since": "", "confdir": "", "revision": 1,
        "resources": [resource], "listings": listings});
    serde_json::from_value(status).unwrap()
}

#[test]
fn a_failed_connection_names_the_label_or_flag_that_decides_it() {
    use Connection::{Closed, Failed, Refused, TimedOut};
    let own = instance("172.18.0.2:80", Some("boot"));
    let published = instance("10.0.0.1:8081", None);
    let loopback = instance("127.0.0.1:8081", Some("boot"));
    let silence = TimedOut(Duration::from_secs(3));
    let no_route = Failed("No route to host".to_owned());
    for (instance, connection, in_container, result, named, unnamed) in [
        (&own, &Refused, true, "refused", "muster.port", "--ip"),
        (&own, &silence, true, "timed out", "muster.network", "--ip"),
        (&own, &no_route, true, "No route", "muster.network", "--ip"),
        (&published, &Refused, true, "refused", "--ip", "network"),
        (&published, &silence, true, "timed out", "--ip", "listen"),
        (&published, &Closed, false, "closed", "port 80:", "--ip"),
        (&loopback, &Refused, true, "refused", "--internal", "listen"),
        (&loopback, &Refused, false, "refused", "--ip", "--internal"),
    ] {
        let mut trace = Trace::default();
        trace.connection(instance, connection, in_container);
        let (text, hint) = trace.worst().unwrap();
        assert!(trace.has_failed && text.contains(result), "{text}");
        assert!(hint.contains(named) && !hint.contains(unnamed), "{hint}");
    }
}

#[test]
fn a_connection_that_was_not_tried_does_not_fail() {
    for connection in [Connection::NotTcp, Connection::OfAnotherHost] {
        let mut trace = Trace::default();
        trace.connection(&instance("172.18.0.2:80", None), &connection, false);
        assert!(!trace.has_failed && trace.text.contains("not checked"));
    }
}

#[test]
fn each_file_says_what_it_does_with_the_record() {
    let reads =
        |contents: Value| json!({"app": {"prefixes": ["/services/web/"], "contents": contents}});
    let lists = |address: &str| reads(json!({"addresses": {KEY: address}}));
    let (fine, failure) = (Value::Null, json!({"step": "check", "message": "exit 1"}));
    let refusal = json!({"step": "reload", "message": "exit 1"});
    for (listings, failure, expected) in [
        (reads(json!({})), &refusal, "has loaded does not list web-1"),
        (
            lists("10.0.0.1:80"),
            &fine,
            "ok     file        /app.conf (edge/app) lists web-1 at 10.0.0.1:80",
        ),
        (lists("10.0.0.9:80"), &failure, "at 10.0.0.9:80, which is"),
        (reads(json!({})), &fine, "does not list web-1"),
        (reads(json!({})), &failure, "fails to check: exit 1"),
        (reads(json!({"relayed": [KEY]})), &fine, "relay's address"),
        (reads(json!({"unusable": [KEY]})), &fine, "reach: fleet"),
        (reads(Value::Null), &fine, "does not report the addresses"),
        (
            json!({"app": {"prefixes": ["/services/wbe/"]}}),
            &fine,
            "no custom template reads this service; they read /services/wbe/",
        ),
        (json!({}), &failure, "edge/app fails to check: exit 1"),
    ] {
        let mut trace = Trace::default();
        let confds = [confd(&listings, failure)];
        trace.files(&[instance("10.0.0.1:80", None)], &confds);
        assert!(trace.text.contains(expected), "{}", trace.text);
        assert!(!trace.has_failed, "{}", trace.text);
    }
}

#[test]
fn a_program_that_waits_for_another_file_is_named() {
    let mut confd = confd(&json!({"app": {"prefixes": ["/services/"]}}), &Value::Null);
    confd.resources[0].state = "waiting".to_owned();
    let mut trace = Trace::default();
    trace.files(&[instance("10.0.0.1:80", None)], &[confd]);
    assert!(trace.text.contains("has not started"), "{}", trace.text);
}

#[test]
fn a_plain_entry_that_a_template_cannot_read_names_the_layout() {
    let plain = Instance {
        record: None,
        ..instance("10.0.0.1:80", None)
    };
    let confd = confd(&json!({"app": {"prefixes": ["/services/"]}}), &Value::Null);
    let mut trace = Trace::default();
    trace.files(&[plain], &[confd]);
    assert!(trace.text.contains("--layout native"), "{}", trace.text);
}
