//! Finds the requests whose clients have given up while haproxy waits for an instance. nginx logs such a request at once.
//! haproxy logs it only when the instance answers, so a hanging one would look idle.
//!
//! `option abortonclose` would also abort the clients that close their sending side after the request, as some `wget` do.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use transport::socket_table::{self, CLOSE_WAIT, OWN};

use crate::streams::{Stream, send};
use crate::traffic;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The list of streams grows with the connections. A pause of this many times its duration bounds the cost.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Each needs a further command. Three are enough to name an instance.
const STREAMS_MAX: usize = 50;

/// `socket` is haproxy's admin socket. Never returns.
pub(crate) async fn count(socket: PathBuf) {
    let (mut seen, mut pause) = (BTreeSet::new(), POLL_INTERVAL);
    loop {
        tokio::time::sleep(pause).await;
        let (socket, started) = (socket.clone(), Instant::now());
        let look = tokio::task::spawn_blocking(move || count_new(&socket, &seen));
        seen = look.await.unwrap_or_default();
        pause = POLL_INTERVAL.max(started.elapsed() * PAUSE_FACTOR);
        pause = pause.min(PAUSE_MAX);
    }
}

/// A stream's id and client. haproxy reuses ids.
type Key = (String, Option<SocketAddr>);

/// Counts the streams that are not among `seen`, and returns all that it knows now.
fn count_new(socket: &Path, seen: &BTreeSet<Key>) -> BTreeSet<Key> {
    // The socket is away for a moment during a reload.
    let text = send(socket, "show sess").unwrap_or_default();
    let streams = text.lines().filter_map(Stream::parse);
    let mut streams = Vec::from_iter(streams.filter(|one| !one.is_new));
    if streams.is_empty() {
        return BTreeSet::new();
    }
    let left = socket_table::tcp(OWN, |one| one.state == CLOSE_WAIT).unwrap_or_default();
    let left = BTreeSet::from_iter(left.iter().map(|one| Some(one.peer)));
    streams.retain(|stream| left.contains(&stream.client));
    let key = |stream: &Stream<'_>| (stream.id.to_owned(), stream.client);
    let new = streams.iter().filter(|one| !seen.contains(&key(one)));
    for stream in new.take(STREAMS_MAX) {
        if matches!(
            stream.is_unanswered(|command| send(socket, command)),
            Ok(true)
        ) {
            traffic::count_abandoned(stream.backend, stream.server);
        }
    }
    streams.iter().map(key).collect()
}
