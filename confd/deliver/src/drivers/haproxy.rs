//! Sends commands to haproxy's sockets, and reloads it through its master. `runtime.rs` changes servers without a reload.

use std::path::Path;
use std::time::Duration;

use confd_decide::agent::Fault;
use confd_decide::reload::master::{
    Processes, Verdict, infer_verdict, parse_processes, parse_verdict,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::Instant;

use super::{POLL_INTERVAL, RESUME_HINT, busy_max, fault, fault_with_hint};

/// Maximum response size. 16 MiB holds the states of 100,000 servers.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;
/// haproxy responds within milliseconds unless it is reloading.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The master executes itself twice per reload and refuses connections for some milliseconds each time. The second time
/// can coincide with the next reload.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Before 2.7, a master that drops the command looks like one that obeys it. It does not answer while it reloads, so after this
/// many answers without a result it gets the command again.
const IDLE_POLLS_MAX: usize = 50;

async fn connect(socket: &Path) -> std::io::Result<UnixStream> {
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    loop {
        match UnixStream::connect(socket).await {
            Err(error)
                if error.kind() == std::io::ErrorKind::ConnectionRefused
                    && Instant::now() < deadline =>
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            other => return other,
        }
    }
}

/// Sends one command and returns the whole response.
pub(super) async fn send_command(socket: &Path, command: &str) -> Result<String, Fault> {
    send_within(socket, command, RESPONSE_TIMEOUT).await
}

async fn send_within(socket: &Path, command: &str, limit: Duration) -> Result<String, Fault> {
    let failed = |error: std::io::Error| {
        fault_with_hint(
            format!("haproxy at {}: {error}", socket.display()),
            "check that haproxy is running, that the socket path is right and that confd may access it",
        )
    };
    let exchange = async {
        let mut stream = connect(socket).await?;
        stream.write_all(format!("{command}\n").as_bytes()).await?;
        // Before haproxy 2.7, the master waits for more commands until the client closes its side.
        stream.shutdown().await?;
        let mut response = Vec::new();
        match stream
            .take(RESPONSE_BYTES_MAX)
            .read_to_end(&mut response)
            .await
        {
            // A master that re-executes itself resets the connection.
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => Ok(0),
            other => other,
        }?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    };
    match tokio::time::timeout(limit, exchange).await {
        Ok(response) => response.map_err(failed),
        Err(_) => Err(failed(std::io::ErrorKind::TimedOut.into())),
    }
}

/// Returns the master's processes. A master that is starting or reloading drops connections, and would drop a `reload`.
pub(super) async fn await_master(socket: &Path) -> Result<Processes, Fault> {
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    loop {
        let response = send_command(socket, "show proc").await;
        if response.as_ref().is_ok_and(|text| !text.is_empty()) || Instant::now() >= deadline {
            return Ok(parse_processes(&response?));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether nothing listens. A haproxy that has stopped leaves its socket behind.
pub(super) async fn is_absent(socket: &Path) -> bool {
    let is_refused = |error: std::io::Error| error.kind() == std::io::ErrorKind::ConnectionRefused;
    !socket.exists() || UnixStream::connect(socket).await.is_err_and(is_refused)
}

/// A master that re-executes refuses connections for a moment, so only a failure of [`await_master`] shows an absence.
async fn running_master(
    socket: &Path,
    may_be_absent: bool,
    timeout: Duration,
) -> Result<Processes, Fault> {
    // A stopped haproxy must get as far as being found absent.
    let limit = busy_max(timeout).max(2 * CONNECT_TIMEOUT);
    let Ok(found) = tokio::time::timeout(limit, await_master(socket)).await else {
        return Err(busy());
    };
    match found {
        Err(fault) if is_absent(socket).await => Err(fault.absent(may_be_absent)),
        found => found.map_err(Fault::unheard),
    }
}

fn busy() -> Fault {
    fault_with_hint(
        "haproxy is paused, or still loads an earlier file",
        RESUME_HINT,
    )
    .absent(false)
}

fn without_workers() -> Fault {
    fault_with_hint(
        "haproxy has no worker: it is starting, or fails to start",
        "see haproxy's log, for example for a port that is in use",
    )
    .absent(false)
}

/// Reloads through the master and waits for its verdict or for new workers. The caller applies `timeout`.
pub(super) async fn reload_master(
    socket: &Path,
    may_be_absent: bool,
    timeout: Duration,
) -> Result<(), Fault> {
    let busy_end = Instant::now() + busy_max(timeout);
    if may_be_absent && !socket.exists() {
        return Err(fault("haproxy is not running").absent(true));
    }
    let mut before = running_master(socket, may_be_absent, timeout).await?;
    let order = async || {
        let response = send_within(socket, "reload", Duration::MAX).await;
        Ok::<_, Fault>(parse_verdict(&response.map_err(Fault::unheard)?))
    };
    let (mut found, mut idle_polls) = (order().await?, 0);
    let start_end = Instant::now() + CONNECT_TIMEOUT.min(busy_max(timeout));
    loop {
        match found {
            Verdict::Accepted => return Ok(()),
            Verdict::Rejected(line) => {
                let line = match line.as_str() {
                    "" => String::new(),
                    line => format!(": {line}"),
                };
                return Err(fault_with_hint(
                    format!("haproxy rejected the reload and keeps its old configuration{line}"),
                    "run `haproxy -c -f FILE` to see the error",
                ));
            }
            Verdict::Busy if Instant::now() >= busy_end => return Err(busy()),
            Verdict::Busy => {
                tokio::time::sleep(POLL_INTERVAL).await;
                before = running_master(socket, may_be_absent, timeout).await?;
                found = order().await?;
            }
            // A haproxy that is restarted in a loop is never absent for long, and never gives a verdict.
            Verdict::Unknown if before.workers.is_empty() && Instant::now() >= start_end => {
                return Err(without_workers());
            }
            Verdict::Unknown if idle_polls == IDLE_POLLS_MAX => {
                (found, idle_polls) = (order().await?, 0);
            }
            Verdict::Unknown => {
                tokio::time::sleep(POLL_INTERVAL).await;
                // The socket is unavailable while the master re-executes.
                let response = match send_command(socket, "show proc").await {
                    Err(_) if is_absent(socket).await => {
                        // A haproxy that was stopped meanwhile has rejected nothing.
                        running_master(socket, may_be_absent, timeout).await?;
                        continue;
                    }
                    response => response.unwrap_or_default(),
                };
                found = infer_verdict(&before, &parse_processes(&response));
                idle_polls += usize::from(!response.is_empty());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::os::unix::net::UnixListener;

    use super::*;

    /// Answers commands from a list, one connection each, and hangs up.
    fn answering(
        socket: &Path,
        answers: Vec<(&'static str, &'static str)>,
    ) -> std::thread::JoinHandle<()> {
        let listener = UnixListener::bind(socket).unwrap();
        std::thread::spawn(move || {
            for (command, response) in answers {
                let (mut stream, _) = listener.accept().unwrap();
                let mut line = String::new();
                BufReader::new(stream.try_clone().unwrap())
                    .read_line(&mut line)
                    .unwrap();
                assert_eq!(line.trim(), command);
                stream.write_all(response.as_bytes()).unwrap();
            }
        })
    }

    #[tokio::test]
    async fn the_master_s_reload_response_decides_the_result() {
        let home = tempfile::tempdir().unwrap();
        for (name, answers, expected) in [
            (
                "taken",
                vec![
                    ("show proc", "# workers\n1 worker 0\n"),
                    ("reload", "Success=1\n--\n"),
                ],
                None,
            ),
            (
                "refused",
                vec![
                    ("show proc", "# workers\n1 worker 0\n"),
                    ("reload", "Success=0\n--\n[ALERT] bad word\n"),
                ],
                Some(
                    "haproxy rejected the reload and keeps its old configuration: [ALERT] bad word",
                ),
            ),
            (
                "starting, then silent",
                vec![
                    ("show proc", ""),
                    ("show proc", "# workers\n1 worker 0\n"),
                    ("reload", ""),
                    ("show proc", "# workers\n1 worker 0\n"),
                    ("show proc", "# workers\n2 worker 0\n"),
                ],
                None,
            ),
        ] {
            let socket = home.path().join(name);
            let server = answering(&socket, answers);
            let result = reload_master(&socket, false, RESPONSE_TIMEOUT).await;
            server.join().unwrap();
            assert_eq!(
                result.err().map(|fault| fault.message).as_deref(),
                expected,
                "{name}"
            );
        }
        let missing = reload_master(&home.path().join("none"), false, RESPONSE_TIMEOUT)
            .await
            .unwrap_err();
        assert!(missing.is_unheard());
        assert!(missing.hint.unwrap().contains("haproxy is running"));
    }

    #[tokio::test]
    async fn a_master_that_stays_busy_has_rejected_nothing() {
        let home = tempfile::tempdir().unwrap();
        let socket = home.path().join("master");
        let busy = "Success=0\n--\nAnother reload is still in progress.\n";
        let server = answering(
            &socket,
            vec![("show proc", "# workers\n1 worker 0\n"), ("reload", busy)],
        );
        let fault = reload_master(&socket, false, Duration::ZERO)
            .await
            .unwrap_err();
        server.join().unwrap();
        assert!(fault.is_unheard(), "{fault:?}");
    }

    #[tokio::test]
    async fn a_master_that_never_gets_a_worker_is_an_error() {
        let home = tempfile::tempdir().unwrap();
        let socket = home.path().join("master");
        let server = answering(&socket, vec![("show proc", "# workers\n"), ("reload", "")]);
        let reloaded = reload_master(&socket, true, Duration::ZERO).await;
        server.join().unwrap();
        assert_eq!(reloaded, Err(without_workers()));
    }

    #[tokio::test]
    async fn a_dropped_reload_is_ordered_again() {
        let home = tempfile::tempdir().unwrap();
        let socket = home.path().join("master");
        let mut answers = vec![("show proc", "# workers\n1 worker 0\n"); 1 + IDLE_POLLS_MAX];
        answers.insert(1, ("reload", ""));
        answers.extend([("reload", ""), ("show proc", "# workers\n2 worker 0\n")]);
        let server = answering(&socket, answers);
        let reloaded = tokio::time::timeout(
            RESPONSE_TIMEOUT,
            reload_master(&socket, false, RESPONSE_TIMEOUT),
        )
        .await;
        server.join().unwrap();
        assert_eq!(reloaded, Ok(Ok(())));
    }

    #[tokio::test]
    async fn a_master_that_restarts_is_waited_for() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("master.sock");
        let socket = tokio::net::UnixSocket::new_stream().unwrap();
        socket.bind(&path).unwrap();
        // The first attempt is refused: the socket listens only after it.
        let (connected, _listener) =
            tokio::join!(biased; connect(&path), async { socket.listen(1).unwrap() });
        connected.unwrap();
    }
}
