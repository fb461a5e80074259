//! Shows the board of `muster up`: redrawn in place on a terminal, and as a line for each change anywhere else.

use std::time::Duration;

use rustix::process::Signal as Number;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::board::{StatusBoard, changes, printable};
use crate::frame::Frame;
use crate::print_line;
use logging::terminal;

/// Dropping it leaves the last board on the screen.
pub(crate) struct Display {
    heading: String,
    shown: Option<StatusBoard>,
    /// SIGWINCH and SIGCONT. Without them, the next change repairs the screen.
    signals: Option<(Signal, Signal)>,
    is_disturbed: bool,
}

impl Display {
    pub(crate) fn new(start_time: Duration) -> Self {
        proxy::print_through(terminal::write_above);
        terminal::erase_on_panic();
        let resized = signal(SignalKind::window_change()).ok();
        let continued = signal(SignalKind::from_raw(Number::CONT.as_raw())).ok();
        let (version, seconds) = (env!("CARGO_PKG_VERSION"), start_time.as_secs_f64());
        Self {
            heading: format!("muster is up ({version}, in {seconds:.1} s); Ctrl-C stops it"),
            shown: None,
            signals: resized.zip(continued),
            is_disturbed: false,
        }
    }

    pub(crate) fn show(&mut self, board: StatusBoard) {
        match (terminal::room(), &self.shown) {
            (Some(size), _) => {
                let has_colours = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
                let lines = Frame { size, has_colours }.lines(&self.heading, &board);
                terminal::draw(lines, std::mem::take(&mut self.is_disturbed));
            }
            (None, Some(before)) => {
                for line in changes(before, &board) {
                    print_line(&line);
                }
            }
            (None, None) => {
                let block: Vec<String> = board.to_string().lines().map(printable).collect();
                print_line(&format!("{}\n{}", self.heading, block.join("\n")));
            }
        }
        self.shown = Some(board);
    }

    /// Waits until the terminal is resized, or the shell continues the process. Cancel-safe.
    pub(crate) async fn disturbed(&mut self) {
        let Some((resized, continued)) = &mut self.signals else {
            return std::future::pending().await;
        };
        tokio::select! {
            // Both are safe to cancel.
            _ = resized.recv() => {}
            _ = continued.recv() => {}
        }
        self.is_disturbed = true;
    }
}

impl Drop for Display {
    fn drop(&mut self) {
        terminal::release();
    }
}
