//! Connection counters of the client listeners.
//! Also logs rejected connections, with a rate limit.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use agent::chain;
use transport::Remote;
use transport::accept::{Preamble, Rejected};

use crate::process::logging::throttle::LogThrottle;

/// Totals over all client listeners.
#[derive(Debug, Default)]
pub(crate) struct ConnectionStats {
    pub(crate) accepted: AtomicU64,
    pub(crate) ended: AtomicU64,
    /// Failed handshakes, TLS on a plaintext port, and plaintext on a TLS port.
    pub(crate) rejected: AtomicU64,
    /// How often a connection had to wait for another to end.
    pub(crate) waited: AtomicU64,
    /// Limits the log rate, so a client that reconnects in a loop cannot fill the disk.
    throttle: LogThrottle,
}

/// Counts the connection as closed when dropped.
pub(crate) struct OpenGuard<'d>(&'d ConnectionStats);

impl Drop for OpenGuard<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Relaxed);
    }
}

impl ConnectionStats {
    /// Counts a connection as open until the returned guard is dropped.
    pub(crate) fn enter(&self) -> OpenGuard<'_> {
        self.accepted.fetch_add(1, Relaxed);
        OpenGuard(self)
    }

    /// Records that the connection limit was reached.
    pub(super) fn full(&self) {
        self.waited.fetch_add(1, Relaxed);
        if let Some(quiet) = self.throttle.admit() {
            tracing::warn!(
                quiet,
                "connection limit reached (--max-client-connections); new connections are queued"
            );
        }
    }

    /// Counts and logs a rejected connection.
    pub(super) fn reject(&self, remote: Remote, reason: &Rejected) {
        if matches!(reason, Rejected::Closed) {
            return;
        }
        self.rejected.fetch_add(1, Relaxed);
        let error = match reason {
            Rejected::Plain {
                preamble: Preamble::Tls,
                ..
            } => "the client began a TLS handshake on a plaintext port".to_owned(),
            reason => chain(reason),
        };
        if let Some(quiet) = self.throttle.admit() {
            tracing::warn!(%remote, error, quiet, "rejected connection on client endpoint");
        }
    }
}
