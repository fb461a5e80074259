//! Pure: String functions shared by both engines. Paths and booleans follow the rules of Go's standard library.

use regex::Regex;
use template_runtime::limits::{self, Exceeded};

use crate::render::hash::ContentHash;

/// Maximum size of a string built by repeating or indenting. 16 MiB, the same as the largest template.
pub(super) const TEXT_BYTES_MAX: usize = 16 << 20;

/// Go's `path.Base`: the last element; `.` for an empty path, `/` for only slashes.
pub(super) fn base(path: &str) -> &str {
    let name = path
        .trim_end_matches('/')
        .rsplit('/')
        .next()
        .unwrap_or_default();
    match (name, path) {
        ("", "") => ".",
        ("", _) => "/",
        (name, _) => name,
    }
}

/// Go's `path.Dir`: all but the last element, cleaned.
pub(super) fn dir(path: &str) -> String {
    let parent = path.rfind('/').map_or("", |slash| &path[..=slash]);
    let rooted = parent.starts_with('/');
    let mut names: Vec<&str> = Vec::new();
    for name in parent.split('/') {
        match name {
            "" | "." => {}
            ".." if names.last().is_some_and(|last| *last != "..") => {
                names.pop();
            }
            ".." if rooted => {}
            name => names.push(name),
        }
    }
    match (rooted, names.is_empty()) {
        (true, _) => format!("/{}", names.join("/")),
        (false, true) => ".".to_owned(),
        (false, false) => names.join("/"),
    }
}

/// The spellings of Go's `strconv.ParseBool`, which existing keys use.
pub(super) fn parse_bool(text: &str) -> Option<bool> {
    syntax::flags::boolean(text).ok()
}

/// Go's `strings.Split`: an empty separator splits into characters.
pub(super) fn split<'a>(text: &'a str, separator: &str) -> Vec<&'a str> {
    if separator.is_empty() {
        // Rust's `split("")` yields an empty piece at each end.
        let pieces = text.split("");
        return pieces.filter(|piece| !piece.is_empty()).collect();
    }
    text.split(separator).collect()
}

/// Compiles a pattern. The error is a single line.
pub(super) fn regex(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| {
        let reason = error.to_string();
        let reason = reason.lines().last().unwrap_or_default();
        format!("error parsing regexp {pattern:?}: {reason}")
    })
}

/// Replaces every match; `$1` refers to the first group.
pub(super) fn regex_replace(regex: &Regex, text: &str, to: &str) -> Result<String, Exceeded> {
    let references = to.matches('$').count();
    let (mut replaced, mut copied) = (String::new(), 0);
    for groups in regex.captures_iter(text) {
        let Some(whole) = groups.get(0) else { continue };
        replaced.push_str(&text[copied..whole.start()]);
        limits::reserve_repeated(replaced.len(), references, whole.len())?;
        groups.expand(to, &mut replaced);
        copied = whole.end();
    }
    Ok(replaced + &text[copied..])
}

/// Repeats a string. A count below one gives an empty string.
pub(super) fn repeat(text: &str, count: i64) -> Result<String, String> {
    let count = usize::try_from(count).unwrap_or(0);
    match text.len().saturating_mul(count) > TEXT_BYTES_MAX {
        true => Err(format!(
            "the text would be longer than {TEXT_BYTES_MAX} bytes"
        )),
        false => Ok(text.repeat(count)),
    }
}

/// Removes all whitespace.
pub(super) fn remove_whitespace(text: &str) -> String {
    text.chars().filter(|char| !char.is_whitespace()).collect()
}

/// Returns the hex digest.
pub(super) fn sha256(text: &str) -> String {
    ContentHash::of(text.as_bytes()).to_string()
}

/// Converts to lowerCamelCase.
pub(super) fn camel_case(text: &str) -> String {
    let words = words(text);
    let mut words = words.iter();
    let first = words.next().cloned().unwrap_or_default();
    words.fold(first, |name, word| name + &capitalize(word))
}

/// Splits a name into lowercase words at `_`, `-`, spaces and case changes. `HTTPServer` becomes `http` and `server`.
pub(super) fn words(text: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut before = None;
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        let next_is_lowercase = chars.peek().is_some_and(|next| next.is_lowercase());
        let starts_word =
            char.is_uppercase() && (next_is_lowercase || !before.is_some_and(char::is_uppercase));
        let separates = matches!(char, '_' | '-' | ' ');
        if starts_word || separates {
            words.push(String::new());
        }
        if let (false, Some(word)) = (separates, words.last_mut()) {
            word.extend(char.to_lowercase());
        }
        before = Some(char);
    }
    words.retain(|word| !word.is_empty());
    words
}

fn capitalize(word: &str) -> String {
    let mut chars = word.chars();
    match chars.next() {
        Some(first) => first.to_uppercase().chain(chars).collect(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base_and_dir_behave_as_in_go() {
        for (path, last, above) in [
            ("", ".", "."),
            ("/", "/", "/"),
            ("//", "/", "/"),
            ("a", "a", "."),
            ("a/b", "b", "a"),
            ("/a/b/", "b", "/a/b"),
            ("/a//b", "b", "/a"),
            ("/a/../b/c", "c", "/b"),
            ("../a", "a", ".."),
            ("a/../../b", "b", ".."),
            ("/../a", "a", "/"),
            ("./a", "a", "."),
        ] {
            assert_eq!(base(path), last, "base of {path:?}");
            assert_eq!(dir(path), above, "dir of {path:?}");
        }
    }

    #[test]
    fn an_empty_separator_gives_characters() {
        assert_eq!(split("aö", ""), ["a", "ö"]);
        assert!(split("", "").is_empty());
        assert_eq!(split("", ","), [""]);
    }
}
