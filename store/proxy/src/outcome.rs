//! Startup failures with their hints, and the parser for duration flags.
//! Shared by the gateway and the gRPC proxy.

use std::time::Duration;

use agent::{Failure, chain};

use crate::upstream::UpstreamError;

pub(crate) fn listen_failure(address: &str, cause: &std::io::Error) -> Failure {
    Failure::new(format!("failed to listen on {address}: {cause}"))
        .hint("another program may be using the address: choose another with --listen-addr")
}

impl From<UpstreamError> for Failure {
    fn from(error: UpstreamError) -> Self {
        Self::new(format!("failed to {}", chain(&error))).hint(error.hint())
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
    fn durations_use_go_s_format() {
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
