//! Reports the agent's status and liveness to systemd.
//! The protocol is in `agent::systemd`.

use crate::daemon::run::Agent;
use crate::decide::status::Status;

/// Runs until it is dropped.
pub(crate) async fn run(agent: &Agent) {
    agent::systemd::run(agent.status(), line, || agent.is_alive()).await;
}

/// Returns the line that `systemctl status` shows.
fn line(status: &Status) -> String {
    match &status.faults[..] {
        [] if status.is_ready() => format!("{} containers registered", status.containers),
        [] => "waiting for engine and store".to_owned(),
        [fault, ..] => format!(
            "{} problems, the first: {}",
            status.faults.len(),
            fault.text
        ),
    }
}
