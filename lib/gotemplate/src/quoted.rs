//! Quotes and unquotes strings and characters like Go's `strconv`.

use std::fmt::Write;

use crate::characters::is_printable;

/// Decodes the first character and returns it with its length, or `(None, 1)` for invalid UTF-8.
pub(crate) fn decode_char(text: &[u8]) -> (Option<char>, usize) {
    let length = text.len().min(4);
    let valid = match std::str::from_utf8(&text[..length]) {
        Ok(valid) => valid,
        Err(error) => std::str::from_utf8(&text[..error.valid_up_to()]).unwrap_or_default(),
    };
    match valid.chars().next() {
        Some(char) => (Some(char), char.len_utf8()),
        None => (None, 1),
    }
}

/// The characters of a text, U+FFFD for each byte that is not UTF-8.
pub(crate) fn characters(text: &[u8]) -> impl Iterator<Item = char> {
    let mut rest = text;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let (char, length) = decode_char(rest);
        rest = &rest[length..];
        Some(char.unwrap_or(char::REPLACEMENT_CHARACTER))
    })
}

/// Go's `strconv.Quote`.
pub fn quote(text: &[u8]) -> String {
    quote_with(text, '"', false)
}

/// Quotes a string with `mark`. With `ascii`, non-ASCII characters are escaped.
pub(crate) fn quote_with(text: &[u8], mark: char, ascii: bool) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push(mark);
    let mut rest = text;
    while !rest.is_empty() {
        match decode_char(rest) {
            (Some(char), length) => {
                escape(&mut out, char, mark, ascii);
                rest = &rest[length..];
            }
            (None, _) => {
                let _ = write!(out, "\\x{:02x}", rest[0]);
                rest = &rest[1..];
            }
        }
    }
    out.push(mark);
    out
}

fn escape(out: &mut String, char: char, mark: char, ascii: bool) {
    let code = u32::from(char);
    let _ = match char {
        '\\' => write!(out, "\\\\"),
        char if char == mark => write!(out, "\\{char}"),
        char if is_printable(char) && (char.is_ascii() || !ascii) => write!(out, "{char}"),
        '\u{7}' => write!(out, "\\a"),
        '\u{8}' => write!(out, "\\b"),
        '\u{c}' => write!(out, "\\f"),
        '\n' => write!(out, "\\n"),
        '\r' => write!(out, "\\r"),
        '\t' => write!(out, "\\t"),
        '\u{b}' => write!(out, "\\v"),
        char if char < ' ' || char == '\u{7f}' => write!(out, "\\x{code:02x}"),
        _ if code < 0x10000 => write!(out, "\\u{code:04x}"),
        _ => write!(out, "\\U{code:08x}"),
    };
}

/// Whether a string can be written in back quotes unchanged.
pub(crate) fn can_backquote(text: &[u8]) -> bool {
    std::str::from_utf8(text).is_ok_and(|text| {
        let fits = |char: char| {
            char == '\t' || (char >= ' ' && !matches!(char, '`' | '\u{7f}' | '\u{feff}'))
        };
        text.chars().all(fits)
    })
}

/// Formats a code point for `%U`: `U+0041`, optionally followed by the character if it is printable.
pub(crate) fn code_point(code: u64, digits: usize, with_character: bool) -> String {
    let mut out = format!("U+{code:0digits$X}");
    let char = u32::try_from(code).ok().and_then(char::from_u32);
    if let Some(char) = char.filter(|char| with_character && is_printable(*char)) {
        let _ = write!(out, " '{char}'");
    }
    out
}

/// Decodes a string literal in double or back quotes.
pub(crate) fn unquote(literal: &[u8]) -> Option<Vec<u8>> {
    let (mark, inner) = literal.split_first()?;
    let (_, mut rest) = inner.split_last()?;
    if *mark == b'`' {
        return Some(rest.iter().copied().filter(|byte| *byte != b'\r').collect());
    }
    let mut out = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let (unit, length) = unescape(rest, *mark)?;
        match unit {
            Unescaped::Byte(byte) => out.push(byte),
            Unescaped::Character(char) => out.extend(char.encode_utf8(&mut [0; 4]).as_bytes()),
        }
        rest = &rest[length..];
    }
    Some(out)
}

/// One decoded character of a literal, or the byte of a hex or octal escape.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unescaped {
    Byte(u8),
    Character(char),
}

/// Decodes the first character or escape inside a literal quoted with `mark`, and returns it with its source length.
pub(crate) fn unescape(text: &[u8], mark: u8) -> Option<(Unescaped, usize)> {
    let byte = *text.first()?;
    if byte == mark || byte == b'\n' {
        return None;
    }
    if byte != b'\\' {
        let (char, length) = decode_char(text);
        let char = char.unwrap_or(char::REPLACEMENT_CHARACTER);
        return Some((Unescaped::Character(char), length));
    }
    let kind = *text.get(1)?;
    let simple = |char| Some((Unescaped::Character(char), 2));
    match kind {
        b'a' => simple('\u{7}'),
        b'b' => simple('\u{8}'),
        b'f' => simple('\u{c}'),
        b'n' => simple('\n'),
        b'r' => simple('\r'),
        b't' => simple('\t'),
        b'v' => simple('\u{b}'),
        b'\\' => simple('\\'),
        b'\'' | b'"' if kind == mark => simple(char::from(kind)),
        b'x' => {
            let byte = u8::try_from(digits(text.get(2..4)?, 16)?).ok()?;
            Some((Unescaped::Byte(byte), 4))
        }
        b'u' => Some((
            Unescaped::Character(char::from_u32(digits(text.get(2..6)?, 16)?)?),
            6,
        )),
        b'U' => Some((
            Unescaped::Character(char::from_u32(digits(text.get(2..10)?, 16)?)?),
            10,
        )),
        b'0'..=b'7' => {
            let byte = u8::try_from(digits(text.get(1..4)?, 8)?).ok()?;
            Some((Unescaped::Byte(byte), 4))
        }
        _ => None,
    }
}

fn digits(text: &[u8], radix: u32) -> Option<u32> {
    text.iter().try_fold(0_u32, |number, byte| {
        let digit = char::from(*byte).to_digit(radix)?;
        number.checked_mul(radix)?.checked_add(digit)
    })
}
