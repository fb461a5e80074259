//! `muster ui`: serves the web page (`page.rs`) on a loopback address, for any cluster. `gate.rs` controls access and
//! `forward.rs` forwards the page's requests. The page can do no more than `muster ctl` with the same flags.

mod forward;
mod gate;
mod grpc;

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue, SET_COOKIE};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use store_ctl::connect::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use tokio::net::TcpListener;
use transport::port_owner;

use self::forward::Members;
use self::gate::Gate;
use crate::page;

/// Pause after a failed accept, so that closing connections can free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// 16 MiB, as on a store's own port.
const REPORT_BYTES_MAX: usize = 16 << 20;

/// Flags of `muster ui`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  1  the store refused or cannot be reached, or the port is in use\n  2  login \
                  failed, or invalid usage\n\nPrints the address to open and serves until it is stopped. The address \
                  contains an access key that keeps out other users of this machine. With --user or --cert the page acts as \
                  that user. The global flags and their ETCDCTL_… variables are those of `muster ctl`. A muster \
                  store also serves this page itself, at /ui/ on its client port.\n\nExamples:\n  muster ui\n  \
                  muster ui --endpoints https://10.0.0.5:2379 --cacert ca.pem --user me",
    max_term_width = 100
)]
pub struct Args {
    /// Loopback address to listen on; port 0 picks a free port
    #[arg(long, value_name = "ADDRESS", default_value_t = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0))]
    listen: SocketAddr,
    #[command(flatten)]
    globals: Globals,
}

/// Serves until the process is stopped.
pub(crate) async fn run(args: Args) -> Result<ExitCode, Failure> {
    let globals = args.globals.ready().await?;
    let listener = listen(args.listen).await?;
    let address = listener
        .local_addr()
        .map_err(|cause| Failure::error(format!("listen on {}: {cause}", args.listen)))?;
    // Report a wrong endpoint or password now instead of in the browser.
    connect(&globals).await?;
    let gate = Gate::new(address.port());
    println!("http://{address}{}?key={}", page::PATH_PREFIX, gate.key());
    eprintln!("Open this address in a browser. Press Ctrl-C to stop.");
    let page = Arc::new((gate, Members::new(globals)));
    loop {
        let Ok((socket, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let page = Arc::clone(&page);
        tokio::spawn(async move {
            let response = service_fn(|request| async {
                Ok::<_, Infallible>(handle(&page.0, &page.1, request).await)
            });
            // A dropped browser connection is not an error.
            let _ = hyper::server::conn::http1::Builder::new()
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(socket), response)
                .await;
        });
    }
}

async fn listen(address: SocketAddr) -> Result<TcpListener, Failure> {
    if !address.ip().is_loopback() {
        let line = format!("--listen {address}: only loopback addresses are allowed");
        return Err(Failure::bad_arguments(line).hint(
            "for remote access use an SSH tunnel: ssh -t -L 8230:127.0.0.1:8230 HOST muster ui --listen 127.0.0.1:8230",
        ));
    }
    TcpListener::bind(address).await.map_err(|cause| {
        let failure = Failure::error(format!("--listen {address}: {cause}"));
        match port_owner::find(address.port()) {
            Some(occupant) => failure.hint(format!(
                "{occupant} is using the port; port 0 picks a free one"
            )),
            None => failure,
        }
    })
}

type Body = UnsyncBoxBody<Bytes, hyper::Error>;
type PageResponse = Response<Body>;

fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into())
        .map_err(|never| match never {})
        .boxed_unsync()
}

async fn handle(gate: &Gate, members: &Members, request: Request<Incoming>) -> PageResponse {
    let cookie = match gate.authorize(&request) {
        Ok(cookie) => cookie,
        Err(refused) => return text_response(StatusCode::FORBIDDEN, refused.message()),
    };
    let path = request.uri().path();
    if path == "/" || page::matches_path(path) {
        let session = match path {
            page::SESSION => members.session().await,
            _ => Bytes::new(),
        };
        let (head, body) = request.into_parts();
        let body = match Limited::new(body, REPORT_BYTES_MAX).collect().await {
            Ok(body) => body.to_bytes(),
            Err(cause) => return text_response(StatusCode::PAYLOAD_TOO_LARGE, &cause.to_string()),
        };
        let mut response = page::serve(&Request::from_parts(head, body), session);
        if let Some(cookie) = cookie {
            response.headers_mut().insert(SET_COOKIE, cookie);
        }
        return response.map(full);
    }
    match members.forward(request).await {
        Ok(response) => response,
        Err((status, reason)) => text_response(status, &reason),
    }
}

fn text_response(status: StatusCode, line: &str) -> PageResponse {
    let mut response = Response::new(full(format!("{line}\n")));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_command_line_is_well_formed() {
        <super::Args as clap::Args>::augment_args(clap::Command::new("ui")).debug_assert();
    }
}
