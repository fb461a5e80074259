//! A progress bar on stderr, shown only on a terminal.
//! `store-ctl` uses it too.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

/// Redraw interval. Faster updates would be unreadable.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// Width of the bar in characters.
const WIDTH: u64 = 30;

#[derive(Debug)]
pub struct Progress {
    drawn_at: Option<Instant>,
    enabled: bool,
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Progress {
    #[must_use]
    pub fn new() -> Self {
        Self {
            drawn_at: None,
            enabled: std::io::stderr().is_terminal(),
        }
    }

    /// Disables the bar for machine-readable formats, because programs may read them through a terminal.
    #[must_use]
    pub fn for_format(format: &str) -> Self {
        let mut progress = Self::new();
        progress.enabled &= matches!(format, "simple" | "table");
        progress
    }

    /// Draws the bar. `name` describes the total.
    pub fn show(&mut self, done: u64, total: u64, name: impl FnOnce() -> String) {
        let recent = |drawn_at: Instant| drawn_at.elapsed() < REDRAW_INTERVAL;
        if !self.enabled || self.drawn_at.is_some_and(recent) {
            return;
        }
        self.drawn_at = Some(Instant::now());
        eprint!("\r{}", bar(done, total, &name()));
    }

    pub fn clear(&self) {
        if self.drawn_at.is_some() {
            eprint!("\r\x1b[K");
        }
    }
}

/// `[#####.....]  50 % of 1.5 GB`
fn bar(done: u64, total: u64, name: &str) -> String {
    let part = |of: u64| u128::from(of) * u128::from(done) / u128::from(total.max(1));
    let marks = part(WIDTH).min(u128::from(WIDTH)) as usize;
    format!(
        "[{}{}] {:>3} % of {name}",
        "#".repeat(marks),
        ".".repeat(WIDTH as usize - marks),
        part(100).min(100),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_fills_up() {
        let megabyte = 1 << 20;
        for (done, total, wanted) in [
            (0, 0, "[..............................]   0 % of it"),
            (0, megabyte, "[..............................]   0 % of it"),
            (
                megabyte / 2,
                megabyte,
                "[###############...............]  50 % of it",
            ),
            (
                megabyte + 32,
                megabyte,
                "[##############################] 100 % of it",
            ),
            (1, 60, "[..............................]   1 % of it"),
        ] {
            assert_eq!(bar(done, total, "it"), wanted);
        }
    }
}
