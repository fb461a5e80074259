//! Requests to Consul's HTTP API: adds the token, waits out rate limits and reads Consul's response headers.
//! Callers choose the paths and interpret the bodies.

use std::time::Duration;

use bytes::Bytes;
use http_client::{Client, RequestError, TlsFiles};
use hyper::header::{HeaderMap, HeaderValue};
use hyper::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::{sleep, timeout};

use super::{Options, RateLimit};
use crate::registry::CALL_TIMEOUT;
use crate::system::clock::rand_seed;

/// Header with the number of the last change to what was asked for.
const INDEX: &str = "x-consul-index";
/// Header that says whether something was left out (Consul API, "Filtered results by ACLs").
const FILTERED: &str = "x-consul-results-filtered-by-acls";
/// What may stand in a path as it is, slashes between its parts included.
const PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// The way to one Consul agent.
pub(super) struct Api {
    client: Client,
    rate_limit: RateLimit,
}

/// What came back.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) body: Bytes,
    /// How far Consul was (`X-Consul-Index`); 0 where it does not say.
    pub(super) index: u64,
    /// Whether it left out what the token may not read; Consul says so from 1.11 on.
    pub(super) is_filtered: bool,
}

impl Answer {
    /// The body as a value.
    pub(super) fn json<T: serde::de::DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        serde_json::from_slice(&self.body)
            .map_err(|error| format!("{path}: not the answer Consul's API promises: {error}"))
    }

    /// What was refused, in one line.
    pub(super) fn refusal(&self, path: &str) -> String {
        let text = String::from_utf8_lossy(&self.body);
        let text: String = text.trim().chars().take(300).collect();
        format!("{path}: {}: {text}", self.status)
    }

    /// The answer if it is a good one, else what was refused.
    pub(super) fn good(self, path: &str) -> Result<Self, String> {
        if self.status.is_success() {
            Ok(self)
        } else {
            Err(self.refusal(path))
        }
    }
}

/// `text` as one or several parts of a path.
pub(super) fn quoted(text: &str) -> String {
    utf8_percent_encode(text, PATH).to_string()
}

impl Api {
    /// Reads the certificates there are.
    ///
    /// # Errors
    /// When they cannot be used.
    pub(super) fn new(options: &Options) -> Result<Self, String> {
        let files = TlsFiles {
            authorities: options.authorities.clone(),
            identity: options.identity.clone(),
        };
        let mut headers = HeaderMap::new();
        if let Some(token) = &options.token {
            let token = HeaderValue::from_str(token)
                .map_err(|_| "Consul: the token is not a valid HTTP header value")?;
            headers.insert("x-consul-token", token);
        }
        Ok(Self {
            client: Client::new(options.target.clone(), &files, headers)?,
            rate_limit: options.rate_limit.clone(),
        })
    }

    /// Reads.
    pub(super) async fn get(&self, path: &str) -> Result<Answer, String> {
        self.call(Method::GET, path, Bytes::new()).await
    }

    /// Reads what may not be there before `limit` is nearly over.
    pub(super) async fn wait(&self, path: &str, limit: Duration) -> Result<Answer, String> {
        self.within(limit, Method::GET, path, Bytes::new()).await
    }

    /// Removes.
    pub(super) async fn delete(&self, path: &str) -> Result<Answer, String> {
        self.call(Method::DELETE, path, Bytes::new()).await
    }

    /// Writes.
    pub(super) async fn put(&self, path: &str, body: impl Into<Bytes>) -> Result<Answer, String> {
        self.call(Method::PUT, path, body.into()).await
    }

    /// One request. An error is one of the way; what Consul refuses is an answer.
    async fn call(&self, method: Method, path: &str, body: Bytes) -> Result<Answer, String> {
        self.within(CALL_TIMEOUT, method, path, body).await
    }

    async fn within(
        &self,
        limit: Duration,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Answer, String> {
        let said = |why: &dyn std::fmt::Display| format!("Consul: {method} {path}: {why}");
        match timeout(limit, self.send(&method, path, body)).await {
            Ok(answer) => answer.map_err(|why| said(&why)),
            Err(_) => Err(said(&match self.rate_limit.left() {
                Some(left) => format!("429, too many requests: asked again in {left:.0?}"),
                None => format!("no answer within {limit:?}"),
            })),
        }
    }

    /// Sends the request, and again after each 429: Consul did not execute it.
    async fn send(&self, method: &Method, path: &str, body: Bytes) -> Result<Answer, RequestError> {
        let headers = HeaderMap::new();
        loop {
            if let Some(left) = self.rate_limit.left() {
                sleep(left).await;
            }
            let response = self
                .client
                .send(method.clone(), path, &headers, body.clone())
                .await?;
            if response.status == StatusCode::TOO_MANY_REQUESTS {
                self.rate_limit.reached(&response.headers, rand_seed());
                continue;
            }
            let index = response.header(INDEX).and_then(|text| text.parse().ok());
            return Ok(Answer {
                status: StatusCode::from_u16(response.status).map_err(hyper::http::Error::from)?,
                index: index.unwrap_or(0),
                is_filtered: response.header(FILTERED) == Some("true"),
                body: response.body,
            });
        }
    }
}
