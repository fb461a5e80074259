//! Parses flag values like Go's `strconv`, with the same error messages.
//! The functions are used as clap's `value_parser`.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("strconv.{function}: parsing {text:?}: {reason}")]
pub struct ParseValueError {
    function: &'static str,
    text: String,
    reason: &'static str,
}

const SYNTAX: &str = "invalid syntax";
const RANGE: &str = "value out of range";

/// Parses `true`, `false` and their short forms.
pub fn boolean(text: &str) -> Result<bool, ParseValueError> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(ParseValueError {
            function: "ParseBool",
            text: text.to_owned(),
            reason: SYNTAX,
        }),
    }
}

/// Parses a 64-bit integer: decimal, `0x…`, `0o…`, `0b…` or `0…` (octal), with optional `_` between digits.
pub fn integer(text: &str) -> Result<i64, ParseValueError> {
    let failed = |reason| ParseValueError {
        function: "ParseInt",
        text: text.to_owned(),
        reason,
    };
    let (negative, digits) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, digits) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    let plain = digits.replace('_', "");
    // An underscore must follow a digit or the base prefix, and precede a digit.
    let misplaced =
        (radix == 10 && digits.starts_with('_')) || digits.ends_with('_') || digits.contains("__");
    if plain.is_empty() || misplaced || !plain.chars().all(|digit| digit.is_digit(radix)) {
        return Err(failed(SYNTAX));
    }
    let size = i128::from_str_radix(&plain, radix).map_err(|_| failed(RANGE))?;
    i64::try_from(if negative { -size } else { size }).map_err(|_| failed(RANGE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_those_of_go() {
        for (text, number) in [
            ("0", Some(0)),
            ("42", Some(42)),
            ("-7", Some(-7)),
            ("+7", Some(7)),
            ("0x1F", Some(31)),
            ("017", Some(15)),
            ("0o17", Some(15)),
            ("0b101", Some(5)),
            ("1_000", Some(1000)),
            ("0x_f", Some(15)),
            ("9223372036854775807", Some(i64::MAX)),
            ("-9223372036854775808", Some(i64::MIN)),
            ("9223372036854775808", None),
            ("", None),
            ("-", None),
            ("_1", None),
            ("1__0", None),
            ("1_", None),
            ("09", None),
            ("0x", None),
            ("--1", None),
            ("ten", None),
        ] {
            assert_eq!(integer(text).ok(), number, "{text}");
        }
        assert_eq!(
            integer("x").unwrap_err().to_string(),
            r#"strconv.ParseInt: parsing "x": invalid syntax"#
        );
    }

    #[test]
    fn booleans_are_those_of_go() {
        assert_eq!(boolean("T"), Ok(true));
        assert_eq!(boolean("0"), Ok(false));
        assert!(boolean("yes").is_err());
    }
}
