//! Pure: consul-template's functions for regular expressions, with the results of Go's package `regexp`.
//! The crate `regex` does the matching. This file rewrites the forms that it would reject or read differently.

use gotemplate::Type;
use regex::Regex;

use super::super::arguments::{Function, function, string};
use super::{Result, STRINGS};
use crate::render::engine::text;

pub(super) const FUNCTIONS: &[Function] = &[
    function("regexMatch", STRINGS, |args| {
        let (regex, _) = compile(&args.text(0)?)?;
        Ok(regex.is_match(&args.text(1)?).into())
    }),
    function(
        "regexReplaceAll",
        &[Type::String, Type::String, Type::String],
        |args| replace_all(&args.text(0)?, &args.text(1)?, &args.text(2)?).map(string),
    ),
];

/// The name of each capturing group, in order; empty for a group without one.
type GroupNames = Vec<String>;

pub(in super::super) fn replace_all(
    pattern: &str,
    replacement: &str,
    subject: &str,
) -> Result<String> {
    let (regex, names) = compile(pattern)?;
    let replacement = numbered_replacement(replacement, &names);
    Ok(text::regex_replace(&regex, subject, &replacement)?)
}

/// A pattern that Go rejects is read as in the other engines, so an error quotes what the user wrote.
pub(in super::super) fn compile(pattern: &str) -> Result<(Regex, GroupNames)> {
    let translated = Pattern { rest: pattern }.translate();
    if let Some((translated, names)) = translated
        && let Ok(regex) = Regex::new(&translated)
    {
        return Ok((regex, names));
    }
    let regex = text::regex(pattern)?;
    let names = regex.capture_names().skip(1);
    let names = names
        .map(|name| name.unwrap_or_default().to_owned())
        .collect();
    Ok((regex, names))
}

/// Writes each reference as `${NUMBER}`, and each other dollar sign as `$$`.
fn numbered_replacement(replacement: &str, names: &[String]) -> String {
    let (mut out, mut rest) = (String::new(), replacement);
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        let Some((name, after_name)) = reference(after) else {
            out.push_str("$$");
            rest = after.strip_prefix('$').unwrap_or(after);
            continue;
        };
        let groups: Vec<usize> = match decimal(name) {
            Some(number) => vec![number],
            None => (1..=names.len())
                .filter(|group| names[group - 1] == name)
                .collect(),
        };
        out.extend(groups.iter().map(|group| format!("${{{group}}}")));
        rest = after_name;
    }
    out + rest
}

/// Splits `name` or `{name}` from the text after a dollar sign.
fn reference(text: &str) -> Option<(&str, &str)> {
    let braced = text.strip_prefix('{');
    let text = braced.unwrap_or(text);
    let end = text.find(|char: char| !char.is_alphanumeric() && char != '_');
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    let rest = if braced.is_some() {
        rest.strip_prefix('}')?
    } else {
        rest
    };
    (!name.is_empty()).then_some((name, rest))
}

/// Go allows neither a sign nor a leading zero.
fn decimal(text: &str) -> Option<usize> {
    let number: usize = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}

/// Means this character, both inside and outside a class.
fn literal(char: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(char))
}

/// The unread part of a pattern in Go's syntax. A method that returns `None` has found a form that Go rejects, unless its
/// comment says otherwise.
struct Pattern<'a> {
    rest: &'a str,
}

impl<'a> Pattern<'a> {
    fn translate(mut self) -> Option<(String, GroupNames)> {
        let (mut out, mut names) = (String::new(), GroupNames::new());
        while !self.rest.is_empty() {
            if let Some(class) = self.escaped_class() {
                out.push_str(&class);
                continue;
            }
            let part = match self.next()? {
                '\\' => self.escape()?,
                '[' => self.class()?,
                '(' => self.group(&mut names)?,
                '{' => self.counts().unwrap_or_else(|| literal('{')),
                other => other.to_string(),
            };
            out.push_str(&part);
        }
        Some((out, names))
    }

    fn next(&mut self) -> Option<char> {
        let char = self.rest.chars().next()?;
        self.rest = &self.rest[char.len_utf8()..];
        Some(char)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Reads through `end`, and returns the text before it.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (before, after) = self.rest.split_once(end)?;
        self.rest = after;
        Some(before)
    }

    /// After `(`. The name stays out of the result, because Go allows more names.
    fn group(&mut self, names: &mut GroupNames) -> Option<String> {
        if self.skip("?P<") || self.skip("?<") {
            let name = self.until(">")?;
            let is_word = |char: char| char.is_ascii_alphanumeric() || char == '_';
            if name.is_empty() || !name.chars().all(is_word) {
                return None;
            }
            names.push(name.to_owned());
        } else if let Some(flags) = self.rest.strip_prefix('?') {
            let after_flags = flags.trim_start_matches(['i', 'm', 's', 'U', '-']);
            if !after_flags.starts_with([':', ')']) {
                return None;
            }
        } else {
            names.push(String::new());
        }
        Some("(".to_owned())
    }

    /// After `{`. `None` if the brace is a plain character.
    fn counts(&mut self) -> Option<String> {
        let (counts, rest) = self.rest.split_once('}')?;
        let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
        decimal(min)?;
        if !max.is_empty() {
            decimal(max)?;
        }
        self.rest = rest;
        Some(format!("{{{counts}}}"))
    }

    /// `\w`, `\pL` and the like, in a form that is also valid inside a class. `None` if something else follows.
    fn escaped_class(&mut self) -> Option<String> {
        let mut ahead = Self {
            rest: self.rest.strip_prefix('\\')?,
        };
        let letter = ahead.next()?;
        let mut is_negated = letter.is_ascii_uppercase();
        let members = match letter.to_ascii_lowercase() {
            'd' => "0-9".to_owned(),
            's' => r"\t\n\f\r\x20".to_owned(),
            'w' => "0-9A-Za-z_".to_owned(),
            'p' if ahead.skip("{") => {
                is_negated ^= ahead.skip("^");
                format!(r"\p{{{}}}", ahead.until("}")?)
            }
            'p' => format!(r"\p{}", ahead.next()?),
            _ => return None,
        };
        self.rest = ahead.rest;
        Some(format!("[{}{members}]", if is_negated { "^" } else { "" }))
    }

    /// After a backslash outside a class.
    fn escape(&mut self) -> Option<String> {
        for (letter, form) in [
            ("A", r"\A"),
            ("z", r"\z"),
            ("b", r"(?-u:\b)"),
            ("B", r"(?-u:\B)"),
        ] {
            if self.skip(letter) {
                return Some(form.to_owned());
            }
        }
        if self.skip("Q") {
            let quoted = self
                .until(r"\E")
                .unwrap_or_else(|| std::mem::take(&mut self.rest));
            return Some(quoted.chars().map(literal).collect());
        }
        self.escaped_char().map(literal)
    }

    /// After a backslash.
    fn escaped_char(&mut self) -> Option<char> {
        let is_octal = |char: char| char.is_digit(8);
        let octal_digits = self
            .rest
            .chars()
            .take(3)
            .take_while(|char| is_octal(*char))
            .count();
        // A single digit other than 0 would be a backreference.
        if octal_digits > 1 || self.rest.starts_with('0') {
            return self.code_point(octal_digits, 8);
        }
        match self.next()? {
            'x' if self.skip("{") => {
                let char = self.code_point(self.rest.find('}')?, 16);
                self.skip("}");
                char
            }
            'x' => self.code_point(2, 16),
            'a' => Some('\x07'),
            'f' => Some('\x0c'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'v' => Some('\x0b'),
            other => (other.is_ascii() && !other.is_ascii_alphanumeric()).then_some(other),
        }
    }

    fn code_point(&mut self, digit_count: usize, radix: u32) -> Option<char> {
        let (digits, rest) = self.rest.split_at_checked(digit_count)?;
        self.rest = rest;
        char::from_u32(u32::from_str_radix(digits, radix).ok()?)
    }

    /// After `[`. Go has no nested classes and no operators such as `&&`, and takes `-` wherever it forms no range.
    fn class(&mut self) -> Option<String> {
        let start = if self.skip("^") { "[^" } else { "[" };
        let mut members = String::new();
        while members.is_empty() || !self.skip("]") {
            if let Some(class) = self.escaped_class() {
                members.push_str(&class);
            } else if self.rest.starts_with("[:") && self.rest[2..].contains(":]") {
                self.skip("[:");
                members.extend(["[:", self.until(":]")?, ":]"]);
            } else {
                members.push_str(&self.class_char()?);
                if !self.rest.starts_with("-]") && self.skip("-") {
                    members.extend(["-", &self.class_char()?]);
                }
            }
        }
        Some(format!("{start}{members}]"))
    }

    fn class_char(&mut self) -> Option<String> {
        match self.next()? {
            '\\' => self.escaped_char().map(literal),
            other => Some(literal(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results are those of `ReplaceAllString` in Go 1.26.
    #[test]
    fn replacements_give_the_results_of_go() {
        for (pattern, replacement, subject, expected) in [
            (r"[^\w-.]", "_", "a-b.c/é", "a-b.c__"),
            ("{", "(", "a{b", "a(b"),
            (r"\${host}", "h", "${host}:80", "h:80"),
            ("a{,2}|b{01}|c{2}", "_", "a{,2} b{01} ccc", "_ _ _c"),
            (r"\W", "_", "aé", "a_"),
            (r"\d\s", "_", "٣ 3\u{a0}3\x0b3 ", "٣ 3\u{a0}3\x0b_"),
            (r"\b", "|", "aéb", "|a|é|b|"),
            (r"\<a\>", "_", "<a> a", "_ a"),
            ("[[a]", "_", "[ab", "__b"),
            ("[]a&&b~~]", "_", "]a&b~c", "_____c"),
            ("[^[:alpha:]+--]", "_", "a,1", "a,_"),
            (r"\Q.*\E+\101\x42", "_", "a.**AB", "a_"),
            (r"\p{^Greek}", "_", "aβ", "_β"),
            (r"(?i)(?P<1st>a)(?:b)(c)", "$2${1st}", "ABC", "CA"),
            (
                "(a)",
                "$1x ${1}x $01 $é ${a-b} $$1 $",
                "a",
                " ax   ${a-b} $1 $",
            ),
            ("a*", "_", "baac", "_b_c_"),
        ] {
            let replaced = replace_all(pattern, replacement, subject).unwrap();
            assert_eq!(replaced, expected, "{pattern}");
        }
    }

    #[test]
    fn a_pattern_that_go_rejects_is_read_as_in_the_other_engines() {
        let replaced = replace_all(r"(?x) (?<e> \u00e9 )", "[$e]", "é").unwrap();
        assert_eq!(replaced, "[é]");
        for pattern in [r"(\w", "[a", "[z-a]", r"\1", "\\", r"\xé"] {
            let message = compile(pattern).unwrap_err().message;
            assert!(message.contains(&format!("{pattern:?}")), "{message}");
        }
    }
}
