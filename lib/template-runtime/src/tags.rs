//! Splits the source of a Tera template into text and tags, and a tag into tokens, at the same places as Tera does.
//! Tera's own lexer is private. Invalid input is split somehow; Tera reports the error.

use std::ops::Range;

/// A piece of a template source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Text that is copied to the output.
    Text,
    /// `{% … %}` or `{# … #}`.
    Statement,
    /// `{{ … }}`.
    Expression,
}

/// Splits a source into text and tags. An unclosed tag extends to the end.
pub fn tokenize(source: &str) -> Vec<(Kind, Range<usize>)> {
    let mut pieces = Vec::new();
    let mut at = 0;
    while at < source.len() {
        let rest = &source[at..];
        let is_opener = |pair: &[u8]| matches!(pair, b"{%" | b"{{" | b"{#");
        let open = rest.as_bytes().windows(2).position(is_opener);
        let (kind, length) = match open {
            Some(0) if rest.starts_with("{#") => (
                Kind::Statement,
                rest[2..].find("#}").map_or(rest.len(), |end| end + 4),
            ),
            Some(0) if rest.starts_with("{{") => (Kind::Expression, tag_length(rest, "}}")),
            Some(0) => (Kind::Statement, tag_length(rest, "%}")),
            _ => (Kind::Text, open.unwrap_or(rest.len())),
        };
        pieces.push((kind, at..at + length));
        at += length;
        if is_bare_tag(rest, "raw") {
            let rest = &source[at..];
            let mut openers = rest.match_indices("{%").map(|(start, _)| start);
            let end = openers.find(|start| is_bare_tag(&rest[*start..], "endraw"));
            let end = at + end.unwrap_or(rest.len());
            pieces.push((Kind::Text, at..end));
            at = end;
        }
    }
    pieces
}

/// Whether `text` starts with a block tag that holds only `name`.
fn is_bare_tag(text: &str, name: &str) -> bool {
    let inner = text.strip_prefix("{%");
    let inner = inner.map(|inner| inner.strip_prefix('-').unwrap_or(inner).trim_ascii_start());
    let rest = inner.and_then(|inner| inner.strip_prefix(name));
    let rest = rest.map(str::trim_ascii_start);
    rest.is_some_and(|rest| rest.starts_with("%}") || rest.starts_with("-%}"))
}

/// The length of a tag including `close`. A `close` inside a quoted string is skipped.
fn tag_length(tag: &str, close: &str) -> usize {
    let mut at = 2;
    while at < tag.len() {
        if tag[at..].starts_with(close) {
            return at + close.len();
        }
        at += token_length(&tag[at..]);
    }
    tag.len()
}

/// The length of the first word, number, quoted string or other character of `text`.
fn token_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let is_word = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'_';
    let Some(quote @ (b'"' | b'\'' | b'`')) = bytes.first() else {
        let word = bytes.iter().take_while(is_word).count();
        return word.max(text.chars().next().map_or(0, char::len_utf8));
    };
    let mut at = 1;
    while let Some(byte) = bytes.get(at) {
        if byte == quote {
            return at + 1;
        }
        at += if *byte == b'\\' { 2 } else { 1 };
    }
    text.len()
}

/// A word, number, quoted string or single other character in a tag.
#[derive(Debug, Clone, Copy)]
pub struct Token<'s> {
    /// As written.
    pub text: &'s str,
    /// Offset in the source.
    pub start: usize,
}

impl Token<'_> {
    pub(crate) fn end(self) -> usize {
        self.start + self.text.len()
    }

    /// Whether this is a name or keyword.
    pub fn is_word(self) -> bool {
        self.text
            .starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
    }

    /// Whether this is a text in quotes.
    pub fn is_string(self) -> bool {
        self.text.starts_with(['"', '\'', '`'])
    }
}

/// The tokens between the delimiters of a tag; none for a comment.
pub fn tokens(source: &str, tag: Range<usize>) -> Vec<Token<'_>> {
    let text = &source[tag.clone()];
    if text.starts_with("{#") {
        return Vec::new();
    }
    let inner = text
        .get(2..text.len().saturating_sub(2))
        .unwrap_or_default();
    let mut start = tag.start + 2 + usize::from(inner.starts_with('-'));
    let inner = inner.strip_prefix('-').unwrap_or(inner);
    let mut rest = inner.strip_suffix('-').unwrap_or(inner);
    let mut found = Vec::new();
    while !rest.is_empty() {
        let (text, after) = rest.split_at(token_length(rest));
        if !text.trim_ascii().is_empty() {
            found.push(Token { text, start });
        }
        (start, rest) = (start + text.len(), after);
    }
    found
}
