//! A member's counters and gauges.
//! They are local, reset on restart, and exported as metrics by the server.

use store_machine::reply::{Event, EventKind, Reply, TxnOpReply, TxnReply};

/// Counters start at 0 when the member is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub leader_changes: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    /// Proposals that ended without being applied, or with unknown outcome.
    pub proposals_failed: u64,
    pub proposals_pending: u64,
    pub leases_expired: u64,
    /// The quota warning threshold currently reached, in percent; 0 if none.
    pub space_warned: u64,
    /// Number of slow-disk episodes. An episode lasts until the disk has caught up.
    pub slow_syncs: u64,
    /// Corruption check rounds completed as leader.
    pub checks: u64,
    /// Rounds that found a mismatch.
    pub checks_differing: u64,
    pub work: Work,
    /// Id of the leader; 0 = none.
    pub leader: u64,
    pub term: u64,
}

/// Operations executed on this member since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    pub puts: u64,
    /// Key and value bytes of all puts.
    pub put_bytes: u64,
    /// Delete operations, including those that matched no key.
    pub deletes: u64,
    pub ranges: u64,
    pub txns: u64,
    /// Watch events produced.
    pub events: u64,
    pub leases_granted: u64,
    /// Includes expired leases.
    pub leases_revoked: u64,
    /// Counted only on the leader.
    pub leases_renewed: u64,
}

impl Work {
    pub(crate) fn record_events(&mut self, events: &[Event]) {
        self.events += events.len() as u64;
        for event in events {
            if event.kind == EventKind::Put {
                self.puts += 1;
                self.put_bytes += (event.kv.key.len() + event.kv.value.len()) as u64;
            }
        }
    }

    pub(crate) fn record_reply(&mut self, reply: &Reply) {
        match reply {
            Reply::Delete(_) => self.deletes += 1,
            Reply::Txn(reply) => self.txn(reply),
            Reply::LeaseGrant { .. } => self.leases_granted += 1,
            Reply::LeaseRevoke => self.leases_revoked += 1,
            _ => {}
        }
    }

    /// Counts a transaction and its operations. Puts are counted from events instead.
    pub(crate) fn txn(&mut self, reply: &TxnReply) {
        self.txns += 1;
        for reply in &reply.replies {
            match reply {
                TxnOpReply::Range(_) => self.ranges += 1,
                TxnOpReply::Delete(_) => self.deletes += 1,
                TxnOpReply::Txn(nested) => self.txn(nested),
                TxnOpReply::Put(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use store_machine::reply::{DeleteReply, PutReply, RangeReply};

    use super::*;

    #[test]
    fn nested_operations_count() {
        let nested = TxnReply {
            replies: vec![
                TxnOpReply::Range(RangeReply::default()),
                TxnOpReply::Put(PutReply::default()),
            ],
            ..TxnReply::default()
        };
        let txn = TxnReply {
            replies: vec![
                TxnOpReply::Txn(nested),
                TxnOpReply::Delete(DeleteReply::default()),
                TxnOpReply::Range(RangeReply::default()),
            ],
            ..TxnReply::default()
        };
        let mut work = Work::default();
        work.record_reply(&Reply::Txn(txn));
        let wanted = Work {
            txns: 2,
            ranges: 2,
            deletes: 1,
            ..Work::default()
        };
        assert_eq!(work, wanted);
    }
}
