//! Clients that only read: all along, and once more when all is over.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use checker::recorded::{Body, Consistency, Event, KeyRange, RangeRequest, Revision, WatchSpec};
use etcd_client::{Error, WatchOptions};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::requester::{KEY_COUNT, PACE_MS, Requester, everything, prefix};
use super::{Clients, KEYS, Stop};
use crate::history::{History, wire};

/// Milliseconds a reader waits: shorter than an election takes.
const READER_TIMEOUT_MS: std::ops::Range<u64> = 50..300;

/// 5 s: the final requests go to members that are serving.
const FINAL_TIMEOUT: Duration = Duration::from_secs(5);

/// A client that only reads, always at one member, and never waits for long: the first response of a member that is cut off or
/// resumes is to a recent request.
pub(super) struct Reader {
    member: usize,
    requester: Requester,
    rng: SmallRng,
}

impl Reader {
    pub(super) fn new(member: usize, clients: Clients, history: History) -> Self {
        Self {
            member,
            requester: Requester { clients, history },
            rng: SmallRng::seed_from_u64(member as u64),
        }
    }

    pub(super) async fn run(mut self, stop: Arc<Stop>) {
        while !stop.quiet() {
            let key = format!("{KEYS}{}", self.rng.random_range(0..KEY_COUNT));
            let range = RangeRequest::latest(KeyRange::single(Bytes::from(key)));
            let timeout = Duration::from_millis(self.rng.random_range(READER_TIMEOUT_MS));
            self.requester
                .range(self.member, timeout, range, Consistency::Linearizable)
                .await;
            let pace = self.rng.random_range(PACE_MS);
            tokio::time::sleep(Duration::from_millis(pace)).await;
        }
    }
}

/// Inspects the final state.
pub(super) struct Look {
    requester: Requester,
}

impl Look {
    pub(super) fn new(clients: Clients, history: History) -> Self {
        Self {
            requester: Requester { clients, history },
        }
    }

    /// A read that is asked until it is answered.
    async fn read(
        &mut self,
        member: usize,
        keys: KeyRange,
        consistency: Consistency,
    ) -> (i64, usize) {
        loop {
            let range = RangeRequest::latest(keys.clone());
            let history = self.requester.history.clone();
            let outcome = self
                .requester
                .range(member, FINAL_TIMEOUT, range, consistency)
                .await;
            if let Some(Ok(Body::Range(reply))) = outcome {
                return (history.known(), reply.kvs.len());
            }
            super::pause().await;
        }
    }

    /// Every lease without keep-alives expires.
    pub(super) async fn until_leases_are_gone(&mut self, start: &str) {
        while self
            .read(0, prefix(start), Consistency::Linearizable)
            .await
            .1
            > 0
        {
            super::pause().await;
        }
    }

    /// The revision all members have come to, by a linearizable read of each.
    pub(super) async fn last_revision(&mut self) -> i64 {
        let mut last = 0;
        for member in 0..self.requester.clients.members() {
            last = self
                .read(member, everything(), Consistency::Linearizable)
                .await
                .0;
        }
        last
    }

    /// Records each member's events and current keys. Returns the events of the first member.
    pub(super) async fn everything(&mut self, last: i64) -> Result<Vec<Event>, String> {
        let mut log = None;
        for member in 0..self.requester.clients.members() {
            let events = self
                .log_of(member, last)
                .await
                .map_err(|cause| format!("member {member}: {cause}"))?;
            log.get_or_insert(events);
            self.read(member, everything(), Consistency::Serializable)
                .await;
        }
        Ok(log.unwrap_or_default())
    }

    async fn log_of(&mut self, member: usize, last: i64) -> Result<Vec<Event>, Error> {
        let history = self.requester.history.clone();
        let watcher = history.watch(WatchSpec {
            prev_kv: true,
            ..WatchSpec::plain(everything(), Revision(1))
        });
        let mut client = self.requester.clients.of(member).await?;
        let options = WatchOptions::new()
            .with_all_keys()
            .with_start_revision(1)
            .with_prev_key();
        let mut stream = client.watch("", Some(options)).await?;
        let mut events: Vec<Event> = Vec::new();
        // An empty store is at revision 1.
        while events.last().map_or(1, |event| event.kv.mod_revision.0) < last {
            let Some(response) = stream.message().await? else {
                break;
            };
            history.show(watcher, wire::batch(&response, true));
            events.extend(response.events().iter().map(wire::event));
        }
        history.finish(watcher);
        Ok(events)
    }
}
