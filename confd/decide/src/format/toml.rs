//! Pure: Checks that a text is TOML. The parser limits brackets and dotted keys separately, so together they could nest
//! a value 6,400 levels deep and overflow the stack. The depth is therefore measured first.

use syntax::depth::DEPTH_MAX;
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

use super::Fault;

pub(super) fn check(text: &str) -> Result<(), Fault> {
    let line = |at: usize| text[..at].matches('\n').count() + 1;
    if let Some(at) = too_deep_at(text) {
        let cause = format!("nesting exceeds the limit of {DEPTH_MAX} levels");
        return Err((line(at), cause));
    }
    toml::from_str::<toml::Table>(text)
        .map(drop)
        .map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            (line(at), error.message().to_owned())
        })
}

/// The position at which the brackets and dots of one statement exceed [`DEPTH_MAX`] levels.
fn too_deep_at(text: &str) -> Option<usize> {
    // For each open bracket: the token that closes it, and the depth inside it.
    let mut open: Vec<(TokenKind, usize)> = Vec::new();
    let mut depth = 0;
    for token in Source::new(text).lex() {
        let innermost = open.last().copied();
        match token.kind() {
            TokenKind::Dot => depth += 1,
            TokenKind::LeftCurlyBracket => {
                depth += 1;
                open.push((TokenKind::RightCurlyBracket, depth));
            }
            TokenKind::LeftSquareBracket => {
                depth += 1;
                open.push((TokenKind::RightSquareBracket, depth));
            }
            TokenKind::Comma => depth = innermost.map_or(0, |(_, inside)| inside),
            TokenKind::Newline if open.is_empty() => depth = 0,
            kind => drop(open.pop_if(|(closer, _)| *closer == kind)),
        }
        if depth > DEPTH_MAX {
            return Some(token.span().start());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tables` inline tables inside each other, each under a key of 50 names.
    fn nested(tables: usize) -> String {
        let key = ["a"; 50].join(".");
        format!("{key} = {{").repeat(tables) + &"}".repeat(tables)
    }

    #[test]
    fn dotted_keys_and_inline_tables_share_the_depth_limit() {
        let header = format!("[{}]\n", ["t"; 79].join("."));
        assert_eq!(check(&(header.clone() + &nested(4))), Ok(()));
        for tables in [5, 79] {
            let cause = "nesting exceeds the limit of 200 levels".to_owned();
            assert_eq!(check(&(header.clone() + &nested(tables))), Err((2, cause)));
        }
    }

    #[test]
    fn siblings_strings_and_comments_add_no_depth() {
        let lines: Vec<String> = (0..300).map(|at| format!("a.b{at} = [1.5]\n")).collect();
        let (list, dots) = ("{a.b = 1.5},\n".repeat(300), ".[{".repeat(300));
        let text = format!(
            "{}list = [{list}]\ntext = '{dots}' # {dots}\n",
            lines.concat()
        );
        assert_eq!(check(&text), Ok(()));
    }
}
