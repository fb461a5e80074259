//! A fatal error of a command: an error line, a hint line and an exit status that scripts can rely on.
//! Every part reports through this type, so that all failures look alike.

use std::error::Error;
use std::process::ExitCode;

use crate::chain;

pub const FAILED: u8 = 1;
/// Invalid command line or settings; clap uses the same status.
pub const USAGE: u8 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Failure {
    /// Empty if the command has already printed its messages.
    pub message: String,
    pub hint: Option<String>,
    pub status: u8,
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::new(error.to_string())
    }
}

impl Failure {
    /// A runtime failure.
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: None,
            status: FAILED,
        }
    }

    /// A usage error.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(message).with_status(USAGE)
    }

    /// An error with its causes, in one line.
    pub fn from_error(error: &dyn Error) -> Self {
        Self::new(chain(error).replace('\n', " "))
    }

    /// A usage error made from an error and its causes.
    pub fn usage_error(error: &dyn Error) -> Self {
        Self::from_error(error).with_status(USAGE)
    }

    /// An error and its causes, after the operation that failed.
    pub fn during(operation: &str, error: &dyn Error) -> Self {
        Self::new(format!("{operation}: {}", chain(error)))
    }

    pub fn with_status(self, status: u8) -> Self {
        Self { status, ..self }
    }

    pub fn hint(self, hint: impl Into<String>) -> Self {
        self.maybe_hint(Some(hint.into()))
    }

    pub fn maybe_hint(self, hint: Option<String>) -> Self {
        Self { hint, ..self }
    }

    /// Prints the failure and returns the exit status.
    pub fn report(&self) -> ExitCode {
        self.print("error")
    }

    /// Like [`Self::report`], with the capital letter of etcdctl and etcdutl.
    pub fn report_as_etcd(&self) -> ExitCode {
        self.print("Error")
    }

    fn print(&self, label: &str) -> ExitCode {
        // The queued end of a status display would erase these lines.
        crate::output::flush();
        if !self.message.is_empty() {
            crate::eprintln!(
                "{label}: {}",
                syntax::secret::hide_credentials(&self.message)
            );
        }
        if let Some(hint) = &self.hint {
            crate::eprintln!("hint: {hint}");
        }
        ExitCode::from(self.status)
    }
}
