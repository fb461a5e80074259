//! The keys API of etcd 2 on our store answers as a real etcd's does: written out requests, generated sequences, real clients, and
//! the view from version 3.

mod auth;
mod clients;
mod commands;
mod migrate;
mod sequences;
mod statistics;
mod view;

use std::net::SocketAddr;
use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use end_to_end::http::{self, Response};
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;
use serde_json::Value;

fn start_muster() -> Store {
    Store::start(StoreKind::Muster(env!("CARGO_BIN_EXE_muster").into()))
}

fn start_etcd() -> Store {
    let mut store = Store::prepare(StoreKind::Etcd).with_option("--enable-v2");
    store.restart();
    // Its index also counts its own internal writes after its start.
    wait::until("etcd's cluster version", wait::LONG, || {
        let answer = send(&store, "", "GET", "/version", "", "");
        if answer.body.contains("\"etcdcluster\":\"3.5.0\"") {
            Ok(())
        } else {
            Err(answer.body)
        }
    });
    store
}

/// Call this before a change of members. etcd 3.5.1 drops one, and lets it time out, while its raft has not noted the one before
/// as applied, even if that was refused. After a write, it has.
fn settle(store: &Store) {
    let answer = ask(store, "PUT /settled value=1");
    assert!(matches!(answer.status, 200 | 201), "{answer:?}");
}

/// One request: `PUT /a?ttl=5 value=x&dir=true`, the form last.
fn ask(store: &Store, line: &str) -> Response {
    let mut words = line.splitn(3, ' ');
    let (method, path) = (
        words.next().unwrap_or_default(),
        words.next().unwrap_or_default(),
    );
    let kind = "application/x-www-form-urlencoded";
    let body = words.next().unwrap_or_default();
    send(store, "", method, &format!("/v2/keys{path}"), kind, body)
}

/// One request, in the name of `name:password` unless that is empty.
fn send(store: &Store, user: &str, method: &str, path: &str, kind: &str, body: &str) -> Response {
    let address = SocketAddr::from(([127, 0, 0, 1], store.port()));
    let mut head = String::new();
    if !user.is_empty() {
        let user = STANDARD.encode(user);
        head = format!("Authorization: Basic {user}\r\n");
    }
    if !body.is_empty() {
        let length = body.len();
        head += &format!("Content-Type: {kind}\r\nContent-Length: {length}\r\n");
    }
    let text = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{head}\r\n{body}"
    );
    http::request(address, &text).unwrap_or_else(|cause| panic!("{method} {path}: {cause}"))
}

/// The content of a response, with indexes counted from `base`. Omits the intended differences: `createdIndex` of an overwritten
/// node, which is kept here, and the expiration time, which is never the same.
fn normalize(response: &Response, base: i64) -> (u16, Value, Option<i64>) {
    let mut value = serde_json::from_str(&response.body).unwrap_or(Value::Null);
    shift(&mut value, base);
    let index = response.header("x-etcd-index").map(|index| {
        let index: i64 = index.parse().expect("an index is a number");
        if index == 0 { 0 } else { index - base }
    });
    (response.status, value, index)
}

fn shift(value: &mut Value, base: i64) {
    match value {
        Value::Array(list) => {
            list.iter_mut().for_each(|one| shift(one, base));
            // Without an order asked for etcd has none.
            list.sort_by_key(|node| node["key"].to_string());
        }
        Value::Object(map) => {
            map.remove("createdIndex");
            if map.remove("expiration").is_some() {
                map.insert("expires".into(), true.into());
            }
            for name in ["modifiedIndex", "index"] {
                let index = map
                    .get(name)
                    .and_then(Value::as_i64)
                    .filter(|index| *index != 0);
                if let Some(index) = index {
                    map.insert(name.into(), (index - base).into());
                }
            }
            for name in ["key", "cause"] {
                if let Some(text) = map.get(name).and_then(Value::as_str) {
                    let text = ordered(text, base);
                    map.insert(name.into(), text.into());
                }
            }
            map.values_mut().for_each(|one| shift(one, base));
        }
        _ => {}
    }
}

/// Names made by POST and indexes in causes hold indexes too.
fn ordered(text: &str, base: i64) -> String {
    let name = |name: &str| match name.parse::<i64>() {
        Ok(index) if name.len() == 20 => format!("<{}>", index - base),
        _ => name.to_owned(),
    };
    if let Some((wanted, have)) = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'))
        .and_then(|text| text.split_once(" != "))
        && let (Ok(_), Ok(have)) = (wanted.parse::<i64>(), have.parse::<i64>())
    {
        return format!("[{wanted} != {}]", have - base);
    }
    text.split('/').map(name).collect::<Vec<_>>().join("/")
}

/// Two stores count a time to live down from different moments. Takes over the expected one where muster's differs by no
/// more than the whole seconds that have passed since the first write.
fn align_ttls(output: &mut Value, expected: &Value, began: Instant) {
    match output {
        Value::Array(list) => {
            for (place, one) in list.iter_mut().enumerate() {
                align_ttls(one, &expected[place], began);
            }
        }
        Value::Object(map) => {
            for (name, one) in map {
                let other = &expected[name];
                match (name.as_str(), one.as_i64(), other.as_i64()) {
                    ("ttl", Some(muster_ttl), Some(etcd_ttl))
                        if muster_ttl.abs_diff(etcd_ttl) <= began.elapsed().as_secs() =>
                    {
                        *one = etcd_ttl.into();
                    }
                    _ => align_ttls(one, other, began),
                }
            }
        }
        _ => {}
    }
}

/// The index of a store that holds nothing yet.
fn base(store: &Store) -> i64 {
    let index = ask(store, "GET /");
    let index = index.header("x-etcd-index").expect("an index");
    index.parse().expect("a number")
}

/// Both stores give the same response to each line.
#[track_caller]
fn same<'l>(lines: impl IntoIterator<Item = &'l str>) {
    let (muster, etcd) = (start_muster(), start_etcd());
    let (muster_base, etcd_base) = (base(&muster), base(&etcd));
    let began = Instant::now();
    for line in lines {
        let mut output = normalize(&ask(&muster, line), muster_base);
        let expected = normalize(&ask(&etcd, line), etcd_base);
        align_ttls(&mut output.1, &expected.1, began);
        assert_eq!(output, expected, "{line}");
    }
}
