//! `check perf` tests whether the store sustains a write rate. `check datascale` measures the memory used by a number
//! of keys. Workloads and thresholds are etcdctl's.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand};
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, PutRequest, RangeRequest,
};
use store_proto::range::prefix_end;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::bytes;
use store_utl::progress::Progress;

use crate::connect::{Connection, to_endpoints};
use crate::failure::Failure;
use crate::flags::{Globals, duration};
use crate::web;

/// Fraction of the target rate that the store must reach.
const SHARE_MIN: f64 = 0.9;
/// Limit on the latency of the slowest write.
const SLOWEST_SECONDS_MAX: f64 = 0.5;
/// Limit on the standard deviation of the latencies.
const DEVIATION_SECONDS_MAX: f64 = 0.1;
const VALUE_BYTES: usize = 1024;
/// Further clients share connections, so that the check measures the store and not this machine's sockets.
const CONNECTIONS_MAX: usize = 100;

/// Check subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Check {
    /// Check write throughput and latency, by default for one minute
    Perf {
        args: Vec<String>,
        #[command(flatten)]
        load: Load,
        /// Prefix of the test keys
        #[arg(long, default_value = "/etcdctl-check-perf/")]
        prefix: OsString,
        /// Duration of the check
        #[arg(long, value_name = "TIME", value_parser = duration, default_value = "60s")]
        duration: Duration,
    },
    /// Measure the memory used by a large number of keys
    Datascale {
        args: Vec<String>,
        #[command(flatten)]
        load: Load,
        /// Prefix of the test keys
        #[arg(long, default_value = "/etcdctl-check-datascale/")]
        prefix: OsString,
    },
}

/// Workload size and cleanup flags.
#[derive(Debug, Args)]
pub(crate) struct Load {
    /// Workload size: s(mall), m(edium), l(arge) or xl
    #[arg(long, default_value = "s")]
    load: String,
    /// Compact the history after the check
    #[arg(long)]
    auto_compact: bool,
    /// Defragment after the check
    #[arg(long)]
    auto_defrag: bool,
}

/// Workloads: names, clients, writes per second, keys for `datascale`.
const LOADS: [(&[&str], usize, u32, u64); 4] = [
    (&["s", "small"], 50, 150, 10_000),
    (&["m", "medium"], 200, 1_000, 100_000),
    (&["l", "large"], 500, 8_000, 1_000_000),
    (&["xl", "xLarge"], 1_000, 15_000, 3_000_000),
];

impl Check {
    pub(super) async fn run(self, globals: &Globals) -> Result<(), Failure> {
        let (Self::Perf { load, prefix, .. } | Self::Datascale { load, prefix, .. }) = &self;
        let name = load.load.as_str();
        let found = LOADS.iter().find(|(names, ..)| names.contains(&name));
        let (_, clients, rate, keys) =
            *found.ok_or_else(|| Failure::bad_feature(format!("unknown load option {name}")))?;
        let mut workload = Workload::open(prefix, clients, globals).await?;
        let outcome = match &self {
            Self::Perf { duration, .. } => perf(&workload, rate, *duration).await,
            Self::Datascale { .. } => datascale(&workload, keys, globals).await,
        };
        workload.clear(load).await?;
        let passed = outcome?;
        for line in &passed.lines {
            println!("{line}");
        }
        if passed.all {
            Ok(())
        } else {
            Err(Failure::already_reported())
        }
    }
}

struct Verdict {
    lines: Vec<String>,
    all: bool,
}

/// The prefix and connections used for the test writes.
struct Workload {
    prefix: Bytes,
    connections: Vec<Connection>,
    clients: usize,
}

impl Workload {
    /// Fails if the prefix already has keys, because the cleanup would delete them.
    async fn open(prefix: &OsStr, clients: usize, globals: &Globals) -> Result<Self, Failure> {
        let mut connections = Vec::new();
        for number in 0..clients.min(CONNECTIONS_MAX) {
            let endpoint = &globals.endpoints[number % globals.endpoints.len().max(1)];
            connections.push(to_endpoints(std::slice::from_ref(endpoint), globals).await?);
        }
        let workload = Self {
            prefix: bytes(prefix),
            connections,
            clients,
        };
        let request = RangeRequest {
            key: workload.prefix.clone(),
            range_end: prefix_end(&workload.prefix),
            limit: 1,
            ..RangeRequest::default()
        };
        let existing = workload.client(0).range(request).await?.into_inner();
        if existing.kvs.is_empty() {
            Ok(workload)
        } else {
            Err(Failure::invalid_input(format!(
                "prefix {prefix:?} has keys. Delete with 'etcdctl del --prefix {}' first",
                prefix.to_string_lossy()
            )))
        }
    }

    fn client(&self, number: usize) -> KvClient<Connection> {
        KvClient::new(self.connections[number % self.connections.len()].clone())
    }

    /// Writes keys until `goal` is reached. Returns the latencies of the successful writes and the errors of the
    /// others.
    async fn write(&self, goal: Goal, mut each: impl FnMut(u64)) -> (Vec<Duration>, Vec<String>) {
        let (sender, mut results) = mpsc::unbounded_channel();
        let started = Instant::now();
        for number in 0..self.clients {
            let (mut client, sender) = (self.client(number), sender.clone());
            let (prefix, clients) = (self.prefix.clone(), self.clients as u64);
            tokio::spawn(async move {
                let value = Bytes::from(vec![b'v'; VALUE_BYTES]);
                let mut turn = number as u64;
                while let Some(due) = goal.due(started, turn) {
                    tokio::time::sleep_until(due).await;
                    let key = [&prefix[..], format!("{turn:020}").as_bytes()].concat();
                    let request = PutRequest {
                        key: key.into(),
                        value: value.clone(),
                        ..PutRequest::default()
                    };
                    let sent_at = Instant::now();
                    let outcome = client.put(request).await;
                    let outcome = outcome
                        .map(|_| sent_at.elapsed())
                        .map_err(|status| status.message().to_owned());
                    if sender.send(outcome).is_err() {
                        return;
                    }
                    turn += clients;
                }
            });
        }
        drop(sender);
        let (mut took, mut failed) = (Vec::new(), Vec::new());
        while let Some(outcome) = results.recv().await {
            match outcome {
                Ok(time) => took.push(time),
                Err(cause) => failed.push(cause),
            }
            each(took.len() as u64);
        }
        (took, failed)
    }

    /// Deletes the test keys, then compacts and defragments if requested.
    async fn clear(&mut self, load: &Load) -> Result<(), Failure> {
        let mut client = self.client(0);
        let request = DeleteRangeRequest {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix),
            ..DeleteRangeRequest::default()
        };
        let deleted = client.delete_range(request).await?.into_inner();
        if load.auto_compact {
            let request = CompactionRequest {
                revision: deleted.header.unwrap_or_default().revision,
                physical: true,
            };
            client.compact(request).await?;
        }
        if load.auto_defrag {
            MaintenanceClient::new(self.connections[0].clone())
                .defragment(DefragmentRequest {})
                .await?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Goal {
    /// Writes per second, for a duration.
    Rate(u32, Duration),
    /// A number of writes, as fast as possible.
    Count(u64),
}

impl Goal {
    /// Returns when write `number` is due, or `None` once the goal is reached.
    fn due(self, started: Instant, number: u64) -> Option<Instant> {
        match self {
            Self::Count(count) => (number < count).then_some(started),
            Self::Rate(rate, time) => {
                let after = Duration::from_secs_f64(number as f64 / f64::from(rate));
                // Stop on time even if the store has fallen behind.
                (after < time && started.elapsed() < time).then(|| started + after)
            }
        }
    }
}

async fn perf(workload: &Workload, rate: u32, time: Duration) -> Result<Verdict, Failure> {
    let (started, mut progress) = (Instant::now(), Progress::new());
    let (took, failed) = workload
        .write(Goal::Rate(rate, time), |_| {
            let (done, total) = (
                started.elapsed().as_millis() as u64,
                time.as_millis() as u64,
            );
            progress.show(done, total, || format!("{} s", time.as_secs()));
        })
        .await;
    progress.clear();
    let elapsed = started.elapsed().as_secs_f64();
    if !failed.is_empty() {
        return Ok(too_many(failed));
    }
    Ok(evaluate(&took, elapsed, rate))
}

fn evaluate(took: &[Duration], elapsed: f64, rate: u32) -> Verdict {
    let count = took.len().max(1) as f64;
    let seconds = || took.iter().map(Duration::as_secs_f64);
    let rate_found = took.len() as f64 / elapsed;
    let slowest = seconds().fold(0.0, f64::max);
    let mean = seconds().sum::<f64>() / count;
    let squares: f64 = seconds().map(|time| (time - mean).powi(2)).sum();
    let deviation = (squares / count).sqrt();
    let mut all = true;
    let mut line = |passed: bool, pass_text: String, fail_text: String| {
        all &= passed;
        if passed {
            format!("PASS: {pass_text}")
        } else {
            format!("FAIL: {fail_text}")
        }
    };
    let mut lines = vec![
        line(
            rate_found >= f64::from(rate) * SHARE_MIN,
            format!("Throughput is {rate_found:.0} writes/s"),
            format!("Throughput too low: {rate_found:.0} writes/s"),
        ),
        line(
            slowest <= SLOWEST_SECONDS_MAX,
            format!("Slowest request took {slowest:.6}s"),
            format!("Slowest request took too long: {slowest:.6}s"),
        ),
        line(
            deviation <= DEVIATION_SECONDS_MAX,
            format!("Stddev is {deviation:.6}s"),
            format!("Stddev too high: {deviation:.6}s"),
        ),
    ];
    lines.push(if all { "PASS" } else { "FAIL" }.to_owned());
    Verdict { lines, all }
}

async fn datascale(workload: &Workload, keys: u64, globals: &Globals) -> Result<Verdict, Failure> {
    let before = resident_bytes(globals).await?;
    println!(
        "Start data scale check for work load [{keys} key-value pairs, {VALUE_BYTES} bytes per key-value, {} concurrent clients].",
        workload.clients
    );
    let mut progress = Progress::new();
    let (_, failed) = workload
        .write(Goal::Count(keys), |done| {
            progress.show(done, keys, || format!("{keys} keys"));
        })
        .await;
    progress.clear();
    if !failed.is_empty() {
        return Ok(too_many(failed));
    }
    let megabytes = (resident_bytes(globals).await? - before).max(0.0) / 1_000_000.0;
    Ok(Verdict {
        lines: vec![format!(
            "PASS: Approximate system memory used : {megabytes:.2} MB."
        )],
        all: true,
    })
}

fn too_many(mut failed: Vec<String>) -> Verdict {
    let mut lines = vec!["FAIL: too many errors".to_owned()];
    failed.sort_unstable();
    for group in failed.chunk_by(|one, other| one == other) {
        lines.push(format!("FAIL: ERROR({}) -> {}", group[0], group.len()));
    }
    Verdict { lines, all: false }
}

/// Resident memory of the first endpoint's member, in bytes.
async fn resident_bytes(globals: &Globals) -> Result<f64, Failure> {
    let endpoint = globals.endpoints.first().map_or("", String::as_str);
    let unknown = || {
        Failure::error(format!(
            "cannot read the memory use from {endpoint}/metrics"
        ))
    };
    let request = Request::get("/metrics").body(Full::default());
    let request = request.map_err(|_| unknown())?;
    let response = web::send(endpoint, request, globals).await?;
    let body = response
        .into_body()
        .collect()
        .await
        .map_err(|_| unknown())?;
    let body = body.to_bytes();
    let text = String::from_utf8_lossy(&body);
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("process_resident_memory_bytes "));
    line.and_then(|number| number.parse().ok())
        .ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_passes_or_fails_by_its_figures() {
        let fast = vec![Duration::from_millis(10); 145];
        let verdict = evaluate(&fast, 1.0, 150);
        assert!(verdict.all, "{:?}", verdict.lines);
        assert_eq!(verdict.lines[0], "PASS: Throughput is 145 writes/s");
        assert_eq!(verdict.lines[1], "PASS: Slowest request took 0.010000s");
        let mut slow = fast[..100].to_vec();
        slow.push(Duration::from_secs(3));
        let verdict = evaluate(&slow, 1.0, 150);
        let failures = verdict.lines.iter().filter(|line| line.starts_with("FAIL"));
        assert_eq!(failures.count(), 4, "{:?}", verdict.lines);
        assert!(!verdict.all);
    }
}
