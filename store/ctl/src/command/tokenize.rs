//! Splits the input lines of `txn` and `watch -i` into arguments. Works on bytes and supports quotes and Go's escapes.
//! The callers parse the result like a command line.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

/// Splits at whitespace outside single or double quotes. Returns `None` for an unclosed quote.
pub(super) fn split_args(line: &[u8]) -> Option<Vec<OsString>> {
    let mut args = Vec::new();
    let mut rest = line.trim_ascii_start();
    while let Some(first) = rest.first() {
        let arg;
        if *first == b'"' {
            (arg, rest) = string(rest)?;
        } else if *first == b'\'' {
            let quoted = &rest[1..];
            let end = quoted.iter().position(|byte| *byte == b'\'')?;
            (arg, rest) = (quoted[..end].to_vec(), &quoted[end + 1..]);
        } else {
            let end = rest.iter().position(u8::is_ascii_whitespace);
            let end = end.unwrap_or(rest.len());
            (arg, rest) = (rest[..end].to_vec(), &rest[end..]);
        }
        args.push(OsString::from_vec(arg));
        rest = rest.trim_ascii_start();
    }
    Some(args)
}

/// Parses a double-quoted string with the escapes of Go's `%q`, or a raw string in backquotes. Also returns the
/// remaining input.
pub(super) fn string(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    if let [b'`', raw @ ..] = text {
        let end = raw.iter().position(|byte| *byte == b'`')?;
        return Some((raw[..end].to_vec(), &raw[end + 1..]));
    }
    let [b'"', rest @ ..] = text else {
        return None;
    };
    let (mut bytes, mut rest) = (Vec::new(), rest);
    loop {
        let [first, after @ ..] = rest else {
            return None;
        };
        rest = after;
        match *first {
            b'"' => return Some((bytes, rest)),
            b'\\' => {
                let [escape, after @ ..] = rest else {
                    return None;
                };
                rest = after;
                let simple = match *escape {
                    b'a' => 0x07,
                    b'b' => 0x08,
                    b'f' => 0x0c,
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'v' => 0x0b,
                    b'\\' | b'"' => *escape,
                    _ => {
                        rest = numeric_escape(*escape, rest, &mut bytes)?;
                        continue;
                    }
                };
                bytes.push(simple);
            }
            byte => bytes.push(byte),
        }
    }
}

/// `\101`, `\x41`, `\u0041` and `\U00000041`: the first two are a byte, the others a character.
fn numeric_escape<'a>(escape: u8, rest: &'a [u8], bytes: &mut Vec<u8>) -> Option<&'a [u8]> {
    let read = |digits: &[u8], radix| {
        let text = std::str::from_utf8(digits).ok()?;
        let all = text.chars().all(|digit| digit.is_digit(radix));
        u32::from_str_radix(text, radix).ok().filter(|_| all)
    };
    let length = match escape {
        b'x' => 2,
        b'u' => 4,
        b'U' => 8,
        b'0'..=b'7' => {
            let (more, rest) = rest.split_at_checked(2)?;
            let number = read(&[&[escape], more].concat(), 8)?;
            bytes.push(u8::try_from(number).ok()?);
            return Some(rest);
        }
        _ => return None,
    };
    let (digits, rest) = rest.split_at_checked(length)?;
    let number = read(digits, 16)?;
    if escape == b'x' {
        bytes.push(u8::try_from(number).ok()?);
    } else {
        let character = char::from_u32(number)?;
        bytes.extend(character.to_string().bytes());
    }
    Some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_keep_blanks() {
        let expected = ["put", "k x", "a \"b", "c"].map(OsString::from).to_vec();
        assert_eq!(split_args(br#"put "k x" 'a "b' c"#), Some(expected));
        assert_eq!(split_args(b"put \"open"), None);
        assert_eq!(split_args(b" "), Some(Vec::new()));
    }

    #[test]
    fn strings_have_the_escapes_of_go() {
        for (text, bytes) in [
            (&br#""a b" rest"#[..], Some(&b"a b"[..])),
            (
                br#""\a\b\f\n\r\t\v\\\"""#,
                Some(b"\x07\x08\x0c\n\r\t\x0b\\\""),
            ),
            (
                br#""\x41\101\u00e9\U0001F600""#,
                Some("AA\u{e9}\u{1F600}".as_bytes()),
            ),
            (b"\"\xff\\xfe\"", Some(b"\xff\xfe")),
            (br"`raw\n`", Some(br"raw\n")),
            (br#""\q""#, None),
            (br#""\x4""#, None),
            (br#""\777""#, None),
            (br#""\ud800""#, None),
            (br#""open"#, None),
            (b"plain", None),
        ] {
            let read = string(text).map(|(bytes, _)| bytes);
            assert_eq!(read.as_deref(), bytes, "{}", text.escape_ascii());
        }
    }
}
