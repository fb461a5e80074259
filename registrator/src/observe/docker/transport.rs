//! Transports that the engine's client library lacks: TCP with TLS, and ssh running `docker system dial-stdio`, as
//! Docker's command line does.
//!
//! Connections are pooled: an ssh connection costs both ends 100 ms of work, and sshd rejects clients beyond ten
//! unauthenticated ones (`MaxStartups` in sshd_config(5)).

use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bollard::errors::Error;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use transport::dial::{self, Target};
use transport::tls::rustls::ClientConfig;
use transport::tls::{CertificateFiles, Material, Settings};

use super::client::Client;
use crate::settings::config::EngineTls;

/// 120 s: the client library's default timeout for response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// At most 4 concurrent dials and 4 idle connections; see the module comment.
const DIALS_MAX: usize = 4;
const IDLE_MAX: usize = 4;
/// 1 s: a failing ssh has written its error by then.
const STDERR_TIMEOUT: Duration = Duration::from_secs(1);
/// 300 bytes of its stderr are enough for an error message.
const STDERR_BYTES_MAX: usize = 300;

/// Creates a client for the engine at `host`, choosing the transport by the URL's scheme.
pub(super) fn client(
    host: &str,
    tls: Option<&EngineTls>,
    ssh_config: Option<&Path>,
) -> Result<Client, String> {
    let invalid = |reason| format!("{host}: {reason}");
    let transport = if let Some(destination) = host.strip_prefix("ssh://") {
        Transport::Command {
            program: "ssh",
            args: ssh(destination, ssh_config).map_err(invalid)?,
        }
    } else if host.starts_with("https://") || (tls.is_some() && host.starts_with("tcp://")) {
        let (_, authority) = host.split_once("://").unwrap_or(("", host));
        let target = Target::parse(authority).map_err(|error| format!("{host}: {error}"))?;
        Transport::Tls {
            target,
            config: tls_config(tls).map_err(invalid)?,
        }
    } else {
        let client = match host.strip_prefix("unix://") {
            Some(path) => super::socket::client(Path::new(path), RESPONSE_TIMEOUT),
            None => plain_client(host),
        };
        return client.map_err(|error| super::errors::with_hint(host, &error));
    };
    client_with_transport(transport)
}

/// Creates a client for TCP without TLS. Each request has its own connection, because socket proxies close idle ones.
fn plain_client(host: &str) -> Result<Client, Error> {
    let Some(("tcp" | "http", address)) = host.split_once("://") else {
        return Err(Error::UnsupportedURISchemeError {
            uri: host.to_owned(),
        });
    };
    let origin = format!("http://{}", address.split('/').next().unwrap_or_default());
    let client = legacy::Client::builder(TokioExecutor::new())
        .pool_max_idle_per_host(0)
        .build_http();
    Client::new(&origin, RESPONSE_TIMEOUT, move |request| {
        let response = client.request(request);
        async move { Ok(response.await?) }
    })
}

/// Creates a client that uses a custom transport.
fn client_with_transport(transport: Transport) -> Result<Client, String> {
    let pool = Arc::new(Pool::new(transport));
    // The URL is a placeholder; the transport determines the destination.
    let created = Client::new("http://engine", RESPONSE_TIMEOUT, move |request| {
        let pool = Arc::clone(&pool);
        async move { pool.send(request).await }
    });
    created.map_err(|error| super::one_line(&error))
}

/// How a connection is made.
enum Transport {
    /// The stdin and stdout of a child process.
    Command {
        program: &'static str,
        args: Vec<String>,
    },
    Tls {
        target: Target,
        config: Arc<ClientConfig>,
    },
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A new connection, and the task that collects the stderr of its child process.
struct Connection {
    stream: Box<dyn Stream>,
    stderr: Option<JoinHandle<String>>,
}

impl Transport {
    async fn dial(&self) -> Result<Connection, Error> {
        match self {
            Self::Command { program, args } => Ok(spawn_command(program, args)?),
            Self::Tls { target, config } => {
                let config = Arc::clone(config);
                let stream = dial::secure(&target.destination, None, config, None).await?;
                Ok(Connection {
                    stream: Box::new(stream),
                    stderr: None,
                })
            }
        }
    }
}

/// Connections to one engine. A request reuses an idle one or dials.
struct Pool<B> {
    transport: Transport,
    senders: Mutex<Vec<SendRequest<B>>>,
    dials: Semaphore,
}

impl<B> Pool<B>
where
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    fn new(transport: Transport) -> Self {
        Self {
            transport,
            senders: Mutex::default(),
            dials: Semaphore::new(DIALS_MAX),
        }
    }

    async fn send(&self, request: Request<B>) -> Result<Response<Incoming>, Error> {
        let mut request = to_origin_form(request)?;
        loop {
            match self.take_idle() {
                Some(sender) => match self.send_and_release(sender, request).await {
                    Ok(response) => return Ok(response),
                    // The other side closed the connection before it took the request.
                    Err((_, Some(unsent))) => request = unsent,
                    Err((error, None)) => return Err(error.into()),
                },
                None => {
                    // The permit is held until the first response. The semaphore is never closed.
                    let _permit = self.dials.acquire().await;
                    if self.lock().iter().any(SendRequest::is_ready) {
                        continue;
                    }
                    let dialled = self.transport.dial().await?;
                    let (sender, connection) = handshake(TokioIo::new(dialled.stream)).await?;
                    // The task ends when the sender is dropped or the connection is upgraded.
                    tokio::spawn(connection.with_upgrades());
                    return match (self.send_and_release(sender, request).await, dialled.stderr) {
                        (Ok(response), _) => Ok(response),
                        (Err((error, _)), None) => Err(error.into()),
                        (Err((error, _)), Some(stderr)) => Err(with_stderr(error, stderr).await),
                    };
                }
            }
        }
    }

    /// Sends a request and returns the connection to the pool. An error includes the request if it was not sent.
    #[expect(clippy::result_large_err, reason = "the response is as large")]
    async fn send_and_release(
        &self,
        mut sender: SendRequest<B>,
        request: Request<B>,
    ) -> Result<Response<Incoming>, (hyper::Error, Option<Request<B>>)> {
        match sender.try_send_request(request).await {
            Ok(response) => {
                self.lock().push(sender);
                Ok(response)
            }
            Err(mut error) => {
                let unsent = error.take_message();
                Err((error.into_error(), unsent))
            }
        }
    }

    /// Takes an idle connection. Drops closed ones, and idle ones beyond [`IDLE_MAX`].
    fn take_idle(&self) -> Option<SendRequest<B>> {
        let mut senders = self.lock();
        let mut idle = 0;
        senders.retain(|sender| {
            idle += usize::from(sender.is_ready());
            !sender.is_closed() && (idle <= IDLE_MAX || !sender.is_ready())
        });
        let at = senders.iter().position(SendRequest::is_ready)?;
        Some(senders.swap_remove(at))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<SendRequest<B>>> {
        self.senders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Replaces the error with the child process's stderr, if it wrote any.
async fn with_stderr(error: hyper::Error, stderr: JoinHandle<String>) -> Error {
    match timeout(STDERR_TIMEOUT, stderr).await {
        Ok(Ok(output)) if !output.is_empty() => std::io::Error::other(output).into(),
        _ => error.into(),
    }
}

/// Rewrites the URI to origin form and sets `Host`.
fn to_origin_form<B>(request: Request<B>) -> Result<Request<B>, Error> {
    let (mut parts, body) = request.into_parts();
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    parts.uri = path
        .parse::<Uri>()
        .map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidInput, error))?;
    parts
        .headers
        .insert(HOST, HeaderValue::from_static("docker"));
    Ok(Request::from_parts(parts, body))
}

fn tls_config(tls: Option<&EngineTls>) -> Result<Arc<ClientConfig>, String> {
    let settings = Settings {
        client_certificate: tls
            .and_then(|tls| tls.identity.clone())
            .map(|(certificate, key)| CertificateFiles { certificate, key }),
        authorities: tls.and_then(|tls| tls.ca_file.clone()),
        outbound: true,
        ..Settings::default()
    };
    let material = Material::load(&settings).map_err(|error| error.to_string())?;
    material
        .client
        .ok_or_else(|| "TLS: no configuration for connecting".to_owned())
}

/// Returns the `ssh` arguments for `[user@]host[:port]`.
fn ssh(destination: &str, config: Option<&Path>) -> Result<Vec<String>, String> {
    let destination = destination.trim_end_matches('/');
    let (host, port) = match destination.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => (host, Some(port)),
        _ => (destination, None),
    };
    // ssh would read a host with a leading dash as an option.
    if host.is_empty() || host.starts_with('-') || host.contains('/') {
        return Err(format!("ssh://{destination}: not [user@]host[:port]"));
    }
    let mut args: Vec<String> = ["-o", "BatchMode=yes", "-o", "ConnectTimeout=5", "-T"]
        .map(str::to_owned)
        .into();
    let options = config.map(|config| ("-F", config.display().to_string()));
    let options = options
        .into_iter()
        .chain(port.map(|port| ("-p", port.to_owned())));
    args.extend(options.flat_map(|(option, value)| [option.to_owned(), value]));
    args.push("--".to_owned());
    args.push(host.replace(['[', ']'], ""));
    args.extend(["docker", "system", "dial-stdio"].map(str::to_owned));
    Ok(args)
}

/// Spawns the child process that carries a connection. It exits when the stream is closed.
fn spawn_command(program: &str, args: &[String]) -> Result<Connection, std::io::Error> {
    let mut child = Command::new(program)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|cause| std::io::Error::new(cause.kind(), format!("run {program}: {cause}")))?;
    let missing = || std::io::Error::from(std::io::ErrorKind::BrokenPipe);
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
    Ok(Connection {
        stream: Box::new(tokio::io::join(output, input)),
        stderr: Some(stderr),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_of_shells() {
        for (destination, want) in [
            ("host", "-- host docker system dial-stdio"),
            (
                "me@host:2222",
                "-p 2222 -- me@host docker system dial-stdio",
            ),
            (
                "me@[fd00::1]:22/",
                "-p 22 -- me@fd00::1 docker system dial-stdio",
            ),
        ] {
            let args = ssh(destination, None).unwrap().join(" ");
            let tail = args
                .strip_prefix("-o BatchMode=yes -o ConnectTimeout=5 -T ")
                .unwrap();
            assert_eq!(tail, want);
        }
        let args = ssh("host:1", Some(Path::new("/etc/s"))).unwrap().join(" ");
        assert!(args.contains(" -T -F /etc/s -p 1 -- host "), "{args}");
        for destination in ["", "-oProxyCommand=x", "host/path"] {
            assert!(ssh(destination, None).is_err(), "{destination}");
        }
    }

    /// A client through a shell on this machine.
    fn by(script: &str) -> Client {
        let args = ["-c", script].map(str::to_owned).into();
        client_with_transport(Transport::Command {
            program: "sh",
            args,
        })
        .unwrap()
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
            answers.push(docker.ping().await.unwrap());
            assert!(answers.len() < 100, "{answers:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[tokio::test]
    async fn a_failed_shell_reports_its_stderr() {
        let docker = by("echo 'Permission denied (publickey).' >&2; exit 255");
        let error = super::super::one_line(&docker.ping().await.unwrap_err());
        assert!(error.contains("Permission denied (publickey)."), "{error}");
    }
}
