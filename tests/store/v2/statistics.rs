//! Members and statistics, and a store without the version 2 API.

use end_to_end::store::{Store, StoreKind};
use serde_json::Value;

use super::{ask, send, settle, start_etcd, start_muster};

fn json(store: &Store, path: &str) -> Value {
    let answer = send(store, "", "GET", path, "", "");
    assert_eq!(answer.status, 200, "{path}: {answer:?}");
    serde_json::from_str(&answer.body).unwrap_or_else(|cause| panic!("{path}: {cause}"))
}

#[test]
fn member_requests_are_answered_as_by_etcd() {
    let (muster, etcd) = (start_muster(), start_etcd());
    let mut wrong = Vec::new();
    for (line, body) in [
        ("GET /v2/machines", ""),
        ("POST /v2/machines", ""),
        ("GET /v2/members/", ""),
        ("GET /v2/members/leader", ""),
        ("GET /v2/members/none", ""),
        ("GET /v2/members/1", ""),
        ("PATCH /v2/members", ""),
        ("POST /v2/members", "junk"),
        ("POST /v2/members", r#"{"peerURLs":["nowhere"]}"#),
        (
            "PUT /v2/members/1",
            r#"{"peerURLs":["http://127.0.0.1:9"]}"#,
        ),
        (
            "PUT /v2/members/xyz",
            r#"{"peerURLs":["http://127.0.0.1:9"]}"#,
        ),
        ("DELETE /v2/members/1", ""),
        ("DELETE /v2/members/xyz", ""),
        ("GET /v2/stats/nothing", ""),
        ("PUT /v2/stats/self", ""),
        ("GET /v2/nothing", ""),
    ] {
        let (method, path) = line.split_once(' ').expect("two words");
        let [actual, expected] = [&muster, &etcd].map(|store| {
            settle(store);
            let answer = send(store, "", method, path, "application/json", body);
            let mut shape = serde_json::from_str(&answer.body).unwrap_or(Value::Null);
            shape_of(&mut shape);
            (
                answer.status,
                answer.header("allow").map(str::to_owned),
                shape,
            )
        });
        if actual != expected {
            wrong.push(format!("{line} {body}: {actual:?}, not {expected:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    let form = "application/x-www-form-urlencoded";
    for store in [&muster, &etcd] {
        let answer = send(store, "", "POST", "/v2/members", form, "a=b");
        assert_eq!(answer.status, 415, "{answer:?}");
    }
}

/// Reduces a value to its field names.
fn shape_of(value: &mut Value) {
    match value {
        Value::Array(list) => list.iter_mut().for_each(shape_of),
        Value::Object(map) => map.values_mut().for_each(shape_of),
        value => *value = Value::Null,
    }
}

#[test]
fn statistics_are_counted_or_omitted() {
    let (muster, etcd) = (start_muster(), start_etcd());
    for store in [&muster, &etcd] {
        for line in [
            "PUT /a value=1",
            "PUT /a value=2&prevExist=false",
            "GET /a",
            "GET /b",
            "DELETE /a",
        ] {
            ask(store, line);
        }
    }
    let [actual, expected] = [&muster, &etcd].map(|store| json(store, "/v2/stats/store"));
    for name in [
        "createFail",
        "deleteSuccess",
        "deleteFail",
        "expireCount",
        "watchers",
    ] {
        assert_eq!(actual[name], expected[name], "{name}");
    }
    // etcd also counts its own internal reads and writes.
    assert_eq!([&actual["setsSuccess"], &actual["getsFail"]], [1, 1]);
    let [actual, mut expected] = [&muster, &etcd].map(|store| json(store, "/v2/stats/self"));
    for name in ["recvAppendRequestCnt", "sendAppendRequestCnt"] {
        expected.as_object_mut().expect("a map").remove(name);
    }
    assert_eq!(actual["state"], "StateLeader");
    assert_eq!(actual["leaderInfo"]["leader"], actual["id"]);
    // A whole second has no fraction, so the texts sort by time only without their `Z`.
    let started = |value: &Value| {
        value["startTime"]
            .as_str()
            .map(|time| time.replace('Z', ""))
    };
    assert!(
        started(&actual["leaderInfo"]) >= started(&actual),
        "{actual}"
    );
    let [mut actual, mut expected] = [actual, expected];
    shape_of(&mut actual);
    shape_of(&mut expected);
    assert_eq!(actual, expected);
    let leader = json(&muster, "/v2/stats/leader");
    assert_eq!(leader["followers"], Value::Object(serde_json::Map::new()));
}

#[test]
fn the_v2_api_can_be_disabled() {
    let store_kind = StoreKind::Muster(env!("CARGO_BIN_EXE_muster").into());
    let mut store = Store::prepare(store_kind).with_option("--enable-v2=false");
    store.restart();
    for path in [
        "/v2/keys",
        "/v2/keys/a",
        "/v2/members",
        "/v2/machines",
        "/v2/stats/self",
        "/v2/auth/enable",
    ] {
        assert_eq!(send(&store, "", "GET", path, "", "").status, 404, "{path}");
    }
    assert_eq!(send(&store, "", "GET", "/version", "", "").status, 200);
}
