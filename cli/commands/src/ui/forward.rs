//! Forwards the page's requests to the first reachable member, or to the member they name, and streams the responses
//! back. Only the paths that the page uses are forwarded, and writes require a login.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use serde_json::{Value, json};

use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::web;

use super::{Body, grpc, text_response};
use crate::doctor::page;

/// The API paths that the page uses.
const ALLOWED_PATHS: [&str; 11] = [
    "/v3/auth/authenticate",
    "/v3/auth/role/get",
    "/v3/auth/user/get",
    "/v3/cluster/member/list",
    "/v3/kv/range",
    "/v3/lease/leases",
    "/v3/lease/timetolive",
    "/v3/maintenance/alarm",
    "/v3/maintenance/status",
    "/v3/watch",
    WRITE_PATH,
];
/// The path that the page writes through.
const WRITE_PATH: &str = "/v3/kv/txn";

/// The page finds a member's version of muster there.
const METRICS_PATH: &str = "/metrics";

/// Names the member that a request is for, by its id.
const MEMBER: HeaderName = HeaderName::from_static("muster-member");

/// 4 MiB: twice the store's default request limit, to allow for base64.
const REQUEST_BYTES_MAX: usize = 4 * 1024 * 1024;

/// 3 s: a healthy member starts responding within milliseconds, and a hung one is skipped.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The HTTP status and message for a request that could not be forwarded.
type ForwardError = (StatusCode, String);

pub(super) struct Members {
    globals: Globals,
    /// Index of the endpoint that responded last, which is tried first.
    preferred: AtomicUsize,
    /// Whether the client certificate was a login when the page last asked for its session.
    is_certified: AtomicBool,
}

impl Members {
    pub(super) const fn new(globals: Globals) -> Self {
        Self {
            globals,
            preferred: AtomicUsize::new(0),
            is_certified: AtomicBool::new(false),
        }
    }

    /// Builds the page's session object: support for per-member requests, and the user and token.
    pub(super) async fn session(&self) -> Bytes {
        let mut session = json!({ "members": true });
        if let Some(token) = &self.globals.auth_jwt_token {
            session["token"] = token.as_str().into();
            session["user"] = user_of(token).into();
        } else if let Ok(Some((name, password))) = self.globals.credentials() {
            let login = json!({ "name": name, "password": password });
            // Ignore a failed login: either authentication is disabled, or the page's first request reports the
            // problem.
            if let Ok(response) = self.call_json("/v3/auth/authenticate", &login, None).await
                && let Some(token) = response["token"].as_str()
            {
                session["user"] = name.into();
                session["token"] = token.into();
            }
        } else {
            let user = Box::pin(grpc::certified_user(&self.globals)).await;
            self.is_certified.store(user.is_some(), Relaxed);
            if let Some(user) = user {
                session["user"] = user.into();
            }
        }
        session.to_string().into()
    }

    /// Forwards a request of the page.
    pub(super) async fn forward(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, ForwardError> {
        let (parts, body) = request.into_parts();
        let path = parts.uri.path();
        if let (METRICS_PATH, Some(id)) = (path, parts.headers.get(MEMBER)) {
            return self.metrics(id, parts.headers.get(AUTHORIZATION)).await;
        }
        if parts.method != Method::POST || !ALLOWED_PATHS.contains(&path) {
            return Err((
                StatusCode::NOT_FOUND,
                "This request is not supported.".into(),
            ));
        }
        let token = parts.headers.get(AUTHORIZATION);
        if path == WRITE_PATH && !self.has_login(token) {
            let reason = "Log in to make changes.";
            return Err((StatusCode::FORBIDDEN, reason.into()));
        }
        let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await;
        let body = body.map_err(|cause| (StatusCode::PAYLOAD_TOO_LARGE, cause.to_string()))?;
        let endpoints = match parts.headers.get(MEMBER) {
            Some(id) => self.member_urls(id, token).await?,
            None => return self.send_to_any(path, &body.to_bytes(), token).await,
        };
        self.try_endpoints(&endpoints, path, &body.to_bytes(), token)
            .await
            .map(|(_, response)| response)
    }

    async fn metrics(
        &self,
        member: &HeaderValue,
        token: Option<&HeaderValue>,
    ) -> Result<Response<Body>, ForwardError> {
        for url in self.member_urls(member, token).await? {
            let page = Box::pin(page::get(&url, METRICS_PATH, &self.globals));
            if let Ok(Ok(page)) = tokio::time::timeout(REQUEST_TIMEOUT, page).await {
                return Ok(text_response(StatusCode::OK, &page.text));
            }
        }
        Err((StatusCode::BAD_GATEWAY, "The member has no metrics.".into()))
    }

    fn has_login(&self, token: Option<&HeaderValue>) -> bool {
        token.is_some() || self.is_certified.load(Relaxed)
    }

    /// Sends a request to any configured endpoint.
    async fn send_to_any(
        &self,
        path: &str,
        body: &Bytes,
        token: Option<&HeaderValue>,
    ) -> Result<Response<Body>, ForwardError> {
        let mut endpoints = self.globals.endpoints.clone();
        let count = endpoints.len().max(1);
        let preferred = self.preferred.load(Relaxed) % count;
        endpoints.rotate_left(preferred);
        let (at, response) = self.try_endpoints(&endpoints, path, body, token).await?;
        self.preferred.store((preferred + at) % count, Relaxed);
        Ok(response)
    }

    /// Returns the index and response of the first reachable endpoint.
    async fn try_endpoints(
        &self,
        endpoints: &[String],
        path: &str,
        body: &Bytes,
        token: Option<&HeaderValue>,
    ) -> Result<(usize, Response<Body>), ForwardError> {
        let mut last_error = Failure::error("it has never started");
        for (at, endpoint) in endpoints.iter().enumerate() {
            let mut request = Request::new(Full::new(body.clone()));
            *request.method_mut() = Method::POST;
            *request.uri_mut() = path
                .parse()
                .map_err(|_| (StatusCode::BAD_REQUEST, path.to_owned()))?;
            let headers: &mut HeaderMap = request.headers_mut();
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            if let Some(token) = token {
                headers.insert(AUTHORIZATION, token.clone());
            }
            let call = Box::pin(async {
                if self.globals.connection.cert.is_some() {
                    let login = (token, self.has_login(token));
                    return grpc::send(endpoint, (path, &body[..]), login, &self.globals).await;
                }
                let response = web::send(endpoint, request, &self.globals).await?;
                Ok(response.map(http_body_util::BodyExt::boxed_unsync))
            });
            // No timeout for writes: a slow write may still be applied, so it must not be resent to another member.
            let reply = match path {
                WRITE_PATH => call.await,
                _ => tokio::time::timeout(REQUEST_TIMEOUT, call)
                    .await
                    .unwrap_or_else(|_| Err(Failure::error(format!("{endpoint} does not answer")))),
            };
            match reply {
                Ok(response) => return Ok((at, response)),
                Err(failure) => last_error = failure,
            }
        }
        Err((StatusCode::BAD_GATEWAY, last_error.one_line()))
    }

    /// Sends a JSON request and parses the whole response.
    async fn call_json(
        &self,
        path: &str,
        payload: &Value,
        token: Option<&HeaderValue>,
    ) -> Result<Value, ForwardError> {
        let body = payload.to_string().into();
        let response = self.send_to_any(path, &body, token).await?;
        let broken = |cause: &dyn std::fmt::Display| (StatusCode::BAD_GATEWAY, cause.to_string());
        let body = response.into_body().collect().await;
        let body = body.map_err(|cause| broken(&cause))?.to_bytes();
        serde_json::from_slice(&body).map_err(|cause| broken(&cause))
    }

    /// Looks up a member's client URLs in the member list, so that the page cannot reach arbitrary hosts.
    async fn member_urls(
        &self,
        id: &HeaderValue,
        token: Option<&HeaderValue>,
    ) -> Result<Vec<String>, ForwardError> {
        let list = self
            .call_json("/v3/cluster/member/list", &json!({}), token)
            .await?;
        let members = list["members"].as_array();
        let found = members
            .into_iter()
            .flatten()
            .find(|member| member["ID"].as_str().map(str::as_bytes) == Some(id.as_bytes()));
        let Some(member) = found else {
            return Err((StatusCode::NOT_FOUND, "There is no such member.".into()));
        };
        let urls = member["clientURLs"].as_array().into_iter().flatten();
        Ok(urls
            .filter_map(|url| url.as_str().map(str::to_owned))
            .collect())
    }
}

/// Returns the `username` claim of a JWT, as etcd reads it, or `None` for other tokens.
fn user_of(token: &str) -> Option<String> {
    let claims = token.split('.').nth(1)?;
    let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD
        .decode(claims)
        .ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    Some(claims["username"].as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_name_is_read_from_a_jwt() {
        // {"alg":"none"} and {"username":"ann","revision":1}
        let token = "eyJhbGciOiJub25lIn0.eyJ1c2VybmFtZSI6ImFubiIsInJldmlzaW9uIjoxfQ.";
        assert_eq!(user_of(token).as_deref(), Some("ann"));
        for other in ["", "abc.12", "a.e30.c"] {
            assert_eq!(user_of(other), None, "{other}");
        }
    }
}
