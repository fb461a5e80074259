//! Reports a fatal error: an error line, a hint line and an exit status that scripts can rely on.
//! `muster --help` prints the table [`STATUSES`].

use std::error::Error;
use std::process::ExitCode;

use store_server::process::fatal::Exit;

pub(crate) const SUCCESS: u8 = 0;
const FAILED: u8 = 1;
/// Invalid command line; clap uses the same status.
const USAGE: u8 = 2;
/// The member was removed from its cluster.
const REMOVED: u8 = Exit::Removed as u8;
/// The store violated an internal invariant.
const INVARIANT: u8 = Exit::Invariant as u8;
/// The store's disk failed a write or a sync.
const DISK_FAILED: u8 = Exit::DiskFailed as u8;
/// A second Ctrl-C or SIGTERM cut the shutdown short; the shell's status for an interrupted program.
pub(crate) const FORCED: u8 = 130;

/// Every exit status, with its meaning.
pub(crate) const STATUSES: &[(u8, &str)] = &[
    (SUCCESS, "success; after SIGTERM or Ctrl-C: clean shutdown"),
    (FAILED, "failure: see the error line and the hint"),
    (
        USAGE,
        "usage error: unknown command or flag, or an invalid value",
    ),
    (
        REMOVED,
        "the store was removed from its cluster and stopped",
    ),
    (
        INVARIANT,
        "the store hit an internal error and stopped: please report it with the log",
    ),
    (
        DISK_FAILED,
        "the store's disk failed a write or a sync; nothing acknowledged is lost",
    ),
    (FORCED, "a second Ctrl-C or SIGTERM cut the shutdown short"),
];

/// A fatal error for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    line: String,
    hint: Option<String>,
    status: u8,
}

impl Failure {
    /// A runtime failure.
    pub(crate) fn new(line: impl Into<String>) -> Self {
        Self {
            line: line.into(),
            hint: None,
            status: FAILED,
        }
    }

    /// A usage error.
    pub(crate) fn usage(line: impl Into<String>) -> Self {
        Self {
            line: line.into(),
            hint: None,
            status: USAGE,
        }
    }

    /// An error with its causes, in one line.
    pub(crate) fn from_error(error: &dyn Error) -> Self {
        Self::new(diagnostics::chain(error).replace('\n', " "))
    }

    /// A usage error made from an error and its causes.
    pub(crate) fn usage_error(error: &dyn Error) -> Self {
        Self {
            status: USAGE,
            ..Self::from_error(error)
        }
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub(crate) fn maybe_hint(mut self, hint: Option<String>) -> Self {
        self.hint = hint;
        self
    }

    /// Prints the failure and returns the exit status.
    pub(crate) fn report(&self) -> ExitCode {
        eprintln!("error: {}", self.line);
        if let Some(hint) = &self.hint {
            eprintln!("hint: {hint}");
        }
        ExitCode::from(self.status)
    }
}
