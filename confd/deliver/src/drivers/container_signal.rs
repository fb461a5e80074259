//! Signals a container without cancelling its restart policy. An engine takes its own signal for a manual stop, and then leaves the
//! container down after its next crash: Podman always, and Docker unless the container has a stop signal and another policy than
//! `unless-stopped`.

use std::time::Duration;

use confd_decide::agent::Fault;
use engine_client::{Client, within};
use rustix::process::{Pid, kill_process, test_kill_process};
use serde_json::Value;

use super::{fault_with_hint, signal_number};

const SEE_PROCESSES: &str =
    "run confd as root in the host's PID namespace (`--pid host`), or use `action: restart`";
/// 10 s: `kill` returns at once, but a busy engine is slow to start it.
const SHELL_TIMEOUT: Duration = Duration::from_secs(10);
/// The status of a shell that was killed because the signal has ended its container.
const KILLED: i64 = 137;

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
        "container {name} is not reloaded: a signal from the engine would cancel its restart policy, and no /bin/sh in it could send one"
    );
    // The container has not rejected the file.
    Err(fault_with_hint(text, &hint).unheard())
}

/// Lets a shell in the container send the signal that [`send`] has refused. Returns whether that has worked.
pub(super) async fn send_from_inside(client: &Client, container: &Value, signal: &str) -> bool {
    let Some(id) = container["Id"].as_str().filter(|_| has_own_pids(container)) else {
        return false;
    };
    let command = format!("kill -s {signal} 1");
    let status = within(SHELL_TIMEOUT, client.shell(id, &command)).await;
    matches!(status, Ok(Some(0 | KILLED)))
}

/// Otherwise process 1 is that of the host or of another container. Podman writes `private` for Docker's empty text.
fn has_own_pids(container: &Value) -> bool {
    let mode = container["HostConfig"]["PidMode"].as_str();
    matches!(mode, Some("" | "private"))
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

    #[test]
    fn a_shell_signals_process_1_only_in_the_container_s_own_namespace() {
        for (mode, expected) in [
            (json!(""), true),
            (json!("private"), true),
            (json!("host"), false),
            (json!("container:abc"), false),
            (Value::Null, false),
        ] {
            let container = json!({"HostConfig": {"PidMode": mode}});
            assert_eq!(has_own_pids(&container), expected, "{container}");
        }
    }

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
