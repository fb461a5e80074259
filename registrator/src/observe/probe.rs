//! Runs one health probe: TCP, HTTP, gRPC, a command in the container or a script on the host.
//! The agent schedules the probes and counts their results.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use http_body_util::Full;
use hyper::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderValue, LOCATION, USER_AGENT};
use hyper::http::{request, response};
use hyper::{Request, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use url::{Position, Url};

use crate::decide::agent::{EarlyRequest, EarlyResult};
use crate::observe::docker::Engine;
use crate::observe::ports::listens;
use crate::rules::check::{Check, CheckSpec, Probe, ProbeOptions};

/// 10 requests for one probe that follows redirects, as in Go's HTTP client, which Traefik uses.
const REQUESTS_MAX: usize = 10;

/// Runs the probe with its timeout. The error is one line.
pub(crate) async fn run(engine: &Engine, check: &Check) -> Result<(), String> {
    let port = check.options.port.unwrap_or(check.address.port());
    let at = SocketAddr::new(check.address.ip(), port);
    let response = async {
        match &check.spec.probe {
            Probe::Tcp => connect(at).await.map(drop),
            Probe::Http { tls, path } => {
                http(at, *tls, check.host.as_deref(), path, &check.options).await
            }
            Probe::Grpc(service) => health(at, service).await,
            Probe::Exec(command) => engine.exec(&check.container, command).await,
            Probe::Script(command) => script(at, command).await,
        }
    };
    within_timeout(&check.spec, response).await
}

/// Runs a container's `HEALTHCHECK` once the container listens. Before that, the check might reach the temporary server of a
/// database's set-up. A slow check is awaited, because the engine cannot end it.
pub(crate) async fn run_early(engine: &Engine, request: &EarlyRequest) -> EarlyResult {
    let mut is_closed = !request.ports.is_empty();
    for (port, registered) in &request.ports {
        is_closed =
            is_closed && listens(&request.container, *port, *registered).await == Some(false);
    }
    if is_closed {
        return EarlyResult::NotListening;
    }
    let (started, command) = (Instant::now(), request.check.command.clone());
    match engine.run(&request.container.id, command).await {
        Ok(true) if started.elapsed() <= request.check.timeout => EarlyResult::Passed,
        Ok(_) => EarlyResult::Failed,
        Err(reason) => EarlyResult::Refused(reason),
    }
}

/// Like the probe of a container's HTTP check, for an instance without an engine. `name` is a host name of its routes.
pub async fn run_http(spec: &CheckSpec, at: SocketAddr, name: Option<&str>) -> Result<(), String> {
    match &spec.probe {
        Probe::Http { tls, path } => {
            within_timeout(spec, http(at, *tls, name, path, &ProbeOptions::default())).await
        }
        other => Err(format!("a {} check is not an HTTP check", other.name())),
    }
}

async fn within_timeout(
    spec: &CheckSpec,
    response: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    let limit = Duration::from_millis(spec.timeout_ms);
    match timeout(limit, response).await {
        Ok(response) => response,
        Err(_) => Err(format!("no answer within {limit:?}")),
    }
}

pub(crate) async fn connect(at: SocketAddr) -> Result<TcpStream, String> {
    // Otherwise a request waits 40 ms for the acknowledgement of the TLS handshake's last message.
    let stream = TcpStream::connect(at)
        .await
        .and_then(|stream| stream.set_nodelay(true).map(|()| stream));
    stream.map_err(|error| format!("connect to {at}: {error}"))
}

/// Why an HTTP probe has failed.
struct HttpFailure {
    /// `None` without a response.
    status: Option<StatusCode>,
    text: String,
}

/// Sends the address as `Host`, and then the `name` if the application refuses that. A host name in `options` replaces both.
async fn http(
    at: SocketAddr,
    tls: bool,
    name: Option<&str>,
    path: &str,
    options: &ProbeOptions,
) -> Result<(), String> {
    let mut result = http_as(at, tls, options.hostname.as_deref(), path, options).await;
    let is_refusal = |failure: &HttpFailure| {
        failure
            .status
            .as_ref()
            .is_none_or(StatusCode::is_client_error)
    };
    if name.is_some() && options.hostname.is_none() && result.as_ref().is_err_and(is_refusal) {
        result = http_as(at, tls, name, path, options).await;
    }
    result.map_err(|failure| failure.text)
}

/// Sends the `name` as `Host`, or else the address. Connects only to `at`, wherever a redirect leads.
async fn http_as(
    at: SocketAddr,
    tls: bool,
    name: Option<&str>,
    path: &str,
    options: &ProbeOptions,
) -> Result<(), HttpFailure> {
    let host = name.map_or_else(|| at.to_string(), str::to_owned);
    let scheme = if tls { "https" } else { "http" };
    let mut method = options.method.as_deref().unwrap_or("GET");
    let first = format!("{method} {path}");
    let (mut target, mut subject) = (path.to_owned(), first.clone());
    let unanswered = |text| HttpFailure { status: None, text };
    for _ in 0..REQUESTS_MAX {
        let is_read = matches!(method, "GET" | "HEAD");
        let mut request = Request::builder().method(method).uri(&target);
        for (header, value) in &options.headers {
            request = request.header(header, value);
        }
        if !is_read {
            request = request.header(CONTENT_LENGTH, "0");
        }
        let head = if tls {
            let stream = connect_tls(at, name).await.map_err(unanswered)?;
            response_head(stream, &host, request).await
        } else {
            response_head(connect(at).await.map_err(unanswered)?, &host, request).await
        };
        let head = head.map_err(|reason| unanswered(format!("{subject}: {reason}")))?;
        let code = head.status.as_u16();
        let is_followed = options.follows_redirects && matches!(code, 301..=303 | 307 | 308);
        let Some(location) = head.headers.get(LOCATION).filter(|_| is_followed) else {
            let passing = options.status.map_or(200..=399, |only| only..=only);
            return passing
                .contains(&code)
                .then_some(())
                .ok_or_else(|| HttpFailure {
                    status: Some(head.status),
                    text: format!("{subject}: {}", head.status),
                });
        };
        let requested = format!("{scheme}://{host}{target}");
        let Some(next) = redirect_within(at, &requested, location) else {
            return Ok(());
        };
        // Its query may have a token.
        subject = format!("{first}, redirected to {}", next.path());
        next[Position::BeforePath..Position::AfterQuery].clone_into(&mut target);
        if code < 307 && !is_read {
            method = "GET";
        }
    }
    Err(unanswered(format!("{first}: too many redirects")))
}

/// The URL that `location` means, if that is one of the instance at `at`, which has answered the URL `requested`.
fn redirect_within(at: SocketAddr, requested: &str, location: &HeaderValue) -> Option<Url> {
    let requested = Url::parse(requested).ok()?;
    let next = requested.join(location.to_str().ok()?).ok()?;
    // nginx adds its own port to the host name of the request.
    let mut with_port = requested.clone();
    with_port.set_port(Some(at.port())).ok()?;
    let by_address = Url::parse(&format!("{}://{at}", requested.scheme())).ok()?;
    let origins = [requested, with_port, by_address].map(|url| url.origin());
    origins.contains(&next.origin()).then_some(next)
}

/// Sends a GET and reads the head of the response.
pub(crate) async fn get_response_head(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
    path: &str,
) -> Result<response::Parts, String> {
    let head = response_head(stream, host, Request::get(path)).await;
    head.map_err(|reason| format!("GET {path}: {reason}"))
}

async fn response_head(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
    request: request::Builder,
) -> Result<response::Parts, String> {
    let request = request.header(HOST, host).header(CONNECTION, "close");
    let mut request = request
        .body(Full::default())
        .map_err(|error| error.to_string())?;
    let agent = HeaderValue::from_static("muster-registrator");
    request.headers_mut().entry(USER_AGENT).or_insert(agent);
    let response = http_client::send_once(stream, request).await;
    Ok(response.map_err(|error| error.to_string())?.into_parts().0)
}

/// Whether a gRPC server answers a call of the health service below `path`. One without that service does so too.
pub(crate) async fn answers_call(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
    path: &str,
) -> bool {
    let path = format!("{}/grpc.health.v1.Health/Check", path.trim_end_matches('/'));
    let request = Request::post(path)
        .header(HOST, host)
        .header(hyper::header::CONTENT_TYPE, "application/grpc")
        .header(hyper::header::TE, "trailers")
        // Five zeros are an empty message.
        .body(Full::from(vec![0; 5]));
    let Ok(request) = request else {
        return false;
    };
    let response = http_client::send_once(stream, request).await;
    response.is_ok_and(|response| response.status() == 200)
}

/// Connects with TLS without verifying the certificate, which would not name the probed IP address.
pub(crate) async fn connect_tls(
    at: SocketAddr,
    host: Option<&str>,
) -> Result<tokio_rustls::client::TlsStream<TcpStream>, String> {
    let stream = connect(at).await?;
    let provider = std::sync::Arc::new(transport::tls::crypto_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| format!("TLS: {error}"))?
        .dangerous()
        .with_custom_certificate_verifier(std::sync::Arc::new(AnyCertificate(provider)))
        .with_no_client_auth();
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
    let name = host.and_then(|host| host.to_owned().try_into().ok());
    let name = name.unwrap_or_else(|| rustls::pki_types::ServerName::from(at.ip()));
    connector
        .connect(name, stream)
        .await
        .map_err(|error| format!("TLS with {at}: {error}"))
}

/// Accepts any certificate, but still verifies handshake signatures.
#[derive(Debug)]
struct AnyCertificate(std::sync::Arc<rustls::crypto::CryptoProvider>);

impl rustls::client::danger::ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &[rustls::pki_types::CertificateDer<'_>],
        _: &rustls::pki_types::ServerName<'_>,
        _: &[u8],
        _: rustls::pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &rustls::pki_types::CertificateDer<'_>,
        signed: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(
            message,
            cert,
            signed,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &rustls::pki_types::CertificateDer<'_>,
        signed: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(
            message,
            cert,
            signed,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// `grpc.health.v1.HealthCheckRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthRequest {
    #[prost(string, tag = "1")]
    service: String,
}

/// `grpc.health.v1.HealthCheckResponse`; status 1 is SERVING.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

async fn health(at: SocketAddr, service: &str) -> Result<(), String> {
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{at}"));
    let endpoint = endpoint.map_err(|error| error.to_string())?;
    let channel = endpoint
        .connect()
        .await
        .map_err(|error| format!("connect to {at}: {error}"))?;
    let mut client = tonic::client::Grpc::new(channel);
    client
        .ready()
        .await
        .map_err(|error| format!("connect to {at}: {error}"))?;
    let request = tonic::Request::new(HealthRequest {
        service: service.to_owned(),
    });
    let path = hyper::http::uri::PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    let codec = tonic_prost::ProstCodec::<HealthRequest, HealthResponse>::default();
    let response = client.unary(request, path, codec).await;
    match response.map(|response| response.into_inner().status) {
        Ok(1) => Ok(()),
        Ok(other) => Err(format!("gRPC health of {service:?}: status {other}")),
        Err(status) => Err(format!("gRPC health of {service:?}: {}", status.message())),
    }
}

async fn script(at: SocketAddr, command: &str) -> Result<(), String> {
    let status = tokio::process::Command::new("/bin/sh")
        .args(["-c", command])
        .env("SERVICE_IP", at.ip().to_string())
        .env("SERVICE_PORT", at.port().to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Kills the script when the probe times out.
        .kill_on_drop(true)
        .status()
        .await
        .map_err(|error| format!("run /bin/sh: {error}"))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("the script ended with {status}"))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};

    use super::*;

    /// Answers each request with the status and the further lines that `respond` returns for its head.
    fn serve(respond: impl Fn(&str, SocketAddr) -> String + Send + 'static) -> SocketAddr {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let lines = BufReader::new(&client).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let response = respond(&head.join("\n"), at);
                write!(client, "HTTP/1.1 {response}\r\nContent-Length: 0\r\n\r\n").unwrap();
            }
        });
        at
    }

    #[tokio::test]
    async fn a_route_s_name_is_sent_after_a_refusal_and_a_given_host_name_always() {
        for (for_address, for_name, passes, passes_with_hostname) in [
            (400, 200, true, true),
            (200, 404, true, false),
            (403, 503, false, false),
            (503, 301, false, true),
            (200, 503, true, false),
        ] {
            let at = serve(move |head, _| {
                let is_named = head.contains("host: shop.test");
                format!("{} X", if is_named { for_name } else { for_address })
            });
            let mut options = ProbeOptions::default();
            let result = http(at, false, Some("shop.test"), "/up", &options).await;
            assert_eq!(result.is_ok(), passes, "{for_address} {for_name}");
            options.hostname = Some("shop.test".to_owned());
            let result = http(at, false, Some("other.test"), "/up", &options).await;
            assert_eq!(
                result.is_ok(),
                passes_with_hostname,
                "{for_address} {for_name}"
            );
        }
    }

    #[tokio::test]
    async fn a_redirect_is_followed_only_within_the_instance() {
        let sick = Err("GET /a/up, redirected to /a/sick: 503 Service Unavailable");
        let other = serve(|_, _| "503 X".to_owned());
        for (location, expected) in [
            ("/well", Ok(())),
            ("sick?token=1", sick),
            ("http://shop.test/a/sick", sick),
            ("http://shop.test:PORT/a/sick", sick),
            ("//127.0.0.1:PORT/a/sick", sick),
            ("https://shop.test/a/sick", Ok(())),
            ("http://login.test:PORT/a/sick", Ok(())),
            ("http://OTHER/a/sick", Ok(())),
            ("/a/up", Err("GET /a/up: too many redirects")),
        ] {
            let at = serve(move |head, at| match head.split([' ', '?']).nth(1) {
                Some("/a/up") => format!("302 X\r\nLocation: {location}")
                    .replace("PORT", &at.port().to_string())
                    .replace("OTHER", &other.to_string()),
                Some("/well") => "200 X".to_owned(),
                _ => "503 X".to_owned(),
            });
            let mut options = ProbeOptions {
                hostname: Some("shop.test".to_owned()),
                ..ProbeOptions::default()
            };
            assert_eq!(http(at, false, None, "/a/up", &options).await, Ok(()));
            options.follows_redirects = true;
            let result = http(at, false, None, "/a/up", &options).await;
            assert_eq!(result, expected.map_err(str::to_owned), "{location}");
        }
    }

    #[tokio::test]
    async fn the_method_and_the_headers_are_sent_and_only_the_given_status_passes() {
        let at = serve(|head, _| {
            let has_token = head.contains("x-token: a");
            match head.split(" HTTP").next() {
                Some("POST /up") if head.contains("content-length: 0") => {
                    "303 X\r\nLocation: /next"
                }
                Some("GET /next") if has_token => "401 X",
                _ => "200 X",
            }
            .to_owned()
        });
        let options = ProbeOptions {
            method: Some("POST".to_owned()),
            headers: vec![("x-token".to_owned(), "a".to_owned())],
            status: Some(401),
            follows_redirects: true,
            ..ProbeOptions::default()
        };
        assert_eq!(http(at, false, None, "/up", &options).await, Ok(()));
        let result = http(at, false, None, "/other", &options).await;
        assert_eq!(result.unwrap_err(), "POST /other: 200 OK");
    }
}
