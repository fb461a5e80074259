//! [pure] Decodes text files that users write: settings, services, keys and environment files. Accepts UTF-8, and the
//! byte-order mark and UTF-16 that Windows tools produce. Other encodings are rejected with a line number, because
//! guessing could silently change characters.

use std::borrow::Cow;
use std::io;

use thiserror::Error;

/// An older encoding such as Windows-1252, UTF-16 without a byte-order mark, or no text at all.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("is not UTF-8 in line {line}; save it as UTF-8")]
pub struct EncodingError {
    /// Counted from 1.
    line: usize,
}

impl From<EncodingError> for io::Error {
    fn from(reason: EncodingError) -> Self {
        Self::new(io::ErrorKind::InvalidData, reason)
    }
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark. Removes the mark. No text has a NUL.
pub fn decode(bytes: impl AsRef<[u8]>) -> Result<String, EncodingError> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes.as_ref());
    if !is_malformed && !text.contains('\0') {
        return Ok(text.into_owned());
    }
    let valid = text.split(['\0', char::REPLACEMENT_CHARACTER]).next();
    let line = valid.unwrap_or_default().split('\n').count();
    Err(EncodingError { line })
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
        assert_eq!(decode(unmarked), Err(EncodingError { line: 1 }));
        let unmarked = utf16_of("port: 80\n", u16::to_be_bytes);
        assert_eq!(decode(unmarked), Err(EncodingError { line: 1 }));
        assert_eq!(decode(b"\xFF\xFEa"), Err(EncodingError { line: 1 }));
        let error = decode(b"a: 1\nname: sh\xF6p\n").unwrap_err();
        assert_eq!(
            error.to_string(),
            "is not UTF-8 in line 2; save it as UTF-8"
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
