//! Reads environment files: `.env`, Compose's `env_file` and `label_file`, and `--exec-env`.
//! Errors give a line and never its text, which may be a secret. `tests/config/dotenv.rs` compares this with Compose.

use std::collections::BTreeMap;

use thiserror::Error;

use crate::interpolation::Expander;

/// The programs that read such files disagree on details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Compose's. A value is the input of [`Expander`], with `$$` for a plain `$`.
    Compose,
    /// Compose's, for values that are stored. `$` is an ordinary character, a name may have slashes and needs a value, and
    /// any space before `#` starts a comment. `'C:\'` at the end of a line keeps its backslash.
    Settings,
    /// That of `docker run --env-file`: the value is the rest of the line, with its quotes. But a value whose quote closes at
    /// the end of a later line is read as in `Settings`, unless those lines are variables too.
    Literal,
}

/// A variable of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// As written.
    pub name: &'a str,
    /// `None` for a name alone, which Compose takes from its environment.
    pub value: Option<String>,
}

/// An invalid line, counted from 1.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum Error {
    /// The name is invalid, or the value has a NUL character.
    #[error("line {0} is not NAME=value")]
    Assignment(usize),
    /// The line has no `=`, so it may continue the value before it.
    #[error("line {0} is not NAME=value; a value of several lines needs quotes")]
    NoValue(usize),
    /// The file ends before the closing quote.
    #[error("the value in line {0} does not end with its quote")]
    Quote(usize),
}

/// The entries in file order. After an invalid line, reading goes on with the next.
pub fn entries(text: &str, dialect: Dialect) -> impl Iterator<Item = Result<Entry<'_>, Error>> {
    let (mut rest, mut line) = (text, 1);
    std::iter::from_fn(move || {
        let start = skip_comments(rest);
        if start.is_empty() {
            return None;
        }
        line += line_breaks(rest, start);
        let read = match dialect {
            Dialect::Literal => literal_entry(start, line),
            _ => entry(start, line, dialect),
        };
        rest = read.as_ref().map_or(split_line(start).1, |(_, rest)| *rest);
        line += line_breaks(start, rest);
        Some(read.map(|(entry, _)| entry))
    })
}

/// The variables that Compose gets from the file, and the invalid lines. `environment` wins over the file where a value
/// uses a variable. A value that cannot be expanded, or that uses an unset variable, is left out.
pub fn variables(
    text: &str,
    environment: &dyn Fn(&str) -> Option<String>,
) -> (BTreeMap<String, String>, Vec<Error>) {
    let (mut found, mut errors) = (BTreeMap::new(), Vec::new());
    let valid = entries(text, Dialect::Compose)
        .filter_map(|entry| entry.map_err(|error| errors.push(error)).ok());
    for Entry { name, value } in valid {
        let Some(value) = value else {
            found.extend(environment(name).map(|value| (name.to_owned(), value)));
            continue;
        };
        let known = |name: &str| environment(name).or_else(|| found.get(name).cloned());
        let mut expander = Expander::new(&known);
        let value = expander.expand(&value).ok();
        match value.filter(|_| expander.unset.is_empty()) {
            Some(value) => found.insert(name.to_owned(), value),
            None => found.remove(name),
        };
    }
    (found, errors)
}

/// Reads the entry that `text` begins with, and returns it with the text after it.
fn entry(text: &str, line: usize, dialect: Dialect) -> Result<(Entry<'_>, &str), Error> {
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim_end();
    let exported = name.strip_prefix("export");
    let exported =
        exported.filter(|name| name.starts_with(|char: char| char.is_ascii_whitespace()));
    let name = exported.map_or(name, str::trim_start);
    let is_valid = |char: char| {
        char.is_alphanumeric()
            || "_.-[]".contains(char)
            || (char == '/' && dialect == Dialect::Settings)
    };
    let is_name = !name.is_empty() && name.chars().all(is_valid);
    let written = match rest.strip_prefix(['=', ':']) {
        Some(written) if is_name => written,
        Some(_) => return Err(Error::Assignment(line)),
        None if is_name && dialect == Dialect::Compose => {
            return Ok((Entry { name, value: None }, rest));
        }
        None => return Err(Error::NoValue(line)),
    };
    let trimmed = written.trim_start_matches(is_space);
    let (value, rest) = if trimmed.starts_with(['"', '\'']) {
        quoted(trimmed, dialect).ok_or(Error::Quote(line))?
    } else {
        let (value, rest) = split_line(written);
        (without_comment(value, dialect).to_owned(), rest)
    };
    let value = Some(value);
    Ok((Entry { name, value }, rest))
}

fn literal_entry(text: &str, line: usize) -> Result<(Entry<'_>, &str), Error> {
    let (first, rest) = split_line(text);
    let (name, value) = first.split_once('=').ok_or(Error::NoValue(line))?;
    let written = &text[name.len() + 1..];
    let is_variable = |line: &str| {
        let line = line.trim_start();
        let name = line.split_once('=').map(|(name, _)| name);
        line.is_empty()
            || line.starts_with('#')
            || name.is_some_and(|name| !name.is_empty() && !name.contains(char::is_whitespace))
    };
    // Lines that can be read one by one keep that meaning.
    let block = quoted(written, Dialect::Literal).filter(|(_, after)| {
        let mut further = written[..written.len() - after.len()].lines().skip(1);
        ends_line(after) && !further.all(is_variable)
    });
    let (value, rest) = match block {
        Some((value, after)) => (value.replace("\r\n", "\n"), after),
        None => (value.to_owned(), rest),
    };
    if name.is_empty() || name.contains(char::is_whitespace) || value.contains('\0') {
        return Err(Error::Assignment(line));
    }
    let value = Some(value);
    Ok((Entry { name, value }, rest))
}

fn without_comment(value: &str, dialect: Dialect) -> &str {
    let (value, marks) = match dialect {
        Dialect::Compose => (value.trim_start_matches(is_space), &[" #"][..]),
        _ => (value, &[" #", "\t#"][..]),
    };
    let comment = marks.iter().filter_map(|mark| value.find(mark)).min();
    let value = &value[..comment.unwrap_or(value.len())];
    value.trim_start_matches(is_space).trim_end()
}

/// The value in the quotes that `text` begins with, and the text after them.
fn quoted(text: &str, dialect: Dialect) -> Option<(String, &str)> {
    let quote = text.chars().next().filter(|char| "\"'".contains(*char))?;
    let dollar = match dialect {
        Dialect::Compose => "$$",
        _ => "$",
    };
    let (mut value, mut chars) = (String::new(), text[1..].chars());
    loop {
        match chars.next()? {
            char if char == quote => return Some((value, chars.as_str())),
            '$' if quote == '\'' => value.push_str(dollar),
            '\\' => {
                let rest = chars.as_str();
                match (quote, chars.next()?) {
                    ('"', '$') => value.push_str(dollar),
                    ('"', '0') => chars = octal(chars.as_str(), &mut value).chars(),
                    ('"', char) if escaped(char).is_some() => value.extend(escaped(char)),
                    ('\'', '\'') if dialect == Dialect::Compose || !ends_line(chars.as_str()) => {
                        value.push('\'');
                    }
                    ('\'', '\\') => value.push_str("\\\\"),
                    _ => {
                        value.push('\\');
                        chars = rest.chars();
                    }
                }
            }
            char => value.push(char),
        }
    }
}

/// What a character stands for after a backslash in double quotes.
fn escaped(char: char) -> Option<char> {
    Some(match char {
        'a' => '\u{7}',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\u{b}',
        '"' | '\\' => char,
        _ => return None,
    })
}

/// Reads the three octal digits after `\0`, and returns the text after them. Without them, Compose drops the zero.
fn octal<'a>(text: &'a str, value: &mut String) -> &'a str {
    let digits = text.get(..3).filter(|digits| !digits.starts_with('+'));
    let code = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok());
    value.push(code.map_or('\\', char::from));
    code.map_or(text, |_| &text[3..])
}

/// The spaces that Compose skips before a value.
fn is_space(char: char) -> bool {
    " \t\r\u{b}\u{c}\u{85}\u{a0}".contains(char)
}

/// Whether only spaces and a comment are left in the line.
fn ends_line(text: &str) -> bool {
    let next = text.trim_start_matches(is_space).chars().next();
    matches!(next, None | Some('\n' | '#'))
}

fn skip_comments(mut text: &str) -> &str {
    while let Some(comment) = text.trim_start().strip_prefix('#') {
        text = split_line(comment).1;
    }
    text.trim_start()
}

/// The first line without its end, and the lines after it.
fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').map_or((text, ""), |(line, rest)| {
        (line.strip_suffix('\r').unwrap_or(line), rest)
    })
}

/// The number of line breaks in `text` before its suffix `rest`.
fn line_breaks(text: &str, rest: &str) -> usize {
    text[..text.len() - rest.len()].matches('\n').count()
}

#[cfg(test)]
mod tests;
