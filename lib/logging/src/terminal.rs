//! Keeps a redrawn frame below the lines that the program prints to a terminal.
//!
//! The cursor rests on an empty line above the frame. Erasing is therefore "clear to the end of the screen", which stays
//! right when a resize rewraps the frame. No terminal mode outlasts a write, so a crash leaves nothing to restore.
//!
//! The alternate screen is not used because it would hide the log.

use std::io::{self, IsTerminal as _, Write};

use agent::output::Stream;
use parking_lot::{Mutex, MutexGuard};
use rustix::termios::{tcgetpgrp, tcgetwinsize};

/// ECMA-48 ED: erases from the cursor to the end of the screen.
const ERASE_BELOW: &str = "\x1b[J";
/// Erases the cursor's line and all below, starting in the second column: tmux would copy the screen to its history on
/// an ED from the top left corner.
const ERASE_FRAME: &str = "\r\x1b[K\x1b[C\x1b[J\r";
/// ECMA-48 EL, on the line of the cursor.
const ERASE_LINE: &str = "\x1b[K";
/// DECAWM. Without wrapping, each line takes one row whatever the width of its characters.
const WRAP_OFF: &str = "\x1b[?7l";
const WRAP_ON: &str = "\x1b[?7h";

/// The lines on the screen; empty if there is no frame.
static FRAME: Mutex<Vec<String>> = Mutex::new(Vec::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub columns: usize,
    pub rows: usize,
}

fn frame() -> MutexGuard<'static, Vec<String>> {
    FRAME.lock()
}

/// The room for a frame. `None` unless standard output is a terminal that moves its cursor, with this process in the
/// foreground.
pub fn room() -> Option<Size> {
    let out = io::stdout();
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if !out.is_terminal()
        || is_dumb
        || tcgetpgrp(&out).is_ok_and(|group| group != rustix::process::getpgrp())
    {
        return None;
    }
    // A serial line reports 0.
    let size = tcgetwinsize(&out)
        .ok()
        .filter(|size| size.ws_col > 0 && size.ws_row > 0);
    let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col, size.ws_row));
    // Erasing the rest of a full line would erase its last character. One row is the cursor's.
    Some(Size {
        columns: usize::from(columns) - 1,
        rows: usize::from(rows) - 1,
    })
}

/// Replaces the frame. An equal one is drawn again only with `force`.
pub fn draw(lines: Vec<String>, force: bool) {
    Stream::Stdout.submit(lines.iter().map(String::len).sum(), move |_| {
        let mut frame = frame();
        if force || *frame != lines {
            *frame = lines;
            paint(&frame);
        }
        Ok(())
    });
}

/// Leaves the frame on the screen as ordinary text, and moves the cursor below it.
pub fn release() {
    Stream::Stdout.submit(0, |_| {
        let mut frame = frame();
        let lines = std::mem::take(&mut *frame);
        if !lines.is_empty() && room().is_some() {
            send(&format!("{ERASE_FRAME}\n{}\n", lines.join("\n")));
        }
        Ok(())
    });
}

/// Writes whole lines, above the frame if there is one.
pub fn write_above(stream: Stream, lines: &[u8]) {
    let lines = lines.to_vec();
    stream.submit(lines.len(), move |target| write_now(target, &lines));
}

fn write_now(target: &mut dyn Write, lines: &[u8]) -> io::Result<()> {
    let frame = frame();
    let mut write = || target.write_all(lines).and_then(|()| target.flush());
    if frame.is_empty() || room().is_none() {
        // A full pipe must not block the writers of the other stream.
        drop(frame);
        return write();
    }
    send(ERASE_FRAME);
    let written = write();
    paint(&frame);
    written
}

/// Erases the frame before a panic's message, which is written directly.
pub fn erase_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if FRAME.try_lock().is_some_and(|frame| !frame.is_empty()) {
            send(ERASE_FRAME);
        }
        report(panic);
    }));
}

fn paint(lines: &[String]) {
    // The terminal may have shrunk since the frame was laid out.
    let rows = room().map_or(0, |size| size.rows).min(lines.len());
    let mut text = format!("{WRAP_OFF}\r{ERASE_LINE}");
    for line in &lines[..rows] {
        text.extend(["\r\n", line, ERASE_LINE]);
    }
    text.push_str(ERASE_BELOW);
    if rows > 0 {
        // ECMA-48 CUU.
        text.push_str(&format!("\x1b[{rows}A"));
    }
    send(&format!("{text}\r{WRAP_ON}"));
}

/// Ignores a terminal that has gone.
fn send(text: &str) {
    let mut out = io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
