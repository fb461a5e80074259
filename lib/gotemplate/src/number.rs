//! Numeric constants. As in Go they are untyped: both `1.0` and `'a'` are accepted where an int is expected.

use std::fmt::{self, Display};

use crate::quoted::{Unescaped, unescape};
use crate::value::Value;

/// A constant with its value in every type that can represent it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Number {
    text: String,
    pub(crate) int: Option<i64>,
    pub(crate) uint: Option<u64>,
    pub(crate) float: Option<f64>,
    complex: Option<(f64, f64)>,
}

impl Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Number {
    fn new(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            int: None,
            uint: None,
            float: None,
            complex: None,
        }
    }

    /// A constant like `'a'`.
    pub(crate) fn character(literal: &[u8]) -> Result<Self, String> {
        let text = String::from_utf8_lossy(literal);
        let inner = literal.get(1..).unwrap_or_default();
        let (unit, length) = unescape(inner, b'\'').ok_or("invalid syntax")?;
        if inner.get(length..) != Some(b"'") {
            return Err(format!("malformed character constant: {text}"));
        }
        let code = match unit {
            Unescaped::Byte(byte) => u32::from(byte),
            Unescaped::Character(char) => u32::from(char),
        };
        Ok(Self {
            int: Some(code.into()),
            uint: Some(code.into()),
            float: Some(code.into()),
            ..Self::new(&text)
        })
    }

    /// A constant like `1+2i`.
    pub(crate) fn complex(text: &str) -> Result<Self, String> {
        let illegal = || format!("illegal number syntax: {text:?}");
        // The parts are separated by the last sign that does not belong to an exponent.
        let sign_position = text
            .char_indices()
            .skip(1)
            .filter(|(at, char)| {
                let before = text[..*at].chars().next_back();
                matches!(char, '+' | '-') && !before.is_some_and(|char| "eEpP".contains(char))
            })
            .last();
        let (at, _) = sign_position.ok_or_else(illegal)?;
        let imaginary = text[at..].strip_suffix('i').ok_or_else(illegal)?;
        let parts = float(&text[..at]).zip(float(imaginary));
        let (real, imaginary) = parts.ok_or_else(illegal)?;
        Ok(Self::new(text).with_complex(real, imaginary))
    }

    /// Parses an integer, float or imaginary constant.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut number = Self::new(text);
        if let Some(imaginary) = text.strip_suffix('i').and_then(float) {
            return Ok(number.with_complex(0.0, imaginary));
        }
        number.uint = match text.starts_with(['+', '-']) {
            true => None,
            false => integer(text).and_then(|value| u64::try_from(value).ok()),
        };
        number.int = integer(text).and_then(|value| i64::try_from(value).ok());
        if number.uint.is_some() || number.int.is_some() {
            #[expect(clippy::cast_precision_loss, reason = "Go rounds the constant too")]
            let float = match (number.int, number.uint) {
                (Some(value), _) => value as f64,
                (None, value) => value.unwrap_or_default() as f64,
            };
            number.float = Some(float);
            return Ok(number);
        }
        let value = float(text).ok_or_else(|| format!("illegal number syntax: {text:?}"))?;
        if !text.contains(['.', 'e', 'E', 'p', 'P']) {
            return Err(format!("integer overflow: {text:?}"));
        }
        Ok(number.with_float(value))
    }

    fn with_float(mut self, value: f64) -> Self {
        self.float = Some(value);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "whole numbers in the range are exact"
        )]
        if value.fract() == 0.0 {
            if (-TWO_TO_63..TWO_TO_63).contains(&value) {
                self.int = Some(value as i64);
            }
            if (0.0..TWO_TO_63 * 2.0).contains(&value) {
                self.uint = Some(value as u64);
            }
        }
        self
    }

    fn with_complex(mut self, real: f64, imaginary: f64) -> Self {
        self.complex = Some((real, imaginary));
        match imaginary == 0.0 {
            true => self.with_float(real),
            false => self,
        }
    }

    /// The value in its default type, for contexts that accept any type.
    pub(crate) fn value(&self) -> Result<Value, String> {
        if let Some((real, imaginary)) = self.complex {
            return Ok(Value::Complex(real, imaginary));
        }
        let is_hexadecimal = self.text.starts_with("0x") || self.text.starts_with("0X");
        let is_integer = self.text.starts_with('\'')
            || (is_hexadecimal && !self.text.contains(['p', 'P']))
            || !self.text.contains(['.', 'e', 'E', 'p', 'P']);
        match (self.float, self.int) {
            (Some(value), _) if !is_integer => Ok(Value::Float(value)),
            (_, Some(value)) => Ok(Value::Int(value)),
            _ => Err(format!("{} overflows int", self.text)),
        }
    }
}

/// The first whole number too large for an int.
const TWO_TO_63: f64 = 9_223_372_036_854_775_808.0;

/// Parses a Go integer literal. `0x`, `0o`, `0b` or a leading zero selects the base; `_` may separate digits.
fn integer(text: &str) -> Option<i128> {
    let (negative, digits) = split_sign(text);
    let (radix, digits) = match prefix(digits) {
        Some((radix, digits)) => (radix, digits),
        None if digits.len() > 1 && digits.starts_with('0') => (8, &digits[1..]),
        None => (10, digits),
    };
    // `_` is also allowed between a prefix and the first digit.
    let has_prefix = radix != 10;
    let digits = strip_underscores(digits, has_prefix)?;
    let value = i128::from(u64::from_str_radix(&digits, radix).ok()?);
    Some(if negative { -value } else { value })
}

fn split_sign(text: &str) -> (bool, &str) {
    match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    }
}

fn prefix(digits: &str) -> Option<(u32, &str)> {
    let radix = match digits.get(..2)? {
        "0x" | "0X" => 16,
        "0o" | "0O" => 8,
        "0b" | "0B" => 2,
        _ => return None,
    };
    Some((radix, &digits[2..]))
}

/// Removes `_` separators. Returns `None` if one is misplaced or there are no digits.
fn strip_underscores(digits: &str, has_prefix: bool) -> Option<String> {
    let is_digit = |char: Option<char>| char.is_some_and(|char| char.is_ascii_hexdigit());
    let mut before = has_prefix.then_some('0');
    let mut chars = digits.chars().peekable();
    while let Some(char) = chars.next() {
        if char == '_' && !(is_digit(before) && is_digit(chars.peek().copied())) {
            return None;
        }
        before = Some(char);
    }
    let digits = digits.replace('_', "");
    (!digits.is_empty() && !digits.starts_with(['+', '-'])).then_some(digits)
}

/// Parses a Go float literal. Returns `None` if it is malformed or overflows.
fn float(text: &str) -> Option<f64> {
    let (negative, digits) = split_sign(text);
    let value = match prefix(digits) {
        Some((16, digits)) => hexadecimal(digits)?,
        Some(_) => return None,
        None => {
            let (mantissa, exponent) = split_at_marker(digits, ['e', 'E']);
            let mantissa = fraction(mantissa, false)?;
            let exponent = exponent.map_or(Some("0".to_owned()), exponent_digits)?;
            let value: f64 = format!("{}.{}e{exponent}", mantissa.0, mantissa.1)
                .parse()
                .ok()?;
            value.is_finite().then_some(value)?
        }
    };
    Some(if negative { -value } else { value })
}

fn split_at_marker(digits: &str, marks: [char; 2]) -> (&str, Option<&str>) {
    match digits.split_once(marks) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent)),
        None => (digits, None),
    }
}

/// Returns the digits before and after the point.
fn fraction(mantissa: &str, has_prefix: bool) -> Option<(String, String)> {
    let (integer_part, rest) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if integer_part.is_empty() && rest.is_empty() {
        return None;
    }
    let digits = |part: &str, has_prefix| match part {
        "" => Some(String::new()),
        part => strip_underscores(part, has_prefix),
    };
    Some((digits(integer_part, has_prefix)?, digits(rest, false)?))
}

fn exponent_digits(exponent: &str) -> Option<String> {
    let (negative, digits) = split_sign(exponent);
    let digits = strip_underscores(digits, false)?;
    let is_number = digits.bytes().all(|digit| digit.is_ascii_digit());
    is_number.then(|| format!("{}{digits}", if negative { "-" } else { "" }))
}

/// Parses a hexadecimal float such as `1.8p1`. The binary exponent is required.
fn hexadecimal(digits: &str) -> Option<f64> {
    let (mantissa, exponent) = split_at_marker(digits, ['p', 'P']);
    let (integer_part, rest) = fraction(mantissa, true)?;
    let mut exponent: i64 = exponent_digits(exponent?)?.parse().ok()?;
    exponent = exponent.clamp(-100_000, 100_000) - 4 * i64::try_from(rest.len()).ok()?;
    // 30 digits fit. For rounding it only matters whether any further digit is non-zero.
    let (mut value, mut is_inexact) = (0_u128, false);
    for (at, digit) in (integer_part + &rest)
        .trim_start_matches('0')
        .chars()
        .enumerate()
    {
        let digit = digit.to_digit(16)?;
        if at < 30 {
            value = value << 4 | u128::from(digit);
        } else {
            is_inexact |= digit != 0;
            exponent += 4;
        }
    }
    #[expect(clippy::cast_precision_loss, reason = "rounding is intended")]
    let mut value = (value << 4 | u128::from(is_inexact)) as f64;
    exponent -= 4;
    while exponent != 0 && value != 0.0 && value.is_finite() {
        let step = exponent.clamp(-1000, 1000);
        value *= 2_f64.powi(i32::try_from(step).ok()?);
        exponent -= step;
    }
    value.is_finite().then_some(value)
}
