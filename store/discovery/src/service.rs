//! etcd's v2 discovery protocol: the initial members of a cluster find each other through v2 keys under a URL, such as
//! one from discovery.etcd.io. The operator stores the cluster size at `_config/size`. Each member registers under its
//! ID and waits until that many have registered. The first ones by created index form the cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request};
use serde_json::Value;
use syntax::percent;
use thiserror::Error;
use tokio::time::timeout;
use transport::dial::{self, Target};
use transport::tls::rustls::ClientConfig;

use crate::registry::{
    POLL_INTERVAL, RETRY_DELAY_MAX, RETRY_DELAY_MIN, Registration, RegistrationState,
    RegistryError, SIZE_MAX, check_admission,
};

/// 1 MiB: a response lists at most a thousand members with their URLs.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Covers connecting and one request, but not the wait for other members.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// etcd's error code for "key not found".
const NOT_FOUND: u64 = 100;
/// etcd's error code for "key already exists".
const ALREADY_EXISTS: u64 = 105;

/// A v2 discovery service.
#[derive(Clone)]
pub struct Service {
    url: String,
    target: Target,
    /// This cluster's directory, without a trailing slash.
    path: String,
    tls: Option<Arc<ClientConfig>>,
}

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ServiceError {
    #[error("discovery: invalid URL {url}: {reason}")]
    Url { url: String, reason: String },
    #[error("discovery: size key not found at {url}/_config/size")]
    NoSize { url: String },
    /// The server does not implement the v2 keys API.
    #[error("discovery: bad discovery endpoint {url}: {response}")]
    NotV2Api { url: String, response: String },
    /// An error shared with v3 discovery.
    #[error(transparent)]
    Members(#[from] RegistryError),
}

impl ServiceError {
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::Url { .. } => {
                "set --discovery to http://HOST:PORT/v2/keys/TOKEN, or to the URL that the service issued"
                    .to_owned()
            }
            Self::NoSize { url } => format!(
                "set the cluster size first: curl -X PUT {url}/_config/size -d value=3"
            ),
            Self::NotV2Api { .. } => {
                "the URL must point to a v2 keys API (etcd with --enable-v2, or muster)"
                    .to_owned()
            }
            Self::Members(RegistryError::BadSize { .. }) => "set it to a number from 1 to 1000".to_owned(),
            Self::Members(error) => error.hint(),
        }
    }
}

/// The error of one attempt, classified by whether a retry may help.
enum AttemptError {
    Transient(String),
    Permanent(ServiceError),
}

impl From<ServiceError> for AttemptError {
    fn from(error: ServiceError) -> Self {
        Self::Permanent(error)
    }
}

impl From<RegistryError> for AttemptError {
    fn from(error: RegistryError) -> Self {
        Self::Permanent(error.into())
    }
}

impl Service {
    /// Parses a discovery URL. `tls` is used for `https`.
    pub fn new(url: &str, tls: Option<Arc<ClientConfig>>) -> Result<Self, ServiceError> {
        let invalid = |reason: &str| ServiceError::Url {
            url: url.to_owned(),
            reason: reason.to_owned(),
        };
        let (scheme, rest) = url.split_once("://").ok_or_else(|| invalid("no scheme"))?;
        let port = match scheme {
            "http" => 80,
            "https" => 443,
            _ => return Err(invalid("the scheme is not http or https")),
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let path = path.trim_matches('/');
        if path.is_empty() {
            return Err(invalid("no token after the host"));
        }
        let target = http_client::target(authority, scheme, port);
        Ok(Self {
            url: url.trim_end_matches('/').to_owned(),
            target: target.map_err(|error| invalid(&error.problem))?,
            path: format!("/{path}"),
            tls,
        })
    }

    /// Registers a member, waits for the others and returns the value for `--initial-cluster`. Retries transient errors
    /// indefinitely, and reports them and its progress through the callback.
    pub async fn join(
        &self,
        registration: &Registration,
        mut report: impl FnMut(&str),
    ) -> Result<String, ServiceError> {
        let mut pause = RETRY_DELAY_MIN;
        loop {
            match self.try_to_join(registration, &mut report).await {
                Ok(cluster) => return Ok(cluster),
                Err(AttemptError::Permanent(error)) => return Err(error),
                Err(AttemptError::Transient(reason)) => report(&format!("{reason}; trying again")),
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_DELAY_MAX);
        }
    }

    async fn try_to_join(
        &self,
        registration: &Registration,
        report: &mut impl FnMut(&str),
    ) -> Result<String, AttemptError> {
        let size = self.size().await?;
        let (found, _) = self.members().await?;
        if check_admission(&found, size, registration, &self.url)? == RegistrationState::Unknown {
            self.add(registration).await?;
        }
        loop {
            let (found, index) = self.members().await?;
            check_admission(&found, size, registration, &self.url)?;
            if found.len() >= size {
                let entries = found
                    .into_iter()
                    .take(size)
                    .map(|registered| registered.entry);
                return Ok(entries.collect::<Vec<_>>().join(","));
            }
            report(&format!(
                "{} of {size} members have registered",
                found.len()
            ));
            let wait = format!("?wait=true&recursive=true&waitIndex={}", index + 1);
            // Safe to cancel. The response is ignored, because the list is read again.
            let waited = timeout(POLL_INTERVAL, self.send(Method::GET, &wait, String::new()));
            if let Ok(Err(reason)) = waited.await {
                return Err(reason);
            }
        }
    }

    async fn size(&self) -> Result<usize, AttemptError> {
        let key = "/_config/size";
        let (response, _) = self.with_timeout(Method::GET, key, String::new()).await?;
        let Some(value) = response["node"]["value"].as_str() else {
            if response["errorCode"] == NOT_FOUND {
                return Err(ServiceError::NoSize {
                    url: self.url.clone(),
                }
                .into());
            }
            return Err(self.unexpected(&response));
        };
        match value.trim().parse() {
            Ok(size) if (1..=SIZE_MAX).contains(&size) => Ok(size),
            _ => Err(RegistryError::BadSize {
                key: format!("{}{key}", self.url),
                value: value.to_owned(),
            }
            .into()),
        }
    }

    /// Returns the members in registration order, and the store's index.
    async fn members(&self) -> Result<(Vec<Registration>, u64), AttemptError> {
        let (response, index) = self.with_timeout(Method::GET, "", String::new()).await?;
        if response["node"]["dir"] != true {
            return Err(self.unexpected(&response));
        }
        let nodes = response["node"]["nodes"].as_array().into_iter().flatten();
        let found = nodes.filter_map(|node| {
            let (_, id) = node["key"].as_str()?.rsplit_once('/')?;
            let id = u64::from_str_radix(id, 16).ok()?;
            let entry = node["value"].as_str().filter(|entry| entry.contains('='))?;
            let registration = Registration {
                id,
                entry: entry.to_owned(),
            };
            Some((node["createdIndex"].as_u64()?, registration))
        });
        let mut found: Vec<_> = found.collect();
        found.sort_unstable_by_key(|(created, registered)| (*created, registered.id));
        Ok((
            found
                .into_iter()
                .map(|(_, registered)| registered)
                .collect(),
            index,
        ))
    }

    /// Registers the member. An existing key is accepted: it is either from an attempt whose response was lost, or a
    /// conflict that the next listing detects.
    async fn add(&self, registration: &Registration) -> Result<(), AttemptError> {
        let key = format!("/{:x}?prevExist=false", registration.id);
        let form = format!("value={}", percent::component(&registration.entry));
        let (response, _) = self.with_timeout(Method::PUT, &key, form).await?;
        if response["action"] == "create" || response["errorCode"] == ALREADY_EXISTS {
            Ok(())
        } else {
            Err(self.unexpected(&response))
        }
    }

    /// Classifies an unexpected response. Codes from 300 up, such as "no leader", are transient.
    fn unexpected(&self, response: &Value) -> AttemptError {
        let detail = match response["message"].as_str() {
            Some(message) => message.to_owned(),
            None => response.to_string(),
        };
        match response["errorCode"].as_u64() {
            Some(code) if code >= 300 => AttemptError::Transient(detail),
            _ => AttemptError::Permanent(ServiceError::NotV2Api {
                url: self.url.clone(),
                response: detail,
            }),
        }
    }

    async fn with_timeout(
        &self,
        method: Method,
        key: &str,
        form: String,
    ) -> Result<(Value, u64), AttemptError> {
        // Safe to cancel: reads are idempotent, and a repeated write finds the existing key.
        let request = timeout(REQUEST_TIMEOUT, self.send(method, key, form)).await;
        request.unwrap_or_else(|_| {
            Err(AttemptError::Transient(format!(
                "{} does not answer",
                self.url
            )))
        })
    }

    /// Sends one request on a new connection. Returns the body and the store's index.
    async fn send(
        &self,
        method: Method,
        key: &str,
        form: String,
    ) -> Result<(Value, u64), AttemptError> {
        let failed = |cause: &dyn std::fmt::Display| {
            AttemptError::Transient(format!("{} cannot be reached: {cause}", self.url))
        };
        let tls = self
            .tls
            .clone()
            .filter(|_| self.target.secure == Some(true));
        let stream = dial::open(&self.target.destination, tls).await;
        let stream = stream.map_err(|cause| failed(&cause))?;
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{key}", self.path))
            .header(HOST, &self.target.authority)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Full::new(Bytes::from(form)));
        let request = request.map_err(|cause| ServiceError::Url {
            url: self.url.clone(),
            reason: cause.to_string(),
        })?;
        let response = http_client::send_once(stream, request).await;
        let response = response.map_err(|cause| failed(&cause))?;
        let status = response.status();
        let index = response.headers().get("x-etcd-index");
        let index = index.and_then(|index| index.to_str().ok()?.parse().ok());
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
        let body = body.collect().await.map_err(|cause| failed(&cause))?;
        let body = body.to_bytes();
        if status.is_server_error() {
            return Err(failed(&status));
        }
        match serde_json::from_slice(&body) {
            Ok(value) => Ok((value, index.unwrap_or_default())),
            Err(_) => Err(ServiceError::NotV2Api {
                url: self.url.clone(),
                response: status.to_string(),
            }
            .into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovery_urls_are_parsed_into_authority_and_path() {
        for (url, authority, path) in [
            ("http://h:2379/v2/keys/t1", "h:2379", "/v2/keys/t1"),
            ("https://discovery.test/abc/", "discovery.test:443", "/abc"),
            ("http://[::1]/t", "[::1]:80", "/t"),
        ] {
            let Ok(service) = Service::new(url, None) else {
                panic!("{url}");
            };
            assert_eq!(
                (&*service.target.authority, &*service.path),
                (authority, path)
            );
        }
        for (url, wrong) in [
            ("h:2379/t", "no scheme"),
            ("ftp://h/t", "the scheme is not http or https"),
            ("http://h:2379", "no token"),
            ("http://h:2379/", "no token"),
            ("http://h:x/t", "the port is not a number"),
        ] {
            let error = Service::new(url, None).err().map(|error| error.to_string());
            assert!(
                error.as_ref().is_some_and(|text| text.contains(wrong)),
                "{url}: {error:?}"
            );
        }
    }
}
