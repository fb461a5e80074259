//! Metrics about served requests:
//! gRPC calls by method, maintenance operations and health checks.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use agent::metrics::{Exposition, Kind};

use crate::clients::grpc::method::Method;
use crate::clients::grpc::stats::{CallStats, code_name};
use crate::process::counters::TIME_BUCKETS_US;

/// Counts of calls, messages and status codes.
pub(super) fn calls(page: &mut Exposition, call_stats: &CallStats) {
    use Kind::Counter;
    for (name, help, value) in [
        (
            "etcd_network_client_grpc_received_bytes_total",
            "Bytes of requests from gRPC clients.",
            &call_stats.received_bytes,
        ),
        (
            "etcd_network_client_grpc_sent_bytes_total",
            "Bytes of responses to gRPC clients.",
            &call_stats.sent_bytes,
        ),
        (
            "muster_gateway_requests_total",
            "Requests over the JSON gateway.",
            &call_stats.gateway_requests,
        ),
        (
            "etcd_server_health_success",
            "Successful /health checks.",
            &call_stats.health_success,
        ),
        (
            "etcd_server_health_failures",
            "Failed /health checks.",
            &call_stats.health_failures,
        ),
    ] {
        page.single(name, Counter, help, value.load(Relaxed));
    }
    let mut per_method = |name: &str, help: &str, of: fn(&CallStats, Method) -> &AtomicU64| {
        page.metric(name, Counter, help);
        for method in Method::ALL {
            let labels = labels(*method);
            page.sample(name, &labels, of(call_stats, *method).load(Relaxed));
        }
    };
    per_method(
        "grpc_server_started_total",
        "Started calls.",
        |call_stats, method| &call_stats.for_method(method).started,
    );
    per_method(
        "grpc_server_msg_received_total",
        "Messages from clients.",
        |call_stats, method| &call_stats.for_method(method).received,
    );
    per_method(
        "grpc_server_msg_sent_total",
        "Messages to clients.",
        |call_stats, method| &call_stats.for_method(method).sent,
    );
    let name = "grpc_server_handled_total";
    page.metric(name, Counter, "Completed calls, by status code.");
    for method in Method::ALL {
        for (code, handled) in call_stats.for_method(*method).handled.iter().enumerate() {
            let handled = handled.load(Relaxed);
            // A row per method and code would be 800 lines of zeros; OK is always shown.
            if handled > 0 || code == 0 {
                let [name_of, service, kind] = labels(*method);
                let labels = [("grpc_code", code_name(code)), name_of, service, kind];
                page.sample(name, &labels, handled);
            }
        }
    }
}

/// Call durations for each method that has been called.
pub(super) fn call_times(page: &mut Exposition, call_stats: &CallStats) {
    if !call_stats.timed {
        return;
    }
    let name = "grpc_server_handling_seconds";
    let help = "Duration of a call.";
    page.metric(name, Kind::Histogram, help);
    for method in Method::ALL {
        let times = &call_stats.for_method(*method).durations;
        if times.count() > 0 {
            let buckets = times.buckets();
            let labels = labels(*method);
            page.times(name, &labels, &TIME_BUCKETS_US, &buckets, times.sum_us());
        }
    }
}

/// Hashes, snapshots and learner promotions.
pub(super) fn maintenance(page: &mut Exposition, call_stats: &CallStats) {
    for (name, help, times) in [
        (
            "etcd_mvcc_hash_duration_seconds",
            "Duration of a Hash call.",
            &call_stats.hash,
        ),
        (
            "etcd_mvcc_hash_rev_duration_seconds",
            "Duration of a HashKV call.",
            &call_stats.hash_kv,
        ),
        (
            "etcd_disk_backend_snapshot_duration_seconds",
            "Duration of building a snapshot and sending it to a client.",
            &call_stats.snapshots,
        ),
    ] {
        let buckets = times.buckets();
        page.seconds(name, help, &TIME_BUCKETS_US, &buckets, times.sum_us());
    }
    for (name, help, value) in [
        (
            "etcd_server_learner_promote_successes",
            "Learners promoted through this member.",
            &call_stats.promoted,
        ),
        (
            "etcd_server_learner_promote_failures",
            "Promotions through this member that failed.",
            &call_stats.not_promoted,
        ),
    ] {
        page.single(name, Kind::Counter, help, value.load(Relaxed));
    }
}

/// Results of the health checks that have run.
pub(super) fn checks(page: &mut Exposition, call_stats: &CallStats) {
    let checks = call_stats.checks.all();
    let name = "etcd_server_healthcheck";
    page.metric(
        name,
        Kind::Gauge,
        "1 if the latest run of the check passed.",
    );
    for ((probe, check), counters) in &checks {
        let labels = [("type", *probe), ("name", *check)];
        page.sample(name, &labels, u8::from(counters.passed));
    }
    let name = "etcd_server_healthchecks_total";
    page.metric(name, Kind::Counter, "Checks by their outcome.");
    for ((probe, check), counters) in &checks {
        for (status, count) in [("success", counters.succeeded), ("error", counters.failed)] {
            let labels = [("type", *probe), ("name", *check), ("status", status)];
            page.sample(name, &labels, count);
        }
    }
}

/// In alphabetical order, as etcd writes them: scripts search for whole lines.
fn labels(method: Method) -> [(&'static str, &'static str); 3] {
    [
        ("grpc_method", method.name()),
        ("grpc_service", method.service()),
        ("grpc_type", method.kind().label()),
    ]
}
