//! Finds the containers that had stopped before the agent started, as after a reboot without a restart policy.
//! The agent lists only running containers, and a restart of muster would end the alarm for a dead one.

use tokio::sync::{mpsc, watch};

use crate::decide::agent::Input;
use crate::decide::status::Status;
use crate::observe::docker::Engine;

/// Each costs a request to the engine, and a host may keep thousands.
const STOPPED_MAX: usize = 1000;

/// Looks once, if the registry `has_statuses`. Never returns.
pub(super) async fn find(
    has_statuses: bool,
    engine: &Engine,
    mut status: watch::Receiver<Status>,
    inputs: &mpsc::Sender<Input>,
) {
    if has_statuses && status.wait_for(|status| status.synced).await.is_ok() {
        for id in engine.stopped_now(STOPPED_MAX).await {
            if let Ok(Some(container)) = engine.inspect_now(&id).await {
                // Fails only during shutdown.
                let _ = inputs.send(Input::Stopped(Box::new(container))).await;
            }
        }
    }
    std::future::pending::<()>().await;
}
