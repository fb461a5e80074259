//! Statistics on gRPC calls, exported by `/metrics`.
//!
//! Plain atomics in a fixed table, one row per method; nothing is allocated or locked per call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tonic::Code;

use super::method::Method;
use crate::process::counters::Histogram;

/// gRPC status codes range from 0 to 16.
const CODES: usize = 17;

/// Names of the codes as etcd's metrics spell them.
const CODE_NAMES: [&str; CODES] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

pub(crate) fn code_name(code: usize) -> &'static str {
    CODE_NAMES.get(code).copied().unwrap_or("Unknown")
}

#[derive(Default)]
pub(crate) struct MethodCounters {
    pub(crate) started: AtomicU64,
    /// Finished calls, by status code.
    pub(crate) handled: [AtomicU64; CODES],
    /// Messages from clients.
    pub(crate) received: AtomicU64,
    /// Messages to clients.
    pub(crate) sent: AtomicU64,
    /// Call durations. Empty unless [`CallStats::timed`] is set.
    pub(crate) durations: Histogram,
}

/// Counters of all methods.
#[derive(Default)]
pub(crate) struct CallStats {
    methods: Vec<MethodCounters>,
    /// `--metrics=extensive`: calls are timed by method.
    pub(crate) timed: bool,
    /// Message bytes received from clients. Excludes the gRPC prefix, as etcd does.
    pub(crate) received_bytes: AtomicU64,
    /// Bytes of messages to clients, counted in the same way.
    pub(crate) sent_bytes: AtomicU64,
    /// Requests over the JSON gateway.
    pub(crate) gateway_requests: AtomicU64,
    /// Durations of `Hash` calls.
    pub(crate) hash: Histogram,
    /// Durations of `HashKV` calls.
    pub(crate) hash_kv: Histogram,
    /// Durations of completed snapshot transfers.
    pub(crate) snapshots: Histogram,
    /// Outcomes of the checks behind `/livez` and `/readyz`.
    pub(crate) checks: HealthCheckStats,
    /// Successful learner promotions requested through this member.
    pub(crate) promoted: AtomicU64,
    /// Failed learner promotions requested through this member.
    pub(crate) not_promoted: AtomicU64,
    /// `/health` requests that reported healthy.
    pub(crate) health_success: AtomicU64,
    /// `/health` requests that reported unhealthy.
    pub(crate) health_failures: AtomicU64,
}

impl CallStats {
    pub(crate) fn new(timed: bool) -> Self {
        Self {
            methods: Method::ALL.iter().map(|_| Default::default()).collect(),
            timed,
            ..Default::default()
        }
    }

    pub(crate) fn for_method(&self, method: Method) -> &MethodCounters {
        &self.methods[method as usize]
    }

    /// Counts a fully received unary request.
    pub(crate) fn unary_received(&self, method: Method, bytes: usize) {
        self.for_method(method).received.fetch_add(1, Relaxed);
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts a finished unary call.
    pub(crate) fn unary_finished(&self, method: Method, code: Code, bytes: usize, took: Duration) {
        let counters = self.for_method(method);
        if self.timed {
            counters.durations.observe(took);
        }
        counters.handled[code as usize].fetch_add(1, Relaxed);
        if code == Code::Ok {
            counters.sent.fetch_add(1, Relaxed);
            self.sent_bytes.fetch_add(bytes as u64, Relaxed);
        }
    }
}

/// Health check results, by probe and check name.
#[derive(Default)]
pub(crate) struct HealthCheckStats(Mutex<BTreeMap<(&'static str, &'static str), CheckCounters>>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckCounters {
    /// Whether the latest check passed.
    pub(crate) passed: bool,
    pub(crate) succeeded: u64,
    pub(crate) failed: u64,
}

impl HealthCheckStats {
    pub(crate) fn record(&self, probe: &'static str, check: &'static str, passed: bool) {
        let mut checks = self.0.lock();
        let counters = checks.entry((probe, check)).or_default();
        counters.passed = passed;
        counters.succeeded += u64::from(passed);
        counters.failed += u64::from(!passed);
    }

    /// Returns the results of every check that has run at least once.
    pub(crate) fn all(&self) -> BTreeMap<(&'static str, &'static str), CheckCounters> {
        let checks = self.0.lock();
        checks.clone()
    }
}

/// A number of messages and their total size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MessageCount {
    pub(crate) count: u64,
    /// Excludes the gRPC prefixes.
    pub(crate) bytes: u64,
}

impl MessageCount {
    /// A single message of the given size.
    pub(crate) const fn one(bytes: usize) -> Self {
        Self {
            count: 1,
            bytes: bytes as u64,
        }
    }

    pub(crate) const fn add(&mut self, bytes: usize) {
        self.count += 1;
        self.bytes += bytes as u64;
    }
}

/// Records the statistics of one streaming call. Counts the call as finished when dropped.
pub(crate) struct StreamStats {
    call_stats: Arc<CallStats>,
    method: Method,
    /// Final status. A stream dropped without one counts as cancelled.
    code: Option<Code>,
    started_at: Instant,
}

impl StreamStats {
    /// Counts the call as started.
    pub(crate) fn new(call_stats: &Arc<CallStats>, method: Method) -> Self {
        call_stats.for_method(method).started.fetch_add(1, Relaxed);
        Self {
            call_stats: Arc::clone(call_stats),
            method,
            code: None,
            started_at: Instant::now(),
        }
    }

    /// Returns the counter for the request side of the stream.
    pub(crate) fn request_counter(&self) -> RequestCounter {
        RequestCounter {
            call_stats: Arc::clone(&self.call_stats),
            method: self.method,
        }
    }

    /// Records the final status. Only the first call has an effect.
    pub(crate) fn record_status(&mut self, code: Code) {
        self.code.get_or_insert(code);
    }

    pub(crate) fn sent(&self, messages: MessageCount) {
        let sent = &self.call_stats.for_method(self.method).sent;
        sent.fetch_add(messages.count, Relaxed);
        let bytes = &self.call_stats.sent_bytes;
        bytes.fetch_add(messages.bytes, Relaxed);
    }
}

/// Counts the messages received on a stream.
pub(crate) struct RequestCounter {
    call_stats: Arc<CallStats>,
    method: Method,
}

impl RequestCounter {
    pub(crate) fn received(&self, messages: MessageCount) {
        let received = &self.call_stats.for_method(self.method).received;
        received.fetch_add(messages.count, Relaxed);
        let bytes = &self.call_stats.received_bytes;
        bytes.fetch_add(messages.bytes, Relaxed);
    }
}

impl Drop for StreamStats {
    fn drop(&mut self) {
        let counters = self.call_stats.for_method(self.method);
        let code = self.code.unwrap_or(Code::Cancelled);
        counters.handled[code as usize].fetch_add(1, Relaxed);
        if self.call_stats.timed {
            counters.durations.observe(self.started_at.elapsed());
        }
    }
}
