//! The one definition of a secret, for records, rendered files, logs, commands and status pages. It is a guess, and
//! prefers hiding a harmless value to showing a secret.
//!
//! [`secrets`] examines a value with its name. [`credentials`] is the part of that rule which also suits messages, where
//! `key=/a` is no secret. `names.rs` knows the names, and `forms.rs` the forms that need no name.

mod forms;
mod names;

use std::ops::Range;

pub use self::forms::{INVITATION_PREFIX, credentials};
pub use self::names::names_secret;

/// The replacement for a secret.
pub const REDACTED: &str = "[redacted]";

/// Whether the value of a key, variable, header or setting is a secret or contains one.
#[must_use]
pub fn has_secret(name: &str, value: &str) -> bool {
    !secrets(name, value).is_empty()
}

/// The positions of the secrets in a value, in order. `name` is empty for a value that has none.
#[must_use]
pub fn secrets(name: &str, value: &str) -> Vec<Range<usize>> {
    if names_secret(name, value) || (forms::is_hex_key(value) && !names::is_hash(name, value)) {
        return merged(std::iter::once(0..value.len()).collect());
    }
    let mut found = credentials(value);
    found.extend(forms::bare_logins(value));
    found.extend(pairs(value));
    found.extend(flags(value));
    found.extend(
        pieces(value, |char| char == '\n').filter_map(|(start, line)| {
            setting(line).map(|range| start + range.start..start + range.end)
        }),
    );
    if value.starts_with("Bearer ") {
        found.push("Bearer ".len()..value.len());
    }
    if !names::is_public(name, value) {
        let generated = forms::generated(value, &found);
        found.extend(generated);
    }
    merged(found)
}

/// The value with its [`secrets`] replaced.
#[must_use]
pub fn hide(name: &str, value: &str) -> String {
    replace(value, secrets(name, value))
}

/// The text with its [`credentials`] replaced. JSON stays valid.
#[must_use]
pub fn hide_credentials(text: &str) -> String {
    replace(text, credentials(text))
}

/// The position of the secret in a line of a file or a diff, such as `password = x`, `"token": "x",` or `auth_token x;`.
#[must_use]
pub fn setting(line: &str) -> Option<Range<usize>> {
    let body = line.trim_end();
    let rest = body.trim_start_matches(['+', '-', ' ', '\t']);
    let (name, rest) = rest.split_at(rest.find(['=', ':', ' ', '\t'])?);
    let value = rest.trim_start_matches(['=', ':', ' ', '\t', '"', '\'']);
    let start = body.len() - value.len();
    let value = value.trim_end_matches(['"', '\'', ',', ';']);
    // "Key features" is a sentence.
    let is_setting = rest.trim_start().starts_with(['=', ':'])
        || name.contains(['_', '-'])
        || names::names_password(name);
    // `pairs` finds the end of a value in a URL, or in JSON on one line.
    let is_nested = name.starts_with(['{', '[']) || name.contains('?');
    (is_setting && !is_nested && !value.is_empty() && names_secret(name, value))
        .then_some(start..start + value.len())
}

/// Finds the secrets in `name=value` and `"name": value`, also where JSON is quoted within JSON.
fn pairs(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices(['=', ':']).filter_map(|(at, sign)| {
        let head = match sign {
            ":" => text[..at].strip_suffix('"')?.trim_end_matches('\\'),
            _ => &text[..at],
        };
        let is_name = |char: char| char.is_ascii_alphanumeric() || "_-.".contains(char);
        let name = &head[head.trim_end_matches(is_name).len()..];
        // The name alone decides first, because finding the end of a value takes longer.
        if !names_secret(name, ":=") {
            return None;
        }
        let rest = match sign {
            ":" => text[at + 1..].trim_start(),
            _ => &text[at + 1..],
        };
        let (start, value) = (text.len() - rest.len(), first_value(rest));
        names_secret(name, &rest[value.clone()]).then_some(start + value.start..start + value.end)
    })
}

/// The position of the value with which `text` begins: a string without its quotes, a list, an object or a word.
fn first_value(text: &str) -> Range<usize> {
    let end_at = |end: Option<usize>| end.unwrap_or(text.len());
    if let Some(quote) = ["\"", "'", "\\\""]
        .iter()
        .find(|quote| text.starts_with(**quote))
    {
        let mut ends = text.match_indices(quote).skip(1).map(|(at, _)| at);
        return quote.len()..end_at(ends.find(|at| !text[..*at].ends_with('\\')));
    }
    if text.starts_with(['{', '[']) {
        let mut depth = 0;
        let end = text.find(|char| {
            depth += i64::from(matches!(char, '{' | '[')) - i64::from(matches!(char, '}' | ']'));
            depth == 0
        });
        return 0..end_at(end.map(|end| end + 1));
    }
    0..end_at(text.find(|char: char| char.is_whitespace() || ";&,\"}".contains(char)))
}

/// Finds the secret in `--password x`.
fn flags(text: &str) -> impl Iterator<Item = Range<usize>> {
    let arguments = || pieces(text, |char| char.is_whitespace() || char == '"');
    let all = arguments().zip(arguments().skip(1));
    all.filter_map(|((_, flag), (start, value))| {
        let is_pair = flag.starts_with('-') && !flag.contains('=') && !value.starts_with('-');
        let is_marker = flag.starts_with("---") || flag.ends_with("---");
        (is_pair && !is_marker && names_secret(flag, value)).then_some(start..start + value.len())
    })
}

/// Splits at ASCII borders. Returns each piece that is not empty with its position.
fn pieces(text: &str, is_border: fn(char) -> bool) -> impl Iterator<Item = (usize, &str)> {
    let all = text.split(move |char: char| char.is_ascii() && is_border(char));
    let placed = all.scan(0, |next, piece| {
        Some((std::mem::replace(next, *next + piece.len() + 1), piece))
    });
    placed.filter(|(_, piece)| !piece.is_empty())
}

/// Sorts the ranges, joins those that overlap and drops empty ones.
fn merged(mut ranges: Vec<Range<usize>>) -> Vec<Range<usize>> {
    ranges.retain(|range| !range.is_empty());
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|later, earlier| {
        let overlaps = later.start <= earlier.end;
        if overlaps {
            earlier.end = earlier.end.max(later.end);
        }
        overlaps
    });
    ranges
}

fn replace(text: &str, secrets: Vec<Range<usize>>) -> String {
    let (mut shown, mut at) = (String::with_capacity(text.len()), 0);
    for secret in secrets {
        shown.extend([&text[at..secret.start], REDACTED]);
        at = secret.end;
    }
    shown + &text[at..]
}

#[cfg(test)]
mod tests;
