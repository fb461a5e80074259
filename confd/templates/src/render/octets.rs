//! Pure: Lossless conversion between bytes and strings, for code that needs `str` although values and files need not be
//! UTF-8. Each invalid byte maps to a character in Unicode's last private use area, and back.

use std::borrow::Cow;

/// The code point that represents byte 0. Only bytes from 0x80 are ever mapped.
const ESCAPE_BASE: u32 = 0x10_ff00;

fn is_escaped_byte(char: char) -> bool {
    u32::from(char) >= ESCAPE_BASE
}

/// Encodes each invalid byte as one character. Valid characters in the reserved range are encoded byte by byte too.
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes)
        && !text.contains(is_escaped_byte)
    {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(bytes.len() + 16);
    let byte = |byte: u8| char::from_u32(ESCAPE_BASE + u32::from(byte)).unwrap_or_default();
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match is_escaped_byte(char) {
                true => out.extend(char.encode_utf8(&mut [0; 4]).bytes().map(byte)),
                false => out.push(char),
            }
        }
        out.extend(chunk.invalid().iter().copied().map(byte));
    }
    Cow::Owned(out)
}

/// The inverse of [`text`].
pub fn bytes(text: &str) -> Cow<'_, [u8]> {
    if !text.contains(is_escaped_byte) {
        return Cow::Borrowed(text.as_bytes());
    }
    let mut out = Vec::with_capacity(text.len());
    for char in text.chars() {
        match u32::from(char).checked_sub(ESCAPE_BASE) {
            Some(byte) => out.extend(u8::try_from(byte)),
            None => out.extend(char.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_round_trip() {
        for sample in [
            &b""[..],
            b"a\xffb\xc3",
            "ü\u{10ff80}\u{10ffff}\u{10feff}".as_bytes(),
            b"\xf4\x8f\xbf",
        ] {
            assert_eq!(bytes(&text(sample)).as_ref(), sample);
        }
        assert_eq!(text(b"a\xff,b").split(',').count(), 2);
    }
}
