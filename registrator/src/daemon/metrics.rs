//! The agent's metrics in Prometheus' text format 0.0.4,
//! derived from the latest status.

use std::collections::BTreeMap;
use std::time::Duration;

use agent::metrics::{Exposition, Kind};

use crate::decide::latency::BOUNDS_MS;
use crate::decide::status::Status;
use crate::decide::work::BOUNDS_US;

pub(crate) fn metrics(status: &Status, lease: Option<Duration>) -> String {
    let mut page = Exposition::default();
    let metric_name = |name: &str| format!("muster_registrator_{name}");
    let instances: usize = status.services.values().map(Vec::len).sum();
    let counts = &status.counts;
    for (name, help, kind, value) in [
        (
            "engine_up",
            "Whether the event stream is open.",
            Kind::Gauge,
            u64::from(status.engine.up),
        ),
        (
            "store_up",
            "Whether the lease is held.",
            Kind::Gauge,
            u64::from(status.store.up),
        ),
        (
            "ready",
            "Whether the registry is in sync.",
            Kind::Gauge,
            u64::from(status.is_ready()),
        ),
        (
            "instances",
            "Instances registered or about to be.",
            Kind::Gauge,
            instances as u64,
        ),
        (
            "services",
            "Services with an instance here.",
            Kind::Gauge,
            status.services.len() as u64,
        ),
        (
            "pending",
            "Containers that wait for the store.",
            Kind::Gauge,
            status.pending as u64,
        ),
        (
            "skipped",
            "Running containers and ports left out.",
            Kind::Gauge,
            status.skipped.len() as u64,
        ),
        (
            "routes_refused",
            "Claims for routes that another service owns.",
            Kind::Gauge,
            status.routes_refused as u64,
        ),
        (
            "faults",
            "Current faults, as listed at /status.",
            Kind::Gauge,
            status.faults.len() as u64,
        ),
        (
            "events_total",
            "Events received from the engine.",
            Kind::Counter,
            counts.events,
        ),
        (
            "streams_total",
            "Times the event stream was opened.",
            Kind::Counter,
            counts.streams,
        ),
        (
            "gaps_total",
            "Interruptions of the event stream.",
            Kind::Counter,
            counts.gaps,
        ),
        (
            "overflows_total",
            "Reconnects at which the engine could not replay all missed events.",
            Kind::Counter,
            counts.overflows,
        ),
        (
            "lists_total",
            "Full container listings.",
            Kind::Counter,
            counts.lists,
        ),
        (
            "inspects_total",
            "Containers inspected.",
            Kind::Counter,
            counts.inspects,
        ),
        (
            "commits_total",
            "Transactions the store accepted.",
            Kind::Counter,
            counts.commits,
        ),
        ("puts_total", "Keys put.", Kind::Counter, counts.puts),
        (
            "deletes_total",
            "Keys deleted.",
            Kind::Counter,
            counts.deletes,
        ),
        (
            "conflicts_total",
            "Transactions refused by a guard.",
            Kind::Counter,
            counts.conflicts,
        ),
        (
            "failures_total",
            "Transactions that failed.",
            Kind::Counter,
            counts.failures,
        ),
        (
            "sessions_total",
            "Sessions with the store.",
            Kind::Counter,
            counts.sessions,
        ),
    ] {
        page.single(&metric_name(name), kind, help, value);
    }
    let gap = Duration::from_millis(counts.gap_ms).as_secs_f64();
    let help = "Time without an event stream.";
    page.single(&metric_name("gap_seconds_total"), Kind::Counter, help, gap);
    let remaining = lease.unwrap_or_default().as_secs_f64();
    let help = "Time until the keys expire unless the lease is renewed; 0 without a lease.";
    page.single(
        &metric_name("lease_remaining_seconds"),
        Kind::Gauge,
        help,
        remaining,
    );

    let actions = status.actions.iter();
    let actions = actions.map(|(action, count)| ([("action", action.as_str())], *count));
    page.labelled(
        &metric_name("events_by_action_total"),
        Kind::Counter,
        "Events received, by action.",
        actions,
    );
    let mut states: BTreeMap<String, u64> = BTreeMap::new();
    for instance in status.services.values().flatten() {
        *states.entry(instance.state.to_string()).or_default() += 1;
    }
    let states = states
        .iter()
        .map(|(state, count)| ([("state", state.as_str())], *count));
    page.labelled(
        &metric_name("instances_by_state"),
        Kind::Gauge,
        "Instances by state.",
        states,
    );

    let (name, work) = (metric_name("reconcile_seconds"), &status.work);
    page.metric(&name, Kind::Histogram, "Time spent handling one input.");
    let bounds = BOUNDS_US.map(|bound| Duration::from_micros(bound).as_secs_f64());
    let buckets = bounds.into_iter().zip(work.counts().iter().copied());
    let sum = Duration::from_nanos(work.nanos).as_secs_f64();
    page.buckets(&name, &[], buckets, work.facts, sum);

    let (name, latency) = (metric_name("start_to_key_seconds"), &status.latency);
    let help = "From the engine's start event to the store's acknowledgement.";
    page.metric(&name, Kind::Histogram, help);
    let bounds = BOUNDS_MS.map(|bound| bound / 1e3);
    let buckets = bounds.into_iter().zip(latency.counts().iter().copied());
    let count = latency.counts().iter().sum();
    page.buckets(&name, &[], buckets, count, latency.sum_ms() / 1e3);
    page.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative() {
        let mut status = Status::default();
        status.actions.insert("die".into(), 2);
        status.counts.gaps = 2;
        status.counts.gap_ms = 1_250;
        status.counts.overflows = 1;
        status.work.record(20_000);
        status.work.record(1_500_000);
        status.latency.record(3_500_000);
        status.latency.record(4_500_000);
        let text = metrics(&status, Some(Duration::from_millis(1_500)));
        for line in [
            "muster_registrator_start_to_key_seconds_bucket{le=\"0.003\"} 0",
            "muster_registrator_start_to_key_seconds_bucket{le=\"0.004\"} 1",
            "muster_registrator_start_to_key_seconds_bucket{le=\"+Inf\"} 2",
            "muster_registrator_start_to_key_seconds_count 2",
            "# TYPE muster_registrator_reconcile_seconds histogram",
            "muster_registrator_reconcile_seconds_bucket{le=\"0.00001\"} 0",
            "muster_registrator_reconcile_seconds_bucket{le=\"0.000025\"} 1",
            "muster_registrator_reconcile_seconds_bucket{le=\"+Inf\"} 2",
            "muster_registrator_reconcile_seconds_sum 0.00152",
            "muster_registrator_reconcile_seconds_count 2",
            "muster_registrator_ready 0",
            "muster_registrator_gaps_total 2",
            "muster_registrator_gap_seconds_total 1.25",
            "muster_registrator_overflows_total 1",
            "muster_registrator_lease_remaining_seconds 1.5",
            "muster_registrator_events_by_action_total{action=\"die\"} 2",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} in\n{text}");
        }
    }
}
