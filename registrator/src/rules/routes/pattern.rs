//! Expands a regular expression from a label into the few texts with wildcards that it matches, so that no pattern
//! reaches a proxy: `^/(card|cal)dav/.*` becomes `^/carddav/*` and `^/caldav/*`.

use regex_syntax::hir::{Class, Hir, HirKind, Look};

/// Marks in an expanded text, which are control characters: the two anchors, `.*` or `.+`, and any other repetition.
pub(super) const START: char = '\u{2}';
pub(super) const END: char = '\u{3}';
pub(super) const ANY: char = '\u{4}';
pub(super) const SOME: char = '\u{5}';
/// 64 texts, as for the routes of one rule.
const TEXTS_MAX: usize = 64;
/// 1 KiB: a longer expression is not a simple one.
const BYTES_MAX: usize = 1024;
const TOO_COMPLEX: &str = "has a pattern that routes cannot express";

pub(super) fn expand(regex: &str) -> Result<Vec<String>, &'static str> {
    if regex.len() > BYTES_MAX {
        return Err(TOO_COMPLEX);
    }
    let parsed = regex_syntax::parse(regex).map_err(|_| "has an invalid regular expression")?;
    texts(&parsed).ok_or(TOO_COMPLEX)
}

fn texts(hir: &Hir) -> Option<Vec<String>> {
    let one = |mark: char| vec![mark.to_string()];
    let all = match hir.kind() {
        HirKind::Empty => vec![String::new()],
        HirKind::Literal(literal) => vec![String::from_utf8(literal.0.to_vec()).ok()?],
        HirKind::Look(Look::Start) => one(START),
        HirKind::Look(Look::End) => one(END),
        // People rarely escape the dots of a name.
        HirKind::Class(_) if is_dot(hir) => one('.'),
        HirKind::Class(Class::Unicode(class)) => {
            let chars = class.iter().flat_map(|range| range.start()..=range.end());
            chars.take(TEXTS_MAX + 1).map(String::from).collect()
        }
        HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => return None,
        HirKind::Capture(capture) => texts(&capture.sub)?,
        HirKind::Repetition(repeated) => match (repeated.min, repeated.max) {
            (0, Some(1)) => [vec![String::new()], texts(&repeated.sub)?].concat(),
            (0 | 1, None) if is_dot(&repeated.sub) => one(ANY),
            _ => one(SOME),
        },
        HirKind::Alternation(parts) => parts
            .iter()
            .map(texts)
            .collect::<Option<Vec<_>>>()?
            .concat(),
        HirKind::Concat(parts) => parts.iter().try_fold(vec![String::new()], |heads, part| {
            let tails = texts(part)?;
            let joined = heads
                .iter()
                .flat_map(|head| tails.iter().map(move |tail| format!("{head}{tail}")));
            (heads.len() * tails.len() <= TEXTS_MAX).then(|| joined.collect::<Vec<_>>())
        })?,
    };
    (all.len() <= TEXTS_MAX).then_some(all)
}

fn is_dot(hir: &Hir) -> bool {
    *hir == Hir::dot(regex_syntax::hir::Dot::AnyCharExceptLF)
}

/// The hosts of Traefik's `HostRegexp`, with a `*` for all hosts or all subdomains.
pub(super) fn hosts(text: &str) -> Result<Vec<String>, &'static str> {
    let regex = from_template(text).unwrap_or_else(|| text.replace("(?i)", ""));
    let host = |text: &String| {
        let text = text.trim_matches([START, END]);
        let rest = text.trim_start_matches([ANY, SOME]);
        match rest {
            _ if rest.contains([ANY, SOME, START, END]) => Err(TOO_COMPLEX),
            "" if text.starts_with(ANY) => Ok("*".to_owned()),
            "" => Err(TOO_COMPLEX),
            _ if rest == text => Ok(text.to_owned()),
            _ if rest.starts_with('.') => Ok(format!("*{rest}")),
            _ => Err(TOO_COMPLEX),
        }
    };
    expand(&regex)?.iter().map(host).collect()
}

/// Translates a template of Traefik 2, such as `{name:[a-z]+}.example.com`; `None` for a text without a variable.
fn from_template(text: &str) -> Option<String> {
    let (before, rest) = text.split_once('{')?;
    if !rest.starts_with(|char: char| char.is_ascii_alphabetic() || char == '_') {
        return None;
    }
    let mut depth = 1;
    let end = rest.find(|char| {
        depth += i32::from(char == '{') - i32::from(char == '}');
        depth == 0
    })?;
    let inner = rest[..end]
        .split_once(':')
        .map_or("[^.]+", |(_, inner)| inner);
    let after = &rest[end + 1..];
    // Deeper recursion than this bound allows would not give a simple pattern.
    let after = (text.len() <= BYTES_MAX)
        .then(|| from_template(after).unwrap_or_else(|| regex::escape(after)))?;
    Some(format!("{}(?:{inner}){after}", regex::escape(before)))
}

/// The paths of Traefik's `PathRegexp`, each with whether it must match exactly.
pub(super) fn paths(regex: &str) -> Result<Vec<(String, bool)>, &'static str> {
    let path = |text: &String| {
        let text = text.strip_prefix(START).ok_or(TOO_COMPLEX)?;
        let open = text.trim_end_matches(END);
        let path = open.trim_end_matches(ANY);
        match path.contains([ANY, SOME, START, END]) {
            true => Err(TOO_COMPLEX),
            false => Ok((path.to_owned(), open != text && path == open)),
        }
    };
    expand(regex)?.iter().map(path).collect()
}
