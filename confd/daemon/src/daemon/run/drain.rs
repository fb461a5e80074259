//! The agent's shutdown: lets running steps finish, and saves their results.

use std::sync::Arc;
use std::time::Duration;

use confd_decide::agent::Effect;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::{Request, Runner};

/// Time that running steps get to finish at shutdown. Slower steps are killed and repeated after the next start.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

impl Runner {
    /// Waits for running steps and records their results, without starting new steps.
    pub(super) async fn drain(&mut self) {
        self.jobs.mark_outdated(|_| true);
        let end = Instant::now() + DRAIN_TIMEOUT;
        while self.jobs.running_steps() > self.machine.running_start_checks() {
            match tokio::time::timeout_at(end, self.jobs.step_finished()).await {
                Ok(Some(result)) => {
                    let mut effects = Vec::new();
                    self.step_finished(result, &mut effects);
                    effects.retain(|effect| {
                        matches!(
                            effect,
                            Effect::Save { .. } | Effect::SaveCopy { .. } | Effect::Discard { .. }
                        )
                    });
                    effects
                        .into_iter()
                        .for_each(|effect| self.jobs.perform(effect));
                }
                _ => break,
            }
        }
        if self.config.built_in.is_none() {
            self.machine.record_trials(self.now(), &mut Vec::new());
        }
        let manifest = Arc::new(self.machine.manifest().clone());
        self.jobs.perform(Effect::Save { manifest });
        self.save_inputs();
        self.publish();
        // Waits for the last write.
        self.inputs = None;
        self.jobs.flush().await;
    }
}

/// Confirms a halt, if one was ordered. The agent's runtime lives on until the stop, because it
/// prints the proxy's last messages.
pub(super) async fn await_stop(
    halted: Option<oneshot::Sender<()>>,
    mut control: mpsc::Receiver<Request>,
) {
    let Some(halted) = halted else { return };
    // An answer fails only if its caller has stopped waiting.
    let _ = halted.send(());
    loop {
        match control.recv().await {
            Some(Request::Ping(reply) | Request::Halt(reply)) => _ = reply.send(()),
            Some(Request::Reload) => {}
            Some(Request::Stop) | None => return,
        }
    }
}
