//! JSON over HTTP: the same requests, one after the other, to the official etcd and to muster, by curl. Their responses are equal
//! to the byte once the ids of cluster and member and the term are masked, streams line by line. Streams are asked for as a
//! WebSocket, too.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use end_to_end::programs;
use end_to_end::store::{Store, StoreKind};
use futures::{SinkExt as _, StreamExt as _};
use tokio::net::TcpStream;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::Message;

/// A request: its path behind `/v3/`, its body, and the lines of the answer.
type Request = (&'static str, &'static str, usize);

/// `k` and its kin are base64: Zm9v = foo, YmFy = bar, ZQ== = e, bG9jaw== = lock.
const REQUESTS: &[Request] = &[
    ("kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#, 1),
    (
        "kv/put",
        r#"{"key":"Zm9v","value":"YmF6","prev_kv":true}"#,
        1,
    ),
    ("kv/put", r#"{"key":"Zm9vMg==","value":"AA=="}"#, 1),
    ("kv/range", r#"{"key":"Zm9v"}"#, 1),
    ("kv/range", r#"{"key":"Zm9v","revision":"2"}"#, 1),
    (
        "kv/range",
        r#"{"key":"AA==","range_end":"AA==","limit":1}"#,
        1,
    ),
    (
        "kv/range",
        r#"{"key":"AA==","range_end":"AA==","count_only":true}"#,
        1,
    ),
    (
        "kv/range",
        r#"{"key":"AA==","range_end":"AA==","sort_order":"DESCEND","sort_target":2,"unknown":7}"#,
        1,
    ),
    ("kv/range", r#"{"key":"bm9uZQ=="}"#, 1),
    (
        "kv/txn",
        r#"{"compare":[{"target":"VALUE","key":"Zm9v","value":"YmF6","result":"EQUAL"}],"success":[{"request_put":{"key":"YQ==","value":"MQ=="}},{"request_range":{"key":"Zm9v"}},{"request_delete_range":{"key":"Zm9vMg==","prev_kv":true}}],"failure":[]}"#,
        1,
    ),
    ("kv/txn", "{}", 1),
    ("kv/deleterange", r#"{"key":"YQ==","prev_kv":true}"#, 1),
    ("lease/grant", r#"{"TTL":"600","ID":"7"}"#, 1),
    ("kv/put", r#"{"key":"YQ==","value":"MQ==","lease":"7"}"#, 1),
    ("lease/keepalive", r#"{"ID":"7"} {"ID":"8"}"#, 2),
    ("lease/keepalive", "", 0),
    ("lease/leases", "{}", 1),
    ("kv/lease/leases", "", 1),
    ("lease/timetolive", r#"{"ID":"9","keys":true}"#, 1),
    // History, then the watcher that was just cancelled.
    (
        "watch",
        r#"{"create_request":{"key":"Zm9v","start_revision":"2","prev_kv":true}}"#,
        2,
    ),
    (
        "watch",
        r#"{"create_request":{"key":"Zm9v","watch_id":"5"}}{"cancel_request":{"watch_id":"5"}}"#,
        2,
    ),
    (
        "watch",
        r#"{"create_request":{"key":"Zm9v"}} {"create_request":{"key":"Zm9v","filters":["NOPUT"]}}"#,
        2,
    ),
    (
        "watch",
        r#"{"create_request":{"key":"Zm9v","range_end":"Zg=="}}"#,
        1,
    ),
    ("lock/lock", r#"{"name":"bG9jaw==","lease":"7"}"#, 1),
    ("lock/unlock", r#"{"key":"bG9jay83"}"#, 1),
    (
        "election/campaign",
        r#"{"name":"ZQ==","lease":"7","value":"bWU="}"#,
        1,
    ),
    ("election/leader", r#"{"name":"ZQ=="}"#, 1),
    ("election/observe", r#"{"name":"ZQ=="}"#, 1),
    (
        "election/resign",
        r#"{"leader":{"name":"ZQ==","key":"ZS83","rev":"0","lease":"7"}}"#,
        1,
    ),
    ("lease/revoke", r#"{"ID":"7"}"#, 1),
    ("kv/compaction", r#"{"revision":"3"}"#, 1),
    // Forgotten by now.
    (
        "watch",
        r#"{"create_request":{"key":"Zm9v","start_revision":"2"}}"#,
        2,
    ),
    ("maintenance/alarm", "{}", 1),
    ("maintenance/defragment", "{}", 1),
    ("auth/user/add", r#"{"name":"root","password":"secret"}"#, 1),
    ("auth/role/add", r#"{"name":"reader"}"#, 1),
    (
        "auth/role/grant",
        r#"{"name":"reader","perm":{"permType":"READ","key":"YQ==","range_end":"Yg=="}}"#,
        1,
    ),
    ("auth/role/get", r#"{"role":"reader"}"#, 1),
    ("auth/user/grant", r#"{"user":"root","role":"reader"}"#, 1),
    ("auth/user/get", r#"{"name":"root"}"#, 1),
    ("auth/user/list", "{}", 1),
    ("auth/role/list", "{}", 1),
    ("auth/status", "{}", 1),
];

/// The first lines of a response, unparsed.
fn response_lines(store: &Store, (path, body, lines): Request) -> Vec<String> {
    let url = format!("{}/v3/{path}", store.endpoint());
    let mut curl = Command::new(programs::system("curl"))
        // Only a lost line takes that long.
        .args(["-sN", "--max-time", "60", "-d", body, &url])
        .stdout(Stdio::piped())
        .spawn()
        .expect("curl starts");
    let answer = BufReader::new(curl.stdout.take().expect("a pipe"));
    let output: Vec<String> = answer
        .lines()
        .take(lines)
        .map(|line| masked(&line.expect("text")))
        .collect();
    // A watch runs until it is killed.
    let _ = curl.kill();
    curl.wait().expect("curl ends");
    output
}

/// A line without the values that differ between any two clusters.
fn masked(line: &str) -> String {
    let mut masked = line.to_owned();
    for name in ["cluster_id", "member_id", "raft_term"] {
        let field = format!("\"{name}\":\"");
        let mut at = 0;
        while let Some(found) = masked[at..].find(&field) {
            let from = at + found + field.len();
            let digits = masked[from..].bytes().take_while(u8::is_ascii_digit);
            let to = from + digits.count();
            masked.replace_range(from..to, "#");
            at = from;
        }
    }
    masked
}

#[test]
fn gateway_responses_match_etcd_s() {
    let muster = Store::start(StoreKind::Muster(PathBuf::from(env!(
        "CARGO_BIN_EXE_muster"
    ))));
    let etcd = Store::start(StoreKind::Etcd);
    let mut differ = Vec::new();
    for request in REQUESTS {
        let (muster, etcd) = (
            response_lines(&muster, *request),
            response_lines(&etcd, *request),
        );
        assert_eq!(etcd.len(), request.2, "{request:?}: {etcd:?}");
        if muster != etcd {
            differ.push(format!("{request:?}\n muster {muster:?}\n etcd   {etcd:?}"));
        }
    }
    assert!(differ.is_empty(), "{}", differ.join("\n"));
}

/// The first texts of an answer over a WebSocket.
async fn websocket_texts(store: &Store, (path, body, texts): Request) -> Vec<String> {
    let address = format!("127.0.0.1:{}", store.port());
    let stream = TcpStream::connect(&address).await.expect("a connection");
    let url = format!("ws://{address}/v3/{path}");
    let (mut socket, _) = client_async(url, stream).await.expect("a WebSocket");
    socket
        .send(Message::text(body))
        .await
        .expect("the write succeeds");
    let output = socket.take(texts).map(|text| {
        let text = text.expect("a text");
        masked(text.to_text().expect("a text"))
    });
    // Only a lost text takes that long.
    let output = tokio::time::timeout(Duration::from_secs(60), output.collect());
    output
        .await
        .unwrap_or_else(|_| panic!("{path} {body}: the response is incomplete"))
}

#[tokio::test]
async fn websocket_responses_match_etcd_s() {
    let muster = Store::start(StoreKind::Muster(PathBuf::from(env!(
        "CARGO_BIN_EXE_muster"
    ))));
    let etcd = Store::start(StoreKind::Etcd);
    for store in [&muster, &etcd] {
        for value in ["1", "2", "3"] {
            assert_eq!(store.client().run(&["put", "foo", value]), "OK\n");
        }
    }
    let mut asked = 0;
    for request in REQUESTS {
        // For calls that end on their own, 3.5 waits for the end of the request, which a WebSocket does not have.
        if !matches!(request.0, "watch" | "lease/keepalive") || request.2 == 0 {
            continue;
        }
        let output = (
            websocket_texts(&muster, *request).await,
            websocket_texts(&etcd, *request).await,
        );
        assert_eq!(output.1.len(), request.2, "{request:?}");
        assert_eq!(output.0, output.1, "{request:?}");
        asked += 1;
    }
    assert!(asked > 4, "{asked}");
}

#[test]
fn ids_are_masked() {
    let line = r#"{"header":{"cluster_id":"12","member_id":"3","revision":"4","raft_term":"5"}}"#;
    let wanted =
        r##"{"header":{"cluster_id":"#","member_id":"#","revision":"4","raft_term":"#"}}"##;
    assert_eq!(masked(line), wanted);
}
