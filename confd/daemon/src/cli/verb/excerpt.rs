//! Shows the template line that an error refers to, with a caret under the column.
//! The template is read again from its file.

use std::path::Path;

use confd_templates::render::engine::{Location, built_in_part};

/// Returns `None` unless the place is a position in a readable template.
pub(super) fn excerpt(confdir: &Path, location: Option<&Location>) -> Option<String> {
    let Location { file, position } = location?;
    let (line, column) = (*position)?;
    mark_position(&template_text(confdir, file)?, line, column)
}

/// The text of a file in the template directory, or else of a built-in part.
pub(super) fn template_text(confdir: &Path, name: &str) -> Option<String> {
    let own = agent::input::read_text(confdir.join("templates").join(name)).ok();
    own.or_else(|| built_in_part(name).map(str::to_owned))
}

/// Line and column count from 1, columns in characters.
fn mark_position(text: &str, line: usize, column: usize) -> Option<String> {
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
    fn an_excerpt_marks_the_error_position() {
        let text = "one\n\tä {{ x }}\n";
        let shown = "  2 | \tä {{ x }}\n    | \t     ^\n";
        assert_eq!(mark_position(text, 2, 7).as_deref(), Some(shown));
        for (line, column) in [(0, 1), (1, 0), (3, 1)] {
            assert_eq!(mark_position(text, line, column), None, "{line}:{column}");
        }
    }

    #[test]
    fn only_a_fault_with_a_source_position_has_an_excerpt() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("templates")).unwrap();
        std::fs::write(home.path().join("templates/a.tera"), "{{ x\n").unwrap();
        for (place, found) in [
            (Some(Location::new("a.tera", Some((1, 4)))), true),
            (Some(Location::new("b.tera", Some((1, 4)))), false),
            (Some(Location::new("a.tera", None)), false),
            (None, false),
        ] {
            assert_eq!(
                excerpt(home.path(), place.as_ref()).is_some(),
                found,
                "{place:?}"
            );
        }
    }
}
