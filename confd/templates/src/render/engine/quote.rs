//! Pure: Quotes and validates values for configuration languages; both engines use it. Any client that can write a key
//! controls part of the rendered file. A value quoted here stays one argument or is rejected, so it cannot inject a
//! directive.

use std::collections::BTreeSet;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;
use syntax::percent;

/// Why a value cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InvalidValue {
    pub(super) message: String,
    pub(super) hint: Option<&'static str>,
}

type Result<T = String> = std::result::Result<T, InvalidValue>;

/// Quotes or validates a string.
pub(super) type Quote = fn(&str) -> Result;

/// The functions that take only the value, by filter name.
pub(super) const QUOTES: &[(&str, Quote)] = &[
    ("nginx_quote", nginx),
    ("haproxy_arg", haproxy),
    ("shell_quote", shell),
    ("yaml_quote", double_quoted),
    ("json_quote", double_quoted),
    ("toml_quote", double_quoted),
    ("must_port", must_port),
    ("must_ip", must_ip),
    ("must_cidr", must_cidr),
    ("must_host", must_host),
    ("must_hostport", must_hostport),
    ("must_word", must_word),
];

fn invalid_value<T>(message: String) -> Result<T> {
    Err(InvalidValue {
        message,
        hint: None,
    })
}

fn control_char_error<T>(text: &str, language: &str) -> Result<T> {
    invalid_value(format!(
        "{text:?} cannot be {language}: it contains a control character"
    ))
}

/// Whether every supported language reads the text as one word without quotes. `extra` lists further safe characters.
fn is_plain(text: &str, extra: &str) -> bool {
    !text.is_empty()
        && text.chars().all(|char| {
            char.is_ascii_alphanumeric() || "-_./:@%+".contains(char) || extra.contains(char)
        })
}

/// Quotes an nginx parameter with double quotes unless it is plain. Rejects `$`, which nginx expands as a variable and
/// cannot escape.
pub(super) fn nginx(text: &str) -> Result {
    if is_plain(text, "=,~^*") {
        return Ok(text.to_owned());
    }
    if text.contains('$') {
        return Err(InvalidValue {
            message: format!("{text:?} cannot be an nginx parameter: it contains $"),
            hint: Some("nginx would read a variable there and has no way to escape it"),
        });
    }
    let mut quoted = String::from("\"");
    for char in text.chars() {
        match char {
            '"' | '\\' => quoted.extend(['\\', char]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            char if char.is_control() => return control_char_error(text, "an nginx parameter"),
            char => quoted.push(char),
        }
    }
    quoted.push('"');
    Ok(quoted)
}

/// Quotes a haproxy argument unless it is plain. Uses single quotes, in which haproxy expands nothing. Rejects line
/// breaks, which cannot be represented.
pub(super) fn haproxy(text: &str) -> Result {
    if text.chars().any(char::is_control) {
        return control_char_error(text, "a haproxy argument");
    }
    Ok(if is_plain(text, "=,*()") {
        text.to_owned()
    } else {
        single_quoted(text)
    })
}

pub(super) fn shell(text: &str) -> Result {
    match shell_quote(text) {
        Some(quoted) => Ok(quoted),
        None => control_char_error(text, "a shell word"),
    }
}

/// Quotes a word for a POSIX shell. Returns `None` if it contains NUL, which arguments cannot.
#[must_use]
pub fn shell_quote(text: &str) -> Option<String> {
    if text.contains('\0') {
        return None;
    }
    Some(if is_plain(text, "=,") {
        text.to_owned()
    } else {
        single_quoted(text)
    })
}

fn single_quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

/// A string that JSON, YAML and TOML all read as the same text.
#[expect(
    clippy::unnecessary_wraps,
    reason = "must match the signature of `Quote`"
)]
pub(super) fn double_quoted(text: &str) -> Result {
    let quoted = serde_json::Value::from(text).to_string();
    let mut out = String::with_capacity(quoted.len());
    for char in quoted.chars() {
        match char {
            // JSON allows these unescaped; TOML and YAML do not.
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' => {
                out.push_str(&format!("\\u{:04x}", u32::from(char)));
            }
            char => out.push(char),
        }
    }
    Ok(out)
}

/// The forms that a value can take after a filter or function has escaped it, without surrounding quotes. Redaction
/// uses them to find secrets in files and messages.
pub(crate) fn encoded_forms(text: &str) -> BTreeSet<String> {
    let inner = |quoted: String| {
        let has_quotes = quoted.starts_with(['"', '\'']) && quoted.len() > 1;
        match has_quotes {
            true => quoted[1..quoted.len() - 1].to_owned(),
            false => quoted,
        }
    };
    let quotes = [nginx, haproxy, shell, double_quoted];
    let mut found: BTreeSet<String> = quotes
        .iter()
        .filter_map(|quote| quote(text).ok())
        .map(inner)
        .collect();
    let json = inner(serde_json::Value::from(text).to_string());
    // Go's JSON encoding.
    found.insert(replace_all(
        &json,
        &[("&", "\\u0026"), ("<", "\\u003c"), (">", "\\u003e")],
    ));
    found.insert(json);
    // The form used in error messages.
    found.insert(inner(format!("{text:?}")));
    let tags = [("&", "&amp;"), ("<", "&lt;"), (">", "&gt;")];
    for (double, single) in [("&quot;", "&#x27;"), ("&#34;", "&#39;")] {
        let quotes = [("\"", double), ("'", single)];
        found.insert(replace_all(text, &[&tags[..], &quotes].concat()));
    }
    // YAML's single quotes.
    found.insert(text.replace('\'', "''"));
    found.insert(percent::component(text));
    found.insert(percent::component(text).replace("%20", "+"));
    found.insert(percent::component(text).replace("%2F", "/"));
    found.insert(replace_all(
        text,
        &[
            ("\\", "\\\\"),
            ("'", "\\'"),
            ("\"", "\\\""),
            ("<", "\\u003C"),
            (">", "\\u003E"),
            ("&", "\\u0026"),
            ("=", "\\u003D"),
        ],
    ));
    found.insert(STANDARD.encode(text));
    found
}

fn replace_all(text: &str, pairs: &[(&str, &str)]) -> String {
    pairs
        .iter()
        .fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// Accepts an integer within the given bounds.
pub(super) fn must_int(text: &str, min: Option<i64>, max: Option<i64>) -> Result<i64> {
    let Ok(number) = text.trim().parse::<i64>() else {
        return invalid_value(format!("{text:?} is not a whole number"));
    };
    match (min, max) {
        (Some(min), _) if number < min => invalid_value(format!("{number} is less than {min}")),
        (_, Some(max)) if number > max => invalid_value(format!("{number} is more than {max}")),
        _ => Ok(number),
    }
}

/// Accepts a string if the pattern matches all of it.
pub(super) fn must_match(text: &str, pattern: &str) -> Result {
    let regex = Regex::new(&format!("^(?:{pattern})$")).map_err(|error| InvalidValue {
        message: format!("invalid pattern {pattern:?}: {error}"),
        hint: None,
    })?;
    match regex.is_match(text) {
        true => Ok(text.to_owned()),
        false => invalid_value(format!("{text:?} does not match {pattern:?}")),
    }
}

pub(super) fn must_port(text: &str) -> Result {
    match text.parse::<u16>() {
        Ok(1..) => Ok(text.to_owned()),
        _ => invalid_value(format!("{text:?} is not a port (1 to 65535)")),
    }
}

pub(super) fn must_ip(text: &str) -> Result {
    match text.parse::<IpAddr>() {
        Ok(_) => Ok(text.to_owned()),
        Err(_) => invalid_value(format!("{text:?} is not an IP address")),
    }
}

/// Accepts a network in CIDR notation (RFC 4632, 4291).
pub(super) fn must_cidr(text: &str) -> Result {
    let is_valid = text.split_once('/').is_some_and(|(address, bits)| {
        let bits_max = match address.parse::<IpAddr>() {
            Ok(IpAddr::V4(_)) => 32,
            Ok(IpAddr::V6(_)) => 128,
            Err(_) => return false,
        };
        let digits = bits.chars().all(|char| char.is_ascii_digit());
        digits && bits.parse::<u8>().is_ok_and(|bits| bits <= bits_max)
    });
    match is_valid {
        true => Ok(text.to_owned()),
        false => invalid_value(format!("{text:?} is not a network like 10.0.0.0/8")),
    }
}

/// Accepts an IP address or an RFC 1123 host name. Underscores are allowed too, because container names have them.
pub(super) fn must_host(text: &str) -> Result {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label
                .chars()
                .all(|char| char.is_ascii_alphanumeric() || char == '-' || char == '_')
    };
    let name = text.len() <= 253 && text.split('.').all(label);
    match name || text.parse::<IpAddr>().is_ok() {
        true => Ok(text.to_owned()),
        false => invalid_value(format!("{text:?} is not a host name or IP address")),
    }
}

/// Accepts `host:port`. An IPv6 address must be in brackets.
pub(super) fn must_hostport(text: &str) -> Result {
    let parts = text.rsplit_once(':');
    let is_valid = parts.is_some_and(|(host, port)| {
        let inner = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        let host = match inner {
            Some(inner) => inner.parse::<std::net::Ipv6Addr>().is_ok(),
            None => !host.contains(':') && must_host(host).is_ok(),
        };
        host && must_port(port).is_ok()
    });
    match is_valid {
        true => Ok(text.to_owned()),
        false => invalid_value(format!("{text:?} is not a valid host:port")),
    }
}

/// Accepts a string that needs no quoting in any supported language.
pub(super) fn must_word(text: &str) -> Result {
    match is_plain(text, "") {
        true => Ok(text.to_owned()),
        false => invalid_value(format!("{text:?} is not one plain word")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn must_filters_pass_valid_values_unchanged_and_refuse_others() {
        for (judge, good, bad) in [
            (
                must_port as Quote,
                &["1", "80", "65535"][..],
                &["0", "65536", "x", "", "80 "][..],
            ),
            (must_ip, &["10.0.0.1", "::1"], &["10.0.0", "a", "10.0.0.1;"]),
            (
                must_cidr,
                &["10.0.0.0/8", "10.0.0.1/32", "0.0.0.0/0", "fd00::/64"],
                &[
                    "10.0.0.0",
                    "10.0.0.0/33",
                    "10.0.0.0/",
                    "10.0.0.0/+8",
                    "fd00::/129",
                    "a/8",
                ],
            ),
            (
                must_host,
                &["a", "web-1.internal", "my_app", "10.0.0.1", "::1"],
                &["", "-a", "a-", "a..b", "a b", "a;b", "a/b"],
            ),
            (
                must_hostport,
                &["a:80", "10.0.0.1:1", "[::1]:80"],
                &[
                    "a", "a:", ":80", "::1:80", "a:0", "[a]:80", "a:80;", "[::1:80",
                ],
            ),
            (
                must_word,
                &["a", "a-b_c.d/e:f@g"],
                &["", "a b", "a;b", "a\n", "$a", "a'"],
            ),
        ] {
            for text in good {
                assert_eq!(judge(text).as_deref(), Ok(*text));
            }
            for text in bad {
                assert!(judge(text).is_err(), "{text:?}");
            }
        }
        assert_eq!(must_match("v1.2", "v[0-9.]+").as_deref(), Ok("v1.2"));
        assert!(must_match("v1.2;", "v[0-9.]+").is_err(), "the whole of it");
        assert!(must_match("x", "(").is_err());
        assert_eq!(must_int("7", Some(1), Some(9)), Ok(7));
        assert!(must_int("0", Some(1), None).is_err());
    }
}
