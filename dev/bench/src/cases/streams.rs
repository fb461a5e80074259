//! Keep-alive and watch streams, with the store pinned to one core.

use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, WatchCreateRequest,
    WatchRequest, WatchResponse,
};

use super::requests::{key, put_request};
use super::{CLIENTS, CONNECTIONS, Run};
use crate::cluster::Cluster;
use crate::grpc::{Client, KEEP_ALIVE, LEASE_GRANT, PUT, Stream, WATCH};
use crate::report::Figures;
use crate::{Result, load};

/// Longer than any run, so that no lease expires.
const TTL_SECONDS: i64 = 600;

/// A fixed number, so that both stores end with equally many.
const WATCHERS: usize = 100_000;

pub(super) async fn keep_alive(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::pinned(run).await?;
    let mut clients = Vec::new();
    for (id, mut client) in (1..).zip(Client::pool(cluster.address(), CONNECTIONS, CLIENTS).await?)
    {
        client
            .call::<()>(
                LEASE_GRANT,
                &LeaseGrantRequest {
                    id,
                    ttl: TTL_SECONDS,
                },
            )
            .await?;
        let mut stream = client
            .stream(KEEP_ALIVE, &LeaseKeepAliveRequest { id })
            .await?;
        stream.receive::<()>().await?;
        clients.push(async move || {
            stream.send(&LeaseKeepAliveRequest { id })?;
            match stream.receive().await? {
                LeaseKeepAliveResponse {
                    ttl: TTL_SECONDS, ..
                } => Ok(()),
                other => Err(format!("lease {id} was not renewed: {other:?}").into()),
            }
        });
    }
    load::timed(run, cluster.process(), clients).await
}

pub(super) async fn watch_create(run: Run<'_>, streams: usize) -> Result<Figures> {
    let cluster = Cluster::pinned(run).await?;
    let mut clients = Vec::new();
    for (mut number, mut client) in
        (0..).zip(Client::pool(cluster.address(), CONNECTIONS, streams).await?)
    {
        let mut stream = watch(&mut client, key(number), "").await?;
        clients.push(async move || {
            number += streams;
            stream.send(&create(key(number), ""))?;
            created(&mut stream).await
        });
    }
    load::counted(run.scaled(WATCHERS) / streams, cluster.process(), clients).await
}

/// Each stream watches its own key. One operation is a put and its event.
pub(super) async fn watch_streams(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::pinned(run).await?;
    let mut streams = Vec::new();
    for mut client in Client::pool(cluster.address(), 1_000, 10_000).await? {
        streams.push(watch(&mut client, key(streams.len()), "").await?);
    }
    let (mut writer, mut number) = (Client::connect(cluster.address()).await?, 0);
    let client = async move || {
        number = (number + 1) % streams.len();
        writer.call::<()>(PUT, &put_request(number)).await?;
        streams[number].receive().await
    };
    load::timed(run, cluster.process(), [client]).await
}

/// Opens a stream with one watcher.
pub(super) async fn watch(
    client: &mut Client,
    key: String,
    range_end: &'static str,
) -> Result<Stream> {
    let mut stream = client.stream(WATCH, &create(key, range_end)).await?;
    created(&mut stream).await?;
    Ok(stream)
}

fn create(key: String, range_end: &'static str) -> WatchRequest {
    let create = WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..Default::default()
    };
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }
}

async fn created(stream: &mut Stream) -> Result<()> {
    match stream.receive().await? {
        WatchResponse {
            created: true,
            canceled: false,
            ..
        } => Ok(()),
        other => Err(format!("the watcher was not created: {other:?}").into()),
    }
}
