//! The HTTP server of an agent's status API.
//! Accepts GET and HEAD, except from a foreign web page; the agent supplies the response for each path.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
pub use hyper::StatusCode;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request};
use hyper_util::rt::{TokioIo, TokioTimer};
use syntax::secret::{credentials, hide_credentials};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::rebinding;

pub const TEXT: &str = "text/plain; charset=utf-8";
pub const JSON: &str = "application/json";
/// Prometheus' text format.
pub const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// 64 connections at once: a few scrapers and probes. Further ones wait.
const CONNECTIONS_MAX: usize = 64;
/// A connection whose request head is not complete by then is closed.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

pub type Response = hyper::Response<Full<Bytes>>;

/// Builds a response with the content type `kind`. The status API has no login, so credentials in `body` are redacted.
#[must_use]
pub fn response(code: StatusCode, kind: &'static str, mut body: String) -> Response {
    if !credentials(&body).is_empty() {
        body = hide_credentials(&body);
    }
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = code;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// Serves until the future is dropped. `respond` receives the path of each request.
pub async fn serve<A>(listener: TcpListener, respond: impl Fn(&str) -> A + Clone + Send + 'static)
where
    A: Future<Output = Response> + Send + 'static,
{
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = permits.clone().acquire_owned().await {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                // Usually the process is out of file descriptors, and an immediate retry would spin.
                tracing::warn!(%error, "failed to accept a status connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let respond = respond.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
            let respond = if !is_read {
                Err((
                    StatusCode::METHOD_NOT_ALLOWED,
                    "only GET and HEAD are allowed\n",
                ))
            } else if rebinding::is_suspect(&request) {
                Err((StatusCode::FORBIDDEN, rebinding::REFUSAL))
            } else {
                Ok(respond(request.uri().path()))
            };
            async move {
                Ok::<_, Infallible>(match respond {
                    Ok(respond) => respond.await,
                    Err((code, text)) => response(code, TEXT, text.to_owned()),
                })
            }
        });
        let served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service);
        tokio::spawn(async move {
            if let Err(error) = served.await {
                tracing::debug!(%error, "status connection ended");
            }
            drop(permit);
        });
    }
}
