//! The DNS server's status API: liveness, readiness, metrics and the latest status.
//! The HTTP server itself is in `agent`.

use std::sync::Arc;

use agent::http::{self, JSON, METRICS, Response, StatusCode, TEXT, response};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::handler::Handler;
use crate::metrics::metrics;
use crate::status::Status;

pub(crate) const ROUTES: [&str; 5] = ["/healthz", "/livez", "/readyz", "/metrics", "/status"];

/// Serves forever. Cancel-safe.
pub(crate) async fn serve(
    listener: TcpListener,
    handler: Arc<Handler>,
    status: watch::Receiver<Status>,
) {
    http::serve(listener, move |path| {
        std::future::ready(respond(path, &handler, &status))
    })
    .await;
}

fn respond(path: &str, handler: &Handler, status: &watch::Receiver<Status>) -> Response {
    match path {
        "/livez" => response(StatusCode::OK, TEXT, "ok\n".to_owned()),
        "/readyz" | "/healthz" if handler.is_ready() => {
            response(StatusCode::OK, TEXT, "ok\n".to_owned())
        }
        "/readyz" | "/healthz" => {
            let status = status.borrow();
            let reason = match (&status.store.error, handler.freshness.age()) {
                (Some(error), _) => error.as_str(),
                (None, None) => "the store has not been read yet",
                (None, Some(_)) => "the store has been unreachable for longer than --stale-max",
            };
            response(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{reason}\n"))
        }
        "/metrics" => {
            let page = metrics(&status.borrow(), &handler.counts, handler.freshness.age());
            response(StatusCode::OK, METRICS, page)
        }
        "/status" => {
            let body = serde_json::to_string_pretty(&*status.borrow()).unwrap_or_default();
            response(StatusCode::OK, JSON, body)
        }
        _ => {
            let reason = format!("known paths: {}\n", ROUTES.join(" "));
            response(StatusCode::NOT_FOUND, TEXT, reason)
        }
    }
}
