//! The status of an agent that still waits for its engine.
//! `run.rs` publishes every later one.

use tokio::sync::watch;

use crate::decide::status::{Fault, Status};

/// Reports that the engine is unreachable at startup. The node's name, and so the lease, depend on it.
pub(super) fn report_engine_down(publish: &watch::Sender<Status>, reason: String) {
    publish.send_if_modified(|status| {
        let new = status.engine.detail != reason;
        if new {
            tracing::warn!("engine: not reachable, trying again: {reason}");
            status.engine.detail.clone_from(&reason);
            "waiting for the engine to report this node's name"
                .clone_into(&mut status.store.detail);
            (status.engine.has_failed, status.store.has_failed) = (true, true);
            status.faults = vec![Fault::new("engine", reason, None)];
        }
        new
    });
}
