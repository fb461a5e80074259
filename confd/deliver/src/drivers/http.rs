//! The `http` reload driver,
//! which sends a request to the service itself.

use std::time::Duration;

use confd_decide::agent::{Fault, FaultKind};
use confd_decide::resource::socket_file;
use http_client::{Client, RequestError, Response, TlsFiles};
use hyper::body::Bytes;
use hyper::header::HeaderMap;
use hyper::{Method, Uri};
use transport::dial::{Destination, Target};

use super::{fault, fault_with_hint};

/// Long enough for a service that reloads before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request and returns the response body. Fails unless the status is 2xx.
pub(super) async fn request(method: &str, url: &str) -> Result<String, Fault> {
    let failed = |cause: String| {
        fault_with_hint(
            format!("{method} {url}: {cause}"),
            "check that the service is running and listens on this address",
        )
    };
    let (target, path) = parse(url).map_err(fault)?;
    let client = Client::new(target, &TlsFiles::default(), HeaderMap::new()).map_err(failed)?;
    let response = send(&client, method, &path, failed).await?;
    if response.is_success() {
        return Ok(String::from_utf8_lossy(&response.body).into_owned());
    }
    let fault = fault(format!(
        "{method} {url}: status {}: {}",
        response.status,
        response.excerpt()
    ));
    Err(match response.status {
        // The service is starting, or is stopped behind a proxy.
        502 | 503 => fault.unheard(),
        _ => fault,
    })
}

/// The status with which a URL answers, if it does.
pub async fn status(url: &str) -> Option<u16> {
    let (target, path) = parse(url).ok()?;
    let client = Client::new(target, &TlsFiles::default(), HeaderMap::new()).ok()?;
    Some(send(&client, "GET", &path, fault).await.ok()?.status)
}

/// Splits a URL into target and request path. A Unix socket is written as in nginx: `http://unix:/run/web.sock:/path`.
pub(super) fn parse(url: &str) -> Result<(Target, String), String> {
    if let Some(socket) = socket_file(url) {
        let (socket, path) = socket?;
        let target = Target {
            secure: Some(false),
            destination: Destination::File(socket.into()),
            authority: "localhost".to_owned(),
        };
        return Ok((target, path.to_owned()));
    }
    let bad = || format!("{url:?} does not begin with http:// or https:// and a host");
    let uri: Uri = url
        .parse()
        .map_err(|_| format!("{url:?} is not a valid URL"))?;
    let (Some(scheme @ ("http" | "https")), Some(host)) = (uri.scheme_str(), uri.host()) else {
        return Err(bad());
    };
    let default_port = if scheme == "https" { 443 } else { 80 };
    let authority = format!(
        "{scheme}://{host}:{}",
        uri.port_u16().unwrap_or(default_port)
    );
    let target = http_client::target(&authority, scheme, default_port).map_err(|_| bad())?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    Ok((target, path.to_owned()))
}

async fn send(
    client: &Client,
    method: &str,
    path: &str,
    failed: impl Fn(String) -> Fault,
) -> Result<Response, Fault> {
    let method =
        Method::from_bytes(method.as_bytes()).map_err(|error| failed(error.to_string()))?;
    let headers = HeaderMap::new();
    client
        .send_timeout(method, path, &headers, Bytes::new(), RESPONSE_TIMEOUT)
        .await
        .map_err(|error| Fault {
            kind: match error {
                RequestError::Connect(_) => FaultKind::Unheard,
                _ => FaultKind::Failed,
            },
            ..failed(error.to_string())
        })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Serves one response per connection and returns the request lines.
    pub(crate) fn serving<S: std::io::Read + std::io::Write>(
        mut accept: impl FnMut() -> S,
        answers: &[(u16, &str)],
    ) -> Vec<String> {
        let mut asked = Vec::new();
        for (status, body) in answers {
            let mut stream = accept();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                head.extend(byte);
            }
            let head = String::from_utf8(head).unwrap();
            asked.push(head.lines().next().unwrap().to_owned());
            let length = body.len();
            // In one write, because a client that needs only the status closes the connection after the head.
            let response = format!(
                "HTTP/1.1 {status} x\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            );
            stream.write_all(response.as_bytes()).unwrap();
        }
        asked
    }

    #[tokio::test]
    async fn a_request_succeeds_or_fails_with_the_reason() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/-/reload?x=1", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let accept = || listener.accept().unwrap().0;
            serving(
                accept,
                &[
                    (204, ""),
                    (500, "\nyaml: line 3\nmore\n"),
                    (503, "starting"),
                ],
            )
        });
        request("POST", &url).await.unwrap();
        let error = request("POST", &url).await.unwrap_err();
        assert_eq!(
            error.message,
            format!("POST {url}: status 500: yaml: line 3")
        );
        assert!(!error.is_unheard());
        assert!(request("POST", &url).await.unwrap_err().is_unheard());
        assert_eq!(server.join().unwrap()[0], "POST /-/reload?x=1 HTTP/1.1");
        assert!(
            request("POST", &url).await.is_err(),
            "no server is listening"
        );
        let (target, path) = parse("https://x/y?z").unwrap();
        assert_eq!(
            (target.secure, target.authority.as_str(), path.as_str()),
            (Some(true), "x:443", "/y?z")
        );
        for url in [
            "ftp://x/",
            "x",
            "http:///",
            "http://unix:x:/",
            "http://unix:/x:y",
        ] {
            assert!(parse(url).is_err(), "{url}");
        }
    }

    #[tokio::test]
    async fn requests_reach_a_service_over_a_unix_socket() {
        let home = tempfile::tempdir().unwrap();
        let socket = home.path().join("web.sock");
        let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        let server = std::thread::spawn(move || {
            serving(|| listener.accept().unwrap().0, &[(200, "a"), (200, "b")])
        });
        let url = format!("http://unix:{}", socket.display());
        assert_eq!(request("GET", &format!("{url}:/hash")).await.unwrap(), "a");
        assert_eq!(request("GET", &url).await.unwrap(), "b");
        let asked = server.join().unwrap();
        assert_eq!(asked, ["GET /hash HTTP/1.1", "GET / HTTP/1.1"]);
    }
}
