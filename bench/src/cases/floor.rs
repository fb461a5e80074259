//! Compares one client's put with its lower bound: a round trip plus a sync.
//!
//! The round trip is a serializable read of an absent key. The sync overwrites one value in a file of the generator,
//! which is the cheapest case. All operations take turns in short blocks, because a virtual machine's speed drifts by
//! more than their difference within seconds.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Instant;

use store_proto::etcdserverpb::RangeRequest;

use super::requests::{VALUE, put_request};
use crate::cluster::Cluster;
use crate::grpc::{Client, PUT, RANGE};
use crate::report::{Figures, Metric};
use crate::{Result, load};

/// A block takes about 20 ms, and each operation is timed 4,000 times.
const BLOCKS: usize = 40;
const BLOCK_OPERATIONS: usize = 100;

#[derive(Clone, Copy)]
enum Operation {
    Put,
    RoundTripThenSync,
    RoundTrip,
    Sync,
}

pub(super) async fn compare(cluster: &Cluster) -> Result<Figures> {
    use Operation::{Put, RoundTrip, RoundTripThenSync, Sync};

    let file = File::create(cluster.folder().join("sync"))?;
    let offset = |number: usize| (number * VALUE.len()) as u64;
    for number in 0..BLOCK_OPERATIONS {
        file.write_all_at(VALUE, offset(number))?;
    }
    file.sync_all()?;
    let mut client = Client::connect(cluster.address()).await?;
    let absent = RangeRequest {
        key: "absent".into(),
        serializable: true,
        ..Default::default()
    };
    let mut timed = [Put, RoundTripThenSync, RoundTrip, Sync].map(|kind| (kind, Vec::new()));
    for _ in 0..BLOCKS {
        for (operation, latencies) in &mut timed {
            for number in 0..BLOCK_OPERATIONS {
                let put = put_request(number);
                let started = Instant::now();
                match operation {
                    Put => client.call(PUT, &put).await?,
                    RoundTrip | RoundTripThenSync => client.call(RANGE, &absent).await?,
                    Sync => {}
                }
                if matches!(operation, Sync | RoundTripThenSync) {
                    file.write_all_at(VALUE, offset(number))?;
                    file.sync_data()?;
                }
                latencies.push(load::millis(started.elapsed()));
            }
        }
    }
    let [put, both, round_trip, sync] = timed
        .map(|(_, latencies)| load::summarize(latencies).map(|figures| figures[&Metric::MedianMs]));
    let put = put?;
    Ok([
        (Metric::OverFloor, put / both?),
        (Metric::OverSeparateFloor, put / (round_trip? + sync?)),
    ]
    .into())
}
