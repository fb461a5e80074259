//! Finds the variables that a Tera template reads, and tells which of them it tests for truth.
//! It works on tokens, and leaves out what it does not recognise.

use crate::instrument::KEYWORDS;
use crate::tags::{Kind, Token, tokenize, tokens};

/// What a template does with a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// It is a condition, or an operand of `not`, `and` or `or`.
    Tested,
    /// It is one side of a comparison, or the subject of `in` or `is`, except `is defined`.
    Compared,
    Other,
}

/// A variable with its fields and filters, such as `vars.a[0].b | default(value=1)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operand<'s> {
    /// The variable and its fields, without list positions. A name that `set` gives to another operand is replaced by
    /// that one's names.
    pub names: Vec<&'s str>,
    pub usage: Usage,
    /// It has a filter other than `default`.
    pub is_converted: bool,
    /// Offset in the source after its last token.
    pub end: usize,
}

/// The operands of a source, in order.
pub fn operands(source: &str) -> Vec<Operand<'_>> {
    let mut found = Vec::new();
    let mut aliases: Vec<(&str, Vec<&str>)> = Vec::new();
    for (kind, piece) in tokenize(source) {
        if kind == Kind::Text {
            continue;
        }
        let tag = tokens(source, piece);
        let is_assignment = matches!(text(&tag, 0), "set" | "set_global");
        let mut assigned = None;
        for start in 0..tag.len() {
            let Some((mut operand, after)) = operand(&tag, start) else {
                continue;
            };
            if let Some((_, names)) = aliases.iter().find(|(name, _)| *name == operand.names[0]) {
                operand.names = [names, &operand.names[1..]].concat();
            }
            if is_assignment && start == 3 && after == tag.len() && !operand.is_converted {
                assigned = Some((text(&tag, 1), operand.names.clone()));
            }
            found.push(operand);
        }
        aliases.retain(|(name, _)| !is_assignment || *name != text(&tag, 1));
        aliases.extend(assigned);
    }
    found
}

/// The token at this position, or nothing beyond the tag.
fn text<'s>(tag: &[Token<'s>], at: usize) -> &'s str {
    tag.get(at).map_or("", |token| token.text)
}

fn is_name(token: Token<'_>) -> bool {
    token.is_word() && !KEYWORDS.contains(&token.text)
}

/// The position after the bracket that closes the one at `open`.
pub fn skip_group(tag: &[Token<'_>], open: usize) -> usize {
    let mut depth = 0;
    let close = tag[open..].iter().position(|token| {
        depth += i32::from(matches!(token.text, "(" | "[" | "{"));
        depth -= i32::from(matches!(token.text, ")" | "]" | "}"));
        depth == 0
    });
    close.map_or(tag.len(), |close| open + close + 1)
}

/// The operand that begins at `start`, and the position after it.
fn operand<'s>(tag: &[Token<'s>], start: usize) -> Option<(Operand<'s>, usize)> {
    if !is_name(tag[start]) || matches!(text(tag, start.wrapping_sub(1)), "." | "|") {
        return None;
    }
    let (mut names, mut is_converted, mut at) = (vec![tag[start].text], false, start + 1);
    loop {
        let next = text(tag, at + 1);
        at = match text(tag, at) {
            "?" => at + 1,
            "." if !next.is_empty() => {
                names.push(next);
                at + 2
            }
            "[" => {
                let key = next.strip_prefix(['"', '\'', '`']);
                names.extend(key.map(|key| key.trim_end_matches(['"', '\'', '`'])));
                skip_group(tag, at)
            }
            "|" if !next.is_empty() => {
                is_converted |= next != "default";
                match text(tag, at + 2) {
                    "(" => skip_group(tag, at + 2),
                    _ => at + 2,
                }
            }
            _ => break,
        };
    }
    let operand = Operand {
        names,
        usage: usage(tag, start, at),
        is_converted,
        end: tag[at - 1].end(),
    };
    Some((operand, at))
}

/// How the tokens from `start` up to `end` are used.
fn usage(tag: &[Token<'_>], start: usize, end: usize) -> Usage {
    let (before, after) = (text(tag, start.wrapping_sub(1)), text(tag, end));
    let earlier = tag.get(start.wrapping_sub(2));
    if before == "(" && after == ")" && !earlier.is_some_and(|token| is_name(*token)) {
        return usage(tag, start - 1, end + 1);
    }
    let earlier = earlier.map_or("", |token| token.text);
    let asks_if_defined = tag[end..]
        .iter()
        .take(3)
        .any(|token| token.text == "defined");
    if (before == "=" && matches!(earlier, "=" | "!" | "<" | ">"))
        || matches!(
            (after, text(tag, end + 1)),
            ("=" | "!", "=") | ("in" | "not", _)
        )
        || (after == "is" && !asks_if_defined)
    {
        return Usage::Compared;
    }
    let is_last = matches!(after, "" | "else" | "if" | "for" | ")" | "]" | "}" | ",");
    let is_joined = matches!(after, "and" | "or");
    let is_tested = match before {
        "not" if earlier == "is" => false,
        "if" | "elif" | "not" => is_last || is_joined,
        // Outside a condition, the last operand is the result.
        "and" | "or" => {
            let is_condition = |token: &Token<'_>| matches!(token.text, "if" | "elif" | "not");
            is_joined || (is_last && tag[..start].iter().any(is_condition))
        }
        "" | "else" | "(" | "[" | "{" | "," | ":" | "=" => is_joined,
        _ => false,
    };
    if is_tested {
        Usage::Tested
    } else {
        Usage::Other
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tested_values_are_told_from_others() {
        for (source, expected) in [
            ("{% if a.b[0]['c'] %}{% elif not (d) %}", "a.b.c d"),
            ("{{ x if a | default(value=f(y=1)) else y }}", "a"),
            ("{% if a and (b or c) and f(x=d) %}", "a b c"),
            ("{{ a or b }}{{ [x for x in xs if x.w] }}", "a x.w"),
            ("{% if a == b or c > 1 or d not in e or 1 + f %}", ""),
            ("{% if a is not defined and b != c and d %}", "d"),
            (
                "{% set a = v.b %}{% if a %}{% set a = 1 %}{% if a %}",
                "v.b a",
            ),
            (
                "{# if a #}{% raw %}{% if a %}{% endraw %}{{ a. }}{{ a[ }}",
                "",
            ),
        ] {
            let tested = operands(source)
                .into_iter()
                .filter(|one| one.usage == Usage::Tested);
            let names: Vec<String> = tested.map(|one| one.names.join(".")).collect();
            assert_eq!(names.join(" "), expected, "{source}");
        }
    }
}
