//! Variables in Compose files and in `.env` (Compose specification, "Interpolation").

use std::collections::BTreeSet;

/// Replaces a variable that is not set. It is valid as a port, and as a part of a host, a path or a name.
pub const STAND_IN: &str = "1";
/// 16: deeper nesting of defaults is a mistake.
const DEPTH_MAX: usize = 16;
/// What variables may add to one text. Linux passes no longer variable to a program, and values that repeat each other
/// would double with each line.
const GROWTH_BYTES_MAX: usize = 128 << 10;
const TOO_LONG: &str = "its variables exceed the limit of 128 KiB";
const INVALID: &str =
    "Compose rejects this use of $; write ${NAME}, ${NAME:-default}, or $$ for a plain $";

/// Expands `$NAME`, `${NAME}`, `$$`, and `${NAME-…}`, `${NAME+…}` and `${NAME?…}`, each also with a colon.
pub struct Expander<'a> {
    variable: &'a dyn Fn(&str) -> Option<String>,
    /// Replaces a variable that is not set, given its name.
    pub stand_in: fn(&str) -> String,
    /// The variables that have been replaced in that way.
    pub unset: BTreeSet<String>,
}

impl<'a> Expander<'a> {
    /// `variable` looks up a name.
    pub fn new(variable: &'a dyn Fn(&str) -> Option<String>) -> Self {
        Self {
            variable,
            stand_in: |_| STAND_IN.to_owned(),
            unset: BTreeSet::new(),
        }
    }

    /// Fails with the reason if Compose rejects the text.
    pub fn expand(&mut self, text: &str) -> Result<String, &'static str> {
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
            if result.len() > text.len() + GROWTH_BYTES_MAX {
                return Err(TOO_LONG);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_expanded() {
        let file = "# a=b\nexport A=a # note\r\nEMPTY=\nB = \"$A #b\"\nHASH='$x'\nLOST=$NONE\n";
        let known = crate::dotenv::variables(file, &|_| None).0;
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
