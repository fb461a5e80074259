//! The transport for an engine's Unix socket. It reuses connections during a burst of requests. `bollard` opens
//! one per request, which took a fifth of the agent's CPU time at a start with 1,000 containers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::UnixStream;

use crate::client::{Client, PLACEHOLDER_ORIGIN};

/// 1 s: far below the idle timeout of any engine or socket proxy, so a request never races with their close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// 32 KiB per connection: holds any response header. The default of 400 KiB would stay allocated after a large listing.
const BUFFER_BYTES_MAX: usize = 32 << 10;

impl Client {
    /// Creates a client for the socket at `path`. Connects only when a request is sent.
    #[must_use]
    pub fn socket(path: &Path) -> Self {
        let path: Arc<Path> = path.into();
        let connector = tower::service_fn(move |_| {
            let path = Arc::clone(&path);
            async move { UnixStream::connect(path).await.map(TokioIo::new) }.boxed()
        });
        let client = legacy::Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_timer(TokioTimer::new())
            .http1_max_buf_size(BUFFER_BYTES_MAX)
            .build(connector);
        Self::new(PLACEHOLDER_ORIGIN, move |request| {
            let response = client.request(request);
            async move { Ok(response.await?) }
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::convert::Infallible;
    use std::future::{pending, ready};

    use hyper::Response;
    use hyper::server::conn::http1::Builder;
    use hyper::service::service_fn;
    use tokio::net::UnixListener;

    use super::*;

    /// Responds with the number of the connection. The first `stalled` connections never get a response.
    pub(crate) fn serve(path: &Path, stalled: usize) {
        let listener = UnixListener::bind(path).unwrap();
        tokio::spawn(async move {
            for number in 0..usize::MAX {
                let (stream, _) = listener.accept().await.unwrap();
                let respond = service_fn(move |_| match number < stalled {
                    true => pending().left_future(),
                    false => {
                        ready(Ok::<_, Infallible>(Response::new(number.to_string()))).right_future()
                    }
                });
                tokio::spawn(Builder::new().serve_connection(TokioIo::new(stream), respond));
            }
        });
    }

    #[tokio::test]
    async fn a_burst_of_requests_shares_connections() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("engine.sock");
        serve(&path, 0);
        let docker = Client::socket(&path);
        let mut connections = std::collections::BTreeSet::new();
        for _ in 0..100 {
            connections.insert(docker.library.ping().await.unwrap());
        }
        assert!(connections.len() <= 10, "{connections:?}");
    }

    #[tokio::test]
    async fn a_socket_proxy_s_refusal_names_the_path_and_the_engine_s_keeps_its_message() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("engine.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let refuse = |request: hyper::Request<_>| {
            let (kind, body) = match request.uri().path() {
                "/networks" => ("application/json", r#"{"message":"denied by a plugin"}"#),
                _ => ("text/html", "<html><h1>403 Forbidden</h1></html>"),
            };
            let response = Response::builder().status(403).header("content-type", kind);
            ready(response.body(body.to_owned()))
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let stream = TokioIo::new(stream);
                tokio::spawn(Builder::new().serve_connection(stream, service_fn(refuse)));
            }
        });
        let docker = Client::socket(&path);
        for (path, expected) in [
            ("/info", "the socket proxy forbids GET /info: allow it"),
            ("/events?since=1", "forbids GET /events: allow it"),
            ("/networks", "403: denied by a plugin"),
        ] {
            let error = docker.get(path).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let error = docker.library.ping().await.unwrap_err().to_string();
        assert!(error.contains("/_ping: allow it"), "{error}");
    }

    #[tokio::test]
    async fn stalled_requests_do_not_block_others() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("engine.sock");
        serve(&path, 20);
        let docker = Client::socket(&path);
        let pings = (0..21).map(|_| docker.library.ping().boxed());
        let (first, ..) = futures::future::select_all(pings).await;
        assert_eq!(first.unwrap(), "20");
    }
}
