//! Compares one client's put with its lower bound: a round trip plus a sync.
//!
//! The round trip is a serializable read of an absent key. The sync overwrites one value in a small file, which is the
//! cheapest case. All operations take turns in short blocks, because a virtual machine's speed drifts by more than their
//! difference within seconds.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use store_proto::etcdserverpb::RangeRequest;

use super::requests::{VALUE, put_request};
use crate::cluster::Cluster;
use crate::grpc::{Client, PUT, RANGE};
use crate::report::{Figures, Metric};
use crate::{Result, load};

/// A block takes about 20 ms, and each operation is timed 4,000 times.
const BLOCKS: usize = 40;
const BLOCK_OPERATIONS: usize = 100;

pub(super) async fn compare(cluster: &Cluster) -> Result<Figures> {
    let syncs = Syncs::start(cluster)?;
    let mut client = Client::connect(cluster.address()).await?;
    let absent = RangeRequest {
        key: "absent".into(),
        serializable: true,
        ..Default::default()
    };
    let [mut put, mut both, mut round_trip, mut sync] = [const { Vec::new() }; 4];
    for _ in 0..BLOCKS {
        for number in 0..BLOCK_OPERATIONS {
            let request = put_request(number);
            put.push(timed(client.call(PUT, &request)).await?);
        }
        for number in 0..BLOCK_OPERATIONS {
            let took = timed(client.call(RANGE, &absent)).await?;
            both.push(took + syncs.time(number..number + 1)?[0]);
        }
        for _ in 0..BLOCK_OPERATIONS {
            round_trip.push(timed(client.call(RANGE, &absent)).await?);
        }
        sync.extend(syncs.time(0..BLOCK_OPERATIONS)?);
    }
    let [put, both, round_trip, sync] = [put, both, round_trip, sync].map(|latencies| {
        let latencies = latencies.into_iter().map(load::millis).collect();
        load::summarize(latencies).map(|figures| figures[&Metric::MedianMs])
    });
    let put = put?;
    Ok([
        (Metric::OverFloor, put / both?),
        (Metric::OverSeparateFloor, put / (round_trip? + sync?)),
    ]
    .into())
}

async fn timed(call: impl Future<Output = Result<()>>) -> Result<Duration> {
    let started = Instant::now();
    call.await?;
    Ok(started.elapsed())
}

/// Times syncs on the store's core. The core matters: a sync takes 107 µs on the one that handles the disk's interrupt,
/// and 145 µs on the other.
struct Syncs {
    positions: Sender<Range<usize>>,
    durations: Receiver<io::Result<Vec<Duration>>>,
}

impl Syncs {
    fn start(cluster: &Cluster) -> Result<Self> {
        let file = File::create(cluster.folder().join("sync"))?;
        let overwrite = move |position: usize| {
            let started = Instant::now();
            file.write_all_at(VALUE, (position * VALUE.len()) as u64)?;
            file.sync_data()?;
            Ok(started.elapsed())
        };
        let (positions, requests) = channel::<Range<usize>>();
        let (responses, durations) = channel();
        cluster.spawn_on_store_core(move || {
            for positions in requests {
                // Fails only if the case has ended.
                let _ = responses.send(positions.map(&overwrite).collect());
            }
        })?;
        let syncs = Self {
            positions,
            durations,
        };
        // Allocates the blocks.
        syncs.time(0..BLOCK_OPERATIONS)?;
        Ok(syncs)
    }

    /// Writes and syncs a value at each position. The durations exclude the handoff between the threads.
    fn time(&self, positions: Range<usize>) -> Result<Vec<Duration>> {
        self.positions.send(positions)?;
        Ok(self.durations.recv()??)
    }
}
