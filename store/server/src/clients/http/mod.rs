//! The plain HTTP side of the client port: health, version, metrics,
//! the JSON gateway, the v2 API and the web page.

pub(crate) mod access;
pub(crate) mod gateway;
mod health;
pub(crate) mod metrics;
mod page;
mod query;
pub(crate) mod v2;
mod vars;
pub(crate) mod websocket;

use std::sync::Arc;

use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde::Serialize;

use self::query::Query;
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::budget::Reservation;
use crate::clients::connection::ConnectionInfo;
use crate::clients::guard;
use crate::clients::upload::Upload;
use crate::config::Protocols;
use crate::process::version;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// Initial buffer size, enough for most responses.
const JSON_BYTES_MIN: usize = 128;

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// Paths other than those of the gateway, the v2 API, the web page and the probes.
const PATHS: [&str; 4] = ["/health", "/version", "/metrics", "/debug/vars"];

/// Lists all routes. `<…>` is a placeholder.
pub(crate) fn routes() -> Vec<String> {
    let gets = PATHS.map(str::to_owned).into_iter().chain(health::paths());
    let page = ["/ui/", "/ui/session.json"].map(str::to_owned);
    let gets = gets.chain(v2::PATHS.map(str::to_owned)).chain(page);
    let posts = gateway::paths().map(|path| format!("POST /v3/{path}"));
    gets.map(|path| format!("GET {path}"))
        .chain(posts)
        .chain(["POST /ui/report".to_owned()])
        .collect()
}

/// Answers one plain HTTP request.
pub(crate) async fn serve(
    api: Arc<Api>,
    info: ConnectionInfo,
    request: Request<Incoming>,
) -> Response<Body> {
    let request = Upload::wrap(request);
    if let Some(refused) = api.access.refusal(info, &request) {
        return refused;
    }
    let origin = api.access.origin(&request);
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::Empty)
    } else if !is_served(&api, info, request.uri().path()) {
        not_found()
    } else if let Some(guard) = api.guard.as_deref()
        && !is_served_with_guard(guard.scope(), &request)
    {
        gateway::status_response(&guard::unavailable(guard, "this request"))
    } else {
        handle(api, request).await
    };
    if let Some(origin) = origin {
        access::add_cors_headers(response.headers_mut(), origin);
    }
    response
}

/// Whether this listener serves the path.
fn is_served(api: &Api, info: ConnectionInfo, path: &str) -> bool {
    let is_monitoring =
        path == "/metrics" || path == "/health" || health::Probe::from_path(path).is_some();
    match info.protocols {
        Protocols::Metrics => is_monitoring,
        // Monitoring endpoints are available on every port.
        Protocols::Grpc => is_monitoring || path == "/version",
        Protocols::All | Protocols::Http => {
            (api.access.gateway || gateway_rpc(path).is_none())
                && (api.access.v2 || !path.starts_with("/v2/"))
                && (api.access.page.is_some() || !is_page(path))
        }
    }
}

/// Whether a restricted connection may make the request. The gateway checks its methods itself.
fn is_served_with_guard(scope: guard::Scope, request: &Request<Upload>) -> bool {
    let path = request.uri().path();
    let is_probe =
        ["/health", "/version"].contains(&path) || health::Probe::from_path(path).is_some();
    is_probe
        || (is_page(path) && scope == guard::Scope::Host)
        || (gateway_rpc(path).is_some() && !websocket::is_upgrade(request))
}

/// The rest of a path of the gateway. etcd 3.2 and 3.3 served it under a beta prefix.
fn gateway_rpc(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/")
        .or_else(|| path.strip_prefix("/v3beta/"))
}

fn is_page(path: &str) -> bool {
    path == "/ui" || path.starts_with("/ui/")
}

async fn handle(api: Arc<Api>, request: Request<Upload>) -> Response<Body> {
    let path = request.uri().path();
    if let Some(rpc) = gateway_rpc(path) {
        let rpc = rpc.to_owned();
        if websocket::is_upgrade(&request) {
            return websocket::serve(api, &rpc, request);
        }
        return gateway::serve(api, &rpc, request).await;
    }
    if path.starts_with("/v2/") {
        return v2::serve(api, request).await;
    }
    if let Some(page) = api.access.page.filter(|_| is_page(path)) {
        return Box::pin(page::serve(&api, page, request)).await;
    }
    let known = PATHS.contains(&path) || health::Probe::from_path(path).is_some();
    if !known {
        return not_found();
    }
    if request.method() != Method::GET {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
        let headers = response.headers_mut();
        headers.insert(ALLOW, HeaderValue::from_static("GET"));
        return response;
    }
    let query = Query::parse(request.uri().query().unwrap_or_default());
    match path {
        "/health" => health::health(&api, &query).await,
        "/version" => json(StatusCode::OK, &Versions::new()),
        "/metrics" => metrics::metrics(&api).await,
        "/debug/vars" => vars::vars(&api),
        path => match health::Probe::from_path(path) {
            Some(probe) => health::probe(&api, probe, &query).await,
            None => not_found(),
        },
    }
}

/// The response of `/version`.
#[derive(Serialize)]
struct Versions {
    etcdserver: &'static str,
    etcdcluster: &'static str,
    storage: &'static str,
}

impl Versions {
    const fn new() -> Self {
        Self {
            etcdserver: version::ETCD_VERSION,
            etcdcluster: version::CLUSTER_VERSION,
            storage: version::STORAGE_VERSION,
        }
    }
}

/// A gateway error body. `details` is always empty.
///
/// etcd 3.5 and earlier repeated the message in `error`, and some clients (Patroni in Debian 12, etcd3-py) read only
/// that field.
#[derive(Serialize)]
struct ErrorBody<'t> {
    code: i32,
    message: &'t str,
    details: [(); 0],
    error: &'t str,
}

impl<'t> ErrorBody<'t> {
    const fn new(code: tonic::Code, message: &'t str) -> Self {
        Self {
            code: code as i32,
            message,
            details: [],
            error: message,
        }
    }
}

fn error_response(status: StatusCode, code: tonic::Code, message: &str) -> Response<Body> {
    json(status, &ErrorBody::new(code, message))
}

fn not_found() -> Response<Body> {
    error_response(StatusCode::NOT_FOUND, tonic::Code::NotFound, "Not Found")
}

fn json(status: StatusCode, body: &impl Serialize) -> Response<Body> {
    json_with_reservation(status, body, 0, None)
}

/// Like [`json`], for about `bytes` of output. Holds the reservation until the body is sent.
fn json_with_reservation(
    status: StatusCode,
    body: &impl Serialize,
    bytes: usize,
    reservation: Option<Reservation>,
) -> Response<Body> {
    let mut out = Vec::with_capacity(bytes.max(JSON_BYTES_MIN));
    match serde_json::to_writer(&mut out, body) {
        Ok(()) => response(status, JSON, Body::Plain(out.into()).holding(reservation)),
        Err(error) => {
            // Only a map with non-string keys could fail, and no message has one.
            tracing::error!(%error, "failed to encode a response as JSON");
            text(StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error\n")
        }
    }
}

fn text(status: StatusCode, body: impl Into<Body>) -> Response<Body> {
    response(status, TEXT, body)
}

fn response(status: StatusCode, kind: HeaderValue, body: impl Into<Body>) -> Response<Body> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}
