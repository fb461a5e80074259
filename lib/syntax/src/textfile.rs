//! [pure] Decodes text files that users write: settings, services, keys and environment files. Accepts UTF-8, and the
//! byte-order mark and UTF-16 that Windows tools produce. Other encodings are rejected with a line number, because
//! guessing could silently change characters.

use std::borrow::Cow;
use std::io;

use thiserror::Error;

const BOM_UTF8: &[u8] = b"\xEF\xBB\xBF";
const BOM_UTF16_LE: &[u8] = b"\xFF\xFE";
const BOM_UTF16_BE: &[u8] = b"\xFE\xFF";

/// Why a file is not text.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum EncodingError {
    /// Every second byte is zero, and there is no byte-order mark.
    #[error("is UTF-16 without a byte-order mark; save it as UTF-8")]
    Utf16WithoutBom,
    /// A UTF-16 byte-order mark is followed by invalid UTF-16.
    #[error("has a UTF-16 byte-order mark but is not valid UTF-16; save it as UTF-8")]
    Utf16Invalid,
    /// An older encoding, such as Windows-1252, or no text at all.
    #[error("is not UTF-8: line {line} has the byte 0x{byte:02X}; save it as UTF-8")]
    Other {
        /// The first invalid line, counted from 1.
        line: usize,
        /// The first invalid byte.
        byte: u8,
    },
}

impl From<EncodingError> for io::Error {
    fn from(reason: EncodingError) -> Self {
        Self::new(io::ErrorKind::InvalidData, reason)
    }
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark. Removes the mark.
pub fn decode(mut bytes: Vec<u8>) -> Result<String, EncodingError> {
    if let Some(rest) = bytes.strip_prefix(BOM_UTF16_LE) {
        return utf16(rest, u16::from_le_bytes);
    }
    if let Some(rest) = bytes.strip_prefix(BOM_UTF16_BE) {
        return utf16(rest, u16::from_be_bytes);
    }
    if bytes.starts_with(BOM_UTF8) {
        bytes.drain(..BOM_UTF8.len());
    }
    if bytes.len() >= 4 && (is_every_second_zero(&bytes, 0) || is_every_second_zero(&bytes, 1)) {
        return Err(EncodingError::Utf16WithoutBom);
    }
    String::from_utf8(bytes).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        let bytes = error.as_bytes();
        EncodingError::Other {
            line: bytes[..at].iter().filter(|byte| **byte == b'\n').count() + 1,
            byte: bytes[at],
        }
    })
}

/// Prepares JSON for a YAML parser. YAML rejects only the surrogate pairs (`\ud83d\ude00`) that Python writes for
/// characters above U+FFFF, so each pair is replaced with its character. Escapes outside double quotes are plain text
/// in YAML and stay unchanged.
#[must_use]
pub fn json_as_yaml(text: &str) -> Cow<'_, str> {
    if !text.trim_start().starts_with(['{', '[', '"']) {
        return Cow::Borrowed(text);
    }
    let mut is_quoted = false;
    let (mut joined, mut rest) = (String::new(), text);
    while let Some(at) = rest.find('\\') {
        let (before, escape) = rest.split_at(at);
        joined.push_str(before);
        is_quoted ^= before.matches('"').count() % 2 == 1;
        let (consumed, character) = match surrogates(escape).filter(|_| is_quoted) {
            Some(character) => (ESCAPE_BYTES * 2, Some(character)),
            // An escaped backslash or quote does not start an escape or end a string.
            None if escape[1..].starts_with(['\\', '"']) => (2, None),
            None => (1, None),
        };
        match character {
            Some(character) => joined.push(character),
            None => joined.push_str(&escape[..consumed]),
        }
        rest = &escape[consumed..];
    }
    if joined.is_empty() {
        return Cow::Borrowed(text);
    }
    joined.push_str(rest);
    Cow::Owned(joined)
}

/// Length of `\uXXXX`.
const ESCAPE_BYTES: usize = 6;

/// Decodes an escaped surrogate pair at the start of `text`.
fn surrogates(text: &str) -> Option<char> {
    let half = |at: usize| {
        let digits = text.get(at..at + ESCAPE_BYTES)?.strip_prefix("\\u")?;
        u16::from_str_radix(digits, 16).ok()
    };
    let halves = [half(0)?, half(ESCAPE_BYTES)?];
    // Two escapes that decode to two characters are not a pair.
    let mut characters = char::decode_utf16(halves).take(2);
    let character = characters.next()?.ok()?;
    characters.next().is_none().then_some(character)
}

/// A hint for a parse error at `line`: names the last character up to that line that only looks like a space or quote.
/// Text from web pages and word processors often has them.
#[must_use]
pub fn lookalike(text: &str, line: usize) -> Option<String> {
    let named = |character: char| match character {
        '\u{a0}' | '\u{202f}' => Some("a no-break space"),
        '\u{200b}' | '\u{feff}' => Some("an invisible space"),
        '\u{3000}' => Some("a wide space"),
        '\u{201c}'..='\u{201f}' | '\u{2018}'..='\u{201b}' => Some("a typographic quote"),
        _ => None,
    };
    let lines = text.lines().enumerate().take(line);
    let found = lines.flat_map(|(at, text)| {
        let unexpected = move |character| Some((at + 1, character, named(character)?));
        text.chars().filter_map(unexpected)
    });
    let (line, character, name) = found.last()?;
    let code = u32::from(character);
    Some(format!("line {line} has {name} (U+{code:04X}); retype it"))
}

fn utf16(bytes: &[u8], number: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let text = char::decode_utf16(pairs.iter().map(|pair| number(*pair)));
    let text: Result<String, _> = text.collect();
    text.ok()
        .filter(|_| rest.is_empty())
        .ok_or(EncodingError::Utf16Invalid)
}

/// Detects UTF-16 from the first 64 bytes: each ASCII character has a zero byte next to it.
fn is_every_second_zero(bytes: &[u8], first: usize) -> bool {
    let begin = &bytes[..bytes.len().min(64)];
    let is_zero = |at: usize| begin[at] == 0;
    (0..begin.len()).all(|at| is_zero(at) == (at % 2 == first))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn encodings_that_a_file_names_are_read() {
        let text = "name: shöp 😀\r\nport: 80\r\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16_of(&marked, u16::to_le_bytes),
            utf16_of(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(bytes).unwrap(), text);
        }
        assert_eq!(decode(Vec::new()).unwrap(), "");
    }

    #[test]
    fn other_encodings_are_refused_with_the_position() {
        let unmarked = utf16_of("port: 80\n", u16::to_le_bytes);
        assert_eq!(decode(unmarked), Err(EncodingError::Utf16WithoutBom));
        let unmarked = utf16_of("port: 80\n", u16::to_be_bytes);
        assert_eq!(decode(unmarked), Err(EncodingError::Utf16WithoutBom));
        assert_eq!(
            decode(b"\xFF\xFEa".to_vec()),
            Err(EncodingError::Utf16Invalid)
        );
        let error = decode(b"a: 1\nname: sh\xF6p\n".to_vec()).unwrap_err();
        assert_eq!(
            error.to_string(),
            "is not UTF-8: line 2 has the byte 0xF6; save it as UTF-8"
        );
    }

    #[test]
    fn json_in_ascii_is_yaml() {
        for (json, yaml) in [
            (
                r#"{"a": "x\ud83d\ude00y\n"}"#,
                "{\"a\": \"x\u{1f600}y\\n\"}",
            ),
            (r#"{"a": "\u00f6"}"#, r#"{"a": "\u00f6"}"#),
            (r#""\\ud83d\ude00""#, r#""\\ud83d\ude00""#),
            (r#""\ud83d\u0041 \ud83d""#, r#""\ud83d\u0041 \ud83d""#),
            (r#""\u0041\u0042 \"#, r#""\u0041\u0042 \"#),
            (r#"["\"", "\ud83d\ude00"]"#, "[\"\\\"\", \"\u{1f600}\"]"),
            (r"{a: '\ud83d\ude00'}", r"{a: '\ud83d\ude00'}"),
            (r#"a: '["\ud83d\ude00"]'"#, r#"a: '["\ud83d\ude00"]'"#),
            ("a: 'ö'", "a: 'ö'"),
        ] {
            assert_eq!(json_as_yaml(json), yaml);
        }
    }

    #[test]
    fn a_character_that_looks_like_another_is_named() {
        let text = "a = 1\nb =\u{a0}2\nc = \u{201c}x\u{201d}\n";
        assert_eq!(lookalike(text, 1), None);
        assert_eq!(
            lookalike(text, 2).unwrap(),
            "line 2 has a no-break space (U+00A0); retype it"
        );
        let quote = "line 3 has a typographic quote (U+201D); retype it";
        assert_eq!(lookalike(text, 9).unwrap(), quote);
    }
}
