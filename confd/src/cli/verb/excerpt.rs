//! The line of a template that a fault speaks of, with a mark below the place.

use std::path::Path;

/// What a fault's message says of a template, as [`crate::render::engine::TemplateError`] writes it.
const BEGINNING: &str = "template ";

/// The line and its mark, where the message names a place in a template that can be read.
pub(super) fn excerpt(confdir: &Path, message: &str) -> Option<String> {
    let (_, place) = message.split_once(BEGINNING)?;
    let mut parts = place.splitn(4, ':');
    let file = parts.next()?;
    let mut number = || parts.next()?.parse::<usize>().ok();
    let (line, column) = (number()?, number()?);
    let text = std::fs::read_to_string(confdir.join("templates").join(file)).ok()?;
    marked(&text, line, column)
}

/// Line and column count from 1, columns in characters.
fn marked(text: &str, line: usize, column: usize) -> Option<String> {
    let source = text.lines().nth(line.checked_sub(1)?)?;
    let before = source.chars().take(column.checked_sub(1)?);
    // A tab is as wide below as above.
    let blank: String = before
        .map(|char| if char == '\t' { char } else { ' ' })
        .collect();
    let number = line.to_string();
    let margin = " ".repeat(number.len());
    Some(format!("  {number} | {source}\n  {margin} | {blank}^\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_is_marked() {
        let text = "one\n\tä {{ x }}\n";
        let shown = "  2 | \tä {{ x }}\n    | \t     ^\n";
        assert_eq!(marked(text, 2, 7).as_deref(), Some(shown));
        for (line, column) in [(0, 1), (1, 0), (3, 1)] {
            assert_eq!(marked(text, line, column), None, "{line}:{column}");
        }
    }

    #[test]
    fn only_a_message_with_a_place_has_one() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("templates")).unwrap();
        std::fs::write(home.path().join("templates/a.tera"), "{{ x\n").unwrap();
        for (message, found) in [
            ("template a.tera:1:4: x is not known", true),
            ("template b.tera:1:4: x is not known", false),
            ("template a.tera: x is not known", false),
            ("check_cmd failed", false),
        ] {
            assert_eq!(excerpt(home.path(), message).is_some(), found, "{message}");
        }
    }
}
