//! Sends the command's own requests in the background, so that a slow response does not delay an observation.
//! `probe.rs` reads the results.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::probe::{Probe, Response, Target};
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// For a first measurement. A slower route is not checked by these requests.
const FIRST_TIMEOUT: Duration = Duration::from_secs(3);
/// For a route that has answered within that time before.
const TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(250);
/// These span more than the time after which a route counts as failing.
const FAILURES_MAX: usize = 32;

#[derive(Default)]
struct Results {
    passed: Option<Instant>,
    failures: Vec<(Instant, Instant)>,
    reason: String,
    status: Option<u16>,
}

/// Dropping it ends the requests.
#[derive(Default)]
pub(crate) struct Prober(BTreeMap<Target, watch::Receiver<Results>>);

impl Prober {
    /// Goes on with these targets only, and returns their results so far.
    pub(crate) fn follow<'a>(&mut self, targets: impl Iterator<Item = &'a Target>) -> Vec<Probe> {
        let mut earlier = std::mem::take(&mut self.0);
        for target in targets {
            self.0.entry(target.clone()).or_insert_with(|| {
                earlier.remove(target).unwrap_or_else(|| {
                    let (sender, receiver) = watch::channel(Results::default());
                    tokio::spawn(repeat(target.clone(), sender));
                    receiver
                })
            });
        }
        let probe = |(target, results): (&Target, &watch::Receiver<Results>)| {
            let results = results.borrow();
            Probe {
                target: target.clone(),
                passed: results.passed.map(|at| at.elapsed()),
                failures: results
                    .failures
                    .iter()
                    .map(|(start, end)| (start.elapsed(), end.elapsed()))
                    .collect(),
                reason: results.reason.clone(),
                status: results.status,
            }
        };
        self.0.iter().map(probe).collect()
    }
}

/// Requests each target, and a second time if it has failed. A slow one is not asked again.
pub(crate) async fn measure(targets: Vec<Target>) -> Vec<Response> {
    let all = targets.into_iter().map(|target| async move {
        let started = Instant::now();
        let mut result = request(&target, FIRST_TIMEOUT).await;
        if target.fault(&result).is_some() && started.elapsed() < FIRST_TIMEOUT {
            result = request(&target, FIRST_TIMEOUT).await;
        }
        (target, result)
    });
    join_all(all).await
}

async fn repeat(target: Target, results: watch::Sender<Results>) {
    while !results.is_closed() {
        let started = Instant::now();
        let result = request(&target, TIMEOUT).await;
        let fault = target.fault(&result);
        let pause = if fault.is_some() {
            PAUSE_AFTER_FAILURE
        } else {
            PAUSE
        };
        results.send_modify(|results| {
            results.status = result.ok();
            match fault {
                None => (results.passed, results.failures) = (Some(started), Vec::new()),
                Some(reason) => {
                    if results.failures.len() == FAILURES_MAX {
                        results.failures.remove(0);
                    }
                    results.failures.push((started, Instant::now()));
                    results.reason = reason;
                }
            }
        });
        sleep(pause).await;
    }
}

async fn request(target: &Target, limit: Duration) -> Result<u16, String> {
    let Target {
        address,
        is_tls,
        host,
        path,
        ..
    } = target;
    let response = timeout(
        limit,
        Box::pin(registrator::node::get(*address, *is_tls, host, path)),
    )
    .await;
    response.unwrap_or_else(|_| {
        Err(format!(
            "no response within {}",
            syntax::duration::format(limit)
        ))
    })
}
