//! Reports the agent's status and liveness to systemd.
//! `agent::systemd` implements the protocol.

use crate::daemon::run::Agent;
use crate::daemon::status::Status;

/// Runs until it is dropped.
pub(crate) async fn run(agent: &Agent) {
    agent::systemd::run(agent.status(), line, || agent.ping()).await;
}

/// The line that `systemctl status` shows.
fn line(status: &Status) -> String {
    let stale = status
        .resources
        .iter()
        .filter(|resource| resource.stale.is_some());
    match (&status.source.error, stale.count()) {
        (Some(error), _) => format!("no connection to the store: {error}"),
        (None, 0) if status.ready => format!("{} files current", status.resources.len()),
        (None, 0) => "waiting for keys".to_owned(),
        (None, stale) => format!("{stale} of {} files stale", status.resources.len()),
    }
}
