//! Notices the end of the processes that the proxy's servers depend on. It waits on a handle for each, so it costs nothing
//! while they run.

use std::collections::BTreeMap;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

/// For a sidecar's interface, and for kernels before 5.3, which have no handles of processes.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

enum State {
    Handle(OwnedFd),
    Polled,
    /// It cannot be seen from here.
    Hidden,
    Ended,
}

/// By the names of [`catalog::record::Record::evidence`].
#[derive(Default)]
pub(crate) struct Exits(BTreeMap<String, State>);

impl Exits {
    /// Follows these processes from now on, and no others.
    pub(crate) fn follow<'a>(&mut self, runs: impl Iterator<Item = &'a str>) {
        let mut before = std::mem::take(&mut self.0);
        for run in runs {
            let state = || match before.remove(run) {
                Some(State::Polled) | None => open(run),
                Some(State::Handle(handle)) if is_readable(&handle) => State::Ended,
                Some(state) => state,
            };
            self.0.entry(run.to_owned()).or_insert_with(state);
        }
    }

    /// As of the last [`Self::follow`].
    pub(crate) fn has_ended(&self, run: &str) -> bool {
        matches!(self.0.get(run), Some(State::Ended))
    }

    /// Blocks until a process may have ended, `other` can be read, or `limit` has passed. Returns false only in the last case.
    pub(crate) fn wait(&self, other: Option<BorrowedFd<'_>>, mut limit: Option<Duration>) -> bool {
        let mut files =
            Vec::from_iter(other.map(|file| PollFd::from_borrowed_fd(file, PollFlags::IN)));
        for state in self.0.values() {
            match state {
                State::Handle(handle) => files.push(PollFd::new(handle, PollFlags::IN)),
                State::Polled => limit = Some(limit.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL)),
                State::Hidden | State::Ended => {}
            }
        }
        let limit = limit.and_then(|limit| Timespec::try_from(limit).ok());
        let ready = poll(&mut files, limit.as_ref());
        if ready.is_err() {
            std::thread::sleep(POLL_INTERVAL);
        }
        ready != Ok(0) || self.0.values().any(|state| matches!(state, State::Polled))
    }
}

fn open(run: &str) -> State {
    let pid = match Vec::from_iter(run.split('/'))[..] {
        [_, namespace, pid, _] if namespace.starts_with("pid:") => pid.parse().ok(),
        _ => None,
    };
    // The handle comes first, so that the check proves that it is this run's.
    let handle =
        (pid.and_then(Pid::from_raw)).and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
    match place::is_present(run) {
        Some(true) => handle.map_or(State::Polled, State::Handle),
        Some(false) => State::Ended,
        None => State::Hidden,
    }
}

fn is_readable(handle: &OwnedFd) -> bool {
    let mut files = [PollFd::new(handle, PollFlags::IN)];
    poll(&mut files, Some(&Timespec::default())) == Ok(1)
}
