//! Pure: text tables with a header line, two spaces between columns, and optional colours.
//! Also formats the ages shown in them.

use anstyle::AnsiColor;
pub(crate) use catalog::timestamp::{age, format_seconds};
pub use syntax::terminal::printable;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Style {
    pub(crate) colours: bool,
}

impl Style {
    /// Enables colours on a terminal, unless `NO_COLOR` is non-empty (no-color.org) or `TERM=dumb`.
    pub(crate) fn detect(terminal: bool, variable: impl Fn(&str) -> Option<String>) -> Self {
        let refused = variable("NO_COLOR").is_some_and(|value| !value.is_empty());
        let dumb = variable("TERM").is_some_and(|term| term == "dumb");
        Self {
            colours: terminal && !refused && !dumb,
        }
    }
}

/// Selects a cell's colour. The worst is the greatest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Tone {
    #[default]
    Plain,
    Good,
    Warn,
    Bad,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) tone: Tone,
}

impl Cell {
    pub(crate) fn new(text: &str, tone: Tone) -> Self {
        Self {
            text: printable(text),
            tone,
        }
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        Self::new(text, Tone::Plain)
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Self {
        Self::from(text.as_str())
    }
}

/// Renders a table. Returns an empty string if there are no rows.
pub(crate) fn render_table(head: &[&str], rows: &[Vec<Cell>], style: Style) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let head = head.iter().map(|name| (*name).to_owned()).collect();
    let rows = rows
        .iter()
        .map(|row| row.iter().map(|cell| paint(cell, style)).collect());
    let rows: Vec<Vec<String>> = std::iter::once(head).chain(rows).collect();
    agent::table::align(&rows).join("\n") + "\n"
}

fn paint(cell: &Cell, style: Style) -> String {
    let colour = match cell.tone {
        _ if !style.colours || cell.text.is_empty() => anstyle::Style::new(),
        Tone::Good => AnsiColor::Green.on_default(),
        Tone::Warn => AnsiColor::Yellow.on_default(),
        Tone::Bad => AnsiColor::Red.on_default(),
        Tone::Plain => anstyle::Style::new(),
    };
    format!("{colour}{}{colour:#}", cell.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_colour_codes_have_no_width() {
        let rows = vec![
            vec![
                Cell::from("web"),
                Cell::new("up", Tone::Good),
                Cell::from("x"),
            ],
            vec![
                Cell::from("database"),
                Cell::new("down", Tone::Bad),
                Cell::from(""),
            ],
        ];
        let head = ["NAME", "STATE", "MORE"];
        assert_eq!(
            render_table(&head, &rows, Style { colours: false }),
            "NAME      STATE  MORE\nweb       up     x\ndatabase  down\n"
        );
        assert_eq!(
            render_table(&head, &rows, Style { colours: true }),
            "NAME      STATE  MORE\nweb       \x1b[32mup\x1b[0m     x\ndatabase  \x1b[31mdown\x1b[0m\n"
        );
        assert_eq!(render_table(&head, &[], Style::default()), "");
        assert_eq!(Cell::from("a\x1b[2J\nb\u{202e}").text, "a?[2J b?");
    }

    #[test]
    fn colours_need_a_capable_terminal_and_respect_no_color() {
        let with = |name: &'static str, value: &'static str| {
            move |asked: &str| (asked == name).then(|| value.to_owned())
        };
        for (terminal, name, value, colours) in [
            (true, "TERM", "xterm", true),
            (false, "TERM", "xterm", false),
            (true, "TERM", "dumb", false),
            (true, "NO_COLOR", "1", false),
            (true, "NO_COLOR", "", true),
        ] {
            assert_eq!(
                Style::detect(terminal, with(name, value)).colours,
                colours,
                "{terminal} {name}={value}"
            );
        }
    }

    #[test]
    fn spans_have_one_unit() {
        for (seconds, text) in [
            (-5, "0s"),
            (119, "119s"),
            (120, "2m"),
            (7_199, "119m"),
            (7_200, "2h"),
            (172_800, "2d"),
        ] {
            assert_eq!(format_seconds(seconds), text);
        }
        assert_eq!(age("1970-01-01T00:00:10.000Z", 12_500_000_000), Some(2));
        assert_eq!(age("1970-01-01T00:00:10.000Z", 0), Some(0));
        assert_eq!(age("soon", 0), None);
    }
}
