//! A client for one engine over any transport. It reads containers and events as plain JSON, because the client library
//! rejects a whole response for one unknown state, and drops the fields that only templates read.

use std::sync::Arc;
use std::time::Duration;

use bollard::errors::Error;
use bollard::{API_DEFAULT_VERSION, BollardRequest, Docker};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde::de::DeserializeOwned;

/// 256 MiB for a response or one event: a listing of 10,000 containers takes about 20. A longer one is an error.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

type Transport =
    dyn Fn(BollardRequest) -> BoxFuture<'static, Result<Response<Incoming>, Error>> + Send + Sync;

#[derive(Clone)]
pub(super) struct Client {
    /// For the calls whose responses have no enumerations.
    pub(super) library: Docker,
    transport: Arc<Transport>,
    /// Scheme and authority of all requests.
    origin: Arc<str>,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Client({})", self.origin)
    }
}

/// The library puts its own version into each path, which older engines refuse. A path without one gets the engine's.
fn without_version(mut request: BollardRequest) -> BollardRequest {
    let version = format!("/v{API_DEFAULT_VERSION}/");
    if let Ok(uri) = request.uri().to_string().replacen(&version, "/", 1).parse() {
        *request.uri_mut() = uri;
    }
    request
}

impl Client {
    pub(super) fn new<F>(
        origin: &str,
        response_timeout: Duration,
        send: impl Fn(BollardRequest) -> F + Send + Sync + 'static,
    ) -> Result<Self, Error>
    where
        F: Future<Output = Result<Response<Incoming>, Error>> + Send + 'static,
    {
        let transport: Arc<Transport> = Arc::new(move |request| {
            let call = format!("{} {}", request.method(), request.uri().path());
            let response = send(request);
            async move { name_forbidden_call(&call, response.await?) }.boxed()
        });
        let shared = Arc::clone(&transport);
        let library = Docker::connect_with_custom_transport(
            move |request: BollardRequest| shared(without_version(request)),
            Some(origin),
            response_timeout.as_secs(),
            API_DEFAULT_VERSION,
        )?;
        Ok(Self {
            library,
            transport,
            origin: origin.into(),
        })
    }

    pub(super) async fn ping(&self) -> Result<String, Error> {
        self.library.ping().await
    }

    /// Has no timeout. A path without a version gets the engine's own.
    async fn open(&self, path: &str) -> Result<Incoming, Error> {
        let request = Request::get(format!("{}{path}", self.origin));
        let response = self.send(request.body(bollard::body_full(Bytes::new()))?);
        Ok(response.await?.into_body())
    }

    /// For HEAD, it returns the header in which the engine describes a container's file.
    pub(super) async fn request(
        &self,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, Error> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.origin));
        // Only the content of archives is uploaded with PUT.
        let kind = match method {
            "PUT" => "application/x-tar",
            _ => "application/json",
        };
        let request = request.header("content-type", kind);
        let response = self.send(request.body(bollard::body_full(body))?).await?;
        match response.headers().get("x-docker-container-path-stat") {
            Some(stat) if method == "HEAD" => Ok(Bytes::copy_from_slice(stat.as_bytes())),
            _ => collect(response.into_body()).await,
        }
    }

    async fn send(&self, request: BollardRequest) -> Result<Response<Incoming>, Error> {
        let response = (self.transport)(request).await?;
        let status = response.status();
        // 304: the container is already started or stopped.
        if status.is_success() || status == hyper::StatusCode::NOT_MODIFIED {
            return Ok(response);
        }
        let body = collect(response.into_body()).await?;
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = json["message"].as_str().map(str::to_owned);
        Err(Error::DockerResponseServerError {
            status_code: status.as_u16(),
            message: message.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned()),
        })
    }

    pub(super) async fn get(&self, path: &str) -> Result<Bytes, Error> {
        collect(self.open(path).await?).await
    }

    pub(super) async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        Ok(serde_json::from_slice(&self.get(path).await?)?)
    }

    /// Streams one JSON value per line, and skips those of another shape. The first poll sends the request.
    pub(super) fn json_lines<'a, T: DeserializeOwned + Send + 'a>(
        &'a self,
        path: &'a str,
    ) -> BoxStream<'a, Result<T, Error>> {
        let lines = |body| stream::try_unfold((body, Vec::new()), next_line);
        stream::once(self.open(path))
            .map_ok(lines)
            .try_flatten()
            .boxed()
    }
}

/// A socket proxy refuses with a page that does not say what it has refused. The engine's own refusals are JSON.
fn name_forbidden_call(
    call: &str,
    response: Response<Incoming>,
) -> Result<Response<Incoming>, Error> {
    let kind = response.headers().get(hyper::header::CONTENT_TYPE);
    let is_json = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    if response.status() != hyper::StatusCode::FORBIDDEN || is_json {
        return Ok(response);
    }
    Err(Error::DockerResponseServerError {
        status_code: response.status().as_u16(),
        message: format!("the socket proxy forbids {call}: allow it there"),
    })
}

async fn collect(body: Incoming) -> Result<Bytes, Error> {
    let collected = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
    Ok(collected.map_err(std::io::Error::other)?.to_bytes())
}

/// A response, and its bytes that are not parsed yet.
type Lines = (Incoming, Vec<u8>);

async fn next_line<T: DeserializeOwned>(
    (mut body, mut buffer): Lines,
) -> Result<Option<(T, Lines)>, Error> {
    loop {
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let parsed = serde_json::from_slice(&buffer[..end]);
            buffer.drain(..=end);
            match parsed {
                Ok(value) => return Ok(Some((value, (body, buffer)))),
                Err(error) if error.is_syntax() => return Err(error.into()),
                Err(error) => tracing::debug!(%error, "skipped an event of the engine"),
            }
        }
        if buffer.len() > RESPONSE_BYTES_MAX {
            return Err(std::io::Error::other("an event is too long").into());
        }
        let Some(frame) = body.frame().await else {
            return Ok(None);
        };
        buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
}
