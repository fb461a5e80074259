//! Exits the process on unrecoverable errors.
//! Each cause has a distinct exit status.

use std::error::Error;

use agent::chain;

/// The discriminant is the exit status. `docs/store/operations.md` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// This member's data is lost or outdated, so an operator must replace the member. Same status as a failed start.
    DataLost = 1,
    /// This member was removed from its cluster (`EX_UNAVAILABLE`). Restarting does not help.
    Removed = 69,
    /// An invariant was violated (`EX_SOFTWARE`). This is a bug.
    Invariant = 70,
    /// The log or a snapshot could not be written or synced (`EX_IOERR`). The state on disk is unknown until the next
    /// recovery, so the process must not continue.
    DiskFailed = 74,
}

impl Exit {
    /// Logs the error with its causes and a hint, and ends the process.
    pub fn end(self, error: &dyn Error, hint: Option<&str>) -> ! {
        self.end_with_reason(&format!("failed to {}", chain(error)), hint)
    }

    /// Like [`Exit::end`], for a reason that is not an error.
    pub(crate) fn end_with_reason(self, reason: &str, hint: Option<&str>) -> ! {
        tracing::error!(status = self as i32, hint, "the store is exiting: {reason}");
        agent::output::flush();
        std::process::exit(self as i32)
    }
}

/// Exits the process if the owning thread panics. Without its driver or disk thread, a store would accept requests and
/// never respond.
pub(crate) struct ExitOnPanic(pub(crate) &'static str);

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(
                status = Exit::Invariant as i32,
                "the store is exiting: its {} thread panicked",
                self.0
            );
            agent::output::flush();
            std::process::exit(Exit::Invariant as i32);
        }
    }
}
