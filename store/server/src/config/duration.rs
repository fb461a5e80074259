//! Durations in Go's syntax: `10m`, `1h30m`, `100ms`, `1.5s`.
//! Wraps `syntax::duration` with an error that shows examples.

use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a duration; write for example 300ms, 5s or 1h30m")]
pub struct InvalidDuration;

/// Parses a non-negative duration. Every number except a bare `0` needs a suffix.
pub fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    syntax::duration::parse(text).map_err(|_| InvalidDuration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (text, wanted) in [
            ("0", Some(Duration::ZERO)),
            ("0s", Some(Duration::ZERO)),
            ("300ms", Some(Duration::from_millis(300))),
            ("5s", Some(Duration::from_secs(5))),
            ("1.5s", Some(Duration::from_millis(1500))),
            ("10m", Some(Duration::from_secs(600))),
            ("1h30m", Some(Duration::from_secs(5400))),
            ("2h0m0s", Some(Duration::from_secs(7200))),
            ("7us", Some(Duration::from_micros(7))),
            ("7µs", Some(Duration::from_micros(7))),
            ("9ns", Some(Duration::from_nanos(9))),
            ("", None),
            ("5", None),
            ("s", None),
            ("-5s", None),
            ("5 s", None),
            ("5d", None),
            ("1..5s", None),
            ("999999999999999999999h", None),
        ] {
            assert_eq!(parse(text).ok(), wanted, "{text:?}");
        }
    }
}
