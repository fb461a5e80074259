//! Leases kept alive as fast as it goes.

use prost::Message;
use store_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse};

use super::{BOTH_MODES, Case, CaseError, Figures, KEEP_ALIVE, LEASE_GRANT, Run};
use crate::contender::Contender;
use crate::load::{self, Asker, Shape};
use crate::sample::{Meter, Sample};
use crate::talk::{self, Talker};

/// Many streams, a lease each.
pub(crate) const KEEP_ALIVE_RATE: Case = Case {
    name: "keep-alive",
    about: "keep-alives of many leases, a stream each; request sent to answer received",
    modes: BOTH_MODES,
    contenders: &[Contender::Etcd, Contender::Muster],
    members: 1,
    figures: Figures::All,
    run: |run| run_case(run),
};

/// Seconds a lease is granted for: longer than any run, so that none ends.
const TTL_SECONDS: i64 = 600;

fn run_case(run: &Run<'_>) -> Result<Sample, CaseError> {
    let settings = run.settings;
    let mut grants = Grants::new(settings.clients, TTL_SECONDS);
    load::exhaust(
        &run.addresses(),
        settings.connections,
        settings.clients,
        &mut grants,
        &mut Meter::idle(),
    )?;
    let shape = Shape {
        connections: settings.connections,
        clients: settings.clients,
        warm_up: settings.warm_up(),
        measured: settings.measured(),
    };
    let mut meter = Meter::of(run.server);
    talk::measure(&run.addresses(), shape, &mut KeepAlives, &mut meter)?;
    Ok(meter.finish()?)
}

/// The id of the lease with this number, counted from 0, which as an id would ask the store for one.
pub(super) fn lease(number: usize) -> i64 {
    number as i64 + 1
}

/// Grants of leases, each once.
pub(super) struct Grants {
    next: usize,
    leases: usize,
    ttl: i64,
}

impl Grants {
    /// So many, for `ttl` seconds each.
    pub(super) fn new(leases: usize, ttl: i64) -> Grants {
        Grants {
            next: 0,
            leases,
            ttl,
        }
    }
}

impl Asker for Grants {
    fn ask(&mut self, message: &mut Vec<u8>) -> Option<&'static str> {
        if self.next == self.leases {
            return None;
        }
        let grant = LeaseGrantRequest {
            id: lease(self.next),
            ttl: self.ttl,
        };
        self.next += 1;
        message.extend_from_slice(&grant.encode_to_vec());
        Some(LEASE_GRANT)
    }
}

struct KeepAlives;

impl Talker for KeepAlives {
    fn path(&self) -> &'static str {
        KEEP_ALIVE
    }

    fn say(&mut self, number: usize, message: &mut Vec<u8>) -> bool {
        let keep = LeaseKeepAliveRequest { id: lease(number) };
        message.extend_from_slice(&keep.encode_to_vec());
        true
    }

    fn answered(&mut self, number: usize, bytes: &[u8]) -> Result<bool, CaseError> {
        kept(bytes, lease(number), TTL_SECONDS)
    }
}

/// Whether a lease has been kept for as long as it was granted for; anything else is an error.
pub(super) fn kept(bytes: &[u8], id: i64, ttl: i64) -> Result<bool, CaseError> {
    match LeaseKeepAliveResponse::decode(bytes) {
        Ok(kept) if kept.ttl == ttl && kept.id == id => Ok(true),
        other => Err(CaseError::Unexpected {
            what: format!("did not keep lease {id}: {other:?}"),
        }),
    }
}
