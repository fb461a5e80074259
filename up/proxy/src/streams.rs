//! The streams of a haproxy worker: one for each request and each WebSocket (haproxy's management guide, "show sess").

use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A line of `show sess`.
pub(crate) struct Stream<'a> {
    pub(crate) id: &'a str,
    /// The other side of the connection, also behind a balancer. `None` on a Unix socket.
    pub(crate) client: Option<SocketAddr>,
    pub(crate) backend: &'a str,
    pub(crate) server: &'a str,
    /// Younger than a second.
    pub(crate) is_new: bool,
}

impl<'a> Stream<'a> {
    pub(crate) fn parse(line: &'a str) -> Option<Self> {
        let field = |name| line.split(' ').find_map(|word| word.strip_prefix(name));
        let client = field("src=")?.rsplit_once(':').and_then(|(ip, port)| {
            let ip = ip.parse::<IpAddr>().ok()?.to_canonical();
            Some(SocketAddr::new(ip, port.parse().ok()?))
        });
        Some(Self {
            id: line.split_once(':')?.0,
            client,
            backend: field("be=")?,
            server: field("srv=")?,
            is_new: field("age=")? == "0s",
        })
    }

    /// Whether it still waits for the head of a response. `ask` executes a command in the stream's worker.
    pub(crate) fn is_unanswered(
        &self,
        ask: impl FnOnce(&str) -> io::Result<String>,
    ) -> io::Result<bool> {
        let details = ask(&format!("show sess {}", self.id))?;
        // After `100 Continue`, the stream has a status and may still be repeated.
        Ok([" status=-1 ", " status=100 "]
            .iter()
            .any(|status| details.contains(status)))
    }
}

/// Sends a command of haproxy's runtime API, and returns the response.
pub(crate) fn send(socket: &Path, command: &str) -> io::Result<String> {
    let (mut stream, mut response) = (UnixStream::connect(socket)?, String::new());
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.write_all(format!("{command}\n").as_bytes())?;
    stream.shutdown(Shutdown::Write)?;
    stream.read_to_string(&mut response)?;
    Ok(response)
}
