//! The HTTP/1.1 client: plain TCP, TLS or a Unix socket, with a pool of idle connections.
//! Callers interpret the status and follow redirects.

mod tunnel;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use agent::chain;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{HeaderMap, RETRY_AFTER};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use transport::dial::{self, Destination, Target};
use transport::tls::rustls::ClientConfig;
use transport::tls::{CertificateFiles, Material, Settings};

pub use self::tunnel::Tunnel;

/// 8 idle connections, one for each blocking query that confd sends to Consul. Others are closed after their request.
const IDLE_MAX: usize = 8;
/// 64 MiB: enough for a list of 100,000 Consul services.
const BODY_BYTES_MAX: usize = 64 << 20;
/// 10 s from the response headers to the end of the body. Limits an endless body even in a long blocking query.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest excerpt of a body in a message.
const EXCERPT_CHARS_MAX: usize = 200;

/// PEM files for `https` and `unixs` targets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// CA certificates that verify the server; `None` uses the system's.
    pub ca_file: Option<PathBuf>,
    /// Client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// A request got no complete response. An error status is a [`Response`], not an error.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    Invalid(#[from] hyper::http::Error),
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Protocol(#[from] hyper::Error),
    /// The body was cut off or is too large.
    #[error(transparent)]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("response body not complete within {BODY_TIMEOUT:?}")]
    BodyTimeout,
    #[error("no response within {0:?}")]
    Timeout(Duration),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{address:?} {problem}")]
pub struct BadAddress {
    address: String,
    pub problem: String,
}

/// Parses `host`, `host:port` or an http, https, unix or unixs URL without a path. `scheme` and `port` are the defaults.
pub fn target(address: &str, scheme: &str, port: u16) -> Result<Target, BadAddress> {
    let bad = |problem: String| BadAddress {
        address: address.to_owned(),
        problem,
    };
    let url = match address.contains("://") {
        true => address.to_owned(),
        false => format!("{scheme}://{address}"),
    };
    let (scheme, rest) = url.split_once("://").unwrap_or(("", &url));
    if scheme.starts_with("unix") {
        return Target::parse(&url).map_err(|error| bad(error.to_string()));
    }
    let rest = rest.trim_end_matches('/');
    if rest.is_empty() || rest.contains('/') {
        return Err(bad("is not a host with a port".to_owned()));
    }
    // Only a colon after the brackets of an IPv6 address starts the port.
    let host_end = rest.rfind(']').map_or(0, |at| at + 1);
    let url = match rest[host_end..].contains(':') {
        true => format!("{scheme}://{rest}"),
        false => format!("{scheme}://{rest}:{port}"),
    };
    Target::parse(&url).map_err(|error| bad(error.to_string()))
}

/// The delay in a `Retry-After` header: seconds or a future date (RFC 9110, section 10.2.3).
#[must_use]
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(text).ok()?;
    date.duration_since(SystemTime::now()).ok()
}

#[derive(Debug, Clone)]
pub struct Response {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Response {
    #[must_use]
    pub fn is_success(&self) -> bool {
        (200..=299).contains(&self.status)
    }

    /// The start of the first non-empty line of the body, for messages.
    #[must_use]
    pub fn excerpt(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        let line = text.lines().find(|line| !line.trim().is_empty());
        line.unwrap_or_default()
            .chars()
            .take(EXCERPT_CHARS_MAX)
            .collect()
    }

    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// Sends one request over `stream` and returns before the body is read. Dropping the future or the response closes the
/// connection.
pub async fn send_once(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> hyper::Result<hyper::Response<Incoming>> {
    sender(stream).await?.send_request(request).await
}

async fn sender(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> hyper::Result<SendRequest<Full<Bytes>>> {
    let (sender, connection) = handshake(TokioIo::new(stream)).await?;
    // Ends when the sender is dropped or the server closes. Errors surface in the request.
    tokio::spawn(connection);
    Ok(sender)
}

/// A client for one server.
pub struct Client {
    target: Target,
    tls: Option<Arc<ClientConfig>>,
    tunnel: Option<Tunnel>,
    /// Sent with every request.
    headers: HeaderMap,
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
}

impl Client {
    /// Loads the TLS files if the target uses TLS, and fails if they are unusable. Connects on the first request.
    pub fn new(target: Target, files: &TlsFiles, headers: HeaderMap) -> Result<Self, String> {
        let tls = if target.secure == Some(true) {
            let settings = Settings {
                client_certificate: files
                    .identity
                    .clone()
                    .map(|(certificate, key)| CertificateFiles { certificate, key }),
                authorities: files.ca_file.clone(),
                outbound: true,
                ..Settings::default()
            };
            Material::load(&settings)
                .map_err(|error| chain(&error))?
                .client
        } else {
            None
        };
        Ok(Self {
            headers,
            ..Self::with_tls(target, tls)
        })
    }

    /// A client that uses TLS if `tls` is set.
    #[must_use]
    pub fn with_tls(target: Target, tls: Option<Arc<ClientConfig>>) -> Self {
        Self {
            target,
            tls,
            tunnel: None,
            headers: HeaderMap::new(),
            idle: Mutex::default(),
        }
    }

    /// Sends TLS connections to a host through this proxy.
    #[must_use]
    pub fn through(self, tunnel: Option<Tunnel>) -> Self {
        Self { tunnel, ..self }
    }

    /// Sends a GET. The timeout includes connecting.
    pub async fn get(&self, path: &str, timeout: Duration) -> Result<Response, RequestError> {
        self.send_timeout(Method::GET, path, &HeaderMap::new(), Bytes::new(), timeout)
            .await
    }

    /// The server's URL or socket path, for messages.
    #[must_use]
    pub fn name(&self) -> String {
        match &self.target.destination {
            Destination::File(path) => path.display().to_string(),
            Destination::Host(..) => {
                let scheme = if self.tls.is_some() { "https" } else { "http" };
                format!("{scheme}://{}", self.target.authority)
            }
        }
    }

    /// Like [`Client::send`], with a timeout that includes connecting.
    pub async fn send_timeout(
        &self,
        method: Method,
        path: &str,
        headers: &HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Response, RequestError> {
        tokio::time::timeout(timeout, self.send(method, path, headers, body))
            .await
            .map_err(|_| RequestError::Timeout(timeout))?
    }

    /// Sends a request and reads the whole response. Waits for the response headers without a timeout.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Response, RequestError> {
        loop {
            let idle = self.lock().pop();
            let used = idle.is_some();
            let mut sender = match idle {
                Some(sender) if sender.is_closed() => continue,
                Some(sender) => sender,
                None => self.connect().await?,
            };
            let request = self.request(method.clone(), path, headers, body.clone())?;
            let response = match sender.try_send_request(request).await {
                Ok(response) => response,
                // The server closed an idle connection before the request was sent, so a retry is safe.
                Err(error) if used && error.message().is_some() => continue,
                Err(error) => return Err(error.into_error().into()),
            };
            let (head, body) = response.into_parts();
            let last = head.headers.get(hyper::header::CONNECTION);
            let last = last.is_some_and(|word| word.as_bytes().eq_ignore_ascii_case(b"close"));
            let body = Limited::new(body, BODY_BYTES_MAX).collect();
            let body = tokio::time::timeout(BODY_TIMEOUT, body).await;
            let body = body.map_err(|_| RequestError::BodyTimeout)?;
            let body = body.map_err(RequestError::Body)?.to_bytes();
            let mut idle = self.lock();
            if idle.len() < IDLE_MAX && !last {
                idle.push(sender);
            }
            return Ok(Response {
                status: head.status.as_u16(),
                headers: head.headers,
                body,
            });
        }
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, RequestError> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(hyper::header::HOST, &self.target.authority)
            .body(Full::new(body))?;
        for (name, value) in self.headers.iter().chain(headers) {
            request.headers_mut().insert(name.clone(), value.clone());
        }
        Ok(request)
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, RequestError> {
        let stream = match (&self.tunnel, &self.target.destination, self.tls.clone()) {
            // Boxed, so that the futures of all other callers stay small.
            (Some(tunnel), Destination::Host(host, port), Some(tls)) => {
                let socket = Box::pin(tunnel.open(host, *port)).await?;
                Box::pin(dial::handshake(socket, host, tls)).await?
            }
            (_, destination, tls) => dial::open(destination, tls).await?,
        };
        Ok(sender(stream).await?)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<SendRequest<Full<Bytes>>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_parsed_as_seconds_or_a_date() {
        let wait = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("retry-after", text.parse().unwrap());
            retry_after(&headers)
        };
        assert_eq!(wait("120"), Some(Duration::from_secs(120)));
        assert!(wait("Tue, 31 Dec 2999 23:59:59 GMT") > Some(Duration::from_secs(1)));
        for text in ["Fri, 31 Dec 1999 23:59:59 GMT", "soon", "-1"] {
            assert_eq!(wait(text), None, "{text}");
        }
    }

    #[test]
    fn addresses() {
        for (address, scheme, secure, authority) in [
            ("h", "http", false, "h:8500"),
            ("h:1", "https", true, "h:1"),
            ("https://h", "http", true, "h:8500"),
            ("http://h:1/", "https", false, "h:1"),
            ("[::1]", "http", false, "[::1]:8500"),
            ("[::1]:1", "http", false, "[::1]:1"),
            ("unix:///run/x.sock", "http", false, "localhost"),
        ] {
            let target = target(address, scheme, 8500).unwrap();
            assert_eq!(target.secure, Some(secure), "{address}");
            assert_eq!(target.authority, authority, "{address}");
        }
        for address in ["", "http://", "h/path", "ftp://h", "h:port"] {
            assert!(target(address, "http", 1).is_err(), "{address}");
        }
    }
}
