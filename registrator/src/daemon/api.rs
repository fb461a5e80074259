//! The agent's HTTP API: liveness, readiness, metrics, status and journal. Only `/explain` needs the agent's loop, so
//! the other paths respond even when the loop is stuck.

use agent::http::{self, JSON, METRICS, Response, StatusCode, TEXT, response};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

use crate::daemon::journal::Journal;
use crate::daemon::metrics::metrics;
use crate::decide::status::Status;
use crate::registry::SessionExpiry;
use crate::rules::explain::Explanation;

/// A container's name, and the channel for its explanation.
pub(crate) type ExplainRequest = (String, oneshot::Sender<Option<Explanation>>);

/// The data behind the API.
#[derive(Clone, Debug)]
pub(crate) struct Sources {
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) journal: Journal,
    /// One per engine.
    pub(crate) expiry: Vec<SessionExpiry>,
    /// One queue per engine's loop.
    pub(crate) explain_requests: Vec<mpsc::Sender<ExplainRequest>>,
}

/// Paths of the status API.
pub(crate) const ROUTES: [&str; 7] = [
    "/livez",
    "/readyz",
    "/metrics",
    "/status",
    "/explain/<container>",
    "/journal",
    "/prometheus/targets",
];

/// Serves forever. Safe to cancel at any time.
pub(crate) async fn serve(listener: TcpListener, sources: Sources) {
    let handler = move |path: &str| {
        let (sources, path) = (sources.clone(), path.to_owned());
        async move {
            match path.strip_prefix("/explain/") {
                Some(name) => explain(&sources, name).await,
                None => respond(&path, &sources),
            }
        }
    };
    http::serve(listener, handler).await;
}

/// Serves `/explain/<container>`.
async fn explain(sources: &Sources, name: &str) -> Response {
    let mut ready = true;
    for engine in &sources.explain_requests {
        let (reply, reply_rx) = oneshot::channel();
        let sent = engine.send((name.to_owned(), reply)).await;
        match (sent, reply_rx.await) {
            (Ok(()), Ok(Some(explanation))) => {
                let body = serde_json::to_string_pretty(&explanation).unwrap_or_default();
                return response(StatusCode::OK, JSON, body);
            }
            (Ok(()), Ok(None)) => {}
            _ => ready = false,
        }
    }
    if ready {
        let reason = format!("no container {name} runs here\n");
        response(StatusCode::NOT_FOUND, TEXT, reason)
    } else {
        let reason = "the agent is not ready yet\n".to_owned();
        response(StatusCode::SERVICE_UNAVAILABLE, TEXT, reason)
    }
}

/// Returns the shortest remaining TTL; `None` if an engine has no session.
fn shortest_ttl(expiry: &[SessionExpiry]) -> Option<std::time::Duration> {
    let remaining: Option<Vec<_>> = expiry.iter().map(SessionExpiry::remaining).collect();
    remaining?.into_iter().min()
}

fn respond(path: &str, sources: &Sources) -> Response {
    let status = &*sources.status.borrow();
    let (code, kind, body) = match path {
        "/livez" => (StatusCode::OK, TEXT, "ok\n".to_owned()),
        "/readyz" => match not_ready(status) {
            None => (StatusCode::OK, TEXT, "ok\n".to_owned()),
            Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{reason}\n")),
        },
        "/metrics" => (
            StatusCode::OK,
            METRICS,
            metrics(status, shortest_ttl(&sources.expiry)),
        ),
        "/status" => {
            let body = serde_json::to_string_pretty(status).unwrap_or_default();
            (StatusCode::OK, JSON, body)
        }
        "/journal" => (StatusCode::OK, JSON, sources.journal.to_json(None)),
        path if path.starts_with("/journal/") => {
            let subject = path.trim_start_matches("/journal/");
            (StatusCode::OK, JSON, sources.journal.to_json(Some(subject)))
        }
        // Prometheus keeps its old targets on an error, but would accept an incomplete list.
        "/prometheus/targets" if !status.synced => (
            StatusCode::SERVICE_UNAVAILABLE,
            TEXT,
            "the initial sync of containers is not finished\n".to_owned(),
        ),
        "/prometheus/targets" => (StatusCode::OK, JSON, status.targets()),
        _ => (
            StatusCode::NOT_FOUND,
            TEXT,
            format!("known paths: {}\n", ROUTES.join(" ")),
        ),
    };
    response(code, kind, body)
}

fn not_ready(status: &Status) -> Option<String> {
    if !status.engine.up {
        Some(format!("engine: {}", status.engine.detail))
    } else if !status.store.up {
        Some(format!("store: {}", status.store.detail))
    } else if !status.synced {
        Some("the initial sync of containers is not finished".to_owned())
    } else if status.pending > 0 {
        Some(format!("{} containers wait for the store", status.pending))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::status::Link;

    fn get(path: &str, status: &Status) -> Response {
        ask(path, status)
    }

    fn ask(path: &str, status: &Status) -> Response {
        let sources = Sources {
            status: watch::channel(status.clone()).1,
            journal: Journal::default(),
            expiry: vec![SessionExpiry::default()],
            explain_requests: vec![mpsc::channel(1).0],
        };
        respond(path, &sources)
    }

    #[test]
    fn readiness_reports_the_unmet_condition() {
        let up = Link {
            up: true,
            ..Link::default()
        };
        let mut status = Status::default();
        let code = |status: &Status, path| get(path, status).status().as_u16();
        assert_eq!(
            (code(&status, "/livez"), code(&status, "/readyz")),
            (200, 503)
        );
        status.engine = up.clone();
        assert!(not_ready(&status).unwrap().starts_with("store"));
        status.store = up;
        assert!(not_ready(&status).unwrap().starts_with("the initial sync"));
        status.synced = true;
        status.pending = 2;
        assert!(not_ready(&status).unwrap().starts_with("2 containers"));
        status.pending = 0;
        assert_eq!(code(&status, "/readyz"), 200);
        assert_eq!(
            (code(&status, "/else"), code(&status, "/status")),
            (404, 200)
        );
    }

    #[test]
    fn prometheus_gets_a_list_or_nothing() {
        let path = "/prometheus/targets";
        let mut status = Status::default();
        let early = get(path, &status);
        assert_eq!(early.status(), 503, "an empty list would end every scrape");
        status.synced = true;
        let none = get(path, &status);
        let kind = &none.headers()[hyper::header::CONTENT_TYPE];
        assert_eq!(
            (none.status().as_u16(), kind),
            (200, &JSON.parse().unwrap())
        );
    }
}
