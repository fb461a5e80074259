//! Both ends of the socket through which a confd asks its host's `muster up` to register the unpublished ports of some services.
//! The request is a JSON list of services. The response lists their instances as `SERVICE/INSTANCE`, once the store has them.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

/// 30 s for the start of a registrator and its synced writes, on a busy host. After that, the render goes on with the records that exist.
const TIMEOUT: Duration = Duration::from_secs(30);
/// 1 MiB holds about 20,000 instances.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;

pub(crate) fn socket(data_dir: &Path) -> PathBuf {
    data_dir.join("demand.sock")
}

/// Binds the socket, and returns the task that answers. Only this user may connect.
pub fn serve<A, F>(data_dir: &Path, answer: A) -> io::Result<impl Future<Output = ()> + use<A, F>>
where
    A: Fn(BTreeSet<String>) -> F + Clone + Send + 'static,
    F: Future<Output = Vec<String>> + Send + 'static,
{
    let path = socket(data_dir);
    // The last run has left it. No other process uses this data folder.
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    Ok(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let answer = answer.clone();
            tokio::spawn(timeout(TIMEOUT, async move {
                let services = receive(&mut stream).await?;
                let instances = answer(services).await;
                stream.write_all(&serde_json::to_vec(&instances)?).await
            }));
        }
    })
}

/// Returns the instances of these services.
pub(crate) async fn ask(
    socket: &Path,
    services: &BTreeSet<String>,
) -> io::Result<BTreeSet<String>> {
    let exchange = async {
        let mut stream = UnixStream::connect(socket).await?;
        stream.write_all(&serde_json::to_vec(services)?).await?;
        stream.shutdown().await?;
        receive(&mut stream).await
    };
    timeout(TIMEOUT, exchange).await?
}

async fn receive(stream: &mut UnixStream) -> io::Result<BTreeSet<String>> {
    let mut json = Vec::new();
    stream
        .take(MESSAGE_BYTES_MAX)
        .read_to_end(&mut json)
        .await?;
    Ok(serde_json::from_slice(&json)?)
}
