//! Unary calls on random keys, with the store pinned to one core.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::time::Instant;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use rustix::thread::{Pid, sched_getaffinity, sched_setaffinity};
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};

use super::{CLIENTS, CONNECTIONS, Run};
use crate::cluster::Cluster;
use crate::grpc::{Client, PUT, RANGE, TXN};
use crate::report::{Figures, Metric};
use crate::{Result, load};

const KEYS: usize = 100_000;
const SYNC_FILE_BYTES: u64 = 1 << 19;
const VALUE: &[u8] = &[b'v'; 256];

/// A key of 16 bytes; ten consecutive keys share a folder.
pub(super) fn key(number: usize) -> String {
    format!("/bench/{:07}/{}", number / 10, number % 10)
}

pub(super) fn put_request(number: usize) -> PutRequest {
    PutRequest {
        key: key(number).into(),
        value: Bytes::from_static(VALUE),
        ..Default::default()
    }
}

/// Writes the keys below `keys`, a multiple of 1,000, in transactions of 100.
pub(super) async fn fill(cluster: &Cluster, keys: usize) -> Result<()> {
    let clients = Client::pool(cluster.address(), 10, 10).await?;
    let clients = clients.into_iter().enumerate().map(|(index, mut client)| {
        let mut puts = (index * keys / 10..).map(|number| RequestOp {
            request: Some(Request::RequestPut(put_request(number))),
        });
        async move || {
            let success = puts.by_ref().take(100).collect();
            client
                .call(
                    TXN,
                    &TxnRequest {
                        success,
                        ..Default::default()
                    },
                )
                .await
        }
    });
    load::counted(keys / 1_000, cluster.process(), clients)
        .await
        .map(drop)
}

pub(super) async fn put(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::pinned(run).await?;
    fill(&cluster, run.scaled(KEYS)).await?;
    calls(run, &cluster, CLIENTS, PUT, put_request).await
}

pub(super) async fn range(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::pinned(run).await?;
    fill(&cluster, run.scaled(KEYS)).await?;
    calls(run, &cluster, CLIENTS, RANGE, |number| RangeRequest {
        key: key(number).into(),
        ..Default::default()
    })
    .await
}

/// Also measures the lower bound: a serializable read of an absent key is the round trip.
pub(super) async fn put_one(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::pinned(run).await?;
    let read = |number| RangeRequest {
        key: key(number).into(),
        serializable: true,
        ..Default::default()
    };
    let round_trip = calls(run, &cluster, 1, RANGE, read).await?[&Metric::MedianMs];
    let floor = round_trip + sync_ms(&cluster)?;
    let mut figures = calls(run, &cluster, 1, PUT, put_request).await?;
    figures.insert(Metric::FloorMs, floor);
    figures.insert(Metric::EchoMs, synced_echo_ms(&cluster)?);

    // Code runs slower after a sync than in a tight loop, so the two parts of the floor are also timed in alternation.
    let file = File::options()
        .write(true)
        .open(cluster.folder().join("sync"))?;
    let (mut client, mut offset) = (Client::connect(cluster.address()).await?, 0);
    let absent = read(run.scaled(KEYS));
    let read_and_sync = async move || {
        client.call::<()>(RANGE, &absent).await?;
        offset = (offset + VALUE.len() as u64) % SYNC_FILE_BYTES;
        file.write_all_at(VALUE, offset)?;
        Ok(file.sync_data()?)
    };
    let alternating = load::timed(run, cluster.process(), [read_and_sync]).await?;
    figures.insert(Metric::ReadAndSyncMs, alternating[&Metric::MedianMs]);
    Ok(figures)
}

async fn calls<M: prost::Message + 'static>(
    run: Run<'_>,
    cluster: &Cluster,
    clients: usize,
    path: &'static str,
    request: fn(usize) -> M,
) -> Result<Figures> {
    let clients = Client::pool(cluster.address(), clients.min(CONNECTIONS), clients).await?;
    let keys = run.scaled(KEYS);
    let clients = (0..).zip(clients).map(|(seed, mut client)| {
        let mut random = SmallRng::seed_from_u64(seed);
        async move || {
            client
                .call(path, &request(random.random_range(0..keys)))
                .await
        }
    });
    load::timed(run, cluster.process(), clients).await
}

/// Median latency of a server that only reads a value, writes it to the file of [`sync_ms`], syncs and responds. Unlike
/// the sum of a round trip and a sync, it includes waking cores that went idle during the sync.
fn synced_echo_ms(cluster: &Cluster) -> Result<f64> {
    let file = File::options()
        .write(true)
        .open(cluster.folder().join("sync"))?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (mut socket, _) = listener.accept()?;
    let core = sched_getaffinity(Pid::from_raw(cluster.process().pid().cast_signed()))?;
    let offsets = || (0..SYNC_FILE_BYTES).step_by(VALUE.len());
    // A failure closes the socket, which fails the client.
    std::thread::spawn(move || -> io::Result<()> {
        sched_setaffinity(None, &core)?;
        let mut value = [0; VALUE.len()];
        offsets().try_for_each(|offset| {
            socket.read_exact(&mut value)?;
            file.write_all_at(&value, offset)?;
            file.sync_data()?;
            socket.write_all(&[0])
        })
    });
    let mut latencies = Vec::new();
    for _ in offsets() {
        let started = Instant::now();
        client.write_all(VALUE)?;
        client.read_exact(&mut [0])?;
        latencies.push(load::millis(started.elapsed()));
    }
    Ok(load::summarize(latencies)?[&Metric::MedianMs])
}

/// Median time to write and sync one value. The blocks were written before, which is the cheapest case.
fn sync_ms(cluster: &Cluster) -> Result<f64> {
    let file = File::create(cluster.folder().join("sync"))?;
    let offsets = (0..SYNC_FILE_BYTES).step_by(VALUE.len());
    for offset in offsets.clone() {
        file.write_all_at(VALUE, offset)?;
    }
    file.sync_all()?;
    let mut latencies = Vec::new();
    for offset in offsets {
        let started = Instant::now();
        file.write_all_at(VALUE, offset)?;
        file.sync_data()?;
        latencies.push(load::millis(started.elapsed()));
    }
    Ok(load::summarize(latencies)?[&Metric::MedianMs])
}
