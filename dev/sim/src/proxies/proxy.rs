//! A user's proxy. It starts in two steps: it reads its files, and later becomes reachable or exits.

use crate::invariants::followed::{File, Files};

/// An edition or limit that the proxy's check rejects.
pub(super) const MISSPELT: &str = "0";
/// An edition or limit that passes the check, and fails a reload or start, as an occupied port does.
pub(super) const OCCUPIED: &str = "443";

#[derive(Debug, Default)]
enum State {
    #[default]
    Stopped,
    /// With the files that the proxy has read, or its error.
    Starting(Result<Files, String>),
    Running(Files),
}

#[derive(Debug, Default)]
pub(super) struct Proxy {
    state: State,
    /// The number of the last start.
    starts: u64,
    pub(super) is_paused: bool,
    /// A reload signal waits for the end of the pause.
    pub(super) has_signal: bool,
    /// One of the files that confd does not write is invalid.
    pub(super) has_broken_file: bool,
}

fn find(file: &File, value: &str) -> Result<(), String> {
    if file.settings.edition == value || file.settings.limit == value {
        return Err(format!("invalid value {value}"));
    }
    Ok(())
}

/// The proxy's own check of one file.
pub(super) fn check_file(file: &File) -> Result<(), String> {
    find(file, MISSPELT)
}

/// Whether the proxy can run on this file.
pub(super) fn is_valid(file: &File) -> bool {
    check_file(file).and(find(file, OCCUPIED)).is_ok()
}

impl Proxy {
    pub(super) const fn is_stopped(&self) -> bool {
        matches!(self.state, State::Stopped)
    }

    /// `None` until the proxy is reachable.
    pub(super) const fn loaded(&self) -> Option<&Files> {
        match &self.state {
            State::Running(files) => Some(files),
            State::Stopped | State::Starting(_) => None,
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

    fn read(&self, disk: &Files) -> Result<Files, String> {
        self.check(disk)?;
        disk.values().try_for_each(|file| find(file, OCCUPIED))?;
        Ok(disk.clone())
    }

    /// Reads the files, and returns the number of this start.
    pub(super) fn start(&mut self, disk: &Files) -> u64 {
        self.starts += 1;
        self.state = State::Starting(self.read(disk));
        self.starts
    }

    /// Finishes a start. Returns `None` if the proxy was stopped meanwhile.
    pub(super) fn finish_start(&mut self, start: u64) -> Option<Result<(), String>> {
        let State::Starting(read) = &self.state else {
            return None;
        };
        let read = (start == self.starts).then(|| read.clone())?;
        self.state = State::Stopped;
        Some(read.map(|files| self.state = State::Running(files)))
    }

    pub(super) fn stop(&mut self) {
        (self.state, self.is_paused, self.has_signal) = (State::Stopped, false, false);
    }

    /// Reloads the reachable proxy. After an error, the earlier files stay loaded.
    pub(super) fn reload(&mut self, disk: &Files) -> Result<(), String> {
        self.state = State::Running(self.read(disk)?);
        Ok(())
    }
}
