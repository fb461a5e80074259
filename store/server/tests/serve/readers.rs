//! Clients that read slowly or not at all, with a short stall timeout and no other client that waits for memory.

use std::time::Duration;

use end_to_end::wire::{self, Connection, RANGE, WATCH};
use store_proto::etcdserverpb as pb;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::bad_input::post;
use super::http::get_at;
use super::large::{ALL_JSON, all, fill};
use super::running::{Running, start_with};

const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// A slow reader pauses after each piece, so that reading all pairs takes several stall timeouts.
const PIECE_BYTES: usize = 32 << 10;
const PAUSE: Duration = Duration::from_millis(10);

/// Only a server without a timeout takes so long.
const LONG: Duration = Duration::from_mins(1);

/// A store with 12 MB in the range [`all`].
async fn filled() -> Running {
    let store = start_with(|config| config.client_timeout = STALL_TIMEOUT).await;
    fill(&store, 1_200).await;
    store
}

async fn wait_for_metric(store: &Running, line: &str) {
    let reached = async {
        while !get_at(store.address(), "/metrics").await.contains(line) {
            sleep(PAUSE).await;
        }
    };
    timeout(LONG, reached).await.expect(line);
}

async fn ask_json(store: &Running) -> TcpStream {
    let mut stream = TcpStream::connect(store.address()).await.unwrap();
    let request = post("/v3/kv/range", ALL_JSON.as_bytes());
    stream.write_all(&request).await.unwrap();
    stream
}

#[tokio::test]
async fn slow_readers_get_their_whole_response() {
    let store = filled().await;
    let grpc = async {
        let connection = Connection::open(store.address()).await.unwrap();
        let mut call = connection.start(RANGE, &all()).await.unwrap();
        let mut unpaused = 0;
        while let Some(data) = call.data().await.unwrap() {
            unpaused += data.len();
            if unpaused >= PIECE_BYTES {
                unpaused = 0;
                sleep(PAUSE).await;
            }
        }
    };
    let json = async {
        let (mut stream, mut text) = (ask_json(&store).await, Vec::new());
        let mut piece = vec![0; PIECE_BYTES];
        while let read @ 1.. = stream.read(&mut piece).await.unwrap() {
            text.extend_from_slice(&piece[..read]);
            sleep(PAUSE).await;
        }
        assert!(text.ends_with(b"\"count\":\"10000\"}\r\n0\r\n\r\n"));
    };
    tokio::join!(grpc, json);
}

#[tokio::test]
async fn stalled_readers_are_cut_off_but_watches_are_not() {
    let store = filled().await;
    store.put("large", &"v".repeat(1_000_000)).await;
    let connection = Connection::open(store.address()).await.unwrap();
    let mut idle = connection.watch("idle").await.unwrap();
    let unread = connection.stream(WATCH, &wire::watch("large", 1)).await;
    let mut unread = unread.unwrap();
    let stalled = connection.start(RANGE, &all()).await.unwrap();
    let _json = ask_json(&store).await;
    wait_for_metric(&store, "\nmuster_client_stalls_total 2\n").await;
    assert!(stalled.finish().await.is_err());
    store.put("idle", "v").await;
    assert!(unread.receive::<pb::WatchResponse>().await.unwrap().created);
    for watch in [&mut idle, &mut unread] {
        let response: pb::WatchResponse = watch.receive().await.unwrap();
        assert_eq!(response.events.len(), 1);
    }
    wait_for_metric(&store, "\nmuster_client_memory_bytes 0\n").await;
}

/// The library has taken these responses whole, so only closing the connection frees them.
#[tokio::test]
async fn unread_ends_of_responses_are_freed_for_a_waiting_call() {
    let store = start_with(|config| {
        config.client_timeout = STALL_TIMEOUT;
        config.client_bytes_max = 16 << 20;
    });
    let store = store.await;
    store.put("k", &"v".repeat(70_000)).await;
    let connection = Connection::open(store.address()).await.unwrap();
    let mut unread = Vec::new();
    for _ in 0..400 {
        unread.push(connection.start(RANGE, &wire::get("k")).await.unwrap());
    }
    wait_for_metric(&store, "\nmuster_client_stalls_total 1\n").await;
    wait_for_metric(&store, "\nmuster_client_memory_bytes 0\n").await;
}

#[tokio::test]
async fn a_stalled_websocket_message_ends_its_connection() {
    let store = start_with(|config| config.client_timeout = STALL_TIMEOUT).await;
    let stream = TcpStream::connect(store.address()).await.unwrap();
    let url = format!("ws://{}/v3/watch", store.address());
    let (mut socket, _) = tokio_tungstenite::client_async(url, stream).await.unwrap();
    // A masked text frame of a million bytes, and a fifth of them.
    let head = [&[0x81, 0xff][..], &1_000_000_u64.to_be_bytes(), &[0; 4]].concat();
    let stream = socket.get_mut();
    stream.write_all(&head).await.unwrap();
    stream.write_all(&vec![b' '; 200_000]).await.unwrap();
    let ended = timeout(LONG, stream.read_to_end(&mut Vec::new())).await;
    assert!(ended.is_ok(), "the connection is still open");
}
