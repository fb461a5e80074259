//! The HTTP/1.1 client: plain TCP, TLS or a Unix socket, with a pool of idle connections.
//! Callers interpret the status and follow redirects.

mod tunnel;

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use agent::chain;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::handshake;
use hyper::header::{HeaderMap, RETRY_AFTER};
use hyper::{Method, Request, Uri};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tower::util::BoxCloneSyncService;
use transport::Stream;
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

type Pool = legacy::Client<BoxCloneSyncService<Uri, TokioIo<Stream>, io::Error>, Full<Bytes>>;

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
    /// No connection was opened, so the server has not seen the request.
    #[error("{0}")]
    Connect(String),
    #[error("{0}")]
    Protocol(String),
    /// The body was cut off or is too large.
    #[error(transparent)]
    Body(Box<dyn Error + Send + Sync>),
    #[error("response body not complete within {BODY_TIMEOUT:?}")]
    BodyTimeout,
    #[error("no response within {0:?}")]
    Timeout(Duration),
}

impl From<legacy::Error> for RequestError {
    fn from(error: legacy::Error) -> Self {
        // The outermost text is only "client error (Connect)" or the like.
        let cause = chain(error.source().unwrap_or(&error));
        if error.is_connect() {
            Self::Connect(cause)
        } else {
            Self::Protocol(cause)
        }
    }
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
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
    // Ends with the response, or when the server closes. Errors surface in the request.
    tokio::spawn(connection);
    sender.send_request(request).await
}

/// All connections of the pool lead to `destination`, whatever a request's URI says.
fn pool(destination: Destination, tls: Option<Arc<ClientConfig>>, tunnel: Option<Tunnel>) -> Pool {
    let connector = tower::service_fn(move |_| {
        let (destination, tls, tunnel) = (destination.clone(), tls.clone(), tunnel.clone());
        async move {
            let stream = match (tunnel, &destination, tls) {
                (Some(tunnel), Destination::Host(host, port), Some(tls)) => {
                    dial::handshake(tunnel.open(host, *port).await?, host, tls).await
                }
                (_, _, tls) => dial::open(&destination, tls).await,
            };
            stream.map(TokioIo::new)
        }
    });
    legacy::Client::builder(TokioExecutor::new())
        .pool_idle_timeout(None)
        .pool_max_idle_per_host(IDLE_MAX)
        .build(BoxCloneSyncService::new(connector))
}

/// A client for one server.
pub struct Client {
    target: Target,
    tls: Option<Arc<ClientConfig>>,
    /// Sent with every request.
    headers: HeaderMap,
    pool: Pool,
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
            pool: pool(target.destination.clone(), tls.clone(), None),
            target,
            tls,
            headers: HeaderMap::new(),
        }
    }

    /// Sends TLS connections to a host through this proxy.
    #[must_use]
    pub fn through(self, tunnel: Option<Tunnel>) -> Self {
        let pool = pool(self.target.destination.clone(), self.tls.clone(), tunnel);
        Self { pool, ..self }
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
        // The authority is only the pool's key. The server sees the `Host` header.
        let uri = Uri::builder().scheme("http").authority("server");
        let mut request = Request::builder()
            .method(method)
            .uri(uri.path_and_query(path).build()?)
            .header(hyper::header::HOST, &self.target.authority)
            .body(Full::new(body))?;
        for (name, value) in self.headers.iter().chain(headers) {
            request.headers_mut().insert(name.clone(), value.clone());
        }
        let (head, body) = self.pool.request(request).await?.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect();
        let body = tokio::time::timeout(BODY_TIMEOUT, body).await;
        let body = body.map_err(|_| RequestError::BodyTimeout)?;
        Ok(Response {
            status: head.status.as_u16(),
            headers: head.headers,
            body: body.map_err(RequestError::Body)?.to_bytes(),
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(20);

    async fn listen() -> (TcpListener, Target) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, target(&address, "http", 80).unwrap())
    }

    /// Answers the first request of the next connection, and returns the request's head.
    async fn answer(listener: &TcpListener, response: &str) -> (String, TcpStream) {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap().into());
        }
        stream.write_all(response.as_bytes()).await.unwrap();
        (head, stream)
    }

    #[tokio::test]
    async fn a_request_names_the_target_and_a_closed_connection_is_replaced() {
        let (listener, target) = listen().await;
        let expected = format!("GET /a?b HTTP/1.1\r\nhost: {}\r\n\r\n", target.authority);
        let client = Client::with_tls(target, None);
        let last = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok";
        for _ in 0..2 {
            let (response, (head, _)) =
                tokio::join!(client.get("/a?b", TIMEOUT), answer(&listener, last));
            assert_eq!(response.unwrap().body, "ok");
            assert_eq!(head, expected);
        }
    }

    #[tokio::test]
    async fn a_refused_connection_is_reported_with_its_cause() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let target = target(&closed.local_addr().unwrap().to_string(), "http", 80).unwrap();
        let error = Client::with_tls(target, None)
            .get("/", TIMEOUT)
            .await
            .unwrap_err();
        assert!(matches!(error, RequestError::Connect(_)), "{error:?}");
        assert_eq!(chain(&error), "Connection refused (os error 111)");
    }

    #[tokio::test]
    async fn a_tunnel_opens_or_reports_the_status_of_the_proxy() {
        let (listener, proxy) = listen().await;
        let refusal = format!(
            "the proxy {}: it answered \"HTTP/1.1 403 Forbidden\"",
            proxy.authority
        );
        let tunnel = Tunnel {
            proxy,
            authorization: None,
        };
        let forbidden = answer(&listener, "HTTP/1.1 403 Forbidden\r\n\r\n");
        let (socket, _) = tokio::join!(tunnel.open("ca.test", 443), forbidden);
        assert_eq!(socket.unwrap_err().to_string(), refusal);

        let established = answer(&listener, "HTTP/1.0 200 Connection established\r\n\r\n");
        let (socket, (head, mut server)) = tokio::join!(tunnel.open("fd00::1", 443), established);
        assert_eq!(
            head,
            "CONNECT [fd00::1]:443 HTTP/1.1\r\nHost: [fd00::1]:443\r\n\r\n"
        );
        socket.unwrap().write_u8(7).await.unwrap();
        assert_eq!(server.read_u8().await.unwrap(), 7);
    }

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
