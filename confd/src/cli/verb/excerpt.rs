//! Shows the template line that an error refers to, with a caret under the column.
//! The position is read from the `file:line:column` in the message.

use std::path::Path;

/// The text before the position in a [`crate::render::engine::TemplateError`].
const BEGINNING: &str = "template ";

/// Returns `None` unless the message has a position in a readable template.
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
    // Keep tabs, so that the caret lines up.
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
