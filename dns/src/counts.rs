//! Query counters by type and outcome, and a histogram of response times.
//! `metrics.rs` formats them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;

use crate::lookup::Answer;

/// Metric labels of the query types. The last one covers all other types.
pub(crate) const TYPES: [&str; 8] = ["A", "AAAA", "SRV", "PTR", "TXT", "SOA", "NS", "other"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The response had records.
    Answered,
    /// The name exists and has no such record.
    NoData,
    /// No such name.
    NxDomain,
    /// Sent to an upstream server.
    Forwarded,
    /// The client is not allowed, or the name is neither served nor forwarded.
    Refused,
    Malformed,
    /// SERVFAIL: the table is not loaded or too stale, or the upstream servers failed.
    Failed,
    /// The client exceeded its rate limit.
    RateLimited,
}

impl Outcome {
    /// Every outcome with its metric label.
    pub(crate) const ALL: [(Self, &str); 8] = [
        (Self::Answered, "answered"),
        (Self::NoData, "nodata"),
        (Self::NxDomain, "nxdomain"),
        (Self::Forwarded, "forwarded"),
        (Self::Refused, "refused"),
        (Self::Malformed, "malformed"),
        (Self::Failed, "failed"),
        (Self::RateLimited, "limited"),
    ];

    pub(crate) fn from_answer(answer: &Answer) -> Self {
        match answer.code {
            ResponseCode::NXDomain => Self::NxDomain,
            _ if answer.answers.is_empty() => Self::NoData,
            _ => Self::Answered,
        }
    }
}

/// Bucket bounds of response times in microseconds. A local answer takes about 10, a forwarded one about 10,000.
pub(crate) const BOUNDS_US: [u64; 9] = [10, 25, 50, 100, 1_000, 5_000, 25_000, 100_000, 1_000_000];

/// Lock-free counters shared by all sockets.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    questions: [[AtomicU64; Outcome::ALL.len()]; TYPES.len()],
    /// Non-cumulative count for each bucket.
    buckets: [AtomicU64; BOUNDS_US.len()],
    answers: AtomicU64,
    nanos: AtomicU64,
}

impl Counts {
    /// Records a completed query.
    pub(crate) fn record(&self, kind: Option<RecordType>, outcome: Outcome, elapsed: Duration) {
        let at = match kind {
            Some(RecordType::A) => 0,
            Some(RecordType::AAAA) => 1,
            Some(RecordType::SRV) => 2,
            Some(RecordType::PTR) => 3,
            Some(RecordType::TXT) => 4,
            Some(RecordType::SOA) => 5,
            Some(RecordType::NS) => 6,
            _ => TYPES.len() - 1,
        };
        self.questions[at][outcome as usize].fetch_add(1, Ordering::Relaxed);
        let nanos = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.iter().position(|bound| nanos <= bound * 1_000);
        if let Some(bucket) = bucket {
            self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        }
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
        self.answers.fetch_add(1, Ordering::Relaxed);
    }

    /// The count for each type and outcome.
    pub(crate) fn questions(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
        let types = TYPES.iter().zip(&self.questions);
        types.flat_map(|(kind, outcomes)| {
            let outcomes = Outcome::ALL.iter().zip(outcomes);
            outcomes.map(|((_, outcome), count)| (*kind, *outcome, count.load(Ordering::Relaxed)))
        })
    }

    /// The number of completed queries and their total duration.
    pub(crate) fn total(&self) -> (u64, Duration) {
        let nanos = self.nanos.load(Ordering::Relaxed);
        let answers = self.answers.load(Ordering::Relaxed);
        (answers, Duration::from_nanos(nanos))
    }

    /// Non-cumulative count for each of [`BOUNDS_US`].
    pub(crate) fn buckets(&self) -> [u64; BOUNDS_US.len()] {
        std::array::from_fn(|at| self.buckets[at].load(Ordering::Relaxed))
    }
}
