//! The HTTP client for the v2 API. Sends each request to the first reachable endpoint.
//! Error texts and exit statuses match etcdctl 3.4.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::{Method, Request, Response};
use serde_json::Value;
use syntax::depth::TooDeep;
use syntax::percent;

use super::Flags;
use crate::failure::Failure;
use crate::flags::Globals;
use crate::web;

pub(super) struct Client {
    globals: Globals,
    user: Option<String>,
    limit: std::time::Duration,
    debug: bool,
    /// Only affects the exit status when no endpoint responds.
    no_sync: bool,
}

pub(super) struct KeysResponse {
    /// The JSON body.
    pub(super) value: Value,
    /// The `X-Etcd-Index` header.
    pub(super) index: u64,
}

impl Client {
    /// Fails if the password cannot be read or SRV discovery fails.
    pub(super) async fn new(flags: &Flags) -> Result<Self, Failure> {
        let mut globals = Globals::unset()?.with_discovery(
            flags.discovery_srv.clone(),
            flags.discovery_srv_name.clone(),
            flags.insecure_discovery,
        );
        globals.endpoints = flags.endpoints.clone().unwrap_or_default();
        globals.connection.cert.clone_from(&flags.cert_file);
        globals.connection.key.clone_from(&flags.key_file);
        globals.connection.cacert.clone_from(&flags.ca_file);
        globals.dial_timeout = flags.timeout;
        Ok(Self {
            globals: globals.discover().await?,
            user: flags.credentials()?,
            limit: flags.total_timeout,
            debug: flags.debug,
            no_sync: flags.no_sync,
        })
    }

    /// Sends a keys request. `fields` go into the form body for PUT and POST, and into the query otherwise.
    pub(super) async fn keys(
        &self,
        method: Method,
        key: &str,
        fields: &[(&str, String)],
    ) -> Result<KeysResponse, Failure> {
        let response = self.with_timeout(self.open(&method, key, fields)).await?;
        self.with_timeout(parse_response(response)).await
    }

    /// Sends a GET without a timeout, for watches.
    pub(super) async fn wait(
        &self,
        key: &str,
        fields: &[(&str, String)],
    ) -> Result<KeysResponse, Failure> {
        parse_response(self.open(&Method::GET, key, fields).await?).await
    }

    async fn open(
        &self,
        method: &Method,
        key: &str,
        fields: &[(&str, String)],
    ) -> Result<Response<Incoming>, Failure> {
        let form = fields
            .iter()
            .map(|(name, value)| format!("{name}={}", percent::component(value)));
        let form = form.collect::<Vec<_>>().join("&");
        let path = format!("/v2/keys/{}", percent::path(key.trim_start_matches('/')));
        let in_body = [Method::PUT, Method::POST].contains(method);
        let (path, body) = match (in_body, form.is_empty()) {
            (true, _) => (path, form),
            (false, true) => (path, String::new()),
            (false, false) => (format!("{path}?{form}"), String::new()),
        };
        let kind = "application/x-www-form-urlencoded";
        self.send_to_any(method, &path, kind, &body).await
    }

    /// Sends a request outside the keys API. Returns the status and body.
    pub(super) async fn send_raw(
        &self,
        method: Method,
        path: &str,
        body: &str,
    ) -> Result<(u16, String), Failure> {
        self.with_timeout(async {
            let response = self
                .send_to_any(&method, path, "application/json", body)
                .await?;
            let status = response.status().as_u16();
            Ok((status, text(response).await?))
        })
        .await
    }

    /// Queries `/health` of one endpoint.
    pub(super) async fn is_healthy(&self, endpoint: &str) -> Result<bool, Failure> {
        let call = self.with_timeout(async {
            let request = self.request(&Method::GET, "/health", "", "")?;
            let response = web::send(endpoint, request, &self.globals).await?;
            text(response).await
        });
        let value: Value = serde_json::from_str(&call.await?)
            .map_err(|_| Failure::error(format!("{endpoint}: the response is not valid JSON")))?;
        Ok(value["health"] == "true" || value["health"] == true)
    }

    /// Tries the endpoints in order.
    async fn send_to_any(
        &self,
        method: &Method,
        path: &str,
        kind: &str,
        body: &str,
    ) -> Result<Response<Incoming>, Failure> {
        let mut reasons = String::new();
        for (number, endpoint) in self.globals.endpoints.iter().enumerate() {
            if self.debug {
                eprintln!("Cluster-Endpoints: {endpoint}\ncurl -X {method} {endpoint}{path}");
            }
            let request = self.request(method, path, kind, body)?;
            match web::send(endpoint, request, &self.globals).await {
                Ok(response) => return Ok(response),
                Err(failure) => {
                    // Writing to a string does not fail.
                    let _ = write!(reasons, "; error #{number}: {failure}");
                }
            }
        }
        let line = format!(" client: etcd cluster is unavailable or misconfigured{reasons}");
        // Without `--no-sync`, etcdctl fails earlier, while fetching the member list, with a different status.
        Err(match self.no_sync {
            true => Failure::bad_feature(line),
            false => Failure::bad_connection(line),
        })
    }

    fn request(
        &self,
        method: &Method,
        path: &str,
        kind: &str,
        body: &str,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let mut request = Request::builder().method(method).uri(path);
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, kind);
        }
        if let Some(user) = &self.user {
            request = request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(user)));
        }
        let body = Full::new(Bytes::from(body.to_owned()));
        let request = request.body(body);
        request.map_err(|cause| Failure::error(format!("request {path}: {cause}")))
    }

    async fn with_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        // Safe to cancel, although a request that was sent may still be applied.
        let done = tokio::time::timeout(self.limit, work).await;
        done.unwrap_or_else(|_| Err(Failure::bad_feature(" context deadline exceeded")))
    }
}

async fn parse_response(response: Response<Incoming>) -> Result<KeysResponse, Failure> {
    let index = response.headers().get("x-etcd-index");
    let index = index.and_then(|index| index.to_str().ok()?.parse().ok());
    let succeeded = response.status().is_success();
    let text = text(response).await?;
    let value: Value = serde_json::from_str(&text).map_err(|error| {
        // The listed directory is the response's field `node`.
        let too_deep = TooDeep::in_v2_json(&text, &error.to_string(), error.column(), "key", 2);
        Failure::bad_feature(match too_deep {
            Some(cause) => format!(" {cause}; list a subdirectory, or use the v3 API"),
            None => format!(" the response is not valid JSON: {text:?}"),
        })
    })?;
    if succeeded {
        let index = index.unwrap_or_default();
        return Ok(KeysResponse { value, index });
    }
    let part = |name: &str| value[name].as_str().unwrap_or_default().to_owned();
    // etcdctl prints two spaces after `Error:`.
    Err(Failure::bad_feature(format!(
        " {}: {} ({}) [{}]",
        value["errorCode"],
        part("message"),
        part("cause"),
        value["index"]
    )))
}

async fn text(response: Response<Incoming>) -> Result<String, Failure> {
    let body = response.into_body().collect().await;
    let body = body
        .map_err(|cause| Failure::bad_feature(format!(" failed to read the response: {cause}")))?;
    Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
}
