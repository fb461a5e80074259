//! Output of the overview commands: a redrawn page on a terminal, or text lines or JSON objects in a pipe.
//! A live page is truncated to the height of the terminal.

use std::io::{IsTerminal as _, Write as _};

use super::table::{Cell, Style};
use super::view::{Change, Rows, View};
use agent::clock::unix_nanos;
use store_ctl::failure::Failure;

/// Fallback if the terminal does not report its height.
const LINES: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OutputMode {
    /// A page that is redrawn on every change.
    Live(Style),
    /// A page once, or a line for each change.
    Text(Style),
    /// A list once, or an object for each change.
    Json,
}

/// Standard output.
#[derive(Debug)]
pub(crate) struct Screen {
    mode: OutputMode,
    /// The current store error, shown below the page.
    store_error: Option<String>,
}

impl Screen {
    pub(crate) fn new(json: bool, live: bool) -> Self {
        let terminal = std::io::stdout().is_terminal();
        let style = Style::detect(terminal, |name| std::env::var(name).ok());
        let mode = match (json, live && terminal) {
            (true, _) => OutputMode::Json,
            (false, true) => OutputMode::Live(style),
            (false, false) => OutputMode::Text(style),
        };
        Self {
            mode,
            store_error: None,
        }
    }

    /// Prints all rows once.
    pub(crate) fn print_all<V: View>(
        &mut self,
        view: &V,
        rows: &Rows<V::Row>,
    ) -> Result<(), Failure> {
        let now = unix_nanos();
        match self.mode {
            OutputMode::Json => write(&format!("{}\n", view.list(rows, now))),
            OutputMode::Live(style) | OutputMode::Text(style) => {
                write(&view.page(rows, now, style))
            }
        }
    }

    /// Prints the changes, or redraws the live page.
    pub(crate) fn print_changes<V: View>(
        &mut self,
        view: &V,
        rows: &Rows<V::Row>,
        changes: &[Change<V::Row>],
    ) -> Result<(), Failure> {
        self.store_error = None;
        let now = unix_nanos();
        let changes = changes.iter().filter(|one| !view.is_context(one.row()));
        let lines: String = match self.mode {
            OutputMode::Live(_) => return self.redraw(view, rows),
            OutputMode::Text(_) => {
                let lines = changes.map(|change| change.line(view, now));
                lines.map(|line| line + "\n").collect()
            }
            OutputMode::Json => {
                let lines = changes.map(|change| change.json(view, now));
                lines.map(|line| format!("{line}\n")).collect()
            }
        };
        write(&lines)
    }

    /// Redraws the live page, which updates the ages. Does nothing in other modes.
    pub(crate) fn redraw<V: View>(&self, view: &V, rows: &Rows<V::Row>) -> Result<(), Failure> {
        match self.mode {
            OutputMode::Live(style) => self.draw(&view.page(rows, unix_nanos(), style)),
            OutputMode::Text(_) | OutputMode::Json => Ok(()),
        }
    }

    /// Reports a store error below the live page, or on stderr.
    pub(crate) fn store_error<V: View>(
        &mut self,
        view: &V,
        rows: &Rows<V::Row>,
        reason: &str,
    ) -> Result<(), Failure> {
        let reason = Cell::from(reason).text;
        if let OutputMode::Live(_) = self.mode {
            self.store_error = Some(reason);
            return self.redraw(view, rows);
        }
        if self.store_error.as_ref() != Some(&reason) {
            eprintln!("{reason}: trying again");
            self.store_error = Some(reason);
        }
        Ok(())
    }

    /// Redraws or prints a page that the caller renders.
    pub(crate) fn page(&self, text: impl FnOnce(Style) -> String) -> Result<(), Failure> {
        match self.mode {
            OutputMode::Live(style) => self.draw(&text(style)),
            OutputMode::Text(style) => write(&text(style)),
            OutputMode::Json => Ok(()),
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        matches!(self.mode, OutputMode::Live(_))
    }

    pub(crate) fn is_json(&self) -> bool {
        self.mode == OutputMode::Json
    }

    fn draw(&self, page: &str) -> Result<(), Failure> {
        let lines = rustix::termios::tcgetwinsize(std::io::stdout())
            .ok()
            .map(|size| usize::from(size.ws_row))
            .filter(|lines| *lines > 0);
        let store_error = self.store_error.as_deref();
        write(&fit_to_screen(page, store_error, lines.unwrap_or(LINES)))
    }
}

/// Writes to stdout and flushes.
pub(crate) fn write(text: &str) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .map_err(|cause| Failure::io(format!("write to stdout: {cause}")))
}

/// Returns terminal output that replaces the screen with `page`, truncated to `lines`.
fn fit_to_screen(page: &str, store_error: Option<&str>, lines: usize) -> String {
    // Move the cursor home, then erase the rest of each line and of the screen (ECMA-48: CUP, EL, ED).
    let mut text = "\x1b[H".to_owned();
    let available = lines.saturating_sub(2);
    let mut all = page.lines();
    for line in all.by_ref().take(available) {
        text.push_str(line);
        text.push_str("\x1b[K\r\n");
    }
    let left = all.count();
    if left > 0 {
        text.push_str(&format!("and {left} more lines\x1b[K"));
    }
    if let Some(store_error) = store_error {
        text.push_str(&format!("  store: {store_error}: trying again\x1b[K"));
    }
    text + "\x1b[J"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_cut_to_the_terminal() {
        assert_eq!(
            fit_to_screen("a\nb\nc\nd\n", None, 4),
            "\x1b[Ha\x1b[K\r\nb\x1b[K\r\nand 2 more lines\x1b[K\x1b[J"
        );
        assert_eq!(
            fit_to_screen("a\n", Some("gone"), 24),
            "\x1b[Ha\x1b[K\r\n  store: gone: trying again\x1b[K\x1b[J"
        );
    }
}
