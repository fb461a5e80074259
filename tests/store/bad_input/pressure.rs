//! The rule for pressure, with the real timeouts: a burst waits, a client without progress is cut off, and all memory
//! for clients counts against one budget.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use end_to_end::neighbours::block_on;
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::wire::{self, Call, Connection, PUT, RANGE, SNAPSHOT, TXN, WATCH};
use end_to_end::{port, wait};
use futures::future::try_join_all;
use store_proto::etcdserverpb as pb;
use store_proto::etcdserverpb::request_op::Request as Op;
use tonic::codegen::http::Request;

use super::{GROWTH_KIB_MAX, PREFACE, answer, connect, frame, headers, muster, post, read_frame};

pub(crate) fn start(options: &[&str]) -> Store {
    let store = Store::prepare(muster());
    let mut store = options.iter().copied().fold(store, Store::with_option);
    store.restart();
    store
}

pub(crate) fn address(store: &Store) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], store.port()))
}

/// Runs `check` against a store, and then against a `grpc-proxy` in front of it.
fn directly_and_proxied(check: impl Fn(SocketAddr)) {
    let store = start(&[]);
    check(address(&store));
    let (_proxy, address) = proxy(&store);
    check(address);
}

pub(crate) fn proxy(store: &Store) -> (Process, SocketAddr) {
    let StoreKind::Muster(program) = muster() else {
        unreachable!("these tests run muster");
    };
    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let mut command = Command::new(program);
    command
        .args(["grpc-proxy", "start", "--endpoints", &store.endpoint()])
        .args(["--listen-addr", &address.to_string()]);
    let mut process = Process::spawn("grpc-proxy", &mut command);
    process.wait_line("ready to proxy client requests", wait::LONG);
    (process, address)
}

#[track_caller]
fn succeeds<T>(calls: impl Future<Output = wire::Result<T>>) -> T {
    let outcome = block_on(async { tokio::time::timeout(wait::LONG, calls).await });
    outcome.expect("the calls end").expect("the calls succeed")
}

/// Checks that a connection and its watch on `/idle` still work.
async fn check_alive(connection: &Connection, idle: &mut Call) -> wire::Result<()> {
    connection.call::<()>(PUT, &wire::put("/idle", 1)).await?;
    let seen: pb::WatchResponse = idle.receive().await?;
    assert_eq!(seen.events.len(), 1, "{seen:?}");
    Ok(())
}

/// Sends `count` calls in one piece, and checks that a further call on the connection is answered.
fn survives(port: u16, count: u32, call: impl Fn(u32) -> Vec<u8>) {
    let last = 2 * count + 1;
    let mut bytes = PREFACE.to_vec();
    bytes.extend((1..last).step_by(2).flat_map(call));
    bytes.extend(headers(RANGE, last));
    bytes.extend(frame(0, 1, last, &wire::framed(&wire::get("marker"))));
    let mut stream = connect(port);
    let mut writer = stream.try_clone().expect("a second handle");
    thread::scope(|scope| {
        scope.spawn(move || writer.write_all(&bytes));
        loop {
            let (kind, _, payload) = read_frame(&mut stream).expect("the connection stays");
            assert_ne!(kind, 7, "GOAWAY: {}", String::from_utf8_lossy(&payload));
            // Only the last call has a response with data.
            if kind == 0 {
                break;
            }
        }
    });
}

#[test]
fn cancelled_calls_do_not_end_their_connection() {
    let cancelled = |id| [headers(RANGE, id), frame(3, 0, id, b"\0\0\0\x08")].concat();
    let store = start(&[]);
    survives(store.port(), 20_000, cancelled);
    let (_proxy, address) = proxy(&store);
    survives(address.port(), 2_000, cancelled);
}

#[test]
fn malformed_calls_do_not_end_their_connection() {
    // A head with a method, but without scheme and path.
    directly_and_proxied(|address| survives(address.port(), 1_100, |id| frame(1, 5, id, b"\x83")));
}

#[test]
fn oversized_puts_do_not_end_their_connection() {
    let store = start(&[]);
    succeeds(async {
        let connection = Connection::open(address(&store)).await?;
        let mut idle = connection.watch("/idle").await?;
        let put = wire::framed(&wire::put("k", 3_000_000));
        for _ in 0..1_200 {
            let call = connection.request(wire::grpc(PUT), put.clone(), true);
            let refusal = call.await?.finish().await.expect_err("too large");
            assert!(refusal.contains("larger than max"), "{refusal}");
        }
        check_alive(&connection, &mut idle).await
    });
}

#[test]
fn a_burst_of_large_puts_waits_and_small_calls_pass_it() {
    let store = start(&[]);
    succeeds(async {
        let connection = Connection::open(address(&store)).await?;
        let mut idle = connection.watch("/idle").await?;
        let put = wire::framed(&wire::put("k", 1_000_000));
        let calls = (0..200).map(|_| connection.request(wire::grpc(PUT), put.clone(), true));
        let calls = try_join_all(calls).await?;
        check_alive(&connection, &mut idle).await?;
        try_join_all(calls.into_iter().map(Call::finish)).await?;
        let revision = async |key| {
            let found: pb::RangeResponse = connection.call(RANGE, &wire::get(key)).await?;
            Ok::<_, String>((found.kvs[0].version, found.kvs[0].mod_revision))
        };
        let ((versions, last), (_, small)) = (revision("k").await?, revision("/idle").await?);
        assert_eq!(versions, 200);
        assert!(small < last, "the small put came last");
        Ok(())
    });
}

#[test]
fn an_upload_that_ignores_its_window_is_slowed_down_and_stored() {
    let store = start(&[]);
    let mut bytes = [PREFACE, &headers(PUT, 1)].concat();
    let mut stream = connect(store.port());
    stream.write_all(&bytes).expect("the write succeeds");
    // The client respects the connection's window, which the first update opens.
    while read_frame(&mut stream).expect("a frame").0 != 8 {}
    bytes = frame(4, 1, 0, b"");
    for part in wire::framed(&wire::put("k", 1_400_000)).chunks(16_000) {
        bytes.extend(frame(0, 0, 1, part));
    }
    bytes.extend(frame(0, 1, 1, b""));
    stream.write_all(&bytes).expect("the write succeeds");
    loop {
        match read_frame(&mut stream).expect("the connection stays") {
            (0, ..) => break,
            (kind @ (3 | 7), _, payload) => panic!("frame {kind}: {payload:x?}"),
            _ => {}
        }
    }
    let stored = store.client().value("k").expect("a response");
    assert_eq!(stored.map(|value| value.len()), Some(1_400_000));
}

#[test]
fn uploads_that_wait_for_memory_keep_their_small_window() {
    let mut store = start(&["--max-range-bytes=16777216"]);
    let address = address(&store);
    let before = store.process().resident_kib();
    store.process().reset_peak();
    succeeds(async {
        let connection = Connection::open(address).await?;
        // Each lacks its last byte, so the first few keep the memory and the others wait with 140 MB to send.
        let put = wire::framed(&wire::put("k", 1_400_000));
        let put = put.slice(..put.len() - 1);
        let calls = (0..100).map(|_| connection.request(wire::grpc(PUT), put.clone(), false));
        let _unfinished = try_join_all(calls).await?;
        // The client sends for all calls in turn, so each of these gives the uploads time to use their windows.
        for _ in 0..200 {
            connection.call::<()>(PUT, &wire::put("small", 1)).await?;
        }
        Ok(())
    });
    let peak = store.process().peak_kib();
    println!("{before} KiB before, {peak} KiB at most");
    assert!(
        peak <= before + GROWTH_KIB_MAX / 2,
        "{before} KiB became {peak}"
    );
}

/// The head of a request that is not a gRPC call.
fn plain(method: &str, path: &str) -> Request<()> {
    let request = Request::builder().method(method);
    let request = request.uri(format!("http://localhost{path}"));
    let request = request.header("content-type", "application/x-www-form-urlencoded");
    request.body(()).expect("a request")
}

/// The uploads of one connection take turns, so they reach the member together.
#[test]
fn forty_large_puts_at_once_are_stored_over_every_api() {
    let store = start(&[]);
    let value = "v".repeat(1_000_000);
    let json = format!(r#"{{"key":"aw==","value":"{}"}}"#, STANDARD.encode(&value));
    let form = |number| plain("PUT", &format!("/v2/keys/{number}"));
    let bursts: [(Vec<_>, Bytes); 3] = [
        (
            vec![wire::grpc(PUT); 40],
            wire::framed(&wire::put("k", 1_000_000)),
        ),
        (vec![plain("POST", "/v3/kv/put"); 40], json.into()),
        ((0..40).map(form).collect(), format!("value={value}").into()),
    ];
    for (heads, body) in bursts {
        succeeds(async {
            let connection = Connection::open(address(&store)).await?;
            let calls = heads.into_iter();
            let calls = calls.map(|head| connection.request(head, body.clone(), true));
            let calls = try_join_all(calls).await?;
            try_join_all(calls.into_iter().map(Call::finish)).await
        });
    }
}

/// Sends a request and reads only the first bytes of what comes back.
fn begin(stream: &mut TcpStream, request: &[u8]) -> String {
    stream.write_all(request).expect("the write succeeds");
    let mut first = [0; 12];
    stream.read_exact(&mut first).expect("a response");
    String::from_utf8_lossy(&first).into_owned()
}

/// A store with 12 MB in 6,000 keys, and memory for one response with all of them.
fn filled() -> Store {
    let store = start(&["--max-range-bytes=16777216"]);
    succeeds(async {
        let connection = Connection::open(address(&store)).await?;
        for group in 0..60 {
            let put = |key| Op::RequestPut(wire::put(&format!("/d/{group}-{key}"), 2_000));
            connection
                .call::<()>(TXN, &wire::txn((0..100).map(put)))
                .await?;
        }
        Ok(())
    });
    store
}

fn list() -> pb::RangeRequest {
    pb::RangeRequest {
        range_end: "/d0".into(),
        ..wire::get("/d/")
    }
}

async fn read_all(
    address: SocketAddr,
    path: &str,
    request: &impl prost::Message,
) -> wire::Result<()> {
    let connection = Connection::open(address).await?;
    let bytes = connection.start(path, request).await?.finish().await?;
    assert!(bytes > 12_000_000, "{bytes}");
    Ok(())
}

#[test]
fn stalled_snapshots_do_not_block_a_backup() {
    let store = filled();
    succeeds(async {
        let mut stalled = Vec::new();
        // More than the budget has room for.
        for _ in 0..16 {
            let connection = Connection::open(address(&store)).await?;
            let mut call = connection.start(SNAPSHOT, &()).await?;
            call.accepted().await?;
            stalled.push(call);
        }
        read_all(address(&store), SNAPSHOT, &()).await
    });
}

#[test]
fn a_stalled_range_is_reset_for_another_and_its_connection_stays() {
    let store = filled();
    succeeds(async {
        let connection = Connection::open(address(&store)).await?;
        let mut idle = connection.watch("/idle").await?;
        let mut stalled = connection.start(RANGE, &list()).await?;
        stalled.accepted().await?;
        read_all(address(&store), RANGE, &list()).await?;
        stalled.finish().await.expect_err("it was reset");
        check_alive(&connection, &mut idle).await
    });
}

const LIST_JSON: &str = r#"{"key":"L2Qv","range_end":"L2Qw"}"#;

fn is_cut_off_for_another(stall: impl FnOnce(&mut TcpStream)) {
    let store = filled();
    let mut stalled = connect(store.port());
    stall(&mut stalled);
    succeeds(read_all(address(&store), RANGE, &list()));
}

#[test]
fn a_stalled_json_reader_is_cut_off_for_another() {
    let request = post("/v3/kv/range", LIST_JSON.as_bytes());
    is_cut_off_for_another(|stream| assert_eq!(begin(stream, &request), "HTTP/1.1 200"));
}

#[test]
fn a_stalled_v2_reader_is_cut_off_for_another() {
    let request = b"GET /v2/keys/d?recursive=true HTTP/1.1\r\nHost: localhost\r\n\r\n";
    is_cut_off_for_another(|stream| assert_eq!(begin(stream, request), "HTTP/1.1 200"));
}

#[test]
fn a_stalled_websocket_reader_is_cut_off_for_another() {
    let upgrade =
        b"GET /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    // One text frame, with a mask of zeros.
    let length = u8::try_from(LIST_JSON.len()).expect("short");
    let message = [&[0x81, 0x80 | length, 0, 0, 0, 0], LIST_JSON.as_bytes()].concat();
    is_cut_off_for_another(|stream| {
        stream.write_all(upgrade).expect("the write succeeds");
        assert!(answer(stream).expect("a head").starts_with("HTTP/1.1 101"));
        let first = begin(stream, &message);
        assert!(first.contains(r#"{"head"#), "{first}");
    });
}

#[test]
fn stalled_readers_do_not_block_other_clients_of_a_proxy() {
    let store = start(&[]);
    let (_proxy, address) = proxy(&store);
    succeeds(async {
        let connection = Connection::open(address).await?;
        for key in 0..8 {
            let put = wire::put(&format!("/d/{key}"), 1_000_000);
            connection.call::<()>(PUT, &put).await?;
        }
        let mut stalled = Vec::new();
        for _ in 0..8 {
            let mut call = connection.start(RANGE, &list()).await?;
            call.accepted().await?;
            stalled.push(call);
        }
        let other = Connection::open(address).await?;
        other.call::<()>(RANGE, &list()).await?;
        // The stalled ones were not cut off to make room.
        try_join_all(stalled.into_iter().map(Call::finish)).await
    });
}

#[test]
fn unread_responses_take_a_bounded_memory() {
    let mut store = start(&["--max-range-bytes=67108864"]);
    let address = address(&store);
    succeeds(async {
        let connection = Connection::open(address).await?;
        connection.call::<()>(PUT, &wire::put("/k", 900_000)).await
    });
    let in_txn = wire::txn([Op::RequestRange(wire::get("/k"))]);
    let watch_json = r#"{"create_request":{"key":"L2s=","start_revision":1}}"#;
    let before = store.process().resident_kib();
    for (head, body) in [
        (wire::grpc(RANGE), wire::framed(&wire::get("/k"))),
        (wire::grpc(TXN), wire::framed(&in_txn)),
        (wire::grpc(WATCH), wire::framed(&wire::watch("/k", 1))),
        (plain("POST", "/v3/kv/range"), r#"{"key":"L2s="}"#.into()),
        (plain("POST", "/v3/watch"), watch_json.into()),
        (plain("GET", "/v2/keys/k"), Bytes::new()),
        (
            plain("GET", "/v2/keys/k?wait=true&waitIndex=2"),
            Bytes::new(),
        ),
    ] {
        store.process().reset_peak();
        succeeds(async {
            let connection = Connection::open(address).await?;
            let calls = (0..1_000).map(|_| connection.request(head.clone(), body.clone(), true));
            let _unread = try_join_all(calls).await?;
            // Each takes a turn of the member, in which the unread calls proceed as far as they can.
            for _ in 0..20 {
                connection.call::<()>(PUT, &wire::put("small", 1)).await?;
            }
            Ok(())
        });
        let (what, peak) = (head.uri(), store.process().peak_kib());
        println!("{what}: {before} KiB before, {peak} KiB at most");
        assert!(
            peak <= before + 3 * GROWTH_KIB_MAX,
            "{what}: {before} KiB became {peak}"
        );
    }
}

#[test]
fn transactions_nest_up_to_a_stated_limit() {
    let store = start(&[]);
    let nested = |levels| {
        let innermost = wire::txn([Op::RequestPut(wire::put("k", 1))]);
        (1..levels).fold(innermost, |inner, _| wire::txn([Op::RequestTxn(inner)]))
    };
    let (_proxy, proxied) = proxy(&store);
    let too_deep = succeeds(async {
        // With a cached read, the proxy looks for the keys that a transaction writes.
        let connection = Connection::open(proxied).await?;
        let cached = pb::RangeRequest {
            serializable: true,
            ..wire::get("k")
        };
        connection.call::<()>(RANGE, &cached).await?;
        connection.call::<()>(TXN, &nested(128)).await?;
        let found: pb::RangeResponse = connection.call(RANGE, &cached).await?;
        assert_eq!(found.count, 1);
        let connection = Connection::open(address(&store)).await?;
        connection.call::<()>(TXN, &nested(128)).await?;
        Ok(connection.call::<()>(TXN, &nested(129)).await)
    });
    let refusal = "etcdserver: transaction is nested deeper than 128 levels";
    assert_eq!(too_deep, Err(refusal.to_owned()));
    for (levels, wanted) in [(42, "succeeded"), (43, "nested deeper than 42 levels")] {
        let json = serde_json::to_vec(&nested(levels)).expect("JSON");
        let mut stream = connect(store.port());
        let written = stream.write_all(&post("/v3/kv/txn", &json));
        written.expect("the write succeeds");
        let response = answer(&mut stream).expect("a response");
        assert!(response.contains(wanted), "{response}");
    }
}

#[test]
fn metadata_is_accepted_up_to_a_stated_limit() {
    directly_and_proxied(|address| {
        let read = async |bytes| {
            let mut head = wire::grpc(RANGE);
            let value = "m".repeat(bytes).parse().expect("a header value");
            head.headers_mut().insert("x-large", value);
            let connection = Connection::open(address).await?;
            let call = connection.request(head, wire::framed(&wire::get("k")), true);
            call.await?.finish().await
        };
        succeeds(read(60_000));
        let refusal = block_on(read(70_000)).expect_err("too large");
        assert!(
            refusal.starts_with("grpc: metadata larger than max"),
            "{refusal}"
        );
    });
}
