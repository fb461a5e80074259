//! The agent's control socket, used by `confd rollback`. It lives in the state directory and only the agent's user can
//! open it. Request and response are one line each.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use confd_decide::agent::Effect;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};

use super::Runner;

/// Limit for a request or response. 4 KiB is ample for a command, a name and a number.
const LINE_BYTES_MAX: u64 = 4 << 10;
/// Time limit for one exchange, on both sides.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RollbackRequest {
    pub(crate) name: String,
    /// Target generation; `None` means the previous one.
    pub(crate) to: Option<u64>,
}

/// A request and the channel for its response.
pub(super) struct Incoming {
    pub(super) request: RollbackRequest,
    pub(super) reply: oneshot::Sender<Result<String, String>>,
}

/// The server side of the socket.
pub(super) struct Requests {
    incoming: mpsc::Receiver<Incoming>,
    /// The socket file, removed on drop.
    path: Option<PathBuf>,
}

/// Whether an agent runs with this state directory.
pub(crate) fn is_listening(state: &Path) -> bool {
    std::os::unix::net::UnixStream::connect(socket_path(state)).is_ok()
}

fn socket_path(state: &Path) -> PathBuf {
    state.join("agent.sock")
}

impl Requests {
    /// Never yields a request.
    pub(super) fn disabled() -> Self {
        Self {
            incoming: mpsc::channel(1).1,
            path: None,
        }
    }

    /// Listens in the state directory. On failure, logs the reason and accepts no requests.
    pub(super) async fn listen(state: &Path) -> Self {
        let path = socket_path(state);
        if UnixStream::connect(&path).await.is_ok() {
            let hint = "give each agent its own --state-dir";
            tracing::warn!(path = %path.display(), hint, "another agent is using this state directory");
            return Self::disabled();
        }
        // Remove a stale socket left by a killed process.
        let _ = std::fs::remove_file(&path);
        let listener = UnixListener::bind(&path).and_then(|listener| {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
            Ok(listener)
        });
        let listener = match listener {
            Ok(listener) => listener,
            Err(error) => {
                tracing::debug!(path = %path.display(), %error, "cannot open the control socket");
                return Self::disabled();
            }
        };
        // Requests are manual and rare, so handle one at a time.
        let (sender, incoming) = mpsc::channel(1);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let exchange = exchange(stream, &sender);
                if !matches!(tokio::time::timeout(TIMEOUT, exchange).await, Ok(Ok(()))) {
                    tracing::debug!("control request failed or timed out");
                }
                if sender.is_closed() {
                    return;
                }
            }
        });
        Self {
            incoming,
            path: Some(path),
        }
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self) -> Incoming {
        match self.incoming.recv().await {
            Some(incoming) => incoming,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            // If this fails, the next start removes the file.
            let _ = std::fs::remove_file(path);
        }
    }
}

impl Runner {
    pub(super) fn start_rollback(
        &mut self,
        request: &RollbackRequest,
        effects: &mut Vec<Effect>,
    ) -> Result<String, String> {
        let good = self
            .machine
            .start_rollback(&request.name, request.to, effects)?;
        tracing::info!(
            resource = request.name,
            generation = good.number,
            "rolling back on request"
        );
        Ok(format!("rolling back to generation {}", good.number))
    }
}

async fn exchange(stream: UnixStream, sender: &mpsc::Sender<Incoming>) -> std::io::Result<()> {
    let (read, mut write) = stream.into_split();
    let mut line = String::new();
    BufReader::new(read.take(LINE_BYTES_MAX))
        .read_line(&mut line)
        .await?;
    let reply = match parse(&line) {
        None => "error invalid request".to_owned(),
        Some(request) => {
            let (reply, response) = oneshot::channel();
            // Both fail only during shutdown.
            let _ = sender.send(Incoming { request, reply }).await;
            match response.await {
                Ok(Ok(text)) => format!("ok {text}"),
                Ok(Err(text)) => format!("error {text}"),
                Err(_) => "error the agent is shutting down".to_owned(),
            }
        }
    };
    write.write_all(format!("{reply}\n").as_bytes()).await
}

fn parse(line: &str) -> Option<RollbackRequest> {
    let mut words = line.trim_end_matches('\n').split('\t');
    let ("rollback", name) = (words.next()?, words.next()?) else {
        return None;
    };
    let to = match words.next() {
        None | Some("") => None,
        Some(number) => Some(number.parse().ok()?),
    };
    (words.next().is_none() && !name.is_empty()).then(|| RollbackRequest {
        name: name.to_owned(),
        to,
    })
}

/// Sends the request to the agent that uses this state directory. Returns `None` if no agent is running.
pub(crate) async fn send_request(
    state: &Path,
    request: &RollbackRequest,
) -> Option<Result<String, String>> {
    let stream = UnixStream::connect(socket_path(state)).await.ok()?;
    let exchange = async {
        let (read, mut write) = stream.into_split();
        let to = request.to.map(|to| to.to_string()).unwrap_or_default();
        let line = format!("rollback\t{}\t{to}\n", request.name);
        write.write_all(line.as_bytes()).await?;
        let mut reply = String::new();
        read.take(LINE_BYTES_MAX).read_to_string(&mut reply).await?;
        Ok::<_, std::io::Error>(reply)
    };
    let reply = match tokio::time::timeout(TIMEOUT, exchange).await {
        Ok(Ok(reply)) => reply,
        Ok(Err(error)) => return Some(Err(error.to_string())),
        Err(_) => return Some(Err("timed out waiting for the agent".to_owned())),
    };
    let reply = reply.trim_end();
    Some(match reply.split_once(' ') {
        Some(("ok", text)) => Ok(text.to_owned()),
        Some(("error", text)) => Err(text.to_owned()),
        _ => Err(format!("unexpected response from the agent: {reply:?}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn back(name: &str, to: Option<u64>) -> RollbackRequest {
        RollbackRequest {
            name: name.to_owned(),
            to,
        }
    }

    #[test]
    fn lines_are_read() {
        for (line, expected) in [
            ("rollback\tweb\t\n", Some(back("web", None))),
            ("rollback\tsub/a b\t3\n", Some(back("sub/a b", Some(3)))),
            ("rollback\tweb", Some(back("web", None))),
            ("rollback\t\t3\n", None),
            ("rollback\tweb\tx\n", None),
            ("rollback\tweb\t3\t4\n", None),
            ("stop\tweb\n", None),
            ("", None),
        ] {
            assert_eq!(parse(line), expected, "{line:?}");
        }
    }

    #[tokio::test]
    async fn one_agent_listens_and_answers() {
        let home = tempfile::tempdir().unwrap();
        let request = back("web", Some(3));
        assert!(send_request(home.path(), &request).await.is_none());
        let mut requests = Requests::listen(home.path()).await;
        let incoming = tokio::spawn({
            let (path, request) = (home.path().to_owned(), request.clone());
            async move { send_request(&path, &request).await }
        });
        let next = requests.next().await;
        assert_eq!(next.request, request);
        next.reply
            .send(Err("no such generation".to_owned()))
            .unwrap();
        assert_eq!(
            incoming.await.unwrap(),
            Some(Err("no such generation".to_owned()))
        );
        assert!(Requests::listen(home.path()).await.path.is_none());
        drop(requests);
        assert!(send_request(home.path(), &request).await.is_none());
    }
}
