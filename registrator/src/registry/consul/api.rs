//! Requests to Consul's HTTP API: adds the token, waits out rate limits and reads Consul's response headers.
//! Callers choose the paths and interpret the bodies.

use std::time::Duration;

use bytes::Bytes;
use http_client::{Client, RequestError, TlsFiles};
use hyper::header::{HeaderMap, HeaderValue};
use hyper::{Method, StatusCode};
use tokio::time::{sleep, timeout};

use super::{Options, RateLimit};
use crate::registry::{CALL_TIMEOUT, RegistryError};
use crate::system::clock::rand_seed;

/// Header with the index of the last change to the requested data.
const INDEX: &str = "x-consul-index";
/// Header that marks a response as filtered (Consul API, "Filtered results by ACLs").
const FILTERED: &str = "x-consul-results-filtered-by-acls";

/// A client for one Consul agent.
pub(super) struct Api {
    client: Client,
    rate_limit: RateLimit,
}

#[derive(Clone, Debug)]
pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) body: Bytes,
    /// `X-Consul-Index`; 0 if absent.
    pub(super) index: u64,
    /// Whether ACLs filtered the results. Reported since Consul 1.11.
    pub(super) is_filtered: bool,
}

impl Response {
    pub(super) fn json<T: serde::de::DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<T, RegistryError> {
        serde_json::from_slice(&self.body).map_err(|error| {
            RegistryError::Failed(format!("{path}: unexpected response from Consul: {error}"))
        })
    }

    /// Describes an error response in one line.
    pub(super) fn error_line(&self, path: &str) -> String {
        let text = String::from_utf8_lossy(&self.body);
        let text: String = text.trim().chars().take(300).collect();
        format!("{path}: {}: {text}", self.status)
    }

    /// Turns a status other than 2xx into an error.
    pub(super) fn error_for_status(self, path: &str) -> Result<Self, RegistryError> {
        if self.status.is_success() {
            Ok(self)
        } else {
            Err(RegistryError::Failed(self.error_line(path)))
        }
    }
}

impl Api {
    /// Fails if the certificates or the token are invalid.
    pub(super) fn new(options: &Options) -> Result<Self, RegistryError> {
        let files = TlsFiles {
            ca_file: options.ca_file.clone(),
            identity: options.identity.clone(),
        };
        let mut headers = HeaderMap::new();
        if let Some(token) = &options.token {
            let token = HeaderValue::from_bytes(token.as_bytes()).map_err(|_| {
                RegistryError::Failed(
                    "Consul: the token is not a valid HTTP header value".to_owned(),
                )
            })?;
            headers.insert("x-consul-token", token);
        }
        Ok(Self {
            client: Client::new(options.target.clone(), &files, headers)
                .map_err(RegistryError::Failed)?,
            rate_limit: options.rate_limit.clone(),
        })
    }

    pub(super) async fn get(&self, path: &str) -> Result<Response, RegistryError> {
        self.call(Method::GET, path, Bytes::new()).await
    }

    /// Sends a blocking query, which may take almost `limit`.
    pub(super) async fn wait(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<Response, RegistryError> {
        self.call_with_timeout(limit, Method::GET, path, Bytes::new())
            .await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<Response, RegistryError> {
        self.call(Method::DELETE, path, Bytes::new()).await
    }

    pub(super) async fn put(
        &self,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Result<Response, RegistryError> {
        self.call(Method::PUT, path, body.into()).await
    }

    /// Sends one request. Only transport failures are errors; any HTTP status is a response.
    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response, RegistryError> {
        self.call_with_timeout(CALL_TIMEOUT, method, path, body)
            .await
    }

    async fn call_with_timeout(
        &self,
        limit: Duration,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response, RegistryError> {
        let failed = |reason: &dyn std::fmt::Display| {
            RegistryError::Failed(format!("Consul: {method} {path}: {reason}"))
        };
        match timeout(limit, self.send(&method, path, body)).await {
            Ok(response) => response.map_err(|reason| failed(&reason)),
            Err(_) => Err(failed(&match self.rate_limit.remaining() {
                Some(remaining) => format!("429, too many requests: retrying in {remaining:.0?}"),
                None => format!("no answer within {limit:?}"),
            })),
        }
    }

    /// Sends the request, and again after each 429: Consul did not execute it.
    async fn send(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response, RequestError> {
        let headers = HeaderMap::new();
        loop {
            if let Some(remaining) = self.rate_limit.remaining() {
                sleep(remaining).await;
            }
            let response = self
                .client
                .send(method.clone(), path, &headers, body.clone())
                .await?;
            if response.status == StatusCode::TOO_MANY_REQUESTS {
                self.rate_limit
                    .record_rejection(&response.headers, rand_seed());
                continue;
            }
            let index = response.header(INDEX).and_then(|text| text.parse().ok());
            return Ok(Response {
                status: StatusCode::from_u16(response.status).map_err(hyper::http::Error::from)?,
                index: index.unwrap_or(0),
                is_filtered: response.header(FILTERED) == Some("true"),
                body: response.body,
            });
        }
    }
}
