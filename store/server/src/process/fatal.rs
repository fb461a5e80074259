//! Ends of the process that nothing can be done about, each with its own exit status.

use std::error::Error;

use diagnostics::chain;

/// Why the process ends. The value is the exit status; the operator page lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// This member's data is lost or outdated: a person must replace it. The status of a failed start.
    DataLost = 1,
    /// This member has been removed from its cluster (`EX_UNAVAILABLE`): starting it again is of no
    /// use.
    Removed = 69,
    /// A promise of the design is broken (`EX_SOFTWARE`): please report it.
    Invariant = 70,
    /// The log or a snapshot could not be written or synced (`EX_IOERR`). What is on disk is
    /// unknown until the folder is opened anew, so the process must not go on.
    DiskFailed = 74,
}

impl Exit {
    /// Logs the error with its causes and a hint, and ends the process.
    pub fn end(self, error: &dyn Error, hint: Option<&str>) -> ! {
        self.end_because(&format!("failed to {}", chain(error)), hint)
    }

    /// As [`Exit::end`], where nothing has failed.
    pub(crate) fn end_because(self, reason: &str, hint: Option<&str>) -> ! {
        tracing::error!(status = self as i32, hint, "the store ends: {reason}");
        std::process::exit(self as i32)
    }
}

/// Ends the process when the thread that holds it panics: a store without its driver or disk
/// thread would accept requests and answer none.
pub(crate) struct ExitOnPanic(pub(crate) &'static str);

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(
                status = Exit::Invariant as i32,
                "the store ends: its {} thread panicked",
                self.0
            );
            std::process::exit(Exit::Invariant as i32);
        }
    }
}
