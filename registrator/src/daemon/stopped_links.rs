//! Finds the links that had stopped before the agent started, as after a reboot without a restart policy.
//! The agent lists only running containers, and could not say why their callers fail.

use tokio::sync::{mpsc, watch};

use crate::decide::agent::Input;
use crate::decide::status::Status;
use crate::observe::docker::Engine;

/// Each costs a request to the engine, and a host may keep thousands.
const STOPPED_MAX: usize = 50;

/// Looks once, if the host `has_grants`. Never returns.
pub(super) async fn find(
    has_grants: bool,
    engine: &Engine,
    mut status: watch::Receiver<Status>,
    inputs: &mpsc::Sender<Input>,
) {
    if has_grants && status.wait_for(|status| status.synced).await.is_ok() {
        for id in engine.stopped_now(STOPPED_MAX).await {
            if let Ok(Some(container)) = engine.inspect_now(&id).await
                && container.setup.link.is_some()
            {
                // Fails only during shutdown.
                let _ = inputs.send(Input::StoppedLink(Box::new(container))).await;
            }
        }
    }
    std::future::pending::<()>().await;
}
