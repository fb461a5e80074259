//! Answers on the store's default port while the keys are served on a Unix socket. Holding the port keeps other users from
//! posing as the store. Probes and Prometheus get their pages, and every other request gets a refusal that names the socket.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agent::http::{Response, StatusCode, TEXT, response};
use fleet::ClientPort;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::service::service_fn;
use hyper::{Method, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::net::UnixStream;
use tokio::sync::Semaphore;
use transport::{Listener, Socket, Stream};

/// The store's pages that show no key.
const OPEN_PATHS: [&str; 5] = ["/health", "/livez", "/metrics", "/readyz", "/version"];
/// A few scrapers and probes. Further connections are closed, so that no local user exhausts muster's file descriptors.
const CONNECTIONS_MAX: usize = 256;
/// A connection carries one page, or refusals.
const CONNECTION_TIME: Duration = Duration::from_secs(10);

/// `folder` has the store's socket.
pub(crate) async fn run(listener: Listener, store: ClientPort, folder: &Path) {
    let refusal = format!(
        "muster up serves no keys on this port: {}. muster's commands find that socket themselves, and `muster ui` opens the \
         web UI. Give a container its keys with `muster grant add`",
        store_client::local::access_rule(folder)
    );
    let (shared, free) = (
        Arc::new((store, refusal)),
        Arc::new(Semaphore::new(CONNECTIONS_MAX)),
    );
    fleet::accept(&listener, |socket, _| {
        let (shared, permit) = (Arc::clone(&shared), Arc::clone(&free).try_acquire_owned());
        let service = service_fn(move |request| {
            let shared = Arc::clone(&shared);
            async move { Ok::<_, Infallible>(respond(request, &shared.0, &shared.1).await) }
        });
        async move {
            let Ok(_permit) = permit else { return };
            let mut server = auto::Builder::new(TokioExecutor::new());
            server.http1().keep_alive(false);
            let served = server.serve_connection(TokioIo::new(Stream::from(socket)), service);
            // A client that fails or is slow concerns nobody else.
            let _ = tokio::time::timeout(CONNECTION_TIME, served).await;
        }
    })
    .await;
}

async fn respond(request: Request<Incoming>, store: &ClientPort, refusal: &str) -> Response {
    let kind = request.headers().get(CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        return tonic::Status::failed_precondition(refusal).into_http();
    }
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if !is_read || !OPEN_PATHS.contains(&request.uri().path()) {
        return response(StatusCode::FORBIDDEN, TEXT, format!("{refusal}\n"));
    }
    Box::pin(page(request, store)).await.unwrap_or_else(|| {
        let reason = "the store does not answer\n".to_owned();
        response(StatusCode::SERVICE_UNAVAILABLE, TEXT, reason)
    })
}

/// Asks the store on a connection that ends with this page, so that the client cannot send a second request on it.
async fn page(request: Request<Incoming>, store: &ClientPort) -> Option<Response> {
    let (near, far) = UnixStream::pair().ok()?;
    let ask = async {
        let stream = Stream::from(Socket::Unix(near));
        let response = http_client::send_once(stream, request.map(|_| Full::default()));
        let (head, body) = response.await.ok()?.into_parts();
        let body = body.collect().await.ok()?.to_bytes();
        Some(Response::from_parts(head, Full::new(body)))
    };
    let serve = async {
        store.serve(Socket::Unix(far), true).await;
        std::future::pending().await
    };
    tokio::select! {
        page = ask => page,
        // Never completes. Cancelling it closes the connection.
        never = serve => never,
    }
}
