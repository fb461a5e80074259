//! Large requests over a link with a long round trip. A relay on loopback makes the delay.

use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use end_to_end::neighbours::block_on;
use end_to_end::store::Store;
use end_to_end::wire::{self, Connection, PUT};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tonic::codegen::http::Request;

use super::bad_input::pressure::{address, proxy, start};

const ROUND_TRIP: Duration = Duration::from_millis(400);

/// An upload takes two round trips, or three without a length. With a window of 64 KiB it would take 22 or more.
const ROUND_TRIPS_MAX: u32 = 8;

const VALUE_BYTES: usize = 1_400_000;

/// Relays one connection to `target`, and returns its own address.
async fn relay(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        let (client, _) = listener.accept().await.expect("a client");
        let server = TcpStream::connect(target).await.expect("a server");
        let (client, server) = (client.into_split(), server.into_split());
        tokio::join!(delay(client.0, server.1), delay(server.0, client.1));
    });
    address
}

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (sender, mut in_flight) = mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let _ = sender.send((Instant::now() + ROUND_TRIP / 2, buffer[..count].to_vec()));
        }
    };
    let write = async move {
        while let Some((arrival, bytes)) = in_flight.recv().await {
            sleep_until(arrival).await;
            let _ = to.write_all(&bytes).await;
        }
    };
    tokio::join!(read, write);
}

#[track_caller]
fn is_quick(store: &Store, server: SocketAddr, head: Request<()>, body: Bytes) {
    let outcome = block_on(async {
        let connection = Connection::open(relay(server).await).await?;
        let begun = Instant::now();
        connection.request(head, body, true).await?.finish().await?;
        Ok::<_, String>(begun.elapsed())
    });
    let took = outcome.expect("the put succeeds");
    println!("{took:?}");
    assert!(took < ROUND_TRIP * ROUND_TRIPS_MAX, "{took:?}");
    let stored = store.client().value("k").expect("a response");
    assert_eq!(stored.map(|value| value.len()), Some(VALUE_BYTES));
}

#[test]
fn a_large_put_takes_few_round_trips() {
    let store = start(&[]);
    let put = wire::framed(&wire::put("k", VALUE_BYTES));
    is_quick(&store, address(&store), wire::grpc(PUT), put);
}

#[test]
fn a_large_put_in_json_takes_few_round_trips() {
    let store = start(&[]);
    let value = STANDARD.encode("v".repeat(VALUE_BYTES));
    let json = format!(r#"{{"key":"aw==","value":"{value}"}}"#);
    let head = Request::post("http://localhost/v3/kv/put").body(());
    is_quick(&store, address(&store), head.expect("a head"), json.into());
}

#[test]
fn a_large_put_through_a_proxy_takes_few_round_trips() {
    let store = start(&[]);
    let (_proxy, address) = proxy(&store);
    let put = wire::framed(&wire::put("k", VALUE_BYTES));
    is_quick(&store, address, wire::grpc(PUT), put);
}
