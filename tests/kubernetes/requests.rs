//! Requests at a fixed rate during an event. Each has its own connection and thread, so a slow response delays no other request,
//! and none is repeated.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use end_to_end::{http, wait};
use serde_json::Value;

use super::TIMEOUT;
use super::namespace::name_of;

/// 20 requests a second for each target.
const INTERVAL: Duration = Duration::from_millis(50);
/// Enough requests to reach each of a few pods, also when a Service chooses at random.
const SAMPLE: usize = 30;

/// An address, and the request that it gets.
pub(super) struct Target {
    name: &'static str,
    address: SocketAddr,
    request: String,
}

impl Target {
    pub(super) fn get(name: &'static str, address: SocketAddr) -> Self {
        Self {
            name,
            address,
            request: "GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n".to_owned(),
        }
    }

    /// Writes a key through the store's JSON API.
    pub(super) fn put(name: &'static str, address: SocketAddr) -> Self {
        let body = r#"{"key":"aw==","value":"dg=="}"#;
        let length = body.len();
        Self {
            name,
            address,
            request: format!(
                "POST /v3/kv/put HTTP/1.1\r\nHost: muster-store\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            ),
        }
    }

    /// The body of a successful response.
    fn send(&self) -> Result<String, String> {
        let response = http::request(self.address, &self.request)?;
        match response.status {
            200 => Ok(response.body),
            status => Err(format!("status {status}: {:.100}", response.body)),
        }
    }

    /// Waits until all requests succeed, and exactly these pods of the application answer them.
    #[track_caller]
    pub(super) fn wait_for_responses_of(&self, pods: &[Value]) {
        let greeting = |pod| format!("hello from {}\n", name_of(pod));
        let expected: BTreeSet<String> = pods.iter().map(greeting).collect();
        wait::until(&format!("{}: {expected:?}", self.name), TIMEOUT, || {
            let bodies: Result<BTreeSet<String>, String> =
                (0..SAMPLE).map(|_| self.send()).collect();
            let bodies = bodies?;
            (bodies == expected)
                .then_some(())
                .ok_or(format!("{bodies:?}"))
        });
    }
}

/// Sends requests while `act` runs, and prints the counts. Returns the failures of each target.
pub(super) fn measure(event: &str, targets: &[&Target], act: impl FnOnce()) -> Vec<Vec<String>> {
    let start = Instant::now();
    let rounds = std::thread::scope(|scope| {
        // Also dropped if `act` panics, which ends the requests.
        let (running, ended) = mpsc::channel::<()>();
        let sender = scope.spawn(move || {
            let (mut rounds, mut due) = (Vec::new(), start);
            loop {
                let sent = start.elapsed();
                let failed = move |error: String| {
                    format!("from {sent:.1?} to {:.1?}: {error}", start.elapsed())
                };
                let round = targets
                    .iter()
                    .map(|target| scope.spawn(move || target.send().map_err(failed)));
                rounds.push(round.collect::<Vec<_>>());
                due += INTERVAL;
                let pause = due.saturating_duration_since(Instant::now());
                if ended.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            let results = rounds.into_iter().map(|round| {
                let results = round
                    .into_iter()
                    .map(|request| request.join().unwrap().err());
                results.collect::<Vec<_>>()
            });
            results.collect::<Vec<_>>()
        });
        act();
        drop(running);
        sender.join().unwrap()
    });
    let failures_of = |(at, target): (usize, &&Target)| {
        let failures: Vec<String> = rounds
            .iter()
            .filter_map(|round| round[at].clone())
            .collect();
        println!(
            "{event}, {}: {} of {} failed",
            target.name,
            failures.len(),
            rounds.len()
        );
        failures
    };
    targets.iter().enumerate().map(failures_of).collect()
}

#[track_caller]
pub(super) fn without_failures(event: &str, targets: &[&Target], act: impl FnOnce()) {
    let failures = measure(event, targets, act);
    assert!(failures.iter().all(Vec::is_empty), "{event}: {failures:#?}");
}
