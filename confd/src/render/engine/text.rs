//! Pure: Text rules that templates of every engine share: those of Go's standard library for paths and truth values, and what
//! functions and filters of the same purpose do.

use regex::Regex;

use crate::render::hash::ContentHash;

/// Largest text a template makes out of a number and a small one, in bytes. 16 MiB, as the largest template.
pub(super) const TEXT_BYTES_MAX: usize = 16 << 20;

/// The last name of a path, as Go's `path.Base`: `.` for nothing, `/` for slashes only.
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

/// All but the last name of a path, as Go's `path.Dir`: the shortest path that means the same.
pub(super) fn dir(path: &str) -> String {
    let above = path.rfind('/').map_or("", |slash| &path[..=slash]);
    let rooted = above.starts_with('/');
    let mut names: Vec<&str> = Vec::new();
    for name in above.split('/') {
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
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
        _ => None,
    }
}

/// Pieces between separators, as Go's `strings.Split`: an empty separator gives the characters.
pub(super) fn split<'a>(text: &'a str, separator: &str) -> Vec<&'a str> {
    if separator.is_empty() {
        // Splitting at nothing gives an empty piece at either end.
        let pieces = text.split("");
        return pieces.filter(|piece| !piece.is_empty()).collect();
    }
    text.split(separator).collect()
}

/// A pattern; what is wrong with it in a line.
pub(super) fn regex(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| {
        let reason = error.to_string();
        let reason = reason.lines().last().unwrap_or_default();
        format!("error parsing regexp {pattern:?}: {reason}")
    })
}

/// A text several times over; nothing for a count below one.
pub(super) fn repeated(text: &str, count: i64) -> Result<String, String> {
    let count = usize::try_from(count).unwrap_or(0);
    match text.len().saturating_mul(count) > TEXT_BYTES_MAX {
        true => Err(format!(
            "the text would be longer than {TEXT_BYTES_MAX} bytes"
        )),
        false => Ok(text.repeat(count)),
    }
}

/// All but the blanks, tabs and line breaks.
pub(super) fn without_space(text: &str) -> String {
    text.chars().filter(|char| !char.is_whitespace()).collect()
}

/// In hexadecimal digits.
pub(super) fn sha256(text: &str) -> String {
    ContentHash::of(text.as_bytes()).to_string()
}

/// Its words in one, capitals where the later ones begin.
pub(super) fn camel(text: &str) -> String {
    let words = words(text);
    let mut words = words.iter();
    let first = words.next().cloned().unwrap_or_default();
    words.fold(first, |name, word| name + &capital(word))
}

/// The words of a name in small letters: split at `_`, `-` and blanks, before a capital that follows none, and before
/// the last capital of a row that goes on in small letters (`HTTPServer` is `http` and `server`).
pub(super) fn words(text: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut before = None;
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        let goes_on = chars.peek().is_some_and(|next| next.is_lowercase());
        let begins = char.is_uppercase() && (goes_on || !before.is_some_and(char::is_uppercase));
        let separates = matches!(char, '_' | '-' | ' ');
        if begins || separates {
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

fn capital(word: &str) -> String {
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
    fn paths_are_gos() {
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
