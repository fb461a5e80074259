//! Runs the command that a watching recipe starts for each event.
//! An interrupted watch waits for the running command, which receives the signal too, and starts no further one.

use std::time::Duration;

use agent::shutdown;
use store_ctl::child::Job;
use store_ctl::failure::Failure;
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

/// 5 s from the signal until the command is killed: half of the time that `docker stop` allows.
const GRACE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Hooks {
    /// Held while a command runs. The lock is fair, so an interruption gets it before the next command.
    running: Mutex<()>,
    /// The grace period has ended.
    overdue: Notify,
}

impl Hooks {
    /// Runs the command for an event. A failure is reported but does not stop the watch.
    pub(super) async fn run(&self, job: Job<'_>) {
        let _running = self.running.lock().await;
        if let Err(failure) = job.run(self.overdue.notified()).await {
            let _ = failure.report();
        }
    }

    /// Runs `watch` until it fails, or until SIGINT or SIGTERM has arrived and no command is running.
    pub(super) async fn until_interrupted(
        &self,
        watch: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let stopped = async {
            shutdown::interrupted().await;
            if timeout(GRACE, self.running.lock()).await.is_err() {
                self.overdue.notify_one();
                drop(self.running.lock().await);
            }
        };
        // Both are safe to cancel: a watch writes nothing to the store, and is dropped only between commands.
        tokio::select! {
            biased;
            () = stopped => Ok(()),
            ended = watch => ended,
        }
    }
}
