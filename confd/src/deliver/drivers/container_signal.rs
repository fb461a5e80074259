//! Signals a container without cancelling its restart policy. An engine takes its own signal for a manual stop, and then leaves the
//! container down after its next crash: Podman always, and Docker unless the container has a stop signal and another policy than
//! `unless-stopped`.

use rustix::process::{Pid, kill_process, test_kill_process};
use serde_json::Value;

use super::{fault_with_hint, signal_number};
use crate::decide::agent::Fault;

const SEE_PROCESSES: &str =
    "run confd as root in the host's PID namespace (`--pid host`), or use `action: restart`";

/// Sends the signal to the main process of a container that has a restart policy. Returns false if the engine must send it.
/// `container` is the engine's description, or null.
pub(super) fn send(container: &Value, signal: &str, is_podman: bool) -> Result<bool, Fault> {
    let policy = container["HostConfig"]["RestartPolicy"]["Name"].as_str();
    if matches!(policy, None | Some("" | "no")) {
        return Ok(false);
    }
    let target = process(container).zip(signal_number(signal));
    if target.is_some_and(|(pid, number)| kill_process(pid, number).is_ok()) {
        return Ok(true);
    }
    let stop_signal = container["Config"]["StopSignal"].as_str();
    let hint = if is_podman {
        SEE_PROCESSES.to_owned()
    } else if stop_signal.is_none_or(str::is_empty) || policy == Some("unless-stopped") {
        format!(
            "create the container with `--stop-signal SIGTERM` (`stop_signal` in Compose) and the policy `always`, or {SEE_PROCESSES}"
        )
    } else {
        return Ok(false);
    };
    let name = container["Name"]
        .as_str()
        .unwrap_or_default()
        .trim_start_matches('/');
    let text = format!(
        "container {name} is not reloaded, because a signal from the engine would cancel its restart policy"
    );
    // The container has not rejected the file.
    Err(fault_with_hint(text, &hint).unheard())
}

/// The container's main process, if confd may signal it. In another PID namespace, its number belongs to a process outside the
/// container's control group.
fn process(container: &Value) -> Option<Pid> {
    let number = i32::try_from(container["State"]["Pid"].as_u64()?).ok()?;
    let id = container["Id"].as_str().filter(|id| !id.is_empty())?;
    Pid::from_raw(number).filter(|pid| {
        agent::process::is_in_container(number, id) && test_kill_process(*pid).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The process exists, but is not the container's.
    #[test]
    fn the_engine_sends_only_a_signal_that_keeps_the_restart_policy() {
        for (policy, stop_signal, is_podman, hint) in [
            ("no", "", true, None),
            ("always", "SIGQUIT", false, None),
            (
                "on-failure",
                "",
                false,
                Some("create the container with `--stop-signal"),
            ),
            (
                "unless-stopped",
                "SIGQUIT",
                false,
                Some("create the container with"),
            ),
            ("always", "15", true, Some("run confd as root")),
        ] {
            let container = json!({
                "Id": "0123456789abcdef",
                "State": {"Pid": std::process::id()},
                "Config": {"StopSignal": stop_signal},
                "HostConfig": {"RestartPolicy": {"Name": policy}},
            });
            match (send(&container, "WINCH", is_podman), hint) {
                (Ok(is_sent), None) => assert!(!is_sent),
                (Err(fault), Some(hint)) => assert!(fault.hint.unwrap().starts_with(hint)),
                (other, _) => panic!("{container}: {other:?}"),
            }
        }
    }
}
