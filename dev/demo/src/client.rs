//! The load client: sends requests through nginx and counts successes and failures per step. Step 0 covers the time
//! before any container runs, so its failures are expected. Each request opens a new connection, so that retries on
//! idle connections cannot hide a failure.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use parts::http;

use crate::journal::Journal;

/// 3 fast senders plus a slow one cover every phase of a reload without loading the machine.
const FAST_SENDERS: usize = 3;
/// 4 ms between two requests of a sender: about 600 requests a second in all.
const PAUSE: Duration = Duration::from_millis(4);
/// The slow sender's requests take 200 ms, so one is always in flight when a container stops.
const SLOW_PATH: &str = "/slow/200";
/// 5 examples are enough to diagnose a failure.
const FAILURES_KEPT: usize = 5;

/// Request statistics of one step.
#[derive(Clone, Debug, Default)]
pub(crate) struct StepStats {
    /// Answered with 200.
    pub(crate) succeeded: u64,
    /// Not answered, or with another status.
    pub(crate) failed: u64,
    /// Highest latency among the fast requests.
    pub(crate) slowest: Duration,
    /// The first few failures.
    pub(crate) failures: Vec<String>,
}

/// The sender threads; they stop on drop.
pub(crate) struct Client {
    stop: Arc<AtomicBool>,
    steps: Arc<Mutex<Vec<StepStats>>>,
    senders: Vec<JoinHandle<()>>,
}

impl Client {
    /// Starts sending to `proxy`, counting into step 0.
    pub(crate) fn start(proxy: SocketAddr, host: &str, journal: &Journal) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let steps = Arc::new(Mutex::new(vec![StepStats::default()]));
        let senders = (0..=FAST_SENDERS)
            .map(|sender| {
                let (stop, steps, journal) =
                    (Arc::clone(&stop), Arc::clone(&steps), journal.clone());
                let path = if sender == FAST_SENDERS {
                    SLOW_PATH
                } else {
                    "/"
                };
                let host = host.to_owned();
                std::thread::spawn(move || send((proxy, &host), path, &stop, &steps, &journal))
            })
            .collect();
        Self {
            stop,
            steps,
            senders,
        }
    }

    /// Counts later requests in a new step.
    pub(crate) fn next_step(&self) {
        self.steps
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(StepStats::default());
    }

    /// Returns zeros for a step that has not started.
    pub(crate) fn count(&self, step: usize) -> StepStats {
        self.steps
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(step)
            .cloned()
            .unwrap_or_default()
    }

    /// Returns (answered, failed) over all steps except step 0.
    pub(crate) fn total(&self) -> (u64, u64) {
        let steps = self.steps.lock().unwrap_or_else(PoisonError::into_inner);
        (
            steps.iter().skip(1).map(|step| step.succeeded).sum(),
            steps.iter().skip(1).map(|step| step.failed).sum(),
        )
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for sender in self.senders.drain(..) {
            let _ = sender.join();
        }
    }
}

fn send(
    (proxy, host): (SocketAddr, &str),
    path: &str,
    stop: &AtomicBool,
    steps: &Mutex<Vec<StepStats>>,
    journal: &Journal,
) {
    while !stop.load(Ordering::Relaxed) {
        // A request belongs to the step in which it began.
        let step = steps.lock().unwrap_or_else(PoisonError::into_inner).len() - 1;
        let started = Instant::now();
        let outcome = http::get_from(proxy, host, path);
        let (elapsed, now) = (started.elapsed(), SystemTime::now());
        let outcome = match outcome {
            Ok(response) if response.status == 200 => {
                if let Some(instance) = response.header("x-instance") {
                    journal.record_response(instance, now);
                }
                Ok(())
            }
            Ok(response) => Err(format!("status {}", response.status)),
            Err(reason) => Err(reason),
        };
        let mut steps = steps.lock().unwrap_or_else(PoisonError::into_inner);
        let count = &mut steps[step];
        match outcome {
            Ok(()) => {
                count.succeeded += 1;
                if path == "/" {
                    count.slowest = count.slowest.max(elapsed);
                }
            }
            Err(reason) => {
                count.failed += 1;
                if count.failures.len() < FAILURES_KEPT {
                    count.failures.push(format!(
                        "GET {path}: {reason} after {} ms",
                        elapsed.as_millis()
                    ));
                }
            }
        }
        drop(steps);
        std::thread::sleep(PAUSE);
    }
}
