//! Logs the requests that the built-in nginx refuses. nginx sends a syslog datagram for each one, because it cannot
//! limit its own log; only the first of a series becomes a log line.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use tokio::net::UnixDatagram;
use tokio::time::timeout;

/// A series ends after a minute without a refusal.
const QUIET_PERIOD: Duration = Duration::from_secs(60);
/// Enough to recognise a request; the rest of a datagram is dropped.
const LINE_BYTES_MAX: usize = 400;

/// Receives at `path` until the runtime ends.
pub(crate) async fn log(path: PathBuf) {
    // A killed confd leaves its socket behind.
    let _ = std::fs::remove_file(&path);
    let bound = UnixDatagram::bind(&path).and_then(|socket| {
        // nginx's workers run as another user.
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666))?;
        Ok(socket)
    });
    let socket = match bound {
        Ok(socket) => socket,
        Err(error) => return tracing::warn!(%error, "refused requests are not logged"),
    };
    let mut buffer = [0; LINE_BYTES_MAX];
    while let Ok(length) = socket.recv(&mut buffer).await {
        let text = String::from_utf8_lossy(&buffer[..length]);
        let request = text.split_once("nginx: ").map_or(&*text, |(_, rest)| rest);
        // A query may hold secrets.
        let request = request.split('?').next().unwrap_or_default();
        tracing::warn!(
            request,
            "the proxy refused a request; further ones are not logged until a minute passes without one"
        );
        while let Ok(Ok(_)) = timeout(QUIET_PERIOD, socket.recv(&mut buffer)).await {}
    }
}
