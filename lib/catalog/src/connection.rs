//! Tells an idle connection from one that carries a slow request, by the times at which data last passed.

use std::time::Duration;

/// A response that has paused for this long counts as an idle stream. Links use the same limit.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A proxy's connection to a container, as the kernel describes it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Connection {
    /// How long ago the proxy last sent data.
    pub sent: Duration,
    /// How long ago the container last sent data. `None` if the container has sent nothing.
    pub received: Option<Duration>,
    /// Whether the counts of packets show a response to each request. This decides if the kernel's times are too coarse to
    /// order a request and its quick response.
    pub seems_answered: bool,
    /// Whether data waits for a slow reader, in either direction.
    pub has_backlog: bool,
}

impl Connection {
    /// Whether the connection is a WebSocket, an event stream or a session in a pool on which nothing happens. During a slow request, in contrast, the
    /// proxy was the last to send. The proxy is also the last to send when a client replies to a ping. But data that follows a
    /// ping during the confirmed drain (`drained_for`) cannot be a new request.
    #[must_use]
    pub fn is_idle_stream(self, drained_for: Duration) -> bool {
        self.received.is_some_and(|received| {
            let is_answered = received < self.sent
                || (received == self.sent && self.seems_answered)
                || received < drained_for;
            is_answered && received.min(self.sent) >= PAUSE_MAX && !self.has_backlog
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_stream_differs_from_a_slow_request_and_a_download() {
        for (case, sent, received, seems_answered, has_backlog, is_idle) in [
            ("a silent WebSocket", 40, Some(40), true, false, true),
            ("a heartbeat", 40, Some(9), false, false, true),
            (
                "a ping and its reply during the drain",
                6,
                Some(6),
                false,
                false,
                true,
            ),
            ("a slow request", 40, None, true, false, false),
            (
                "a slow request after a response",
                40,
                Some(40),
                false,
                false,
                false,
            ),
            ("an upload", 0, Some(40), false, false, false),
            ("a download", 40, Some(1), true, false, false),
            (
                "a download to a slow client",
                40,
                Some(20),
                true,
                true,
                false,
            ),
        ] {
            let connection = Connection {
                sent: Duration::from_secs(sent),
                received: received.map(Duration::from_secs),
                seems_answered,
                has_backlog,
            };
            assert_eq!(
                connection.is_idle_stream(Duration::from_secs(10)),
                is_idle,
                "{case}"
            );
        }
    }
}
