//! Command failures: an `Error:` line on stderr, an optional hint, and etcdutl's exit status.
//! `store-ctl` converts them for the commands that it shares with this crate.

use std::error::Error;
use std::process::ExitCode;

use crate::exit::Exit;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The error message.
    pub message: String,
    pub hint: Option<String>,
    pub exit: Exit,
}

impl Failure {
    pub(crate) fn error(line: impl Into<String>) -> Self {
        Self {
            message: line.into(),
            hint: None,
            exit: Exit::Error,
        }
    }

    pub(crate) fn bad_arguments(line: impl Into<String>) -> Self {
        Self {
            exit: Exit::BadArguments,
            ..Self::error(line)
        }
    }

    pub(crate) fn bad_feature(line: impl Into<String>) -> Self {
        Self {
            exit: Exit::BadFeature,
            ..Self::error(line)
        }
    }

    /// Formats an error and its causes, prefixed with the operation that failed.
    pub(crate) fn from_error(operation: &str, error: &dyn Error) -> Self {
        Self::error(format!("{operation}: {}", diagnostics::chain(error)))
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub(crate) fn maybe_hint(mut self, hint: Option<String>) -> Self {
        self.hint = hint;
        self
    }

    /// Prints the failure and returns its exit status.
    #[must_use]
    pub fn report(&self) -> ExitCode {
        eprintln!("Error: {}", self.message);
        if let Some(hint) = &self.hint {
            eprintln!("hint: {hint}");
        }
        ExitCode::from(self.exit.status())
    }
}
