//! What both commands share in their use of the store: the life of their lease, their pace, and the message for a failure.

use std::time::Duration;

use agent::Failure;
use store_client::error::Error;
use tokio::time::{Instant, sleep};

/// 10 s: outlasts an election, and bounds the time for which a killed run leaves the traffic with an unproven version.
pub(crate) const TTL_SECONDS: i64 = 10;
/// The lease of a killed run has expired by then.
pub(crate) const LEASE_WAIT: Duration = Duration::from_secs(TTL_SECONDS.unsigned_abs() + 3);
/// 250 ms between observations: the front ends' counts are about that old.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) fn unreachable(error: Error) -> Failure {
    if let Some(failure) = error.unanswered {
        return *failure;
    }
    let failure = |cause: &str| Failure::new(format!("ask muster's store: {cause}"));
    match error.hint {
        // This message names no cause, and the hint does.
        Some(cause) if error.is_timeout => failure(&cause).hint(
            "check that `muster up` runs on this host; `muster status` shows the store's state",
        ),
        hint => failure(&error.message).hint(
            hint.as_deref()
                .unwrap_or("`muster status` shows the store's state"),
        ),
    }
}

/// Repeats a call while the store or the engine is away, as during an election. Fails once the run's lease must have ended.
pub(crate) async fn patiently<T>(call: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let started = Instant::now();
    loop {
        match Box::pin(call()).await {
            Err(_) if started.elapsed() < LEASE_WAIT => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}
