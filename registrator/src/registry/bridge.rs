//! Renews a failed session's keys until the next session is open. One late answer ends a session, and on a slow registry
//! the requests that open another can take longer than the TTL. Healthy instances would then lose their traffic.

use std::time::Duration;

use catalog::agent::STALE_KEPT;
use futures::future::BoxFuture;
use tokio::task::JoinSet;

use super::RegistryError;

/// Between two looks for a successor. Most bridges have ended before the first.
const LOOK_PAUSE: Duration = Duration::from_secs(2);

/// Stops renewing when it is dropped.
#[derive(Default)]
pub(super) struct Bridge(JoinSet<()>);

impl Bridge {
    pub(super) fn begin(&mut self, renewals: BoxFuture<'static, ()>) {
        self.0.spawn(async {
            if tokio::time::timeout(STALE_KEPT, renewals).await.is_err() {
                tracing::warn!(
                    "no session with the registry for {STALE_KEPT:?}: this host's records are left to expire"
                );
            }
        });
    }

    /// Call this when a session has ended or failed to open. Another agent's keys must expire with that agent.
    pub(super) fn on_error(&mut self, error: &RegistryError) {
        if error.is_standby() || matches!(error, RegistryError::LeaseExpired) {
            self.end();
        }
    }

    pub(super) fn end(&mut self) {
        *self = Self::default();
    }
}

/// Runs `renewals` until another agent has the node. An agent that cannot open a session would not learn that otherwise.
pub(super) async fn until_replaced<F: Future<Output = bool>>(
    renewals: impl Future,
    is_replaced: impl Fn() -> F,
) {
    let replaced = async {
        loop {
            tokio::time::sleep(LOOK_PAUSE).await;
            if is_replaced().await {
                return;
            }
        }
    };
    tokio::select! {
        // Both are safe to cancel: they change no record.
        _ = renewals => {}
        () = replaced => {}
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn renewals_end_with_the_right_to_the_keys() {
        for (error, renews) in [
            (RegistryError::Timeout("read"), true),
            (RegistryError::TakenOver, false),
            (RegistryError::LeaseExpired, false),
        ] {
            let (renew, renewed) = oneshot::channel();
            let mut bridge = Bridge::default();
            bridge.begin(Box::pin(async { renew.send(()).unwrap() }));
            bridge.on_error(&error);
            assert_eq!(renewed.await.is_ok(), renews, "{error}");
        }
    }
}
