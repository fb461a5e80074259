//! Converts errors into one-line messages: the operation followed by its causes, without repetition.

use std::io;

use agent::chain;
use confd_decide::agent::{Fault, FaultKind};

use crate::command::CommandError;
use crate::files::FileError;

impl From<FileError> for Fault {
    fn from(error: FileError) -> Self {
        let kind = match &error {
            FileError::Io { source, .. } => kind_of(source),
            _ => FaultKind::Failed,
        };
        Self::new(chain(&error))
            .maybe_hint(error.hint())
            .with_kind(kind)
    }
}

/// For an error of a write.
pub(super) fn kind_of(error: &io::Error) -> FaultKind {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => FaultKind::NoSpace,
        _ => FaultKind::Failed,
    }
}

impl From<CommandError> for Fault {
    fn from(error: CommandError) -> Self {
        Self {
            kind: match error {
                CommandError::Failed { .. } => FaultKind::Failed,
                _ => FaultKind::Inconclusive,
            },
            ..Self::new(chain(&error)).maybe_hint(error.hint())
        }
    }
}
