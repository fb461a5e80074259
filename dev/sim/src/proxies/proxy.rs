//! A user's proxy. It starts in two steps: it reads its files, and later becomes reachable or exits.

use std::rc::Rc;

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
    /// What a new worker has read, while the old one still serves.
    loading: Option<Result<Files, String>>,
    /// The number of the last such reload, and its result once it has ended.
    reload: (u64, Option<Result<(), String>>),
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
        let mut pairs = disk.values().map(|file| file.pair);
        if pairs
            .next()
            .is_some_and(|first| pairs.any(|pair| pair != first))
        {
            return Err("the halves of the pair differ".to_owned());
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
        (self.loading, self.reload) = (None, (self.reload.0 + 1, None));
    }

    /// Lets a new worker read the files, unless one still loads. Returns the number of this reload.
    pub(super) fn begin_reload(&mut self, disk: &Files) -> Option<u64> {
        if self.loading.is_some() {
            return None;
        }
        (self.loading, self.reload) = (Some(self.read(disk)), (self.reload.0 + 1, None));
        Some(self.reload.0)
    }

    pub(super) fn finish_reload(&mut self, reload: u64) {
        if let Some(read) = self.loading.take_if(|_| reload == self.reload.0) {
            self.reload.1 = Some(read.map(|files| self.state = State::Running(files)));
        }
    }

    /// `None` if the proxy has been stopped or reloaded since, and `Some(None)` while it loads.
    pub(super) fn result_of(&self, reload: u64) -> Option<&Option<Result<(), String>>> {
        (reload == self.reload.0).then_some(&self.reload.1)
    }

    /// Gives the serving worker the servers of this file. Returns whether it has taken them.
    pub(super) fn set_servers(&mut self, name: &str, file: &Rc<File>) -> bool {
        let State::Running(files) = &mut self.state else {
            return false;
        };
        let loaded = files.get_mut(name);
        let loaded =
            loaded.filter(|loaded| !self.is_paused && loaded.differs_only_in_servers(file));
        loaded.map(|loaded| loaded.clone_from(file)).is_some()
    }

    /// Reloads the reachable proxy. After an error, the earlier files stay loaded.
    pub(super) fn reload(&mut self, disk: &Files) -> Result<(), String> {
        self.state = State::Running(self.read(disk)?);
        Ok(())
    }
}
