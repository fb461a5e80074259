//! A hundred thousand leases that end at once, a key on each: when their keys are gone, and what puts feel of it.
//!
//! Leases are granted one after the other, and kept alive together at the end: so they end within the time that this
//! burst takes, less than a second.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::{
    LeaseKeepAliveRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
};

use super::beside::beside;
use super::keep_alive::{Grants, kept, lease};
use super::put::RandomPuts;
use super::{BOTH_MODES, Case, CaseError, Figures, KEEP_ALIVE, RANGE, Run, TXN};
use crate::contender::{Contender, ask_once};
use crate::load::{self, Asker, Shape};
use crate::sample::{Meter, Sample};
use crate::talk::{self, Talker};

/// Leases, a key on each.
const LEASES: usize = 100_000;

/// Keys that are put at once, below what etcd allows in a transaction.
const KEYS_AT_ONCE: usize = 100;

/// Seconds they are granted for: several times what the slower store takes for grants and keys of all on a busy machine.
const TTL_SECONDS: i64 = 30;

/// Longest wait for all keys to go: ten times what they may take. etcd 3.5 ends a thousand leases per second, and
/// would take a hundred seconds.
const GONE_WAIT_MAX: Duration = Duration::from_secs(30);

/// Time between two looks, and so the error of the figures: etcd goes through all keys to count them.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Clients that put meanwhile, a connection each: enough to notice a pause, too few to be one.
const CLIENTS: usize = 10;

/// Where the leases' keys are, away from those that are put meanwhile.
const KEYS: Range<&[u8]> = b"lease/".as_slice()..b"lease0".as_slice();

/// When the keys are gone.
pub(crate) const GONE: Case = Case {
    name: "expiry",
    about: "100,000 leases with a key each end at once, while ten clients put; end of the last one to all keys gone, \
            for which it waits 30 s",
    modes: BOTH_MODES,
    contenders: &[Contender::Etcd, Contender::Muster],
    members: 1,
    figures: Figures::Gaps,
    run: |run| gone(run),
};

/// The puts meanwhile.
pub(crate) const PUT_WHILE: Case = Case {
    name: "put-while-expiring",
    about: "durable put of a random key, ten clients, from the moment on at which 100,000 leases with a key each end; \
            request sent to answer received",
    figures: Figures::Named,
    run: |run| {
        let ends = lease_keys(run)?;
        let shape = Shape {
            connections: CLIENTS,
            clients: CLIENTS,
            warm_up: ends.start.saturating_duration_since(Instant::now()),
            measured: run.settings.measured(),
        };
        let mut puts = RandomPuts::new(run.settings, run.seed);
        let mut meter = Meter::of(run.server);
        load::measure(&run.addresses(), shape, &mut puts, &mut meter)?;
        Ok(meter.finish()?)
    },
    ..GONE
};

fn gone(run: &Run<'_>) -> Result<Sample, CaseError> {
    let ends = lease_keys(run)?;
    let mut meter = Meter::of_times(run.server);
    meter.begin()?;
    let puts = |stop: &AtomicBool| {
        let puts = RandomPuts::new(run.settings, run.seed);
        let mut puts = PutsUntil { stop, puts };
        let mut unmeasured = Meter::idle();
        let addresses = run.addresses();
        load::exhaust(&addresses, CLIENTS, CLIENTS, &mut puts, &mut unmeasured)?;
        Ok(())
    };
    beside(puts, || wait(run, &ends, &mut meter))?;
    Ok(meter.finish()?)
}

/// Waits until no key is left. Keys that are still there in the end count as refused.
fn wait(run: &Run<'_>, ends: &Range<Instant>, meter: &mut Meter) -> Result<(), CaseError> {
    std::thread::sleep(ends.start.saturating_duration_since(Instant::now()));
    loop {
        let left = count(run)?;
        let waited = ends.end.elapsed();
        if left == 0 || waited > GONE_WAIT_MAX {
            meter.count(waited);
            (0..left).for_each(|_| meter.refuse());
            return Ok(());
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// Keys of leases that are there.
fn count(run: &Run<'_>) -> Result<i64, CaseError> {
    let request = RangeRequest {
        key: Bytes::from_static(KEYS.start),
        range_end: Bytes::from_static(KEYS.end),
        count_only: true,
        ..RangeRequest::default()
    };
    ask_once(run.server.address(), RANGE, &request.encode_to_vec())
        .and_then(|answer| RangeResponse::decode(&answer[..]).ok())
        .map(|response| response.count)
        .ok_or_else(|| CaseError::Unexpected {
            what: "does not count keys while leases end".to_owned(),
        })
}

/// Makes the leases and their keys; when the first and the last of them end.
fn lease_keys(run: &Run<'_>) -> Result<Range<Instant>, CaseError> {
    let settings = run.settings;
    let (addresses, mut unmeasured) = (run.addresses(), Meter::idle());
    let (connections, clients) = (settings.connections, settings.clients);
    let mut grants = Grants::new(LEASES, TTL_SECONDS);
    load::exhaust(
        &addresses,
        connections,
        clients,
        &mut grants,
        &mut unmeasured,
    )?;
    let mut puts = LeasedPuts {
        next: 0,
        value: Bytes::from(vec![b'v'; settings.value_bytes]),
    };
    load::exhaust(&addresses, connections, clients, &mut puts, &mut unmeasured)?;
    let ttl = Duration::from_secs(TTL_SECONDS as u64);
    let mut renewals = Renewals::new(LEASES, clients);
    let begin = Instant::now();
    talk::exhaust(
        &addresses,
        connections,
        clients,
        &mut renewals,
        &mut unmeasured,
    )?;
    let ends = begin + ttl..Instant::now() + ttl;
    match count(run)? {
        all if all == LEASES as i64 => Ok(ends),
        there => Err(CaseError::Unexpected {
            what: format!("has {there} of {LEASES} keys with a lease"),
        }),
    }
}

/// A key on every lease.
struct LeasedPuts {
    next: usize,
    value: Bytes,
}

impl Asker for LeasedPuts {
    fn ask(&mut self, message: &mut Vec<u8>) -> Option<&'static str> {
        if self.next == LEASES {
            return None;
        }
        let numbers = self.next..LEASES.min(self.next + KEYS_AT_ONCE);
        self.next = numbers.end;
        let put = |number: usize| PutRequest {
            key: [KEYS.start, format!("{number:08}").as_bytes()]
                .concat()
                .into(),
            value: self.value.clone(),
            lease: lease(number),
            ..PutRequest::default()
        };
        let operations = numbers.map(put).map(|put| RequestOp {
            request: Some(Request::RequestPut(put)),
        });
        let txn = TxnRequest {
            success: operations.collect(),
            ..TxnRequest::default()
        };
        message.extend_from_slice(&txn.encode_to_vec());
        Some(TXN)
    }
}

/// Puts until it is told to stop.
struct PutsUntil<'a> {
    stop: &'a AtomicBool,
    puts: RandomPuts,
}

impl Asker for PutsUntil<'_> {
    fn ask(&mut self, message: &mut Vec<u8>) -> Option<&'static str> {
        match self.stop.load(Ordering::Relaxed) {
            true => None,
            false => self.puts.ask(message),
        }
    }
}

/// One keep-alive of every lease, spread over the streams.
struct Renewals {
    leases: usize,
    /// By stream, the number of the lease it keeps next.
    next: Vec<usize>,
}

impl Renewals {
    fn new(leases: usize, streams: usize) -> Renewals {
        Renewals {
            leases,
            next: (0..streams).collect(),
        }
    }
}

impl Talker for Renewals {
    fn path(&self) -> &'static str {
        KEEP_ALIVE
    }

    fn say(&mut self, stream: usize, message: &mut Vec<u8>) -> bool {
        let number = self.next[stream];
        if number >= self.leases {
            return false;
        }
        let keep = LeaseKeepAliveRequest { id: lease(number) };
        message.extend_from_slice(&keep.encode_to_vec());
        true
    }

    fn answered(&mut self, stream: usize, bytes: &[u8]) -> Result<bool, CaseError> {
        let number = self.next[stream];
        self.next[stream] += self.next.len();
        kept(bytes, lease(number), TTL_SECONDS)
    }
}

#[cfg(test)]
mod tests {
    use store_proto::etcdserverpb::LeaseKeepAliveResponse;

    use super::*;

    #[test]
    fn every_lease_is_kept_once() {
        let mut renewals = Renewals::new(10, 3);
        let mut said = Vec::new();
        for stream in [0, 1, 2].into_iter().cycle().take(12) {
            let mut message = Vec::new();
            if !renewals.say(stream, &mut message) {
                continue;
            }
            let id = LeaseKeepAliveRequest::decode(&message[..]).unwrap().id;
            let ttl = TTL_SECONDS;
            let answer = LeaseKeepAliveResponse {
                header: None,
                id,
                ttl,
            };
            assert!(renewals.answered(stream, &answer.encode_to_vec()).unwrap());
            said.push(id);
        }
        assert_eq!(said, (1..=10).collect::<Vec<_>>());
    }

    #[test]
    fn a_lease_that_has_ended_is_noticed() {
        let mut renewals = Renewals::new(1, 1);
        let ended = LeaseKeepAliveResponse {
            header: None,
            id: 1,
            ttl: 0,
        };
        let error = renewals.answered(0, &ended.encode_to_vec()).unwrap_err();
        assert!(
            error.to_string().contains("did not keep lease 1"),
            "{error}"
        );
    }
}
