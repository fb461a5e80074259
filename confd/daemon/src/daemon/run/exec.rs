//! Supervises the `--exec` service of an embedded agent, as in `muster up`.
//! The command `confd` supervises it in `cli/program.rs`, where it also passes on signals.

use std::sync::Arc;

use confd_decide::child::Settings;
use confd_deliver::supervisor::{Inbox, Stopped, SupervisorCommand};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::settings::built_in::{BuiltIn, supervise};

/// Handle to the task that supervises the service.
#[derive(Debug)]
pub(super) struct ExecService {
    commands: mpsc::Sender<SupervisorCommand>,
    supervisor: JoinHandle<Stopped>,
}

impl ExecService {
    /// Spawns the supervisor, which starts the service once all files are in place.
    pub(super) fn start(
        built_in: Option<Arc<dyn BuiltIn>>,
        settings: Settings,
        inbox: Inbox,
    ) -> Self {
        // Capacity 1: the only message is the request to stop.
        let (sender, orders) = mpsc::channel(1);
        Self {
            commands: sender,
            supervisor: tokio::spawn(supervise(built_in, settings, inbox, orders)),
        }
    }

    /// Stops the service and waits for it to exit.
    pub(super) async fn stop(self) {
        // Both fail only if the supervisor has already ended.
        let _ = self.commands.send(SupervisorCommand::Stop).await;
        let _ = self.supervisor.await;
    }
}
