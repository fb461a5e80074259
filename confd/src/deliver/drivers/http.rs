//! Reload drivers that use HTTP: a request to the service itself, or to the Docker engine to signal containers.

use std::path::Path;
use std::time::{Duration, SystemTime};

use http_client::{Client, RequestError, Response, TlsFiles};
use hyper::body::Bytes;
use hyper::header::HeaderMap;
use hyper::{Method, Uri};
use syntax::percent;
use transport::dial::{Destination, Target};

use super::container_signal;
use super::handlers::{Handlers, await_handler};
use super::{RESUME_HINT, fault, fault_with_hint, signal_number};
use crate::decide::agent::{Fault, FaultKind};
use crate::decide::reload::DockerAction;
use crate::decide::resource::socket_file;

/// Long enough for a service that reloads before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request and returns the response body. Fails unless the status is 2xx.
pub(super) async fn request(method: &str, url: &str) -> Result<String, Fault> {
    let failed = |cause: String| {
        fault_with_hint(
            format!("{method} {url}: {cause}"),
            "check that the service is running and listens on this address",
        )
    };
    let (target, path) = parse(url).map_err(fault)?;
    let client = Client::new(target, &TlsFiles::default(), HeaderMap::new()).map_err(failed)?;
    let response = send(&client, method, &path, failed).await?;
    if response.is_success() {
        return Ok(String::from_utf8_lossy(&response.body).into_owned());
    }
    let fault = fault(format!(
        "{method} {url}: status {}: {}",
        response.status,
        response.excerpt()
    ));
    Err(match response.status {
        // The service is starting, or is stopped behind a proxy.
        502 | 503 => fault.unheard(),
        _ => fault,
    })
}

/// The status with which a URL answers, if it does.
pub(crate) async fn status(url: &str) -> Option<u16> {
    let (target, path) = parse(url).ok()?;
    let client = Client::new(target, &TlsFiles::default(), HeaderMap::new()).ok()?;
    Some(send(&client, "GET", &path, fault).await.ok()?.status)
}

/// Splits a URL into target and request path. A Unix socket is written as in nginx: `http://unix:/run/web.sock:/path`.
pub(crate) fn parse(url: &str) -> Result<(Target, String), String> {
    if let Some(socket) = socket_file(url) {
        let (socket, path) = socket?;
        return Ok((unix_target(Path::new(socket), "localhost"), path.to_owned()));
    }
    let bad = || format!("{url:?} does not begin with http:// or https:// and a host");
    let uri: Uri = url
        .parse()
        .map_err(|_| format!("{url:?} is not a valid URL"))?;
    let (Some(scheme @ ("http" | "https")), Some(host)) = (uri.scheme_str(), uri.host()) else {
        return Err(bad());
    };
    let default_port = if scheme == "https" { 443 } else { 80 };
    let authority = format!(
        "{scheme}://{host}:{}",
        uri.port_u16().unwrap_or(default_port)
    );
    let target = http_client::target(&authority, scheme, default_port).map_err(|_| bad())?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    Ok((target, path.to_owned()))
}

/// The target for a Unix socket.
fn unix_target(socket: &Path, authority: &str) -> Target {
    Target {
        secure: Some(false),
        destination: Destination::File(socket.to_owned()),
        authority: authority.to_owned(),
    }
}

/// Signals or restarts every running container with the label. Finding none is not an error: a container that starts
/// later reads the new file anyway. A paused container resumes without a start, so the reload stays due for it.
pub(super) async fn docker(
    label: &str,
    action: &DockerAction,
    socket: &Path,
    timeout: Duration,
) -> Result<(), Fault> {
    let failed = |cause: String| {
        fault_with_hint(
            format!("Docker at {}: {cause}", socket.display()),
            "check that Docker is running and that confd may access its socket",
        )
    };
    let client = Client::new(
        unix_target(socket, "docker"),
        &TlsFiles::default(),
        HeaderMap::new(),
    )
    .map_err(failed)?;
    let call =
        async |method: &'static str, path: String| send(&client, method, &path, failed).await;
    let list = call("GET", list_path(label, true)).await?;
    let found: Vec<serde_json::Value> = serde_json::from_slice(&list.body)
        .map_err(|_| failed(format!("status {}: {}", list.status, list.excerpt())))?;
    let (mut has_running, mut paused) = (false, None);
    let is_podman = list.header("libpod-api-version").is_some();
    let mut refusal = None;
    for container in found {
        let id = container["Id"].as_str().unwrap_or_default();
        // The list lags behind a start, whose process may have read the old file already. An inspection waits for the start.
        let inspected = get_json(&client, format!("/containers/{id}/json")).await;
        let inspected = inspected.unwrap_or_default();
        let state = &inspected["State"];
        match state["Status"].as_str().or(container["State"].as_str()) {
            Some("running") => has_running = true,
            Some("paused") => {
                let name = container["Names"][0].as_str().unwrap_or(id);
                paused = Some(format!(
                    "container {} is paused",
                    name.trim_start_matches('/')
                ));
                continue;
            }
            _ => continue,
        }
        let path = match action {
            DockerAction::Signal(signal) => {
                if let (Some(number), Some(age)) = (signal_number(signal), age(state)) {
                    await_handler(number, age, timeout, || processes(&client, id)).await;
                }
                let sent = container_signal::send(&inspected, signal, is_podman);
                if !matches!(sent, Ok(false)) {
                    // The other containers still get their reload.
                    refusal = refusal.or(sent.err());
                    continue;
                }
                format!("/containers/{id}/kill?signal=SIG{signal}")
            }
            DockerAction::Restart => format!("/containers/{id}/restart"),
        };
        let response = call("POST", path).await?;
        // 404, 409: the container has stopped meanwhile and reads the file on its next start.
        if !matches!(response.status, 200..=299 | 404 | 409) {
            return Err(fault(format!(
                "Docker on container {id}: status {}: {}",
                response.status,
                response.excerpt()
            )));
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

/// Whether a container with the label is paused.
pub(super) async fn has_paused(label: &str, socket: &Path) -> bool {
    let client = Client::with_tls(unix_target(socket, "docker"), None);
    let list = get_json(&client, list_path(label, true))
        .await
        .unwrap_or_default();
    let mut containers = list.as_array().into_iter().flatten();
    containers.any(|container| container["State"] == "paused")
}

async fn get_json(client: &Client, path: String) -> Option<serde_json::Value> {
    let response = send(client, "GET", &path, fault).await.ok()?;
    serde_json::from_slice(&response.body).ok()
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
    let arguments = percent::component("-o pid,caught,blocked,comm");
    let table = get_json(client, format!("/containers/{id}/top?ps_args={arguments}")).await;
    let rows =
        serde_json::from_value::<Vec<Vec<String>>>(table.unwrap_or_default()["Processes"].clone());
    // Podman may give a whole line as one column.
    let lines = rows.into_iter().flatten().map(|row| row.join(" "));
    lines.filter_map(|line| Handlers::from_ps(&line)).collect()
}

/// The request for the containers with the label.
fn list_path(label: &str, with_stopped: bool) -> String {
    let filters = percent::component(&serde_json::json!({"label": [label]}).to_string());
    format!("/containers/json?all={with_stopped}&filters={filters}")
}

/// The engine's descriptions of the running containers with the label; `None` if one of its answers is not there
/// within `limit`.
pub(crate) async fn inspect(
    label: &str,
    socket: &Path,
    limit: Duration,
) -> Option<Vec<serde_json::Value>> {
    let client = Client::with_tls(unix_target(socket, "docker"), None);
    let get = async |path: String| {
        let response = client.get(&path, limit).await.ok()?;
        serde_json::from_slice::<serde_json::Value>(&response.body).ok()
    };
    let mut found = Vec::new();
    for container in get(list_path(label, false)).await?.as_array()? {
        let id = container["Id"].as_str()?;
        found.push(get(format!("/containers/{id}/json")).await?);
    }
    Some(found)
}

/// Starts those of the containers that have exited. The caller sees a failure when it looks at them again.
pub(crate) async fn start(ids: &[String], socket: &Path) {
    let client = Client::with_tls(unix_target(socket, "docker"), None);
    for id in ids {
        let _ = send(&client, "POST", &format!("/containers/{id}/start"), fault).await;
    }
}

async fn send(
    client: &Client,
    method: &str,
    path: &str,
    failed: impl Fn(String) -> Fault,
) -> Result<Response, Fault> {
    let method =
        Method::from_bytes(method.as_bytes()).map_err(|error| failed(error.to_string()))?;
    let headers = HeaderMap::new();
    client
        .send_timeout(method, path, &headers, Bytes::new(), RESPONSE_TIMEOUT)
        .await
        .map_err(|error| Fault {
            kind: match error {
                RequestError::Connect(_) => FaultKind::Unheard,
                _ => FaultKind::Failed,
            },
            ..failed(error.to_string())
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Serves one response per connection and returns the request lines.
    fn serving<S: std::io::Read + std::io::Write>(
        mut accept: impl FnMut() -> S,
        answers: &[(u16, &str)],
    ) -> Vec<String> {
        let mut asked = Vec::new();
        for (status, body) in answers {
            let mut stream = accept();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                head.extend(byte);
            }
            let head = String::from_utf8(head).unwrap();
            asked.push(head.lines().next().unwrap().to_owned());
            let length = body.len();
            write!(
                stream,
                "HTTP/1.1 {status} x\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            )
            .unwrap();
        }
        asked
    }

    #[tokio::test]
    async fn a_request_succeeds_or_fails_with_the_reason() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/-/reload?x=1", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let accept = || listener.accept().unwrap().0;
            serving(
                accept,
                &[
                    (204, ""),
                    (500, "\nyaml: line 3\nmore\n"),
                    (503, "starting"),
                ],
            )
        });
        request("POST", &url).await.unwrap();
        let error = request("POST", &url).await.unwrap_err();
        assert_eq!(
            error.message,
            format!("POST {url}: status 500: yaml: line 3")
        );
        assert!(!error.is_unheard());
        assert!(request("POST", &url).await.unwrap_err().is_unheard());
        assert_eq!(server.join().unwrap()[0], "POST /-/reload?x=1 HTTP/1.1");
        assert!(
            request("POST", &url).await.is_err(),
            "no server is listening"
        );
        let (target, path) = parse("https://x/y?z").unwrap();
        assert_eq!(
            (target.secure, target.authority.as_str(), path.as_str()),
            (Some(true), "x:443", "/y?z")
        );
        for url in [
            "ftp://x/",
            "x",
            "http:///",
            "http://unix:x:/",
            "http://unix:/x:y",
        ] {
            assert!(parse(url).is_err(), "{url}");
        }
    }

    #[tokio::test]
    async fn requests_reach_a_service_over_a_unix_socket() {
        let home = tempfile::tempdir().unwrap();
        let socket = home.path().join("web.sock");
        let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        let server = std::thread::spawn(move || {
            serving(|| listener.accept().unwrap().0, &[(200, "a"), (200, "b")])
        });
        let url = format!("http://unix:{}", socket.display());
        assert_eq!(request("GET", &format!("{url}:/hash")).await.unwrap(), "a");
        assert_eq!(request("GET", &url).await.unwrap(), "b");
        let asked = server.join().unwrap();
        assert_eq!(asked, ["GET /hash HTTP/1.1", "GET / HTTP/1.1"]);
    }

    #[tokio::test]
    async fn containers_with_the_label_are_signalled_or_restarted() {
        let home = tempfile::tempdir().unwrap();
        let socket = home.path().join("docker.sock");
        let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        let server = std::thread::spawn(move || {
            let accept = || listener.accept().unwrap().0;
            let list = r#"[{"Id": "abc", "State": "running"}, {"Id": "def", "State": "created"}, {"Id": "ghi"}]"#;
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
        let hup = DockerAction::Signal("HUP".to_owned());
        docker("role=lb", &hup, &socket, RESPONSE_TIMEOUT)
            .await
            .unwrap();
        docker("role=lb", &hup, &socket, RESPONSE_TIMEOUT)
            .await
            .unwrap();
        let error = docker("role=lb", &DockerAction::Restart, &socket, RESPONSE_TIMEOUT)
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
