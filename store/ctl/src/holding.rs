//! Opens a session, and runs a command for as long as a key is held under it.
//! Shared by `lock`, `elect` and the recipes that claim something.

use std::time::Duration;

use store_client::link::Link;
use store_client::lock::{HeldKey, wait_lost};
use store_client::session::Session;

use crate::child::Job;
use crate::connect;
use crate::failure::Failure;
use crate::flags::Globals;

/// Runs `work` with a new lease and revokes the lease afterwards. `work` also receives the grace period.
pub async fn with_lease(
    ttl_seconds: i64,
    configured: Option<Duration>,
    globals: &Globals,
    work: impl AsyncFnOnce(&Link, &mut Session, Duration) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let link = connect::link(globals).await?;
    let grace = grace(configured, ttl_seconds);
    let mut session = Session::open(&link, ttl_seconds, grace).await?;
    let done = work(&link, &mut session, grace).await;
    session.close().await;
    done
}

/// Returns the child's grace period, by default a third of the TTL.
pub fn grace(configured: Option<Duration>, ttl_seconds: i64) -> Duration {
    configured.unwrap_or_else(|| Duration::from_secs(ttl_seconds.unsigned_abs()) / 3)
}

/// Runs a command while the key is held.
pub async fn run_while_held(
    session: &mut Session,
    link: &Link,
    held: &HeldKey,
    job: Job<'_>,
) -> Result<(), Failure> {
    let mut is_lost = false;
    let on_loss = async {
        wait_lost(session, link, held).await;
        is_lost = true;
    };
    let done = job.run(on_loss).await;
    if is_lost { Err(expired_error()) } else { done }
}

pub fn expired_error() -> Failure {
    Failure::error("session expired")
}
