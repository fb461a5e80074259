//! Implements `trim_blocks`: a line with only block tags or comments, such as `{% endfor %}`, produces no output.
//!
//! Tera's `{%-` also removes intended blank lines, which configuration files rarely want. Instead, such a line loses
//! its indentation and line break before compilation. Lines with other text or `{{ … }}` are unchanged. The cuts are
//! recorded so that errors point to the original position. A resource can set `trim_blocks: false`.

use template_runtime::tags::{Kind, tokenize};

/// A trimmed source that can map positions back to the original.
#[derive(Debug, Clone)]
pub(super) struct Trimmed {
    pub(super) text: String,
    original: String,
    /// For each cut, in order: its offset in `text` and the total number of bytes cut so far.
    cuts: Vec<(usize, usize)>,
}

impl Trimmed {
    /// Leaves the source as it is.
    pub(super) fn unchanged(source: &str) -> Self {
        Self {
            text: source.to_owned(),
            original: source.to_owned(),
            cuts: Vec::new(),
        }
    }

    /// Cuts lines that hold only block tags or comments.
    pub(super) fn new(source: &str) -> Self {
        let mut trimmed = Self {
            text: String::with_capacity(source.len()),
            original: source.to_owned(),
            cuts: vec![],
        };
        let mut cut_bytes = 0;
        let mut copied = 0;
        for cut in cuts(source) {
            trimmed.text.push_str(&source[copied..cut.start]);
            copied = cut.end;
            cut_bytes += cut.len();
            trimmed.cuts.push((trimmed.text.len(), cut_bytes));
        }
        trimmed.text.push_str(&source[copied..]);
        trimmed
    }

    /// The offset in `text` of a line and column of `text` (from 1, in characters).
    pub(super) fn offset(&self, line: usize, column: usize) -> Option<usize> {
        let before = line.checked_sub(1)?;
        let start: usize = self
            .text
            .split_inclusive('\n')
            .take(before)
            .map(str::len)
            .sum();
        let text = self.text.get(start..)?;
        Some(
            start
                + text
                    .char_indices()
                    .nth(column.checked_sub(1)?)
                    .map_or(text.len(), |(at, _)| at),
        )
    }

    /// Maps an offset in `text` to a line and column of the original (1-based, in characters).
    pub(super) fn original_position(&self, offset: usize) -> (usize, usize) {
        let before = self.cuts.partition_point(|(at, _)| *at <= offset);
        let shift = before.checked_sub(1).map_or(0, |index| self.cuts[index].1);
        let mut at = (offset + shift).min(self.original.len());
        while !self.original.is_char_boundary(at) {
            at -= 1;
        }
        let head = &self.original[..at];
        let line_start = head.rfind('\n').map_or(0, |newline| newline + 1);
        (
            head.matches('\n').count() + 1,
            head[line_start..].chars().count() + 1,
        )
    }
}

/// The byte ranges to cut, in order.
fn cuts(source: &str) -> Vec<std::ops::Range<usize>> {
    let mut cuts = Vec::new();
    // State of the current line: its whitespace ranges, whether it has a tag, and whether it has anything else. The
    // lines of a multi-line tag count as one.
    let mut blanks: Vec<std::ops::Range<usize>> = Vec::new();
    let (mut tagged, mut other) = (false, false);
    for (kind, piece) in tokenize(source) {
        match kind {
            Kind::Statement => tagged = true,
            Kind::Expression => other = true,
            Kind::Text => {
                let mut at = piece.start;
                for line in source[piece.clone()].split_inclusive('\n') {
                    let range = at..at + line.len();
                    at = range.end;
                    other |= !line.trim().is_empty();
                    blanks.push(range);
                    if line.ends_with('\n') {
                        if tagged && !other {
                            cuts.append(&mut blanks);
                        }
                        blanks.clear();
                        (tagged, other) = (false, false);
                    }
                }
            }
        }
    }
    // The last line may end without a line break.
    if tagged && !other {
        cuts.append(&mut blanks);
    }
    cuts
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lines_for_the_template_leave_nothing() {
        for (source, wanted) in [
            (
                "a\n  {% if x %}\nb\n  {% endif %}\nc\n",
                "a\n{% if x %}b\n{% endif %}c\n",
            ),
            ("{# note #}\na\n", "{# note #}a\n"),
            ("a {% if x %}\n", "a {% if x %}\n"),
            ("{% if x %} a\n", "{% if x %} a\n"),
            ("  {{ x }}\n", "  {{ x }}\n"),
            (
                "  {% set y = 1 %}  {% if x %}  \nb",
                "{% set y = 1 %}{% if x %}b",
            ),
            ("{% if a\n   and b %}\nc", "{% if a\n   and b %}c"),
            ("{% set x = \"%}\n\" %}\nc", "{% set x = \"%}\n\" %}c"),
            (
                "{% raw %}\n  {% if %}\n{% endraw %}\nx",
                "{% raw %}  {% if %}\n{% endraw %}x",
            ),
            ("\n\n{% if x %}\n\n", "\n\n{% if x %}\n"),
            ("{% if x %}\r\na\r\n", "{% if x %}a\r\n"),
            ("{% unclosed\nx\n", "{% unclosed\nx\n"),
            ("  {% endfor %}", "{% endfor %}"),
            ("{", "{"),
        ] {
            assert_eq!(Trimmed::new(source).text, wanted, "{source:?}");
        }
    }

    #[test]
    fn places_are_those_of_the_file_as_written() {
        let source = "a\n  {% if x %}\n    {% if y %}\n  ä{{ z }}\n";
        let trimmed = Trimmed::new(source);
        for (what, place) in [
            ("a", (1, 1)),
            ("{% if x", (2, 3)),
            ("{% if y", (3, 5)),
            ("{{ z", (4, 4)),
        ] {
            let offset = trimmed.text.find(what).unwrap();
            assert_eq!(trimmed.original_position(offset), place, "{what}");
        }
        assert_eq!(trimmed.original_position(10_000), (5, 1), "behind the end");
    }

    proptest! {
        #[test]
        fn only_blanks_are_cut_and_every_place_maps_back(
            source in proptest::collection::vec(
                prop_oneof!["\n", " ", "x", "\\{% if y %\\}", "\\{\\{ z \\}\\}", "\\{# c #\\}", "\\{%", "'"], 0..30
            )
        ) {
            let source = source.concat();
            let trimmed = Trimmed::new(&source);
            let solid = |text: &str| text.chars().filter(|char| !char.is_whitespace()).collect::<String>();
            prop_assert_eq!(solid(&trimmed.text), solid(&source));
            let lines: Vec<&str> = source.split('\n').collect();
            for (offset, char) in trimmed.text.char_indices() {
                let (line, column) = trimmed.original_position(offset);
                let found = lines[line - 1].chars().nth(column - 1).unwrap_or('\n');
                prop_assert_eq!(found, char);
            }
        }
    }
}
