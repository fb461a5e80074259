//! `/metrics`: etcd's metrics where they apply to this store, and additional ones under `muster_`. Metrics that do not
//! apply are omitted instead of reported as zero.

mod calls;
mod process;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use agent::metrics::{Exposition, Kind};
use http::{HeaderValue, Response, StatusCode};
use transport::tls::TlsReloader;

use super::response;
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::budget::Budget;
use crate::clients::connection::ConnectionStats;
use crate::clients::grpc::maintenance::alarm_name;
use crate::clients::grpc::stats::CallStats;
use crate::process::counters::{Counters, Histogram, Number, PeerCounters, TIME_BUCKETS_US};
use crate::process::version;
use crate::replica::handle::StatusReport;

const EXPOSITION: HeaderValue =
    HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");

struct MetricSources<'n> {
    member: u64,
    counters: &'n Counters,
    /// `None` while the member is stopping.
    report: Option<&'n StatusReport>,
    auth_revision: u64,
    call_stats: &'n CallStats,
    connection_stats: &'n ConnectionStats,
    budget: &'n Budget,
}

/// `GET /metrics`.
pub(super) async fn metrics(api: &Api) -> Response<Body> {
    let report = api.handle.status().await.ok();
    let mut page = page(&MetricSources {
        member: api.handle.member_id(),
        counters: api.handle.counters(),
        report: report.as_ref().map(|reply| &reply.body),
        auth_revision: api.handle.auth_view().current().revision(),
        call_stats: &api.call_stats,
        connection_stats: &api.connection_stats,
        budget: &api.budget,
    });
    if !api.reloaders.is_empty() {
        expiry(&mut page, &api.reloaders);
    }
    response(StatusCode::OK, EXPOSITION, page.text())
}

/// Lists all metric names, including those that need peers, TLS or `--metrics=extensive`.
pub(crate) fn names() -> Vec<String> {
    let counters = Counters::default();
    counters.set_peers(vec![(1, Arc::default())]);
    let mut page = page(&MetricSources {
        member: 1,
        counters: &counters,
        report: Some(&StatusReport::default()),
        auth_revision: 1,
        call_stats: &CallStats::new(true),
        connection_stats: &ConnectionStats::default(),
        budget: &Budget::new(0, Default::default(), Default::default()),
    });
    expiry(&mut page, &[]);
    let text = page.text();
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    types
        .filter_map(|line| line.split(' ').next().map(str::to_owned))
        .collect()
}

fn page(sources: &MetricSources<'_>) -> Exposition {
    let mut page = Exposition::default();
    versions(&mut page, sources.member);
    raft(&mut page, sources.counters, sources.member);
    disk(&mut page, sources.counters);
    peers(&mut page, sources.counters, sources.member);
    if let Some(report) = sources.report {
        store(&mut page, report);
    }
    keyspace(&mut page, sources.counters);
    page.single(
        "etcd_debugging_auth_revision",
        Kind::Gauge,
        "Revision of users and roles.",
        sources.auth_revision,
    );
    calls::calls(&mut page, sources.call_stats);
    calls::call_times(&mut page, sources.call_stats);
    calls::maintenance(&mut page, sources.call_stats);
    calls::checks(&mut page, sources.call_stats);
    connections(&mut page, sources.connection_stats, sources.budget);
    process::process(&mut page);
    page
}

fn versions(page: &mut Exposition, member: u64) {
    use Kind::Gauge;
    let name = "etcd_server_version";
    page.metric(
        name,
        Gauge,
        "The etcd version that this server is compatible with.",
    );
    page.sample(name, &[("server_version", version::ETCD_VERSION)], 1);
    let name = "etcd_cluster_version";
    page.metric(name, Gauge, "Version of the cluster.");
    page.sample(name, &[("cluster_version", version::API_VERSION)], 1);
    let name = "muster_build_info";
    page.metric(name, Gauge, "Version of muster.");
    page.sample(name, &[("version", version::PRODUCT_VERSION)], 1);
    let name = "muster_source_info";
    page.metric(name, Gauge, "Build of muster: a checksum of its sources.");
    page.sample(name, &[("build", version::build())], 1);
    let name = "etcd_server_id";
    page.metric(name, Gauge, "Id of this member.");
    page.sample(name, &[("server_id", &format!("{member:x}"))], 1);
}

fn connections(page: &mut Exposition, connection_stats: &ConnectionStats, budget: &Budget) {
    use Kind::{Counter, Gauge};
    let accepted = connection_stats.accepted.load(Relaxed);
    let ended = connection_stats.ended.load(Relaxed);
    for (name, kind, help, value) in [
        (
            "muster_client_connections",
            Gauge,
            "Open client connections.",
            accepted.saturating_sub(ended),
        ),
        (
            "muster_client_connections_accepted_total",
            Counter,
            "Accepted client connections.",
            accepted,
        ),
        (
            "muster_client_connections_rejected_total",
            Counter,
            "Client connections rejected for a failed handshake or a TLS/plaintext mismatch.",
            connection_stats.rejected.load(Relaxed),
        ),
        (
            "muster_client_connections_waited_total",
            Counter,
            "Times the client connection limit was reached.",
            connection_stats.waited.load(Relaxed),
        ),
        (
            "muster_client_memory_bytes",
            Gauge,
            "Memory reserved for the requests and responses of clients.",
            budget.used_bytes(),
        ),
        (
            "muster_client_stalls_total",
            Counter,
            "Calls and connections cut off because the client made no progress.",
            budget.stalls.count.load(Relaxed),
        ),
    ] {
        page.single(name, kind, help, value);
    }
}

fn expiry(page: &mut Exposition, reloaders: &[Arc<TlsReloader>]) {
    let name = "muster_tls_days_to_expiry";
    page.metric(
        name,
        Kind::Gauge,
        "Days until a certificate or revocation list expires; negative if it has expired.",
    );
    for reloader in reloaders {
        for (part, days) in reloader.days_left() {
            let labels = [("ports", reloader.name()), ("part", part)];
            page.sample(name, &labels, format_args!("{days:.3}"));
        }
    }
}

fn raft(page: &mut Exposition, counters: &Counters, member: u64) {
    use Kind::{Counter, Gauge};
    let leader = counters.leader.get();
    for (name, kind, help, value) in [
        (
            "etcd_server_has_leader",
            Gauge,
            "1 if there is a leader.",
            u64::from(leader != 0),
        ),
        (
            "etcd_server_is_leader",
            Gauge,
            "1 if this member is the leader.",
            u64::from(leader == member),
        ),
        (
            "etcd_server_leader_changes_seen_total",
            Counter,
            "Leader changes seen.",
            counters.leader_changes.get(),
        ),
        (
            "etcd_server_proposals_committed_total",
            Gauge,
            "Highest committed index.",
            counters.proposals_committed.get(),
        ),
        (
            "etcd_server_proposals_applied_total",
            Gauge,
            "Highest applied index.",
            counters.proposals_applied.get(),
        ),
        (
            "etcd_server_proposals_pending",
            Gauge,
            "Pending proposals.",
            counters.proposals_pending.get(),
        ),
        (
            "etcd_server_proposals_failed_total",
            Counter,
            "Proposals that failed.",
            counters.proposals_failed.get(),
        ),
        ("muster_raft_term", Gauge, "Raft term.", counters.term.get()),
        (
            "muster_checks_total",
            Counter,
            "Corruption checks that this member ran as leader.",
            counters.checks.get(),
        ),
        (
            "muster_checks_differing_total",
            Counter,
            "Corruption checks that found a mismatch.",
            counters.checks_differing.get(),
        ),
        (
            "muster_requests_refused_total",
            Counter,
            "Requests refused because too many were waiting.",
            counters.refused_busy.get(),
        ),
        (
            "muster_driver_turns_total",
            Counter,
            "Iterations of the event loop.",
            counters.turns.get(),
        ),
        (
            "muster_driver_inputs_total",
            Counter,
            "Messages processed by the event loop; divide by turns for the batch size.",
            counters.inputs.get(),
        ),
    ] {
        page.single(name, kind, help, value);
    }
    histogram(
        page,
        "muster_driver_turn_duration_seconds",
        "Duration of one event loop iteration, excluding idle time.",
        &counters.turn,
    );
}

fn disk(page: &mut Exposition, counters: &Counters) {
    use Kind::{Counter, Gauge};
    for (name, help, times) in [
        (
            "etcd_disk_wal_fsync_duration_seconds",
            "Duration of a log sync.",
            &counters.wal_sync,
        ),
        (
            "etcd_disk_wal_write_duration_seconds",
            "Duration of a log write, excluding the sync.",
            &counters.wal_write,
        ),
        (
            "etcd_debugging_snap_save_total_duration_seconds",
            "Duration of writing and syncing a snapshot.",
            &counters.snapshot,
        ),
    ] {
        histogram(page, name, help, times);
    }
    page.single(
        "etcd_disk_wal_write_bytes_total",
        Gauge,
        "Bytes written to the log.",
        counters.wal_bytes.get(),
    );
    page.single(
        "muster_wal_entries_total",
        Counter,
        "Entries written to the log; divide by syncs for the batch size.",
        counters.wal_entries.get(),
    );
    page.single(
        "muster_quota_warning_percent",
        Gauge,
        "Quota warning level in percent: 0, 80, 90 or 100.",
        counters.space_warned.get(),
    );
    page.single(
        "muster_disk_slow_total",
        Counter,
        "Times the log's disk kept writes waiting for longer than --slow-disk-handover.",
        counters.slow_syncs.get(),
    );
    page.single(
        "muster_disk_full",
        Gauge,
        "1 while the log's disk is full.",
        counters.disk_full.get(),
    );
}

/// Per-peer metrics. Ids are formatted as in etcd.
fn peers(page: &mut Exposition, counters: &Counters, member: u64) {
    use Kind::{Counter, Gauge};
    let local = format!("{member:x}");
    let peers = counters.peers();
    let peers: Vec<(String, &PeerCounters)> = peers
        .iter()
        .map(|(id, counters)| (format!("{id:x}"), &**counters))
        .collect();
    let name = "etcd_network_known_peers";
    page.metric(name, Gauge, "Members whose address is known.");
    page.sample(name, &[("Local", &local)], peers.len());
    if peers.is_empty() {
        return;
    }
    let name = "etcd_network_active_peers";
    page.metric(name, Gauge, "1 while connected to the member.");
    for (remote, counters) in &peers {
        let labels = [("Local", local.as_str()), ("Remote", remote)];
        page.sample(name, &labels, counters.connected.get());
    }
    let mut per_peer = |name: &str, help, label, of: fn(&PeerCounters) -> &Number| {
        page.metric(name, Counter, help);
        for (remote, counters) in &peers {
            page.sample(name, &[(label, remote)], of(counters).get());
        }
    };
    per_peer(
        "etcd_network_peer_sent_bytes_total",
        "Bytes sent to the member.",
        "To",
        |counters| &counters.sent_bytes,
    );
    per_peer(
        "etcd_network_peer_received_bytes_total",
        "Bytes received from the member.",
        "From",
        |counters| &counters.received_bytes,
    );
    per_peer(
        "etcd_network_peer_sent_failures_total",
        "Failed or broken connections to the member.",
        "To",
        |counters| &counters.sent_failures,
    );
    let name = "etcd_network_peer_round_trip_time_seconds";
    page.metric(name, Kind::Histogram, "Round-trip time to the member.");
    for (remote, counters) in &peers {
        let times = &counters.round_trip;
        page.times(
            name,
            &[("To", remote)],
            &TIME_BUCKETS_US,
            &times.buckets(),
            times.sum_us(),
        );
    }
}

fn store(page: &mut Exposition, report: &StatusReport) {
    let name = "etcd_debugging_server_alarms";
    page.metric(name, Kind::Gauge, "1 for each raised alarm.");
    for alarm in &report.alarms {
        let member = format!("{:x}", alarm.member);
        let kind = alarm_name(alarm.kind);
        page.sample(name, &[("server_id", &member), ("alarm_type", kind)], 1);
    }
    for (name, help, value) in [
        (
            "etcd_mvcc_db_total_size_in_bytes",
            "Size of the store in bytes, including history.",
            report.size_bytes,
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Size of the store in bytes, excluding history.",
            report.size_in_use_bytes,
        ),
        (
            "etcd_server_quota_backend_bytes",
            "Storage quota in bytes.",
            report.quota_bytes,
        ),
        ("etcd_debugging_mvcc_keys_total", "Keys.", report.keys),
        (
            "etcd_server_is_learner",
            "1 if this member is a learner.",
            report.learner.into(),
        ),
    ] {
        page.single(name, Kind::Gauge, help, value);
    }
}

fn keyspace(page: &mut Exposition, counters: &Counters) {
    use Kind::{Counter, Gauge};
    for (name, kind, help, value) in [
        (
            "etcd_debugging_mvcc_current_revision",
            Gauge,
            "Current revision.",
            counters.revision.get(),
        ),
        (
            "etcd_debugging_mvcc_compact_revision",
            Gauge,
            "Last compacted revision.",
            counters.compacted_revision.get(),
        ),
        (
            "etcd_debugging_mvcc_watch_stream_total",
            Gauge,
            "Open watch streams.",
            counters.watch_streams.get(),
        ),
        (
            "etcd_debugging_mvcc_watcher_total",
            Gauge,
            "Watchers.",
            counters.watchers.get(),
        ),
        (
            "etcd_debugging_mvcc_slow_watcher_total",
            Gauge,
            "Watchers that are behind.",
            counters.watchers_lagging.get(),
        ),
        (
            "etcd_debugging_server_lease_expired_total",
            Counter,
            "Expired leases.",
            counters.leases_expired.get(),
        ),
    ] {
        page.single(name, kind, help, value);
    }
    let work = &counters.work;
    for (name, help, value) in [
        ("etcd_mvcc_put_total", "Put operations.", &work.puts),
        ("etcd_mvcc_delete_total", "Deletes.", &work.deletes),
        ("etcd_mvcc_range_total", "Range reads.", &work.ranges),
        ("etcd_mvcc_txn_total", "Transactions.", &work.txns),
        (
            "etcd_debugging_mvcc_events_total",
            "Events for watchers.",
            &work.events,
        ),
        (
            "etcd_debugging_mvcc_total_put_size_in_bytes",
            "Bytes of keys and values that were put.",
            &work.put_bytes,
        ),
        (
            "etcd_debugging_lease_granted_total",
            "Leases that were granted.",
            &work.leases_granted,
        ),
        (
            "etcd_debugging_lease_revoked_total",
            "Leases that were revoked or expired.",
            &work.leases_revoked,
        ),
        (
            "etcd_debugging_lease_renewed_total",
            "Lease renewals that this member handled as leader.",
            &work.leases_renewed,
        ),
        (
            "etcd_server_slow_apply_total",
            "Event loop iterations that took longer than --warning-apply-duration.",
            &counters.slow_turns,
        ),
    ] {
        page.single(name, Counter, help, value.get());
    }
}

fn histogram(page: &mut Exposition, name: &str, help: &str, times: &Histogram) {
    page.seconds(
        name,
        help,
        &TIME_BUCKETS_US,
        &times.buckets(),
        times.sum_us(),
    );
}
