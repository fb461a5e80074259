//! The longest time without an acknowledged write when the leader of three members goes away.
//!
//! Both followers get a write every 10 ms, whether or not earlier ones have returned: a write that was forwarded to
//! the lost leader waits for its timeout, and must not delay the next.

use std::time::{Duration, Instant};

use end_to_end::process::{Process, Signal};
use store_proto::etcdserverpb::StatusResponse;
use tokio::task::JoinSet;

use super::Run;
use super::requests::put_request;
use crate::cluster::Cluster;
use crate::grpc::{Client, PUT, STATUS};
use crate::report::Figures;
use crate::{Result, load};

/// Leader changes per run.
const CHANGES: u64 = 3;

/// The resolution of the result: 1 % of an election timeout.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

pub(super) async fn outage(run: Run<'_>, signal: Signal) -> Result<Figures> {
    let mut cluster = Cluster::start(run, 3).await?;
    let mut outages = Vec::new();
    for change in 0..CHANGES {
        // Lets the cluster settle, and varies the position between two heartbeats.
        tokio::time::sleep(Duration::from_millis(700 + 33 * change)).await;
        let (mut leader, mut followers) = (None, Vec::new());
        for member in &mut cluster.members {
            let mut client = Client::connect(member.address).await?;
            client.call::<()>(PUT, &put_request(0)).await?;
            let status: StatusResponse = client.call(STATUS, &()).await?;
            if status
                .header
                .is_some_and(|header| header.member_id == status.leader)
            {
                leader = Some(member);
            } else {
                followers.push(client);
            }
        }
        let leader = leader.ok_or("the cluster has no leader")?;
        leader.process.signal(signal);
        let gap = longest_gap(&mut leader.process, &followers);
        outages.push(load::millis(
            tokio::time::timeout(Duration::from_secs(60), gap).await?,
        ));
        leader.restart().await?;
    }
    load::summarize(outages)
}

/// Writes until a write that was sent after the leader's exit succeeds.
async fn longest_gap(leader: &mut Process, followers: &[Client]) -> Duration {
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    let mut ticks = tokio::time::interval(WRITE_INTERVAL);
    let mut writes = JoinSet::new();
    loop {
        tokio::select! {
            // Safe to cancel: the tick stays due.
            _ = ticks.tick() => {
                let after_exit = leader.exited().is_some();
                for mut client in followers.iter().cloned() {
                    writes.spawn_local(async move { client.call(PUT, &put_request(0)).await.map(|()| after_exit) });
                }
            }
            // Safe to cancel: an unfinished write stays in the set.
            Some(write) = writes.join_next() => if let Ok(Ok(after_exit)) = write {
                longest = longest.max(last.elapsed());
                last = Instant::now();
                if after_exit {
                    return longest;
                }
            }
        }
    }
}
