//! The read-only status API: `/livez`, `/readyz`, `/status` (JSON), `/metrics` (Prometheus), and the probes of confd's
//! fork.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_time;
use agent::http::{self, JSON, METRICS, Response, StatusCode, TEXT, response};
use confd_decide::agent::Phase;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::daemon::status::Status;
use crate::settings::built_in::BuiltIn;

/// Paths of the status API.
pub(crate) const ROUTES: [&str; 7] = [
    "/livez",
    "/readyz",
    "/status",
    "/metrics",
    "/health",
    "/ready",
    "/ready/detailed",
];

/// Serves until dropped. `/readyz` fails while a file has been stale for longer than `stale_max`, or because its
/// render exceeded a limit, and while the `--exec` service is failing.
pub(crate) async fn serve(
    listener: std::net::TcpListener,
    status: watch::Receiver<Status>,
    stale_max: Option<Duration>,
    built_in: Option<Arc<dyn BuiltIn>>,
) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "cannot serve the status API");
            return;
        }
    };
    http::serve(listener, move |path| {
        std::future::ready(match (path, &built_in) {
            ("/metrics", Some(proxy)) => response(
                StatusCode::OK,
                METRICS,
                status.borrow().to_metrics() + &proxy.metrics(),
            ),
            _ => respond(path, &status.borrow(), stale_max),
        })
    })
    .await;
}

/// Binds the address, so that a port in use is known before anything starts.
pub(crate) fn bind(address: SocketAddr) -> std::io::Result<std::net::TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

fn respond(path: &str, status: &Status, stale_max: Option<Duration>) -> Response {
    match path {
        "/livez" => response(StatusCode::OK, TEXT, "ok\n".to_owned()),
        "/health" => response(StatusCode::OK, TEXT, "ok".to_owned()),
        "/readyz" => match not_ready_reasons(status, stale_max) {
            None => response(StatusCode::OK, TEXT, "ok\n".to_owned()),
            Some(reasons) => response(StatusCode::SERVICE_UNAVAILABLE, TEXT, reasons),
        },
        "/ready" => match status.backend() {
            Ok(()) => response(StatusCode::OK, TEXT, "ok".to_owned()),
            Err(reason) => response(StatusCode::SERVICE_UNAVAILABLE, TEXT, reason),
        },
        "/ready/detailed" => {
            let code = match status.backend() {
                Ok(()) => StatusCode::OK,
                Err(_) => StatusCode::SERVICE_UNAVAILABLE,
            };
            let now = jiff::Timestamp::now().to_string();
            response(code, JSON, status.detailed_readiness(&now))
        }
        "/status" => response(StatusCode::OK, JSON, status.to_json()),
        "/metrics" => response(StatusCode::OK, METRICS, status.to_metrics()),
        _ => response(
            StatusCode::NOT_FOUND,
            TEXT,
            format!("known: {}\n", ROUTES.join(" ")),
        ),
    }
}

/// The reasons why the agent is not ready, one per line; `None` if it is ready.
fn not_ready_reasons(status: &Status, stale_max: Option<Duration>) -> Option<String> {
    let now = unix_time();
    let overdue = status.resources.iter().filter_map(|resource| {
        let stale = resource.stale.as_ref().filter(|one| !one.is_advisory)?;
        let since = now.saturating_sub(Duration::from_millis(stale.since_unix_ms));
        let (name, message) = (&resource.name, &stale.problem.message);
        let line = || {
            format!(
                "resource {name}: stale for {} s: {message}",
                since.as_secs()
            )
        };
        (stale.over_limit || since > stale_max?).then(line)
    });
    let overdue: Vec<String> = overdue.chain(status.service_failure.clone()).collect();
    if status.ready && overdue.is_empty() {
        return None;
    }
    let mut lines = vec!["not ready".to_owned()];
    lines.extend(overdue);
    let mut resources = status.resources.iter();
    let waits = resources.any(|resource| resource.state == Phase::Waiting);
    if status.source.revision == 0 || waits && status.source.error.is_some() {
        let reason = status
            .source
            .error
            .as_deref()
            .unwrap_or("no keys have been read yet");
        lines.push(format!("source: {reason}"));
    }
    for resource in status.resources.iter().filter(|resource| {
        resource.succeeded_unix_ms.is_none() || (!status.ready && resource.state != Phase::Current)
    }) {
        let problem = resource
            .stale
            .as_ref()
            .map(|stale| &stale.problem)
            .or(resource.load_fault.as_ref());
        let reason = problem.map_or(resource.state.as_str(), |problem| &problem.message);
        lines.push(format!("resource {}: {reason}", resource.name));
    }
    Some(lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::daemon::status;

    #[tokio::test]
    async fn each_path_has_its_answer() {
        let (sender, status) = watch::channel(Status::default());
        let listener = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(serve(listener, status, Some(Duration::from_secs(60)), None));
        let get = |line: &'static str| async move {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = format!("{line} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            answer
        };
        assert!(get("GET /livez").await.starts_with("HTTP/1.1 200"));
        let unready = get("GET /readyz").await;
        assert!(
            unready.starts_with("HTTP/1.1 503") && unready.contains("no keys have been read yet"),
            "{unready}"
        );
        sender.send_modify(|status| status.ready = true);
        assert!(get("GET /readyz").await.starts_with("HTTP/1.1 200"));
        // A file that is stale for a short time is tolerated; one that is stale for a long time is not.
        let stale_since = |since: Duration| status::Resource {
            name: "web".to_owned(),
            succeeded_unix_ms: Some(1),
            stale: Some(status::Stale {
                over_limit: false,
                instances_current: false,
                is_advisory: false,
                step: "render",
                problem: status::Problem {
                    message: "no key".to_owned(),
                    hint: None,
                },
                since_unix_ms: u64::try_from((unix_time() - since).as_millis()).unwrap(),
            }),
            ..status::Resource::default()
        };
        for (since, expected) in [(5, "200 OK"), (3600, "503 Service")] {
            let resource = stale_since(Duration::from_secs(since));
            sender.send_modify(|status| status.resources = vec![resource]);
            let answer = get("GET /readyz").await;
            assert!(answer.contains(expected), "{answer}");
            assert_eq!(
                answer.contains("web: stale for 360"),
                since > 60,
                "{answer}"
            );
        }
        sender.send_modify(|status| status.resources[0].stale.as_mut().unwrap().is_advisory = true);
        assert!(get("GET /readyz").await.starts_with("HTTP/1.1 200"));
        sender.send_modify(|status| status.resources.clear());
        assert!(get("GET /status").await.contains("\"ready\": true"));
        assert!(get("GET /metrics").await.contains("\nconfd_ready 1\n"));
        assert!(get("GET /other").await.starts_with("HTTP/1.1 404"));
        assert!(get("POST /status").await.starts_with("HTTP/1.1 405"));
        server.abort();
    }
}
