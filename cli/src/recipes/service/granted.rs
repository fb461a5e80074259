//! Finds the host of a container that registers itself through a grant's socket.
//! Its record belongs to that host.

use std::path::Path;
use std::time::Duration;

use catalog::grant::STORE_SOCKET;
use store_client::access::{grant_hint, grant_of};
use store_client::endpoint::Endpoint;
use store_ctl::flags::Globals;
use tokio::net::UnixStream;

const POLL_PAUSE: Duration = Duration::from_millis(200);

/// The name of the host, if the endpoint is a grant's socket. A container may start before muster.
pub(super) async fn host(globals: &Globals) -> Option<String> {
    let endpoint = Endpoint::parse(globals.endpoints.first()?).ok()?;
    let socket = Path::new(endpoint.authority());
    let mut hint = grant_hint(&endpoint);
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
