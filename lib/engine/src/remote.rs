//! Transports that `bollard` is built without: TCP with TLS, and ssh running `docker system dial-stdio`, as Docker's command
//! line does.
//!
//! Connections are pooled: an ssh connection costs both ends 100 ms of work, and sshd rejects clients beyond ten
//! unauthenticated ones (`MaxStartups` in sshd_config(5)).

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::process::Stdio;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::{self, Connected};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::process::Command;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use transport::dial::{self, Destination};
use transport::tls::rustls::ClientConfig;

use crate::client::{Client, PLACEHOLDER_ORIGIN};

/// At most 4 concurrent dials and 4 idle connections; see the module comment.
const DIALS_MAX: usize = 4;
const IDLE_MAX: usize = 4;
/// 1 s: a failing ssh has written its error by then.
const STDERR_TIMEOUT: Duration = Duration::from_secs(1);
/// 300 bytes of its stderr are enough for an error message.
const STDERR_BYTES_MAX: usize = 300;

tokio::task_local! {
    /// The stderr of the child process that the current request has spawned. A dial finds this unset if its request has got
    /// an idle connection meanwhile, because the pool then moves the dial to a task of its own.
    static STDERR: Cell<Option<JoinHandle<String>>>;
}

/// How a connection is made.
pub(crate) enum Transport {
    /// The stdin and stdout of a child process.
    Command {
        program: &'static str,
        args: Vec<String>,
    },
    Tls {
        destination: Destination,
        config: Arc<ClientConfig>,
    },
}

pub(crate) fn client(transport: Transport) -> Client {
    let (transport, dials) = (Arc::new(transport), Arc::new(Semaphore::new(DIALS_MAX)));
    let connector =
        tower::service_fn(move |_| Arc::clone(&transport).dial(Arc::clone(&dials)).boxed());
    let client = legacy::Client::builder(TokioExecutor::new())
        .pool_max_idle_per_host(IDLE_MAX)
        .pool_idle_timeout(None)
        .build(connector);
    Client::new(PLACEHOLDER_ORIGIN, move |request| {
        let response = client.request(request);
        STDERR.scope(Cell::new(None), async move {
            let response = response.await;
            // The child's own message says more than a closed connection.
            if response.is_err()
                && let Some(stderr) = STDERR.with(Cell::take)
                && let Ok(Ok(output)) = timeout(STDERR_TIMEOUT, stderr).await
                && !output.is_empty()
            {
                return Err(io::Error::other(output).into());
            }
            Ok(response?)
        })
    })
}

impl Transport {
    async fn dial(self: Arc<Self>, dials: Arc<Semaphore>) -> io::Result<TokioIo<Connection>> {
        // The semaphore is never closed.
        let permit = dials.acquire_owned().await.ok();
        STDERR.try_with(|_| ()).map_err(io::Error::other)?;
        let stream = match &*self {
            Self::Command { program, args } => {
                let (stream, stderr) = spawn_command(program, args)?;
                STDERR.with(|slot| slot.set(Some(stderr)));
                stream
            }
            Self::Tls {
                destination,
                config,
            } => Box::new(dial::secure(destination, None, Arc::clone(config), None).await?),
        };
        Ok(TokioIo::new(Connection { stream, permit }))
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

struct Connection {
    stream: Box<dyn Stream>,
    /// Held until the first response, because only that shows that ssh has logged in.
    permit: Option<OwnedSemaphorePermit>,
}

impl connect::Connection for Connection {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        drop(self.permit.take());
        Poll::Ready(read)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Spawns the child process that carries a connection. It exits when the stream is closed. The task collects its stderr.
fn spawn_command(
    program: &str,
    args: &[String],
) -> io::Result<(Box<dyn Stream>, JoinHandle<String>)> {
    let mut child = Command::new(program)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|cause| io::Error::new(cause.kind(), format!("run {program}: {cause}")))?;
    let missing = || io::Error::from(io::ErrorKind::BrokenPipe);
    let input = child.stdin.take().ok_or_else(missing)?;
    let output = child.stdout.take().ok_or_else(missing)?;
    let errors = child.stderr.take().ok_or_else(missing)?;
    // Read stderr to the end, so that the child never blocks on it.
    let stderr = tokio::spawn(async move {
        let mut output = String::new();
        let mut lines = BufReader::new(errors).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            if output.len() < STDERR_BYTES_MAX {
                let line: String = line.trim().chars().take(STDERR_BYTES_MAX).collect();
                let gap = if output.is_empty() { "" } else { "; " };
                output = format!("{output}{gap}{line}");
            }
        }
        output
    });
    // Reap the child, so that it does not become a zombie.
    tokio::spawn(async move { child.wait().await });
    Ok((Box::new(tokio::io::join(output, input)), stderr))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client through a shell on this machine.
    fn by(script: &str) -> Client {
        let args = ["-c", script].map(str::to_owned).into();
        client(Transport::Command {
            program: "sh",
            args,
        })
    }

    #[tokio::test]
    async fn requests_go_through_one_shell() {
        // Responds to each request with the number of requests so far.
        let docker = by(
            "n=0; while n=$((n+1)); do while read -r line && [ ${#line} -gt 1 ]; do :; done; \
             [ -n \"$line\" ] || exit; printf 'HTTP/1.1 200 OK\\r\\nContent-Length: 1\\r\\n\\r\\n%d' $n; done",
        );
        // A connection waits again when its task has seen the end of the answer, which may be after the next request.
        let mut answers = Vec::new();
        while !answers.contains(&"3".to_owned()) {
            answers.push(docker.library.ping().await.unwrap());
            assert!(answers.len() < 100, "{answers:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[tokio::test]
    async fn a_failed_shell_reports_its_stderr() {
        let docker = by("echo 'Permission denied (publickey).' >&2; exit 255");
        let error = crate::reason(&docker.library.ping().await.unwrap_err());
        assert!(error.contains("Permission denied (publickey)."), "{error}");
    }

    #[tokio::test]
    async fn a_burst_of_requests_starts_only_four_logins_at_once() {
        let folder = tempfile::tempdir().unwrap();
        let login = tempfile::NamedTempFile::new().unwrap();
        // Records its start, and responds once the login's file is gone.
        let docker = by(&format!(
            "echo >>'{}/dials'; while [ -e '{}' ]; do sleep 0.01; done; \
             while read -r line; do [ ${{#line}} -gt 1 ] || printf 'HTTP/1.1 200 OK\\r\\nContent-Length: 0\\r\\n\\r\\n'; done",
            folder.path().display(),
            login.path().display()
        ));
        let dials = || std::fs::read(folder.path().join("dials")).map_or(0, |lines| lines.len());
        let pings = futures::future::try_join_all((0..20).map(|_| docker.library.ping()));
        let logins = async {
            while dials() < DIALS_MAX {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            // Time for a dial beyond the limit to show.
            tokio::time::sleep(Duration::from_millis(100)).await;
            let waiting = dials();
            drop(login);
            waiting
        };
        let both = timeout(
            Duration::from_secs(60),
            futures::future::join(pings, logins),
        );
        let (responses, waiting) = both.await.unwrap();
        assert_eq!((responses.unwrap().len(), waiting), (20, DIALS_MAX));
    }
}
