//! The one definition of a secret, for records, rendered files, logs, commands and status pages. It is a guess. A wrong
//! one shows a password, or makes a file unreadable for its service, so both directions have tables of tests.
//!
//! [`secrets`] examines a value with its name. [`credentials`] is the part of that rule which also suits messages, where
//! `key=/a` is no secret. `names.rs` knows the names, `values.rs` the harmless values, and `forms.rs` the forms that
//! need no name.

mod forms;
mod names;
mod values;

use std::ops::Range;

pub use self::forms::{INVITATION_PREFIX, credentials};
pub use self::names::names_secret;

/// The replacement for a secret.
pub const REDACTED: &str = "[redacted]";

/// The start of a value tells its kind. With this limit, a text like `a=b=c=…` takes linear time.
const EXAMINED_BYTES_MAX: usize = 256;

/// What muster may do about a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evidence {
    /// Enough to hide the text and to close a new file: a vendor's prefix, or `user:password` under an account's name.
    Weak,
    /// Also enough to close a file that a service may be reading.
    Strong,
}

/// Two tests of a name: whether it may have a secret, which is quick, and whether it has one with this value.
type NameRule = (fn(&str) -> bool, fn(&str, &str) -> bool);
const SECRET_NAMES: NameRule = (names::may_name_secret, names_secret);
const LOGIN_NAMES: NameRule = (names::may_name_login, names::names_login);

/// Whether the value of a key, variable, header or setting is a secret or contains one.
#[must_use]
pub fn has_secret(name: &str, value: &str) -> bool {
    evidence(name, value).is_some()
}

/// The best evidence of a secret in a value.
#[must_use]
pub fn evidence(name: &str, value: &str) -> Option<Evidence> {
    if !strong_secrets(name, value).is_empty() {
        return Some(Evidence::Strong);
    }
    (!weak_secrets(name, value).is_empty()).then_some(Evidence::Weak)
}

/// The positions of the secrets in a value, in order. `name` is empty for a value that has none.
#[must_use]
pub fn secrets(name: &str, value: &str) -> Vec<Range<usize>> {
    merged([strong_secrets(name, value), weak_secrets(name, value)].concat())
}

fn strong_secrets(name: &str, value: &str) -> Vec<Range<usize>> {
    if is_named(name, value, SECRET_NAMES)
        || (forms::is_hex_key(value) && !names::is_hash(name, value))
    {
        return merged(std::iter::once(0..value.len()).collect());
    }
    let mut found = credentials(value);
    found.extend(forms::bare_logins(value));
    found.extend(settings(value, SECRET_NAMES));
    if value.starts_with("Bearer ") && !forms::is_about_tokens(&value["Bearer ".len()..]) {
        found.push("Bearer ".len()..value.len());
    }
    found.retain(|range| !values::is_placeholder(&value[range.clone()]));
    if !names::is_public(name, value) {
        let generated = forms::generated(value, &found);
        found.extend(generated);
    }
    merged(found)
}

fn weak_secrets(name: &str, value: &str) -> Vec<Range<usize>> {
    let mut logins = settings(value, LOGIN_NAMES);
    logins.extend(names::names_login(name, value).then_some(0..value.len()));
    let passwords = logins.into_iter().filter_map(|login| {
        let colon = value[login.clone()].find(':')?;
        Some(login.start + colon + 1..login.end)
    });
    merged(passwords.chain(forms::vendor_tokens(value)).collect())
}

/// An object is no secret if none of its members is one: `"token": {"ttl": 60}`.
fn is_named(name: &str, value: &str, (_, is_secret): NameRule) -> bool {
    if !is_secret(name, value) {
        return false;
    }
    let members = assignments(value).filter(|(_, rest)| !rest.starts_with('{'));
    let mut members = members.peekable();
    !value.starts_with('{')
        || members.peek().is_none()
        || members
            .any(|(member, rest)| is_secret(&format!("{name}/{member}"), &rest[first_value(rest)]))
}

/// The secret values of the settings in a text.
fn settings(text: &str, rule: NameRule) -> Vec<Range<usize>> {
    let of_lines = pieces(text, |char| char == '\n').filter_map(|(start, line)| {
        line_setting(line, rule).map(|range| start + range.start..start + range.end)
    });
    let found = pairs(text, rule).chain(flags(text, rule));
    found.chain(of_lines).collect()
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
    line_setting(line, SECRET_NAMES).or_else(|| line_setting(line, LOGIN_NAMES))
}

fn line_setting(line: &str, rule: NameRule) -> Option<Range<usize>> {
    let body = line.trim_end();
    let rest = body.trim_start_matches(['+', '-', ' ', '\t']);
    let (name, rest) = rest.split_at(rest.find(['=', ':', ' ', '\t'])?);
    let value = rest.trim_start_matches(['=', ':', ' ', '\t', '"', '\'']);
    let start = body.len() - value.len();
    let value = value.trim_end_matches(['"', '\'', ',', ';']);
    // A comment or the next flag would make a switch look like a password.
    let ends = [" #", " -"].into_iter().filter_map(|end| value.find(end));
    let own = value[..ends.min().unwrap_or(value.len())].trim_end_matches(['"', '\'', ',', ';']);
    let is_setting = || rest.trim_start().starts_with(['=', ':']) || is_directive(name, rest);
    // `pairs` finds the end of a value in a URL, or in JSON on one line.
    let is_nested = name.starts_with(['{', '[']) || name.contains('?');
    let is_secret = !is_nested && own != "{" && is_named(name, own, rule);
    (is_secret && is_setting()).then_some(start..start + value.len())
}

/// Whether a line without `=` or `:` is a setting. "Key features" and "Password reset" are not, nor is a sentence.
fn is_directive(name: &str, rest: &str) -> bool {
    let mut words = rest.split_whitespace().take_while(|word| *word != "#");
    let is_word = |word: &str| word.chars().all(char::is_alphabetic);
    let is_capitalised = name.chars().skip(1).all(|char| !char.is_uppercase())
        && name.starts_with(char::is_uppercase);
    let is_prose = name.ends_with([',', '.'])
        || (words.next().is_some_and(is_word) && (is_capitalised || words.count() >= 2));
    name.contains('_') || (!is_prose && (name.contains('-') || names::names_password(name)))
}

/// The name of each `name=value` and `"name": value`, also where JSON is quoted within JSON, with the text from its value on.
fn assignments(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices(['=', ':']).filter_map(|(at, sign)| {
        let (head, rest) = (&text[..at], &text[at + 1..]);
        let (head, rest) = match sign {
            ":" => (
                head.strip_suffix('"')?.trim_end_matches('\\'),
                rest.trim_start(),
            ),
            _ => (head, rest),
        };
        let is_name = |char: char| char.is_ascii_alphanumeric() || "_-.".contains(char);
        Some((&head[head.trim_end_matches(is_name).len()..], rest))
    })
}

/// Finds the secrets among the [`assignments`].
fn pairs(text: &str, rule: NameRule) -> impl Iterator<Item = Range<usize>> {
    // The name alone decides first, because finding the end of a value takes longer.
    let named = assignments(text).filter(move |(name, _)| rule.0(name));
    let mut found_end = 0;
    named.filter_map(move |(name, rest)| {
        let start = text.len() - rest.len();
        if start < found_end {
            return None;
        }
        let head = if rest.starts_with(['{', '[']) {
            rest
        } else {
            &rest[..rest.floor_char_boundary(EXAMINED_BYTES_MAX)]
        };
        let value = first_value(head);
        if values::is_placeholder(head.get(..=value.end).unwrap_or_default())
            || !is_named(name, &head[value], rule)
        {
            return None;
        }
        let value = first_value(rest);
        found_end = start + value.end;
        Some(start + value.start..found_end)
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
fn flags(text: &str, rule: NameRule) -> impl Iterator<Item = Range<usize>> {
    let arguments = || pieces(text, |char| char.is_whitespace() || char == '"');
    let all = arguments().zip(arguments().skip(1));
    all.filter_map(move |((_, flag), (start, value))| {
        let is_pair = flag.starts_with('-') && !flag.contains('=') && !value.starts_with('-');
        let is_marker = flag.starts_with("---") || flag.ends_with("---");
        (is_pair && !is_marker && rule.1(flag, value)).then_some(start..start + value.len())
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
