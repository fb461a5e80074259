//! Runs one health probe: TCP, HTTP, gRPC, a command in the container or a script on the host.
//! The agent schedules the probes and counts their results.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use http_body_util::Full;
use hyper::{Request, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::observe::docker::Engine;
use crate::rules::check::{Check, CheckSpec, Probe};

/// Runs the probe with its timeout. The error is one line.
pub(crate) async fn run(engine: &Engine, check: &Check) -> Result<(), String> {
    let response = async {
        match &check.spec.probe {
            Probe::Tcp => connect(check.address).await.map(drop),
            Probe::Http { tls, path } => {
                get(check.address, *tls, check.host.as_deref(), path).await
            }
            Probe::Grpc(service) => health(check.address, service).await,
            Probe::Exec(command) => engine.exec(&check.container, command).await,
            Probe::Script(command) => script(check.address, command).await,
        }
    };
    within_timeout(&check.spec, response).await
}

/// Like the probe of a container's HTTP check, for an instance without an engine. `name` is a host name of its routes.
pub async fn run_http(spec: &CheckSpec, at: SocketAddr, name: Option<&str>) -> Result<(), String> {
    match &spec.probe {
        Probe::Http { tls, path } => within_timeout(spec, get(at, *tls, name, path)).await,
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

/// Sends the address as `Host`, and then the `name` if the application refuses that.
async fn get(at: SocketAddr, tls: bool, name: Option<&str>, path: &str) -> Result<(), String> {
    let mut status = get_status(at, tls, None, path).await;
    if name.is_some() && status.as_ref().ok().is_none_or(StatusCode::is_client_error) {
        status = get_status(at, tls, name, path).await;
    }
    let status = status?;
    if status.is_success() || status.is_redirection() {
        Ok(())
    } else {
        Err(format!("GET {path}: {status}"))
    }
}

async fn get_status(
    at: SocketAddr,
    tls: bool,
    name: Option<&str>,
    path: &str,
) -> Result<StatusCode, String> {
    let host = name.map_or_else(|| at.to_string(), str::to_owned);
    let head = match tls {
        true => get_response_head(connect_tls(at, name).await?, &host, path).await,
        false => get_response_head(connect(at).await?, &host, path).await,
    };
    Ok(head?.status)
}

/// Sends a GET and reads the head of the response.
pub(crate) async fn get_response_head(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
    path: &str,
) -> Result<hyper::http::response::Parts, String> {
    let failed = |error: &dyn std::fmt::Display| format!("GET {path}: {error}");
    let request = Request::get(path)
        .header(hyper::header::HOST, host)
        .header(hyper::header::USER_AGENT, "muster-registrator")
        .header(hyper::header::CONNECTION, "close")
        .body(Full::default())
        .map_err(|error| failed(&error))?;
    let response = http_client::send_once(stream, request)
        .await
        .map_err(|error| failed(&error))?;
    Ok(response.into_parts().0)
}

/// Whether a gRPC server answers a call of the health service below `path`. One without that service does so too.
pub(crate) async fn answers_call(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
    path: &str,
) -> bool {
    let path = format!("{}/grpc.health.v1.Health/Check", path.trim_end_matches('/'));
    let request = Request::post(path)
        .header(hyper::header::HOST, host)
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

    #[tokio::test]
    async fn an_application_that_refuses_its_address_is_asked_by_name() {
        for (for_address, for_name, passes) in [
            (400, 200, true),
            (200, 404, true),
            (403, 503, false),
            (503, 301, false),
        ] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let at = listener.local_addr().unwrap();
            std::thread::spawn(move || {
                for mut client in listener.incoming().flatten() {
                    let lines = BufReader::new(&client).lines().map_while(Result::ok);
                    let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
                    let status = if head.contains("shop.test") {
                        for_name
                    } else {
                        for_address
                    };
                    write!(client, "HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n").unwrap();
                }
            });
            let result = get(at, false, Some("shop.test"), "/up").await;
            assert_eq!(result.is_ok(), passes, "{for_address} {for_name}");
        }
    }
}
