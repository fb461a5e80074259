//! Finds out whether a proxy's workers hang. The kernel still accepts the connections of such a proxy.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A worker reacts within milliseconds, also during a reload. The rest is for an overloaded host.
const REACTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends an empty request, and waits until the proxy closes the connection. Unlike a GET, this reaches no service, and is neither
/// logged nor counted. Returns false if the connection fails.
pub async fn is_hung(address: SocketAddr) -> bool {
    let Ok(Ok(mut stream)) = timeout(REACTION_TIMEOUT, TcpStream::connect(address)).await else {
        return false;
    };
    let reaction = async {
        stream.shutdown().await?;
        stream.read(&mut [0]).await
    };
    timeout(REACTION_TIMEOUT, reaction).await.is_err()
}
