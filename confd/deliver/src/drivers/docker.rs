//! The `docker` reload driver, which signals or restarts the containers with a label,
//! and confd's other calls to the engine.

use std::time::{Duration, SystemTime};

use confd_decide::agent::Fault;
use confd_decide::reload::DockerAction;
use engine_client::query_parameters::{KillContainerOptions, TopOptions};
use engine_client::{Client, EngineTls, Error, Listed, within};

use super::container_signal;
use super::handlers::{Handlers, await_handler};
use super::{RESUME_HINT, fault, fault_with_hint, signal_number};

/// Long enough for a restart, which waits for the container's stop.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Signals or restarts every running container with the label. Finding none is not an error: a container that starts
/// later reads the new file anyway. A paused container resumes without a start, so the reload stays due for it.
pub(super) async fn reload(
    label: &str,
    action: &DockerAction,
    host: &str,
    timeout: Duration,
) -> Result<(), Fault> {
    let client = open(host).map_err(|reason| {
        fault_with_hint(reason, "check --docker-host and DOCKER_HOST").unheard()
    })?;
    let listed = list(&client, label).await;
    let (mut has_running, mut paused) = (false, None);
    let mut refusal = None;
    for container in listed.map_err(|error| engine_fault(host, &error))? {
        let id = container.id.as_str();
        // The list lags behind a start, whose process may have read the old file already. An inspection waits for the start.
        let inspected = within(RESPONSE_TIMEOUT, client.inspect(id)).await;
        let inspected = inspected.unwrap_or_default();
        let state = &inspected["State"];
        match state["Status"].as_str().or(container.state.as_deref()) {
            Some("running") => has_running = true,
            Some("paused") => {
                let name = container
                    .names
                    .iter()
                    .flatten()
                    .next()
                    .map_or(id, String::as_str);
                paused = Some(format!(
                    "container {} is paused",
                    name.trim_start_matches('/')
                ));
                continue;
            }
            _ => continue,
        }
        let response = match action {
            DockerAction::Signal(signal) => {
                if let (Some(number), Some(age)) = (signal_number(signal), age(state)) {
                    await_handler(number, age, timeout, || processes(&client, id)).await;
                }
                let sent = container_signal::send(&inspected, signal, client.is_podman());
                if sent.is_err()
                    && Box::pin(container_signal::send_from_inside(
                        &client, &inspected, signal,
                    ))
                    .await
                {
                    continue;
                }
                if !matches!(sent, Ok(false)) {
                    // The other containers still get their reload.
                    refusal = refusal.or(sent.err());
                    continue;
                }
                let signal = format!("SIG{signal}");
                let kill = client
                    .library
                    .kill_container(id, Some(KillContainerOptions { signal }));
                within(RESPONSE_TIMEOUT, kill).await
            }
            DockerAction::Restart => {
                within(RESPONSE_TIMEOUT, client.library.restart_container(id, None)).await
            }
        };
        match response {
            // The container has stopped meanwhile and reads the file on its next start.
            Ok(())
            | Err(Error::DockerResponseServerError {
                status_code: 404 | 409,
                ..
            }) => {}
            Err(error @ Error::DockerResponseServerError { .. }) => {
                return Err(fault(format!(
                    "Docker on container {id}: {}",
                    cause(&error)
                )));
            }
            Err(error) => return Err(engine_fault(host, &error)),
        }
    }
    if let Some(refusal) = refusal {
        return Err(refusal);
    }
    if let Some(message) = paused {
        // Accepted, because each retry would reload the other containers again.
        return Err(fault_with_hint(message, RESUME_HINT).absent(true));
    }
    if !has_running {
        tracing::warn!("no running container has the label {label}");
    }
    Ok(())
}

fn open(host: &str) -> Result<Client, String> {
    Client::open(host, EngineTls::of_variables().as_ref(), None)
}

fn engine_fault(host: &str, error: &Error) -> Fault {
    let fault = fault_with_hint(
        format!(
            "Docker at {}: {}",
            host.trim_start_matches("unix://"),
            cause(error)
        ),
        "check that Docker is running and that confd may access its socket",
    );
    if engine_client::connect_error(error).is_some() {
        fault.unheard()
    } else {
        fault
    }
}

fn cause(error: &Error) -> String {
    match error {
        Error::DockerResponseServerError {
            status_code,
            message,
        } => {
            let line = message.trim().lines().next().unwrap_or_default();
            format!("status {status_code}: {line:.200}")
        }
        _ => engine_client::reason(error),
    }
}

/// All containers with the label, also the stopped ones.
async fn list(client: &Client, label: &str) -> Result<Vec<Listed>, Error> {
    within(RESPONSE_TIMEOUT, client.labelled(&[label.to_owned()], true)).await
}

/// Whether a container with the label is paused.
pub(super) async fn has_paused(label: &str, host: &str) -> bool {
    let Ok(client) = open(host) else {
        return false;
    };
    let listed = list(&client, label).await;
    let mut containers = listed.iter().flatten();
    containers.any(|container| container.state.as_deref() == Some("paused"))
}

/// The time since the start of the container with this state.
fn age(state: &serde_json::Value) -> Option<Duration> {
    let started: jiff::Timestamp = state["StartedAt"].as_str()?.parse().ok()?;
    let since_epoch = Duration::from_millis(started.as_millisecond().try_into().ok()?);
    Some(
        (SystemTime::UNIX_EPOCH + since_epoch)
            .elapsed()
            .unwrap_or_default(),
    )
}

/// The processes in a container; empty if the engine does not list them.
async fn processes(client: &Client, id: &str) -> Vec<Handlers> {
    let ps_args = "-o pid,caught,blocked,comm".to_owned();
    let top = client
        .library
        .top_processes(id, Some(TopOptions { ps_args }));
    let table = within(RESPONSE_TIMEOUT, top).await.unwrap_or_default();
    // Podman may give a whole line as one column.
    let lines = table
        .processes
        .into_iter()
        .flatten()
        .map(|row| row.join(" "));
    lines.filter_map(|line| Handlers::from_ps(&line)).collect()
}

/// The engine's descriptions of the running containers with the label; `None` if one of its answers is not there
/// within `limit`.
pub async fn inspect(label: &str, host: &str, limit: Duration) -> Option<Vec<serde_json::Value>> {
    let client = open(host).ok()?;
    let listed = within(limit, client.labelled(&[label.to_owned()], false)).await;
    let mut found = Vec::new();
    for container in listed.ok()? {
        match within(limit, client.inspect(&container.id)).await {
            Err(error) if engine_client::is_not_found(&error) => {}
            inspected => found.push(inspected.ok()?),
        }
    }
    Some(found)
}

/// Starts those of the containers that have exited. The caller sees a failure when it looks at them again.
pub async fn start(ids: &[String], host: &str) {
    let Ok(client) = open(host) else { return };
    for id in ids {
        let _ = within(RESPONSE_TIMEOUT, client.library.start_container(id, None)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::super::http::tests::serving;
    use super::*;

    #[tokio::test]
    async fn containers_with_the_label_are_signalled_or_restarted() {
        let home = tempfile::tempdir().unwrap();
        let socket = home.path().join("docker.sock");
        let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        let server = std::thread::spawn(move || {
            let accept = || listener.accept().unwrap().0;
            let list = r#"[{"Id": "abc", "State": "running", "Health": {"Status": "reset"}}, {"Id": "def", "State": "created"}, {"Id": "ghi"}]"#;
            let started = jiff::Timestamp::now().to_string();
            let young = serde_json::json!({"State": {"Status": "running", "StartedAt": started}});
            let answers = [
                (200, list),
                (403, "a proxy forbids the inspection"),
                (204, ""),
                (200, &young.to_string()),
                (
                    200,
                    r#"{"Processes": [["7", "0000000000010002", "0000000000000000", "nginx"]]}"#,
                ),
                (
                    200,
                    r#"{"Processes": [["7", "0000000000010003", "0000000000000000", "nginx"]]}"#,
                ),
                (409, "it is not running"),
                (200, r#"{"State": {"Status": "exited"}}"#),
                (200, "[]"),
                (200, list),
                (200, &young.to_string()),
                (500, r#"{"message": "no"}"#),
            ];
            serving(accept, &answers)
        });
        let host = format!("unix://{}", socket.display());
        let hup = DockerAction::Signal("HUP".to_owned());
        reload("role=lb", &hup, &host, RESPONSE_TIMEOUT)
            .await
            .unwrap();
        reload("role=lb", &hup, &host, RESPONSE_TIMEOUT)
            .await
            .unwrap();
        let error = reload("role=lb", &DockerAction::Restart, &host, RESPONSE_TIMEOUT)
            .await
            .unwrap_err();
        assert!(error.message.contains("status 500"), "{}", error.message);
        let asked = server.join().unwrap();
        assert!(asked[0].contains("%22label%22%3A%5B%22role%3Dlb%22%5D"));
        assert_eq!(asked[2], "POST /containers/abc/kill?signal=SIGHUP HTTP/1.1");
        // The container that has just started gets its signal once it has a handler.
        assert!(asked[5].starts_with("GET /containers/def/top?"));
        assert_eq!(asked[6], "POST /containers/def/kill?signal=SIGHUP HTTP/1.1");
        assert_eq!(asked[11], "POST /containers/abc/restart HTTP/1.1");
    }
}
