//! Startup errors with their hints, shutdown signals, and the parser for duration flags.
//! Shared by the gateway and the gRPC proxy.

use std::process::ExitCode;
use std::time::Duration;

use diagnostics::chain;
use tokio::signal::unix::{SignalKind, signal};

use crate::upstream::UpstreamError;

/// Why a proxy did not start.
#[derive(Debug)]
pub(crate) struct StartError {
    message: String,
    hint: Option<String>,
}

impl StartError {
    pub(crate) fn failed(line: impl Into<String>) -> Self {
        Self {
            message: line.into(),
            hint: None,
        }
    }

    pub(crate) fn listen(address: &str, cause: &std::io::Error) -> Self {
        Self::failed(format!("failed to listen on {address}: {cause}"))
            .hint("another program may be using the address: choose another with --listen-addr")
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Prints the error and returns the exit status.
    pub(crate) fn report(&self) -> ExitCode {
        eprintln!("error: {}", self.message);
        if let Some(hint) = &self.hint {
            eprintln!("hint: {hint}");
        }
        ExitCode::FAILURE
    }
}

impl From<UpstreamError> for StartError {
    fn from(error: UpstreamError) -> Self {
        Self::failed(format!("failed to {}", chain(&error))).hint(error.hint())
    }
}

/// Waits for SIGINT or SIGTERM. If the handlers cannot be installed, never completes, and the signals keep their
/// default action.
pub(crate) async fn shutdown_signal() {
    let signals = [SignalKind::interrupt(), SignalKind::terminate()].map(signal);
    let [Ok(mut interrupt), Ok(mut terminate)] = signals else {
        return std::future::pending().await;
    };
    tokio::select! {
        // Both are safe to cancel: a received signal stays pending.
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

/// Parses a duration in Go's syntax: `1m30s`, `500ms`, `0`.
pub(crate) fn go_duration(text: &str) -> Result<Duration, String> {
    let invalid = |_| format!("invalid duration {text:?}: expected a value such as 30s or 1m30s");
    syntax::duration::parse(text).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_of_time_are_go_s() {
        for (text, ms) in [
            ("1m0s", 60_000),
            ("1.5s", 1500),
            ("300ms", 300),
            ("0", 0),
            ("0s", 0),
        ] {
            assert_eq!(go_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for wrong in ["", "5", "s", "-1s", "1x", "1s2"] {
            assert!(go_duration(wrong).is_err(), "{wrong}");
        }
    }
}
