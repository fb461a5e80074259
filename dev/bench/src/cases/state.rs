//! Memory and start time for states of several sizes. The store may use all cores.

use std::time::Instant;

use store_proto::etcdserverpb::{RangeRequest, RangeResponse};

use super::requests::{fill, put_request};
use super::{CLIENTS, CONNECTIONS, Run};
use crate::cluster::Cluster;
use crate::grpc::{Client, PUT, RANGE};
use crate::report::{Figures, Metric};
use crate::{Result, load, usage};

const RECOVERED_KEYS: usize = 5_000_000;

pub(super) async fn first_start(run: Run<'_>) -> Result<Figures> {
    let started = Instant::now();
    let cluster = Cluster::start(run, 1).await?;
    Ok([
        (Metric::StartMs, load::millis(started.elapsed())),
        (Metric::ResidentMib, usage::resident_mib(cluster.process())),
    ]
    .into())
}

/// Each key is written by its own put.
pub(super) async fn million(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::start(run, 1).await?;
    let clients = Client::pool(cluster.address(), CONNECTIONS, CLIENTS).await?;
    let clients = (0..).zip(clients).map(|(mut number, mut client)| {
        async move || {
            number += CLIENTS;
            client.call(PUT, &put_request(number)).await
        }
    });
    load::counted(1_000_000 / CLIENTS, cluster.process(), clients).await
}

pub(super) async fn recovery(run: Run<'_>) -> Result<Figures> {
    let mut cluster = Cluster::start(run, 1).await?;
    fill(&cluster, RECOVERED_KEYS).await?;
    let took = cluster.members[0].restart().await?;
    let resident = usage::resident_mib(cluster.process());
    let all = RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        count_only: true,
        ..Default::default()
    };
    let found: RangeResponse = Client::connect(cluster.address())
        .await?
        .call(RANGE, &all)
        .await?;
    if found.count != RECOVERED_KEYS as i64 {
        return Err(format!("{} of {RECOVERED_KEYS} keys were recovered", found.count).into());
    }
    Ok([
        (Metric::StartMs, load::millis(took)),
        (Metric::ResidentMib, resident),
    ]
    .into())
}
