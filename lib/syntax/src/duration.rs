//! Parses and formats durations like Go (`time.ParseDuration`, `time.Duration.String`), the syntax of etcd's flags,
//! files and responses. The server, the proxies, the command line tools and the agents all use it. It never reads a
//! clock.

use std::time::Duration;

/// The maximum of Go's type, signed 64-bit nanoseconds: 292 years.
const NANOS_MAX: u128 = i64::MAX as u128;

/// Nanoseconds per suffix. Both the micro sign (U+00B5) and the Greek mu (U+03BC) are accepted.
const UNITS: [(&str, u128); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// An invalid duration. The messages are Go's, as printed by etcd's clients.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseDurationError {
    /// Malformed, or too large for Go's type.
    #[error("time: invalid duration {0:?}")]
    Invalid(String),
    /// A number without a unit, other than 0.
    #[error("time: missing unit in duration {0:?}")]
    MissingUnit(String),
    #[error("time: unknown unit {0:?} in duration {1:?}")]
    UnknownUnit(String, String),
    /// Valid in Go, but meaningless for our timeouts and intervals.
    #[error("time: negative duration {0:?}")]
    Negative(String),
}

/// Represents "no limit": timers need a finite value, and no call lasts a year.
pub const NO_LIMIT: Duration = Duration::from_hours(365 * 24);

/// Parses a connection timeout. Zero means [`NO_LIMIT`], as in etcd's client.
pub fn limit(text: &str) -> Result<Duration, ParseDurationError> {
    let limit = parse(text)?;
    Ok(if limit.is_zero() { NO_LIMIT } else { limit })
}

/// Parses a duration such as `300ms`, `1.5h`, `1h30m`, `+5s` or `0`.
pub fn parse(text: &str) -> Result<Duration, ParseDurationError> {
    let invalid = || ParseDurationError::Invalid(text.to_owned());
    let (negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut nanos: u128 = 0;
    while !rest.is_empty() {
        let (whole, tail) = digits(rest);
        let (fraction, tail) = match tail.strip_prefix('.') {
            Some(tail) => digits(tail),
            None => ("", tail),
        };
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let end = tail.find(|char: char| char == '.' || char.is_ascii_digit());
        let (unit, tail) = tail.split_at(end.unwrap_or(tail.len()));
        if unit.is_empty() {
            return Err(ParseDurationError::MissingUnit(text.to_owned()));
        }
        let scale = UNITS.iter().find(|(name, _)| *name == unit);
        let (_, scale) = scale
            .ok_or_else(|| ParseDurationError::UnknownUnit(unit.to_owned(), text.to_owned()))?;
        let part = whole_nanos(whole, *scale)
            .and_then(|whole| whole.checked_add(fraction_nanos(fraction, *scale)));
        nanos = part
            .and_then(|part| nanos.checked_add(part))
            .filter(|nanos| *nanos <= NANOS_MAX)
            .ok_or_else(invalid)?;
        rest = tail;
    }
    if negative && nanos > 0 {
        return Err(ParseDurationError::Negative(text.to_owned()));
    }
    let nanos = u64::try_from(nanos).map_err(|_| invalid())?;
    Ok(Duration::from_nanos(nanos))
}

/// Parses an agent setting. Like [`parse`], but trims whitespace and reads a bare number as seconds.
#[must_use]
pub fn parse_setting(text: &str) -> Option<Duration> {
    let text = text.trim();
    match text.parse() {
        Ok(seconds) if !text.starts_with('+') => Some(Duration::from_secs(seconds)),
        _ => parse(text).ok(),
    }
}

/// Like [`parse_setting`], in milliseconds.
#[must_use]
pub fn parse_setting_ms(text: &str) -> Option<u64> {
    parse_setting(text)?.as_millis().try_into().ok()
}

fn digits(text: &str) -> (&str, &str) {
    let end = text.find(|char: char| !char.is_ascii_digit());
    text.split_at(end.unwrap_or(text.len()))
}

fn whole_nanos(digits: &str, scale: u128) -> Option<u128> {
    if digits.is_empty() {
        return Some(0);
    }
    digits.parse::<u128>().ok()?.checked_mul(scale)
}

/// Truncates to whole nanoseconds, as Go does.
fn fraction_nanos(digits: &str, scale: u128) -> u128 {
    // 18 digits give sub-nanosecond precision even for hours, and the product cannot overflow.
    let digits = &digits[..digits.len().min(18)];
    let decimals = u32::try_from(digits.len()).unwrap_or(0);
    digits.parse().unwrap_or(0) * scale / 10_u128.pow(decimals)
}

/// Formats a duration like Go: `1h30m0s`, `1.5s`, `20ms`, `0s`.
#[must_use]
pub fn format(time: Duration) -> String {
    let nanos = time.as_nanos();
    if nanos == 0 {
        return "0s".to_owned();
    }
    if nanos < 1_000_000_000 {
        let (unit, scale) = match nanos {
            0..1_000 => ("ns", 1),
            1_000..1_000_000 => ("µs", 1_000),
            _ => ("ms", 1_000_000),
        };
        return decimal(nanos, scale) + unit;
    }
    let minutes = nanos / 60_000_000_000;
    let seconds = decimal(nanos % 60_000_000_000, 1_000_000_000);
    match minutes {
        0 => format!("{seconds}s"),
        1..60 => format!("{minutes}m{seconds}s"),
        _ => format!("{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

/// Formats `nanos / scale` without trailing zeros.
fn decimal(nanos: u128, scale: u128) -> String {
    let decimals = scale.ilog10() as usize;
    let fraction = format!("{:0decimals$}", nanos % scale);
    match fraction.trim_end_matches('0') {
        "" => (nanos / scale).to_string(),
        fraction => format!("{}.{fraction}", nanos / scale),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_limit_of_zero_means_no_limit() {
        for (text, read) in [
            ("0s", NO_LIMIT),
            ("0", NO_LIMIT),
            ("7s", Duration::from_secs(7)),
        ] {
            assert_eq!(limit(text), Ok(read));
        }
        assert!(limit("7").is_err());
    }

    #[test]
    fn settings_are_seconds_without_a_unit() {
        for (text, ms) in [
            ("90", Some(90_000)),
            (" 2m ", Some(120_000)),
            ("1m30s", Some(90_000)),
            ("1500ms", Some(1_500)),
            ("1.5h", Some(5_400_000)),
            ("", None),
            ("-1s", None),
            ("1d", None),
            ("99999999999999999999", None),
        ] {
            assert_eq!(parse_setting_ms(text), ms, "{text:?}");
        }
    }

    #[test]
    fn durations_are_parsed_as_in_go() {
        for (text, nanos) in [
            ("0", 0),
            ("0s", 0),
            ("-0s", 0),
            ("5s", 5_000_000_000),
            ("+5s", 5_000_000_000),
            ("5.0s", 5_000_000_000),
            ("5.s", 5_000_000_000),
            (".5s", 500_000_000),
            ("1h30m", 5_400_000_000_000),
            ("1m0s", 60_000_000_000),
            ("1.5h", 5_400_000_000_000),
            ("10.5s4m", 250_500_000_000),
            ("1m1ms1us1ns", 60_001_001_001),
            ("12µs", 12_000),
            ("12μs", 12_000),
            ("0.000000001s", 1),
            ("0.3333333333333333333h", 1_199_999_999_999),
            ("9007199254.740993ms", 9_007_199_254_740_993),
            ("9223372036854775807ns", 9_223_372_036_854_775_807),
        ] {
            let read = parse(text).map(|time| time.as_nanos());
            assert_eq!(read, Ok(nanos), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_refused_with_go_s_messages() {
        for (text, expected) in [
            ("", r#"time: invalid duration """#),
            ("-", r#"time: invalid duration "-""#),
            ("s", r#"time: invalid duration "s""#),
            (".", r#"time: invalid duration ".""#),
            (".s", r#"time: invalid duration ".s""#),
            ("3", r#"time: missing unit in duration "3""#),
            ("1h5", r#"time: missing unit in duration "1h5""#),
            ("3x", r#"time: unknown unit "x" in duration "3x""#),
            ("1 s", r#"time: unknown unit " s" in duration "1 s""#),
            ("-1s", r#"time: negative duration "-1s""#),
            (
                "9223372036854775808ns",
                r#"time: invalid duration "9223372036854775808ns""#,
            ),
            ("3000000h", r#"time: invalid duration "3000000h""#),
        ] {
            let refused = parse(text).map_err(|why| why.to_string());
            assert_eq!(refused, Err(expected.to_owned()), "{text}");
        }
    }

    #[test]
    fn durations_are_formatted_as_in_go() {
        for (nanos, text) in [
            (0, "0s"),
            (1, "1ns"),
            (2_000, "2µs"),
            (1_500_000, "1.5ms"),
            (1_000_712_378, "1.000712378s"),
            (60_000_000_000, "1m0s"),
            (5_400_500_000_000, "1h30m0.5s"),
        ] {
            assert_eq!(format(Duration::from_nanos(nanos)), text);
        }
    }

    proptest! {
        #[test]
        fn durations_round_trip(nanos in 0..i64::MAX as u64) {
            let time = Duration::from_nanos(nanos);
            prop_assert_eq!(parse(&format(time)), Ok(time));
        }

        #[test]
        fn no_text_panics(text in "\\PC{0,20}") {
            let _ = parse(&text);
        }
    }
}
