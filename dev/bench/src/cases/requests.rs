//! Unary calls on random keys, with the store pinned to one core.

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};

use super::{CLIENTS, CONNECTIONS, Run, floor};
use crate::cluster::Cluster;
use crate::grpc::{Client, PUT, RANGE, TXN};
use crate::report::Figures;
use crate::{Result, load};

const KEYS: usize = 100_000;
pub(super) const VALUE: &[u8] = &[b'v'; 256];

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

/// A fixed amount of 256 MiB, so that the history of a fast store stays below its quota.
pub(super) async fn put_large(run: Run<'_>) -> Result<Figures> {
    const WRITERS: usize = 32;
    const PUTS_EACH: usize = 32;
    let cluster = Cluster::pinned(run).await?;
    let value = Bytes::from(vec![b'v'; 256 << 10]);
    let clients = Client::pool(cluster.address(), WRITERS, WRITERS).await?;
    let clients = clients.into_iter().enumerate().map(|(number, mut client)| {
        let request = PutRequest {
            value: value.clone(),
            ..put_request(number)
        };
        async move || client.call(PUT, &request).await
    });
    load::counted(PUTS_EACH, cluster.process(), clients).await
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

pub(super) async fn put_one(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::pinned(run).await?;
    let mut figures = calls(run, &cluster, 1, PUT, put_request).await?;
    figures.extend(floor::compare(&cluster).await?);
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
