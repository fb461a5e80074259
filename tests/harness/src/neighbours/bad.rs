//! The bad clients. Each starts with a different offence, so that all occur, and then follows its seed.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use store_proto::etcdserverpb as pb;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::wire::{self, Call, Connection, PUT, RANGE, Result, SNAPSHOT, WATCH};

/// The key that bad clients read and watch.
const LARGE: &str = "/large";
const LARGE_BASE64: &str = "L2xhcmdl";
const LARGE_BYTES: usize = 900_000;

/// Versions of that key, so that a snapshot or a watch does not fit into the buffers of a connection.
const VERSIONS: usize = 8;

/// How long a client keeps its connection. Some stay until they are cut off.
const HOLD_MS: std::ops::Range<u64> = 1_000..8_000;

#[derive(Clone, Copy, Debug)]
enum Offence {
    FloodReads,
    Cancel,
    BurstOfLargePuts,
    Oversize,
    StallUploads,
    UnreadResponses,
    UnreadWatches,
    UnreadSnapshots,
    UnreadJson,
}

const OFFENCES: [Offence; 9] = [
    Offence::FloodReads,
    Offence::Cancel,
    Offence::BurstOfLargePuts,
    Offence::Oversize,
    Offence::StallUploads,
    Offence::UnreadResponses,
    Offence::UnreadWatches,
    Offence::UnreadSnapshots,
    Offence::UnreadJson,
];

pub(super) async fn prepare(address: SocketAddr) -> Result<()> {
    let connection = Connection::open(address).await?;
    let put = wire::put(LARGE, LARGE_BYTES);
    for _ in 0..VERSIONS {
        connection.call::<()>(PUT, &put).await?;
    }
    Ok(())
}

/// Never ends.
pub(super) async fn misbehave(address: SocketAddr, seed: u64) {
    let mut seeds = StdRng::seed_from_u64(seed);
    let clients = OFFENCES.map(|first| client(address, first, seeds.random()));
    join_all(clients).await;
}

async fn client(address: SocketAddr, mut offence: Offence, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    loop {
        let end = Instant::now() + Duration::from_millis(random.random_range(HOLD_MS));
        // A bad client may be refused or cut off.
        let held = timeout_at(end, commit(address, offence)).await;
        sleep_until(end).await;
        drop(held);
        offence = OFFENCES[random.random_range(0..OFFENCES.len())];
    }
}

/// Returns the calls and sockets that are left unread.
async fn commit(address: SocketAddr, offence: Offence) -> Result<(Vec<Call>, Vec<TcpStream>)> {
    let connection = Connection::open(address).await?;
    let start = async |count: usize, path: &str, bytes: Bytes, last: bool| {
        let calls = (0..count).map(|_| connection.request(wire::grpc(path), bytes.clone(), last));
        try_join_all(calls).await
    };
    let small_read = wire::framed(&wire::get("/absent"));
    let mut sockets = Vec::new();
    let calls = match offence {
        Offence::FloodReads => loop {
            let calls = start(200, RANGE, small_read.clone(), true).await?;
            try_join_all(calls.into_iter().map(Call::finish)).await?;
        },
        Offence::Cancel => loop {
            let cancelled = start(200, RANGE, small_read.clone(), false).await?;
            tokio::task::yield_now().await;
            drop(cancelled);
            connection.call::<()>(RANGE, &wire::get("/absent")).await?;
        },
        Offence::BurstOfLargePuts => {
            // The lease does not exist, so these go through the log without filling the store.
            let put = pb::PutRequest {
                lease: 1,
                ..wire::put("/burst", 1_000_000)
            };
            start(50, PUT, wire::framed(&put), true).await?
        }
        Offence::Oversize => {
            let put = wire::framed(&wire::put("/oversized", 3_000_000));
            start(100, PUT, put, true).await?
        }
        Offence::StallUploads => {
            let put = wire::framed(&wire::put("/stalled", 1_400_000));
            start(200, PUT, put.slice(..40_000), false).await?
        }
        Offence::UnreadResponses => {
            start(1_000, RANGE, wire::framed(&wire::get(LARGE)), true).await?
        }
        Offence::UnreadWatches => {
            start(100, WATCH, wire::framed(&wire::watch(LARGE, 1)), false).await?
        }
        Offence::UnreadSnapshots => {
            start(4, SNAPSHOT, wire::framed(&pb::SnapshotRequest {}), true).await?
        }
        Offence::UnreadJson => {
            let body =
                format!(r#"{{"create_request":{{"key":"{LARGE_BASE64}","start_revision":1}}}}"#);
            let request = format!(
                "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            // Few, because a debug build takes a tenth of a second to encode each event.
            for _ in 0..2 {
                let socket = TcpStream::connect(address).await;
                let mut socket = socket.map_err(|error| error.to_string())?;
                let written = socket.write_all(request.as_bytes()).await;
                written.map_err(|error| error.to_string())?;
                sockets.push(socket);
            }
            Vec::new()
        }
    };
    Ok((calls, sockets))
}
