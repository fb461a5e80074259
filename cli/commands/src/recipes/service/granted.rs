//! Finds the host of a container that registers itself through a grant's socket.
//! Its record belongs to that host.

use std::path::Path;
use std::time::Duration;

use catalog::grant::STORE_SOCKET;
use store_client::access::{grant_of, socket_hint};
use store_client::endpoint::Endpoint;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use tokio::net::UnixStream;

const POLL_PAUSE: Duration = Duration::from_millis(200);

/// The name of the host, if the endpoint is a grant's socket. A container may start before muster.
pub(super) async fn host(globals: &Globals) -> Option<String> {
    let endpoint = Endpoint::parse(globals.endpoints.first()?).ok()?;
    let socket = Path::new(endpoint.authority());
    let mut hint = socket_hint(&endpoint);
    while place::grant::mounted().is_some_and(|folder| folder.join(STORE_SOCKET) == socket)
        && UnixStream::connect(socket).await.is_err()
    {
        if let Some(hint) = hint.take() {
            eprintln!("waiting for {}; {hint}", socket.display());
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
    Some(grant_of(&endpoint)?.host)
}

/// Returns when this container has lost its address. A sidecar is left in a dead network when its application restarts, and
/// only a new start joins the new one.
pub(super) async fn stranded(address: std::net::IpAddr) -> Failure {
    while place::grant::addresses_of(std::process::id().cast_signed()).contains(&address) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Failure::error(format!("this container no longer has the address {address}"))
        .hint("give it `restart: always`, so that it follows a restart of the container whose network it shares")
}
