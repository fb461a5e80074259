//! Formats floats like Go's `strconv.FormatFloat`. The caller adds the sign.

use std::fmt::Write;

/// Upper bound on the decimal places of a `float64`; all further digits are zero.
const PRECISION_MAX: usize = 1100;

/// The significant digits without trailing zeros, and the exponent of the first digit.
struct Decimal {
    digits: String,
    exponent: i32,
}

impl Decimal {
    /// Rounds to `digits` digits. `None` gives the shortest form that round-trips.
    fn new(number: f64, digits: Option<usize>) -> Self {
        let text = match digits {
            None => format!("{number:e}"),
            Some(digits) => format!("{number:.*e}", digits.clamp(1, PRECISION_MAX) - 1),
        };
        let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        let digits = mantissa.replace('.', "");
        let significant = digits.trim_end_matches('0');
        Self {
            digits: significant.to_owned(),
            exponent: exponent.parse().unwrap_or(0),
        }
    }
}

/// Formats a non-negative number with one of the verbs `befgxEGX`.
pub(crate) fn format_float(number: f64, verb: char, precision: Option<usize>) -> String {
    if number.is_nan() {
        return "NaN".to_owned();
    }
    if number.is_infinite() {
        return "Inf".to_owned();
    }
    let text = match verb.to_ascii_lowercase() {
        'b' => return binary(number),
        'e' => scientific(number, precision),
        'f' => fixed(number, precision.unwrap_or(6)),
        'x' => hexadecimal(number, precision),
        _ => general(number, precision),
    };
    match verb.is_ascii_uppercase() {
        true => text.to_ascii_uppercase(),
        false => text,
    }
}

/// Appends a zero for each place beyond `PRECISION_MAX`.
fn pad_zeros(mut text: String, precision: usize) -> String {
    let missing = precision.saturating_sub(PRECISION_MAX);
    text.extend(std::iter::repeat_n('0', missing));
    text
}

fn fixed(number: f64, precision: usize) -> String {
    pad_zeros(
        format!("{number:.*}", precision.min(PRECISION_MAX)),
        precision,
    )
}

fn scientific(number: f64, precision: Option<usize>) -> String {
    let text = match precision {
        None => format!("{number:e}"),
        Some(precision) => format!("{number:.*e}", precision.min(PRECISION_MAX)),
    };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let mantissa = pad_zeros(mantissa.to_owned(), precision.unwrap_or(0));
    with_exponent(mantissa, 'e', exponent)
}

fn with_exponent(mut mantissa: String, mark: char, exponent: i32) -> String {
    let sign = if exponent < 0 { '-' } else { '+' };
    let _ = write!(mantissa, "{mark}{sign}{:02}", exponent.unsigned_abs());
    mantissa
}

/// `%g`: uses scientific notation if the exponent is below -4 or reaches the precision (default 6).
fn general(number: f64, precision: Option<usize>) -> String {
    let decimal = Decimal::new(number, precision);
    let digits = decimal.digits.len().max(1);
    let limit = precision.map_or(6, |precision| precision.max(1));
    let limit = i32::try_from(limit).unwrap_or(i32::MAX);
    if decimal.exponent < -4 || decimal.exponent >= limit {
        return scientific(number, Some(digits - 1));
    }
    let integer_part = usize::try_from(decimal.exponent + 1).unwrap_or(0);
    let zeros = usize::try_from(-decimal.exponent - 1).unwrap_or(0);
    if digits <= integer_part {
        // The significant digits end before the decimal point, so pad with zeros.
        return format!("{:0<integer_part$}", decimal.digits);
    }
    match integer_part {
        0 => format!("0.{}{}", "0".repeat(zeros), decimal.digits),
        integer_part => format!(
            "{}.{}",
            &decimal.digits[..integer_part],
            &decimal.digits[integer_part..]
        ),
    }
}

/// Splits a float into its integer mantissa and binary exponent.
fn decompose(number: f64) -> (u64, i32) {
    let bits = number.to_bits();
    let mantissa = bits & ((1 << 52) - 1);
    let exponent = i32::try_from(bits >> 52 & 0x7ff).unwrap_or(0);
    match exponent {
        0 => (mantissa, -1074),
        exponent => (mantissa | 1 << 52, exponent - 1075),
    }
}

fn binary(number: f64) -> String {
    let (mantissa, exponent) = decompose(number);
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{mantissa}p{sign}{}", exponent.unsigned_abs())
}

fn hexadecimal(number: f64, precision: Option<usize>) -> String {
    let (mut mantissa, mut exponent) = decompose(number);
    if mantissa == 0 {
        exponent = 0;
    } else {
        // Normalize to one hex digit before the point and 15 after it.
        let shift = mantissa.leading_zeros() - 3;
        mantissa <<= shift;
        exponent += 60 - i32::try_from(shift).unwrap_or(0);
    }
    if let Some(precision) = precision.filter(|precision| *precision < 15) {
        let dropped = 60 - 4 * u32::try_from(precision).unwrap_or(0);
        let rest = mantissa & ((1 << dropped) - 1);
        let half = 1 << (dropped - 1);
        mantissa >>= dropped;
        if rest > half || (rest == half && mantissa & 1 == 1) {
            mantissa += 1;
        }
        mantissa <<= dropped;
        if mantissa >> 61 == 1 {
            mantissa >>= 1;
            exponent += 1;
        }
    }
    let digits = format!("{:015x}", mantissa & ((1 << 60) - 1));
    let digits = match precision {
        None => digits.trim_end_matches('0').to_owned(),
        Some(precision) => format!("{digits:0<precision$}")[..precision].to_owned(),
    };
    let point = if digits.is_empty() { "" } else { "." };
    with_exponent(
        format!("0x{}{point}{digits}", mantissa >> 60),
        'p',
        exponent,
    )
}
