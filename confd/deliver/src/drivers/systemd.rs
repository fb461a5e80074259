//! The reload driver for a systemd unit. `systemctl` waits for its job, so its exit status is the service's answer.

use std::time::Duration;

use confd_decide::agent::Fault;
use confd_templates::render::engine::shell_quote;

use super::fault_with_hint;
use crate::command::{self, CommandError};

/// The exit status of `systemctl is-active` for a unit that is stopped, has failed or is starting.
const NOT_ACTIVE: i32 = 3;

/// Performs the action, and checks that the unit is active afterwards.
pub(super) async fn reload(unit: &str, action: &str, limit: Duration) -> Result<(), Fault> {
    // The other actions start a stopped unit.
    if matches!(action, "reload" | "try-restart") && is_absent(unit, limit).await {
        let hint = "start the unit, or correct its name";
        return Err(fault_with_hint(format!("the unit {unit} is not active"), hint).absent(false));
    }
    if action != "reload" {
        // Resets the count for `StartLimitBurst`, which a service that crashes on a rejected file uses up. If confd may not
        // do this, the action may still work.
        let _ = systemctl("reset-failed", unit, limit).await;
    }
    systemctl(action, unit, limit).await?;
    Ok(systemctl("is-active", unit, limit).await?)
}

pub(super) async fn is_absent(unit: &str, limit: Duration) -> bool {
    let result = systemctl("is-active", unit, limit).await;
    matches!(result, Err(CommandError::Failed { status, .. }) if status.code() == Some(NOT_ACTIVE))
}

async fn systemctl(verb: &str, unit: &str, limit: Duration) -> Result<(), CommandError> {
    // Quoting fails only for NUL, which a unit name cannot contain.
    let unit = shell_quote(unit).unwrap_or_default();
    command::run("systemctl", &format!("systemctl {verb} {unit}"), limit).await
}
