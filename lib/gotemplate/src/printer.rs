//! Formats values like Go's `fmt`: each verb for each type, with flags, width and precision.

use std::fmt::Write;

use crate::float;
use crate::meter::FORMATTED_BYTES_MAX;
use crate::quoted::{can_backquote, characters, code_point, decode_char, quote_with};
use crate::value::{List, Map, Struct, Value, Width};

/// The flags, width and precision between `%` and the verb.
#[derive(Debug, Clone, Default)]
pub(crate) struct Flags {
    pub(crate) width: Option<usize>,
    pub(crate) precision: Option<usize>,
    pub(crate) plus: bool,
    pub(crate) minus: bool,
    pub(crate) sharp: bool,
    pub(crate) space: bool,
    pub(crate) zero: bool,
    /// `%+v`: names of fields.
    pub(crate) with_names: bool,
    /// `%#v`: as Go source.
    pub(crate) as_source: bool,
}

/// Formats the result of a template action.
pub(crate) fn print_action(value: &Value) -> Vec<u8> {
    match value {
        Value::Nil => b"<no value>".to_vec(),
        Value::String(text) => text.to_vec(),
        value => print_value(&value.pointee()),
    }
}

/// Formats a value with `%v`.
pub fn print_value(value: &Value) -> Vec<u8> {
    let mut printer = Printer::default();
    printer.argument(value, 'v', &Flags::default());
    printer.out
}

/// Go's `fmt.Sprint`: adds a space between two operands if neither is a string.
pub(crate) fn sprint(values: &[Value]) -> Vec<u8> {
    let mut printer = Printer::default();
    let mut was_text = true;
    for value in values {
        let is_text = matches!(value, Value::String(_));
        if !is_text && !was_text {
            printer.out.push(b' ');
        }
        printer.argument(value, 'v', &Flags::default());
        was_text = is_text;
    }
    printer.out
}

#[derive(Debug, Default)]
pub(crate) struct Printer {
    pub(crate) out: Vec<u8>,
    /// Set while printing a bad-verb error, during which Go does not call `String` methods.
    in_bad_verb: bool,
}

impl Printer {
    pub(crate) fn text(&mut self, text: &str) {
        self.out.extend(text.as_bytes());
    }

    /// Prints a top-level argument.
    pub(crate) fn argument(&mut self, value: &Value, verb: char, flags: &Flags) {
        match (value, verb) {
            (Value::Nil, 'T' | 'v') => self.pad(b"<nil>", flags),
            (Value::Nil, verb) => self.text(&format!("%!{verb}(<nil>)")),
            (value, 'T') => {
                let name = type_name(value);
                self.string(name.as_bytes(), 's', flags);
            }
            (value, verb) => self.value(value, verb, flags),
        }
    }

    fn value(&mut self, value: &Value, verb: char, flags: &Flags) {
        if self.out.len() >= FORMATTED_BYTES_MAX {
            return;
        }
        let fits = match value {
            Value::Nil => {
                self.text(match flags.as_source {
                    true => "interface {}(nil)",
                    false => "<nil>",
                });
                true
            }
            Value::Bool(flag) => {
                let fits = matches!(verb, 't' | 'v');
                if fits {
                    self.pad(if *flag { b"true" } else { b"false" }, flags);
                }
                fits
            }
            Value::Int(number) => self.integer(*number, false, verb, flags),
            Value::Sized(width, number) => {
                self.integer(*number, Width::is_unsigned(*width), verb, flags)
            }
            Value::Float(number) => self.float(*number, verb, flags),
            Value::Complex(real, imaginary) => self.complex((*real, *imaginary), verb, flags),
            Value::String(text) => self.string(text, verb, flags),
            Value::List(list) => self.list(list, verb, flags),
            Value::Map(map) => self.map(map, verb, flags),
            Value::Struct(one) => self.structure(one, verb, flags),
            Value::Object(object) => {
                let is_string_verb = matches!(verb, 'v' | 's' | 'x' | 'X' | 'q');
                if is_string_verb && !self.in_bad_verb && !flags.as_source {
                    self.string(object.text().as_bytes(), verb, flags)
                } else {
                    match object.underlying() {
                        Value::Nil => self.string(object.text().as_bytes(), 's', flags),
                        inner => self.nested_as(value, &inner, verb, flags),
                    }
                }
            }
        };
        if !fits {
            self.bad_verb(value, verb, flags);
        }
    }

    /// Prints `inner`, the underlying value of a named type. A bad-verb error mentions the named type.
    fn nested_as(&mut self, value: &Value, inner: &Value, verb: char, flags: &Flags) -> bool {
        let before = self.out.len();
        self.value(inner, verb, flags);
        if self.out[before..].starts_with(b"%!") {
            self.out.truncate(before);
            self.bad_verb(value, verb, flags);
        }
        true
    }

    /// Prints a bad-verb error such as `%!d(string=a)`.
    fn bad_verb(&mut self, value: &Value, verb: char, flags: &Flags) {
        self.text(&format!("%!{verb}({}=", type_name(value)));
        let outer = std::mem::replace(&mut self.in_bad_verb, true);
        self.value(value, 'v', flags);
        self.in_bad_verb = outer;
        self.out.push(b')');
    }

    /// Pads to the width, which is counted in characters.
    fn pad(&mut self, text: &[u8], flags: &Flags) {
        let length = match flags.width {
            None => 0,
            Some(_) => characters(text).count(),
        };
        let missing = flags.width.unwrap_or(0).saturating_sub(length);
        let fill = |padding| std::iter::repeat_n(padding, missing);
        if flags.minus {
            self.out.extend(text);
            self.out.extend(fill(b' '));
        } else {
            self.out.extend(fill(if flags.zero { b'0' } else { b' ' }));
            self.out.extend(text);
        }
    }

    fn pad_with_spaces(&mut self, text: &[u8], flags: &Flags) {
        let flags = Flags {
            zero: false,
            ..flags.clone()
        };
        self.pad(text, &flags);
    }

    fn integer(&mut self, number: i64, is_unsigned: bool, verb: char, flags: &Flags) -> bool {
        let hexadecimal = Flags {
            sharp: true,
            ..flags.clone()
        };
        let (radix, flags) = match verb {
            'v' if is_unsigned && flags.as_source => (16, &hexadecimal),
            'v' | 'd' => (10, flags),
            'b' => (2, flags),
            'o' | 'O' => (8, flags),
            'x' | 'X' => (16, flags),
            'c' | 'q' | 'U' => {
                self.code(number, verb, flags);
                return true;
            }
            _ => return false,
        };
        let magnitude = number.unsigned_abs();
        let mut digits = match radix {
            2 => format!("{magnitude:b}"),
            8 => format!("{magnitude:o}"),
            16 => format!("{magnitude:x}"),
            _ => magnitude.to_string(),
        };
        let has_sign = number < 0 || flags.plus || flags.space;
        let wanted = match (flags.precision, flags.width) {
            (Some(0), _) if number == 0 => {
                self.pad_with_spaces(b"", flags);
                return true;
            }
            (Some(precision), _) => precision,
            (None, Some(width)) if flags.zero && !flags.minus => {
                width - usize::from(has_sign).min(width)
            }
            _ => 0,
        };
        let missing = wanted.saturating_sub(digits.len());
        digits.insert_str(0, &"0".repeat(missing));
        match radix {
            2 if flags.sharp => digits.insert_str(0, "0b"),
            8 if flags.sharp && !digits.starts_with('0') => digits.insert(0, '0'),
            16 if flags.sharp => digits.insert_str(0, "0x"),
            _ => {}
        }
        match verb {
            'O' => digits.insert_str(0, "0o"),
            'X' => digits.make_ascii_uppercase(),
            _ => {}
        }
        match number {
            ..0 => digits.insert(0, '-'),
            _ if flags.plus => digits.insert(0, '+'),
            _ if flags.space => digits.insert(0, ' '),
            _ => {}
        }
        self.pad_with_spaces(digits.as_bytes(), flags);
        true
    }

    /// Prints an integer as a code point (`%c`, `%q`, `%U`).
    fn code(&mut self, number: i64, verb: char, flags: &Flags) {
        let char = u32::try_from(number).ok().and_then(char::from_u32);
        let char = char.unwrap_or(char::REPLACEMENT_CHARACTER);
        let mut bytes = [0; 4];
        let text = char.encode_utf8(&mut bytes).as_bytes();
        match verb {
            'c' => self.pad(text, flags),
            'q' => self.pad(quote_with(text, '\'', flags.plus).as_bytes(), flags),
            _ => {
                let digits = flags.precision.unwrap_or(4).max(4);
                let display_text = code_point(number.cast_unsigned(), digits, flags.sharp);
                self.pad_with_spaces(display_text.as_bytes(), flags);
            }
        }
    }

    fn float(&mut self, number: f64, verb: char, flags: &Flags) -> bool {
        let (verb, precision) = match verb {
            'v' => ('g', flags.precision),
            'b' | 'g' | 'G' | 'x' | 'X' => (verb, flags.precision),
            'f' | 'e' | 'E' => (verb, flags.precision.or(Some(6))),
            'F' => ('f', flags.precision.or(Some(6))),
            _ => return false,
        };
        let mut text = float::format_float(number.abs(), verb, precision);
        if flags.sharp && verb != 'b' && number.is_finite() {
            text = with_point(&text, verb, precision);
        }
        let is_negative = number.is_sign_negative() && !number.is_nan();
        let sign = match number {
            _ if is_negative => "-",
            _ if flags.plus => "+",
            _ if flags.space => " ",
            number if number == f64::INFINITY => "+",
            _ => "",
        };
        let width = flags.width.unwrap_or(0);
        if flags.zero && !flags.minus && number.is_finite() && width > text.len() + sign.len() {
            // Zero padding goes after the sign.
            let missing = width - text.len() - sign.len();
            text.insert_str(0, &"0".repeat(missing));
        }
        text.insert_str(0, sign);
        self.pad_with_spaces(text.as_bytes(), flags);
        true
    }

    fn complex(&mut self, (real, imaginary): (f64, f64), verb: char, flags: &Flags) -> bool {
        if !matches!(
            verb,
            'v' | 'b' | 'g' | 'G' | 'x' | 'X' | 'f' | 'F' | 'e' | 'E'
        ) {
            return false;
        }
        self.out.push(b'(');
        self.float(real, verb, flags);
        let signed = Flags {
            plus: true,
            ..flags.clone()
        };
        self.float(imaginary, verb, &signed);
        self.text("i)");
        true
    }

    fn string(&mut self, text: &[u8], verb: char, flags: &Flags) -> bool {
        match verb {
            'v' if flags.as_source => self.quoted(text, flags),
            'v' | 's' => self.pad(truncate(text, flags.precision), flags),
            'q' => self.quoted(text, flags),
            'x' | 'X' => {
                let length = flags.precision.unwrap_or(usize::MAX).min(text.len());
                let digits = hexadecimal(&text[..length], verb == 'X', flags);
                self.pad(digits.as_bytes(), flags);
            }
            _ => return false,
        }
        true
    }

    fn quoted(&mut self, text: &[u8], flags: &Flags) {
        let text = truncate(text, flags.precision);
        if flags.sharp && can_backquote(text) {
            let text = [b"`", text, b"`"].concat();
            self.pad(&text, flags);
        } else {
            self.pad(quote_with(text, '"', flags.plus).as_bytes(), flags);
        }
    }

    fn list(&mut self, list: &List, verb: char, flags: &Flags) -> bool {
        let (open, separator, close) = match flags.as_source {
            true => {
                self.text(&format!("[]{}", list.element));
                if list.is_nil {
                    self.text("(nil)");
                    return true;
                }
                ("{", ", ", "}")
            }
            false => ("[", " ", "]"),
        };
        self.text(open);
        for (at, item) in list.items().iter().enumerate() {
            self.text(if at > 0 { separator } else { "" });
            self.value(item, verb, flags);
        }
        self.text(close);
        true
    }

    fn map(&mut self, map: &Map, verb: char, flags: &Flags) -> bool {
        let (open, separator, close) = match flags.as_source {
            true => {
                self.text(&format!("map[string]{}", map.element));
                if map.is_nil {
                    self.text("(nil)");
                    return true;
                }
                ("{", ", ", "}")
            }
            false => ("map[", " ", "]"),
        };
        self.text(open);
        for (at, (key, value)) in map.entries().iter().enumerate() {
            self.text(if at > 0 { separator } else { "" });
            self.value(&Value::String(key.clone()), verb, flags);
            self.text(":");
            self.value(value, verb, flags);
        }
        self.text(close);
        true
    }

    /// Prints a pointer as the struct it points to. Go does so only at the top level; for nested pointers it prints
    /// addresses, which differ between runs.
    fn structure(&mut self, one: &Struct, verb: char, flags: &Flags) -> bool {
        self.text(if one.is_pointer { "&" } else { "" });
        let separator = match flags.as_source {
            true => {
                self.text(one.layout.name);
                ", "
            }
            false => " ",
        };
        self.text("{");
        for (at, (name, value)) in one.entries().enumerate() {
            self.text(if at > 0 { separator } else { "" });
            if flags.with_names || flags.as_source {
                self.text(&format!("{name}:"));
            }
            self.value(value, verb, flags);
        }
        self.text("}");
        true
    }
}

pub(crate) fn type_name(value: &Value) -> String {
    value
        .type_of()
        .map_or_else(|| "<nil>".to_owned(), |value_type| value_type.to_string())
}

/// Truncates a string to `precision` characters.
fn truncate(text: &[u8], precision: Option<usize>) -> &[u8] {
    let Some(precision) = precision else {
        return text;
    };
    let mut end = 0;
    for _ in 0..precision {
        if end >= text.len() {
            break;
        }
        end += decode_char(&text[end..]).1;
    }
    &text[..end]
}

fn hexadecimal(text: &[u8], uppercase: bool, flags: &Flags) -> String {
    let mut out = String::with_capacity(text.len() * 2);
    for (at, byte) in text.iter().enumerate() {
        if flags.space && at > 0 {
            out.push(' ');
        }
        if flags.sharp && (flags.space || at == 0) {
            out.push_str("0x");
        }
        let _ = write!(out, "{byte:02x}");
    }
    match uppercase {
        true => out.to_ascii_uppercase(),
        false => out,
    }
}

/// Applies the `#` flag: always prints a decimal point, and keeps trailing zeros for `%g`.
fn with_point(text: &str, verb: char, precision: Option<usize>) -> String {
    let exponent = match verb {
        'x' | 'X' => text.find(['p', 'P']),
        _ => text.find(['e', 'E']),
    };
    let (mantissa, exponent) = text.split_at(exponent.unwrap_or(text.len()));
    let mut mantissa = mantissa.to_owned();
    let wanted = match verb {
        'g' | 'G' | 'x' | 'X' => precision.unwrap_or(6),
        _ => 0,
    };
    // Go counts from the first non-zero character, which includes the `x` of `0x`.
    let mut significant = mantissa
        .trim_start_matches(['0', '.'])
        .chars()
        .filter(|char| *char != '.')
        .count();
    if !mantissa.contains('.') {
        significant += usize::from(mantissa == "0");
        mantissa.push('.');
    }
    let missing = wanted.saturating_sub(significant);
    mantissa.extend(std::iter::repeat_n('0', missing));
    mantissa + exponent
}
