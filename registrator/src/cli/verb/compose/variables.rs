//! Variables in Compose files and in `.env` (Compose specification, "Interpolation").

use std::collections::{BTreeMap, BTreeSet};

/// Replaces a variable that is not set. It is valid as a port, and as a part of a host, a path or a name.
pub(super) const STAND_IN: &str = "1";
/// 16: deeper nesting of defaults is a mistake.
const DEPTH_MAX: usize = 16;
const INVALID: &str =
    "Compose rejects this use of $; write ${NAME}, ${NAME:-default}, or $$ for a plain $";

/// Expands `$NAME`, `${NAME}`, `$$`, and `${NAME-…}`, `${NAME+…}` and `${NAME?…}`, each also with a colon.
pub(super) struct Expander<'a> {
    variable: &'a dyn Fn(&str) -> Option<String>,
    /// Replaces a variable that is not set, given its name.
    pub(super) stand_in: fn(&str) -> String,
    /// The variables that have been replaced in that way.
    pub(super) unset: BTreeSet<String>,
}

impl<'a> Expander<'a> {
    pub(super) fn new(variable: &'a dyn Fn(&str) -> Option<String>) -> Self {
        Self {
            variable,
            stand_in: |_| STAND_IN.to_owned(),
            unset: BTreeSet::new(),
        }
    }

    pub(super) fn expand(&mut self, text: &str) -> Result<String, &'static str> {
        let mut result = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            result.push_str(before);
            let (expression, next) = match after.strip_prefix('{') {
                Some(inner) => until_closing_brace(inner).ok_or(INVALID)?,
                None => split_name(after),
            };
            rest = next;
            if expression.is_empty() && !after.starts_with('{') {
                result.push('$');
                rest = rest.strip_prefix('$').unwrap_or(rest);
            } else {
                result.push_str(&self.value(expression)?);
            }
        }
        Ok(result + rest)
    }

    fn value(&mut self, expression: &str) -> Result<String, &'static str> {
        let (name, rest) = split_name(expression);
        let operator = rest.strip_prefix(':').unwrap_or(rest);
        // With a colon, an empty variable counts as unset.
        let value = (self.variable)(name).filter(|value| operator == rest || !value.is_empty());
        match (operator.split_at_checked(1), value) {
            _ if name.is_empty() || rest == ":" => Err(INVALID),
            (Some(("-", other)), None) | (Some(("+", other)), Some(_)) => self.expand(other),
            (Some(("+", _)), None) => Ok(String::new()),
            (None | Some(("-" | "?", _)), Some(value)) => Ok(value),
            (None | Some(("?", _)), None) => {
                self.unset.insert(name.to_owned());
                Ok((self.stand_in)(name))
            }
            _ => Err(INVALID),
        }
    }
}

/// Splits off the variable name that `text` begins with, if any.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|char: char| char.is_ascii_digit()) {
        return ("", text);
    }
    let end = text.find(|char: char| !char.is_ascii_alphanumeric() && char != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// The text before and after the brace that closes an open one.
fn until_closing_brace(text: &str) -> Option<(&str, &str)> {
    let mut depth = 0;
    for (at, char) in text.char_indices() {
        match char {
            '}' if depth == 0 => return Some((&text[..at], &text[at + 1..])),
            '}' => depth -= 1,
            '{' if depth == DEPTH_MAX => return None,
            '{' => depth += 1,
            _ => {}
        }
    }
    None
}

/// Reads the `NAME=value` lines of `.env`, `env_file` or `label_file`. A value that uses an unset variable is left out.
pub(super) fn read_file(
    text: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for line in text.lines().map(str::trim) {
        let line = line.strip_prefix("export ").unwrap_or(line);
        let Some((name, value)) = line
            .split_once(['=', ':'])
            .filter(|_| !line.starts_with('#'))
        else {
            continue;
        };
        let quoted =
            |quote: char| Some(value.trim_start().strip_prefix(quote)?.split_once(quote)?.0);
        let value = if let Some(literal) = quoted('\'') {
            Some(literal.to_owned())
        } else {
            let plain = value.split(" #").next().unwrap_or_default().trim();
            let known = |name: &str| variable(name).or_else(|| found.get(name).cloned());
            let mut expander = Expander::new(&known);
            let value = expander.expand(quoted('"').unwrap_or(plain)).ok();
            value.filter(|_| expander.unset.is_empty())
        };
        found.extend(value.map(|value| (name.trim().to_owned(), value)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_expanded() {
        let file = "# a=b\nexport A=a # note\r\nEMPTY=\nB = \"$A #b\"\nHASH='$x'\nLOST=$NONE\n";
        let known = read_file(file, &|_| None);
        let variable = |name: &str| known.get(name).cloned();
        for (text, expected) in [
            ("$A.${A}x $B $HASH", Ok("a.ax a #b $x")),
            ("$$A $1 $ $", Ok("$A $1 $ $")),
            ("${EMPTY-x}|${EMPTY:-x}|${NONE:-${NONE-$A}}", Ok("|x|a")),
            ("${A:+x}|${EMPTY+x}|${EMPTY:+x}|${A:?why}", Ok("x|x||a")),
            ("$LOST ${EMPTY:?why}", Ok("1 1")),
            ("${A", Err(INVALID)),
            ("${}", Err(INVALID)),
            ("${1}", Err(INVALID)),
            ("${A:x}", Err(INVALID)),
        ] {
            let found = Expander::new(&variable).expand(text);
            assert_eq!(found, expected.map(str::to_owned), "{text}");
        }
    }
}
