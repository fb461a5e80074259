//! A client for one engine over any transport. Calls go through `bollard`. The methods for plain JSON serve the responses
//! that its types reject or lose data of, and each of their users says which.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bollard::errors::Error;
use bollard::exec::StartExecResults;
use bollard::models::ExecConfig;
use bollard::{API_DEFAULT_VERSION, BollardRequest, Docker};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use syntax::percent;

/// The origin for a transport that determines the destination itself. It only supplies the `Host` header.
pub(crate) const PLACEHOLDER_ORIGIN: &str = "http://docker";
/// 120 s: `bollard`'s default timeout for response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// 256 MiB for a response or one event: a listing of 10,000 containers takes about 20. A longer one is an error.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

type Transport =
    dyn Fn(BollardRequest) -> BoxFuture<'static, Result<Response<Incoming>, Error>> + Send + Sync;

#[derive(Clone)]
pub struct Client {
    pub library: Docker,
    transport: Arc<Transport>,
    /// Scheme and authority of all requests.
    origin: Arc<str>,
    is_podman: Arc<AtomicBool>,
}

/// An entry of a list of containers. It is not `bollard`'s type, which rejects the whole list for one health state that it does not
/// know, such as `reset` of Podman 6.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Listed {
    pub id: String,
    pub names: Option<Vec<String>>,
    /// Such as `running` or `paused`.
    pub state: Option<String>,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Client({})", self.origin)
    }
}

impl Client {
    pub(crate) fn new<F>(
        origin: &str,
        send: impl Fn(BollardRequest) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Response<Incoming>, Error>> + Send + 'static,
    {
        let is_podman = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&is_podman);
        let transport: Arc<Transport> = Arc::new(move |request| {
            let call = format!("{} {}", request.method(), request.uri().path());
            let (response, is_podman) = (send(request), Arc::clone(&shared));
            async move {
                let mut response = response.await?;
                if response.headers().contains_key("libpod-api-version") {
                    is_podman.store(true, Ordering::Relaxed);
                    standardise_path_stat(response.headers_mut());
                }
                name_forbidden_call(&call, response)
            }
            .boxed()
        });
        Self {
            library: library(origin, Arc::clone(&transport), RESPONSE_TIMEOUT),
            transport,
            origin: origin.into(),
            is_podman,
        }
    }

    /// Returns a copy without a timeout, and the place where it records the method and path of its last request, for messages.
    #[must_use]
    pub fn recording(&self) -> (Self, Arc<Mutex<String>>) {
        let last_request = Arc::new(Mutex::new(String::new()));
        let (inner, record) = (Arc::clone(&self.transport), Arc::clone(&last_request));
        let transport: Arc<Transport> = Arc::new(move |request| {
            let path = request
                .uri()
                .path_and_query()
                .map_or("", |path| path.as_str());
            *record.lock() = format!("{} {path}", request.method());
            inner(request)
        });
        let client = Self {
            library: library(&self.origin, Arc::clone(&transport), Duration::MAX),
            transport,
            ..self.clone()
        };
        (client, last_request)
    }

    /// Whether the responses so far came from Podman.
    #[must_use]
    pub fn is_podman(&self) -> bool {
        self.is_podman.load(Ordering::Relaxed)
    }

    /// The containers with all these labels, newest first.
    pub async fn labelled(
        &self,
        labels: &[String],
        with_stopped: bool,
    ) -> Result<Vec<Listed>, Error> {
        let filters = percent::component(&serde_json::json!({"label": labels}).to_string());
        self.json(&format!(
            "/containers/json?all={with_stopped}&filters={filters}"
        ))
        .await
    }

    /// The description of a container. It is plain JSON, because `bollard` rejects Podman's health states `reset` and
    /// `stopped`, and drops the fields that it does not know.
    pub async fn inspect(&self, id: &str) -> Result<serde_json::Value, Error> {
        self.json(&format!("/containers/{id}/json")).await
    }

    /// Runs a command with `/bin/sh` in a container, and returns its exit status; `None` if it has not ended.
    pub async fn shell(&self, id: &str, command: &str) -> Result<Option<i64>, Error> {
        self.run(id, ["/bin/sh", "-c", command].map(str::to_owned).into())
            .await
    }

    /// The same for a program and its arguments.
    pub async fn run(&self, id: &str, words: Vec<String>) -> Result<Option<i64>, Error> {
        let request = ExecConfig {
            cmd: Some(words),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..ExecConfig::default()
        };
        let created = self.library.create_exec(id, request).await?;
        // Discard the output; it ends when the command exits.
        if let StartExecResults::Attached { mut output, .. } =
            self.library.start_exec(&created.id, None).await?
        {
            while output.next().await.transpose()?.is_some() {}
        }
        Ok(self.library.inspect_exec(&created.id).await?.exit_code)
    }

    /// Has no timeout. A path without a version gets the engine's own.
    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Incoming, Error> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.origin))
            .header(CONTENT_TYPE, "application/json")
            .body(bollard::body_full(body))?;
        let response = (self.transport)(request).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let body = collect(response.into_body().into_data_stream()).await?;
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = json["message"].as_str().map(str::to_owned);
        Err(Error::DockerResponseServerError {
            status_code: status.as_u16(),
            message: message.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned()),
        })
    }

    pub async fn get(&self, path: &str) -> Result<Bytes, Error> {
        let body = self.send(Method::GET, path, Bytes::new()).await?;
        collect(body.into_data_stream()).await
    }

    pub async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        Ok(serde_json::from_slice(&self.get(path).await?)?)
    }

    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        json: &serde_json::Value,
    ) -> Result<T, Error> {
        let body = self
            .send(Method::POST, path, json.to_string().into())
            .await?;
        Ok(serde_json::from_slice(
            &collect(body.into_data_stream()).await?,
        )?)
    }

    /// Streams one JSON value per line, and skips those of another shape. The first poll sends the request.
    pub fn json_lines<'a, T: DeserializeOwned + Send + 'a>(
        &'a self,
        path: &'a str,
    ) -> BoxStream<'a, Result<T, Error>> {
        let lines = |body| stream::try_unfold((body, Vec::new()), next_line);
        stream::once(self.send(Method::GET, path, Bytes::new()))
            .map_ok(lines)
            .try_flatten()
            .boxed()
    }
}

fn library(origin: &str, transport: Arc<Transport>, response_timeout: Duration) -> Docker {
    Docker::connect_with_custom_transport(
        move |request: BollardRequest| transport(without_version(request)),
        Some(origin),
        response_timeout.as_secs(),
        API_DEFAULT_VERSION,
    )
    .expect("bollard only stores a custom transport")
}

/// `bollard` puts its own version into each path, which older engines refuse. A path without one gets the engine's.
fn without_version(mut request: BollardRequest) -> BollardRequest {
    let version = format!("/v{API_DEFAULT_VERSION}/");
    if let Ok(uri) = request.uri().to_string().replacen(&version, "/", 1).parse() {
        *request.uri_mut() = uri;
    }
    request
}

/// Podman describes a container's file in the URL alphabet of Base64, and `bollard` reads only the standard one.
fn standardise_path_stat(headers: &mut HeaderMap) {
    if let Some(stat) = headers.get_mut("x-docker-container-path-stat")
        && let Ok(text) = stat.to_str()
        && let Ok(standard) = HeaderValue::try_from(text.replace('-', "+").replace('_', "/"))
    {
        *stat = standard;
    }
}

/// A socket proxy refuses with a page that does not say what it has refused. The engine's own refusals are JSON.
fn name_forbidden_call(
    call: &str,
    response: Response<Incoming>,
) -> Result<Response<Incoming>, Error> {
    let kind = response.headers().get(CONTENT_TYPE);
    let is_json = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    if response.status() != StatusCode::FORBIDDEN || is_json {
        return Ok(response);
    }
    Err(Error::DockerResponseServerError {
        status_code: response.status().as_u16(),
        message: format!("the socket proxy forbids {call}: allow it there"),
    })
}

/// Awaits a call, and fails after `limit`.
pub async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let response = tokio::time::timeout(limit, call).await;
    response.map_err(|_| std::io::Error::other(format!("no response within {limit:?}")))?
}

/// Joins the pieces of a response. Fails beyond 256 MiB.
pub async fn collect(
    pieces: impl Stream<Item = Result<Bytes, impl Into<Error>>>,
) -> Result<Bytes, Error> {
    let mut pieces = std::pin::pin!(pieces.err_into::<Error>());
    let mut body = Vec::new();
    while let Some(piece) = pieces.try_next().await? {
        if body.len() + piece.len() > RESPONSE_BYTES_MAX {
            return Err(std::io::Error::other("length limit exceeded").into());
        }
        body.extend_from_slice(&piece);
    }
    Ok(body.into())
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

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bollard::query_parameters::ContainerArchiveInfoOptions;
    use hyper::server::conn::http1::Builder;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;

    use super::*;

    #[tokio::test]
    async fn podman_is_recognised_and_its_description_of_a_file_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("engine.sock");
        let listener = tokio::net::UnixListener::bind(&path).unwrap();
        let respond = service_fn(async |_| {
            let response = Response::builder()
                .header("libpod-api-version", "4.3.1")
                .header(
                    "x-docker-container-path-stat",
                    "eyJuYW1lIjoiPz8_fn5-Iiwic2l6ZSI6MywibW9kZSI6NDIwLCJsaW5rVGFyZ2V0IjoiIn0=",
                );
            Ok::<_, Infallible>(response.body(String::new()).unwrap())
        });
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            Builder::new()
                .serve_connection(TokioIo::new(stream), respond)
                .await
        });
        let client = Client::socket(&path);
        assert!(!client.is_podman());
        let (copy, last_request) = client.recording();
        let options = ContainerArchiveInfoOptions {
            path: "x".to_owned(),
        };
        let stat = copy
            .library
            .get_container_archive_info("web", Some(options))
            .await;
        assert_eq!(stat.unwrap().name, "???~~~");
        assert_eq!(*last_request.lock(), "HEAD /containers/web/archive?path=x");
        assert!(client.is_podman());
    }
}
