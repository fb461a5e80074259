//! Pure: lays the board of `muster up` out for a terminal of a given size. Problems come first and are shortened last.

use std::collections::BTreeMap;

use crate::board::{Instance, StatusBoard, printable};
use anstyle::{AnsiColor, Style};
use logging::terminal::Size;
use unicode_width::UnicodeWidthChar as _;

/// 8 lines for a message or a hint; the log has the whole text.
const WRAPPED_LINES_MAX: usize = 8;
/// One long name must not push the second column of all rows off the screen.
const FIRST_COLUMN_MAX: usize = 48;
/// Below this width, a part's text is not indented under its first line.
const HANGING_COLUMNS_MIN: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tone {
    Plain,
    Bold,
    Bad,
    Warn,
}

type Line = (Tone, String);

struct Section {
    title: Line,
    /// Each is shown completely or not at all.
    entries: Vec<Vec<Line>>,
    /// Number of entries that were left out.
    hidden: usize,
    /// Where to find those.
    source: &'static str,
    /// Its share of a screen that is too short.
    weight: usize,
}

impl Section {
    fn new(title: &str, source: &'static str, weight: usize, entries: Vec<Vec<Line>>) -> Self {
        Self {
            title: (Tone::Bold, title.to_owned()),
            entries,
            hidden: 0,
            source,
            weight,
        }
    }

    fn height(&self) -> usize {
        let entries: usize = self.entries.iter().map(Vec::len).sum();
        1 + entries + usize::from(self.hidden > 0)
    }

    fn keep(&mut self, count: usize) {
        self.hidden += self.entries.len().saturating_sub(count);
        self.entries.truncate(count);
    }

    fn into_lines(self) -> Vec<Line> {
        let more = (self.hidden > 0).then(|| format!("  and {} more{}", self.hidden, self.source));
        let lines = std::iter::once(self.title).chain(self.entries.into_iter().flatten());
        lines.chain(more.map(|text| (Tone::Plain, text))).collect()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame {
    pub(crate) size: Size,
    pub(crate) has_colours: bool,
}

impl Frame {
    /// At most `size.rows` lines of at most `size.columns` columns.
    pub(crate) fn lines(self, heading: &str, board: &StatusBoard) -> Vec<String> {
        let mut lines = vec![(Tone::Bold, heading.to_owned())];
        lines.extend(
            board
                .page
                .iter()
                .map(|url| (Tone::Plain, format!("web UI: {url}"))),
        );
        let room = self.size.rows.saturating_sub(lines.len());
        let mut sections = self.sections(board);
        sections.retain(|section| !section.entries.is_empty());
        let is_spaced = height(&sections) + sections.len() <= room;
        shorten(&mut sections, room);
        for section in sections {
            lines.extend(is_spaced.then(|| (Tone::Plain, String::new())));
            lines.extend(section.into_lines());
        }
        lines.truncate(self.size.rows);
        let paint = |(tone, text): Line| {
            let text = cut(printable(&text).trim_end(), self.size.columns);
            let style = match tone {
                _ if !self.has_colours => Style::new(),
                Tone::Plain => Style::new(),
                Tone::Bold => Style::new().bold(),
                Tone::Bad => AnsiColor::Red.on_default(),
                Tone::Warn => AnsiColor::Yellow.on_default(),
            };
            format!("{style}{text}{style:#}")
        };
        lines.into_iter().map(paint).collect()
    }

    /// The most important comes first.
    fn sections(self, board: &StatusBoard) -> Vec<Section> {
        let problems = board.problems.iter().map(|problem| {
            let mut lines = self.wrap("  ", "    ", &problem.text);
            if !problem.hint.is_empty() {
                lines.extend(self.wrap("    hint: ", "    ", &problem.hint));
            }
            lines
        });
        let mut problems = Section::new("problems", "", 4, problems.collect());
        problems.title.0 = Tone::Bad;
        let routes = board
            .routes
            .iter()
            .filter(|(_, route_url)| route_url.is_preferred);
        let routes =
            routes.map(|(url, route_url)| (Tone::Plain, url.as_str(), route_url.service.clone()));
        let files = board.resources.iter().filter(|one| !one.is_built_in);
        let files = files.map(|one| match one.state.as_str() {
            "current" => (Tone::Plain, one.file.as_str(), one.state.clone()),
            _ => (Tone::Warn, one.file.as_str(), one.state.clone()),
        });
        let indent = match self.size.columns < HANGING_COLUMNS_MIN {
            true => " ".repeat(4),
            false => " ".repeat(15),
        };
        let parts = board.parts.iter().map(|part| {
            let text = match part.location.as_str() {
                "" => part.state.clone(),
                location => format!("{location}, {}", part.state),
            };
            self.wrap(&format!("  {:12} ", part.name), &indent, &text)
        });
        let notes = board.notes.iter().map(|note| self.wrap("  ", "    ", note));
        vec![
            problems,
            Section::new("routes", ": muster routes", 2, table(routes.collect())),
            Section::new("services", ": muster services", 1, self.services(board)),
            Section::new("files", ": muster agents", 1, table(files.collect())),
            Section::new("parts", "", 2, parts.collect()),
            Section::new("notes", "", 1, notes.collect()),
        ]
    }

    /// Services and instances that take no traffic come first.
    fn services(self, board: &StatusBoard) -> Vec<Vec<Line>> {
        let mut all: BTreeMap<&str, Vec<&Instance>> = BTreeMap::new();
        for (name, instances) in board.services.iter().chain(&board.withheld) {
            all.entry(name).or_default().extend(instances);
        }
        if all.is_empty() {
            return vec![self.wrap("  ", "    ", &format!("none yet; try: {}", board.example))];
        }
        let rows = all.into_iter().map(|(name, mut instances)| {
            instances.sort_by_key(|one| one.state == "up");
            let up = instances.iter().filter(|one| one.state == "up").count();
            let listed: Vec<String> = instances.iter().map(ToString::to_string).collect();
            let listed = listed.join("  ");
            match instances.len() {
                all if all == up => (Tone::Plain, name, format!("{up} up  {listed}")),
                all => (Tone::Warn, name, format!("{up} of {all} up  {listed}")),
            }
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort_by_key(|(tone, ..)| *tone == Tone::Plain);
        table(rows)
    }

    /// Breaks a text at spaces, and inside a word that is longer than a line.
    fn wrap(self, first: &str, indent: &str, text: &str) -> Vec<Line> {
        let columns = self.size.columns;
        let mut lines = Vec::new();
        let (mut line, mut is_fresh) = (first.to_owned(), true);
        for word in printable(text).split_whitespace() {
            if !is_fresh && width(&line) + 1 + width(word) > columns {
                lines.push(std::mem::replace(&mut line, indent.to_owned()));
            } else if !is_fresh {
                line.push(' ');
            }
            for char in word.chars() {
                if width(&line) + char_width(char) > columns && line.len() > indent.len() {
                    lines.push(std::mem::replace(&mut line, indent.to_owned()));
                }
                line.push(char);
            }
            is_fresh = false;
        }
        lines.push(line);
        if lines.len() > WRAPPED_LINES_MAX {
            lines.truncate(WRAPPED_LINES_MAX);
            lines[WRAPPED_LINES_MAX - 1].push_str(" …");
        }
        lines.into_iter().map(|line| (Tone::Plain, line)).collect()
    }
}

fn height(sections: &[Section]) -> usize {
    sections.iter().map(Section::height).sum()
}

/// Leaves out entries of the section that is longest for its weight. Then leaves out sections from the end.
fn shorten(sections: &mut Vec<Section>, room: usize) {
    for section in sections.iter_mut() {
        section.keep(room.max(1));
    }
    while height(sections) > room {
        let longest = sections.iter_mut().filter(|one| one.entries.len() > 1);
        if let Some(longest) = longest.max_by_key(|one| one.height() * 4 / one.weight) {
            longest.keep(longest.entries.len() - 1);
        } else if sections.len() > 1 {
            sections.pop();
        } else {
            return;
        }
    }
}

/// Two aligned columns.
fn table(rows: Vec<(Tone, &str, String)>) -> Vec<Vec<Line>> {
    let widths = rows.iter().map(|(_, first, _)| width(first));
    let widest = widths.filter(|width| *width <= FIRST_COLUMN_MAX).max();
    let line = |(tone, first, second): (Tone, &str, String)| {
        let gap = " ".repeat(widest.unwrap_or(0).saturating_sub(width(first)));
        vec![(tone, format!("  {first}{gap}  {second}"))]
    };
    rows.into_iter().map(line).collect()
}

fn char_width(char: char) -> usize {
    char.width().unwrap_or(1)
}

fn width(text: &str) -> usize {
    text.chars().map(char_width).sum()
}

fn cut(text: &str, columns: usize) -> String {
    if width(text) <= columns {
        return text.to_owned();
    }
    let mut used = 0;
    let fits = |char: &char| {
        used += char_width(*char);
        used < columns
    };
    let ellipsis = (columns > 0).then_some('…');
    text.chars().take_while(fits).chain(ellipsis).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::board::tests::board;
    use crate::board::{RouteUrl, problem};

    fn lines(board: &StatusBoard, columns: usize, rows: usize) -> Vec<String> {
        let frame = Frame {
            size: Size { columns, rows },
            has_colours: false,
        };
        frame.lines("muster is up", board)
    }

    fn crowded() -> StatusBoard {
        let mut board = board();
        for number in 0..500 {
            let service = format!("app-{number:03}");
            board
                .services
                .insert(service.clone(), board.services["web"][..1].to_vec());
            let route_url = RouteUrl {
                service,
                is_preferred: true,
            };
            board
                .routes
                .insert(format!("https://app-{number:03}.test/"), route_url);
        }
        board.problems.push(problem(
            "web: its health check fails".into(),
            Some("see its log".into()),
        ));
        board
    }

    #[test]
    fn a_board_with_room_shows_everything_but_internals() {
        let mut board = board();
        let route_url = RouteUrl {
            service: "web".into(),
            is_preferred: false,
        };
        board.routes.insert("https://web.test/".into(), route_url);
        board.resources.push(crate::board::Resource {
            is_built_in: true,
            file: "/run/nginx.cfg".into(),
            ..board.resources[0].clone()
        });
        board.parts[1].state = "1 instance registered".into();
        let starting = Instance {
            address: "10.0.0.9:80".into(),
            state: "starting".into(),
        };
        board.withheld.insert("db".into(), vec![starting]);
        assert_eq!(
            lines(&board, 79, 23).join("\n"),
            "\
muster is up
web UI: http://127.0.0.1:2379/ui/

routes
  http://web.test/  web

services
  db   0 of 1 up  10.0.0.9:80 (starting)
  web  1 of 2 up  10.0.0.3:80 (draining)  10.0.0.2:80

files
  /etc/nginx/nginx.conf  current

parts
  store        http://127.0.0.1:2379, serving
  registrator  unix:///var/run/docker.sock, 1 instance registered"
        );
    }

    #[test]
    fn a_short_terminal_keeps_problems_and_counts_what_it_leaves_out() {
        let shown = lines(&crowded(), 59, 19).join("\n");
        for text in [
            "problems\n  web: its health check fails\n    hint: see its log\n",
            "  https://app-000.test/  app-000\n",
            " more: muster routes\nservices\n  web  ",
            " more: muster services\n",
            "  store  ",
        ] {
            assert!(shown.contains(text), "{text}\n{shown}");
        }
        assert_eq!(
            lines(&crowded(), 59, 5)[2..4],
            ["problems", "  web: its health check fails"]
        );
    }

    #[test]
    fn hostile_text_fits_every_size_and_controls_nothing() {
        let hostile = format!(
            "a\x1b[2J\r\n\u{9b}1A\u{202e}{}{}",
            "漢".repeat(90),
            "x".repeat(300)
        );
        let mut board = crowded();
        board
            .withheld
            .insert(hostile.clone(), board.services["web"].clone());
        board.notes.push(hostile.clone());
        board.problems.push(problem(hostile.clone(), Some(hostile)));
        for columns in [0, 1, 4, 5, 19, 79, 300] {
            for rows in [0, 1, 2, 3, 7, 23, 100] {
                let shown = lines(&board, columns, rows);
                assert!(shown.len() <= rows, "{columns}x{rows}");
                for line in shown {
                    assert!(width(&line) <= columns, "{columns}x{rows}: {line}");
                    assert!(!line.contains(|char: char| char.is_control() || char == '\u{202e}'));
                }
            }
        }
    }
}
