//! A user's proxy. It starts in two steps: it reads its files, and becomes reachable later.

use super::inputs::REJECTED;
use crate::invariants::followed::Files;

#[derive(Debug, Default)]
enum State {
    #[default]
    Stopped,
    /// With the number of the start, and the files that the proxy has read.
    Starting(u64, Files),
    Running(Files),
}

#[derive(Debug, Default)]
pub(super) struct Proxy {
    state: State,
    starts: u64,
    /// One of the files that confd does not write is invalid.
    pub(super) has_broken_file: bool,
}

/// The proxy's own check of one file.
pub(super) fn check_file(content: &[u8]) -> Result<(), String> {
    let text = String::from_utf8_lossy(content);
    match REJECTED.iter().find(|line| text.contains(**line)) {
        Some(line) => Err(format!("invalid line {line:?}")),
        None => Ok(()),
    }
}

impl Proxy {
    pub(super) const fn is_stopped(&self) -> bool {
        matches!(self.state, State::Stopped)
    }

    /// `None` until the proxy is reachable.
    pub(super) const fn loaded(&self) -> Option<&Files> {
        match &self.state {
            State::Running(files) => Some(files),
            State::Stopped | State::Starting(..) => None,
        }
    }

    /// Checks the whole configuration, as `nginx -t` does.
    pub(super) fn check(&self, disk: &Files) -> Result<(), String> {
        for (name, file) in disk {
            check_file(file).map_err(|error| format!("{error} in {name}"))?;
        }
        if self.has_broken_file {
            return Err("another file is invalid".to_owned());
        }
        Ok(())
    }

    /// Reads the files, and returns the number of this start.
    pub(super) fn start(&mut self, disk: &Files) -> Result<u64, String> {
        self.check(disk)?;
        self.starts += 1;
        self.state = State::Starting(self.starts, disk.clone());
        Ok(self.starts)
    }

    /// Finishes a start. Returns false if the proxy was stopped meanwhile.
    pub(super) fn appear(&mut self, start: u64) -> bool {
        let State::Starting(number, files) = &self.state else {
            return false;
        };
        let is_current = *number == start;
        if is_current {
            self.state = State::Running(files.clone());
        }
        is_current
    }

    pub(super) fn stop(&mut self) {
        self.state = State::Stopped;
    }

    /// Reloads the reachable proxy. After an error, the earlier files stay loaded.
    pub(super) fn reload(&mut self, disk: &Files) -> Result<(), String> {
        self.check(disk)?;
        self.state = State::Running(disk.clone());
        Ok(())
    }
}
