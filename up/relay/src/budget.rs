//! What all connections share: file descriptors, and memory for data that is not read. Also limits repeated warnings.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::task::Waker;
use std::time::{Duration, Instant};

use crate::limits::{BACKLOG_BYTES_MAX, FILES_RESERVED, GRANT_CONNECTIONS_MAX};

/// A warning is repeated only after it has not applied for this long.
const QUIET_TIME: Duration = Duration::from_secs(300);
/// Warnings that are remembered; further ones are dropped.
const WARNINGS_MAX: usize = 1024;

pub(crate) struct Budget {
    files_max: usize,
    files: Cell<usize>,
    connections: Cell<usize>,
    backlog_bytes: Cell<usize>,
    /// The streams with a backlog, the longest stalled first.
    stalled: RefCell<BTreeMap<u64, Waker>>,
    last_stall: Cell<u64>,
    /// When each warning last applied.
    warnings: RefCell<BTreeMap<String, Instant>>,
}

/// The right to one file descriptor.
pub(crate) struct File {
    budget: Rc<Budget>,
    is_connection: bool,
}

/// Counts things that are open, by name.
#[derive(Default)]
pub(crate) struct Tally(pub(crate) RefCell<BTreeMap<String, usize>>);

/// One of them.
pub(crate) struct Counted<'a>(&'a Tally, String);

impl Tally {
    /// Fails if `count_max` of this name are open.
    pub(crate) fn count(&self, name: String, count_max: usize) -> io::Result<Counted<'_>> {
        let mut counts = self.0.borrow_mut();
        let count = counts.get(&name).copied().unwrap_or(0);
        if count >= count_max {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        counts.insert(name.clone(), count + 1);
        Ok(Counted(self, name))
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        let mut counts = self.0.0.borrow_mut();
        if let Some(count) = counts.remove(&self.1).filter(|count| *count > 1) {
            counts.insert(std::mem::take(&mut self.1), count - 1);
        }
    }
}

/// One stream's part of the backlog.
pub(crate) struct Share {
    budget: Rc<Budget>,
    bytes: usize,
    stall: Option<u64>,
}

impl Budget {
    pub(crate) fn new(files_max: usize) -> Rc<Self> {
        Rc::new(Self {
            files_max,
            files: Cell::default(),
            connections: Cell::default(),
            backlog_bytes: Cell::default(),
            stalled: RefCell::default(),
            last_stall: Cell::default(),
            warnings: RefCell::default(),
        })
    }

    /// For a connection that is carried, or a handshake.
    pub(crate) fn connection(self: &Rc<Self>) -> Option<File> {
        self.take(FILES_RESERVED.0, true)
    }

    /// For a listener or a peer connection.
    pub(crate) fn fixture(self: &Rc<Self>) -> Option<File> {
        self.take(FILES_RESERVED.1, false)
    }

    fn take(self: &Rc<Self>, reserved: usize, is_connection: bool) -> Option<File> {
        if !self.has_room_beside(reserved) {
            return None;
        }
        self.files.update(|files| files + 1);
        self.connections
            .update(|count| count + usize::from(is_connection));
        Some(File {
            budget: Rc::clone(self),
            is_connection,
        })
    }

    fn has_room_beside(&self, reserved: usize) -> bool {
        let has_room = self.files.get() + reserved < self.files_max;
        if !has_room {
            self.warn(format!(
                "the relay has used its {} file descriptors, so new connections wait or go to other hosts; raise \
                 muster's limit of open files",
                self.files_max
            ));
        }
        has_room
    }

    pub(crate) fn grant_connections_max(&self) -> usize {
        GRANT_CONNECTIONS_MAX.min(self.files_max / 8)
    }

    pub(crate) fn connections(&self) -> usize {
        self.connections.get()
    }

    pub(crate) fn share(self: &Rc<Self>) -> Share {
        Share {
            budget: Rc::clone(self),
            bytes: 0,
            stall: None,
        }
    }

    /// Logs a problem once, however many connections meet it.
    pub(crate) fn warn(&self, text: String) {
        let mut warnings = self.warnings.borrow_mut();
        if let Some(last) = warnings.get_mut(&text)
            && std::mem::replace(last, Instant::now()).elapsed() < QUIET_TIME
        {
            return;
        }
        warnings.retain(|_, last| last.elapsed() < QUIET_TIME);
        if warnings.len() < WARNINGS_MAX {
            tracing::warn!("{text}");
            warnings.insert(text, Instant::now());
        }
    }

    /// The stream that must end, if the backlog is too large.
    fn surplus(&self) -> Option<(u64, Waker)> {
        let stalled = self.stalled.borrow();
        let is_over = self.backlog_bytes.get() > BACKLOG_BYTES_MAX;
        let (stall, waker) = stalled.first_key_value().filter(|_| is_over)?;
        Some((*stall, waker.clone()))
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let budget = &self.budget;
        budget.files.update(|files| files - 1);
        budget
            .connections
            .update(|count| count - usize::from(self.is_connection));
    }
}

impl Share {
    /// Notes the stream's backlog, and whether its reader has taken anything. Returns false if the stream must end.
    pub(crate) fn set(&mut self, bytes: usize, has_moved: bool, waker: &Waker) -> bool {
        if bytes == 0 && self.bytes == 0 {
            return true;
        }
        let budget = &self.budget;
        let before = std::mem::replace(&mut self.bytes, bytes);
        budget.backlog_bytes.update(|all| all + bytes - before);
        if let Some(stall) = self.stall.take_if(|_| has_moved || bytes == 0) {
            budget.stalled.borrow_mut().remove(&stall);
        }
        if bytes > 0 && self.stall.is_none() {
            budget.last_stall.update(|last| last + 1);
            let stall = *self.stall.insert(budget.last_stall.get());
            budget.stalled.borrow_mut().insert(stall, waker.clone());
        }
        match budget.surplus() {
            Some((stall, _)) if self.stall == Some(stall) => {
                budget.warn(format!(
                    "the relay holds {} MiB that readers do not take, and resets the connections that are stalled longest",
                    BACKLOG_BYTES_MAX >> 20
                ));
                return false;
            }
            Some((_, waker)) => waker.wake(),
            None => {}
        }
        true
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0, false, Waker::noop());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_file_descriptors_to_listeners_and_connections() {
        let budget = Budget::new(100);
        let connections = Vec::from_iter(std::iter::from_fn(|| budget.connection()));
        let fixtures = Vec::from_iter(std::iter::from_fn(|| budget.fixture()));
        assert_eq!((connections.len(), fixtures.len()), (36, 40));
        assert_eq!(budget.connections(), 36);
        drop((connections, fixtures));
        assert_eq!((budget.files.get(), budget.connections()), (0, 0));
    }

    #[test]
    fn only_the_longest_stalled_stream_ends_when_the_backlog_is_too_large() {
        let (budget, waker) = (Budget::new(0), Waker::noop());
        let [mut reading, mut stalled, mut new] = [(); 3].map(|()| budget.share());
        let half = BACKLOG_BYTES_MAX / 2;
        assert!(reading.set(half, false, waker) && stalled.set(half, false, waker));
        assert!(reading.set(half, true, waker) && new.set(1, false, waker));
        assert!(reading.set(half, false, waker));
        assert!(!stalled.set(half, false, waker));
        drop(stalled);
        assert!(reading.set(half, false, waker));
        assert_eq!(budget.backlog_bytes.get(), half + 1);
    }
}
