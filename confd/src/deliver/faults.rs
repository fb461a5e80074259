//! Converts errors into one-line messages: the operation followed by its causes, without repetition.

use std::io;

use agent::chain;

use crate::decide::agent::{Fault, FaultKind};
use crate::decide::resource::ResourceError;
use crate::deliver::command::CommandError;
use crate::deliver::files::FileError;
use crate::render::engine::TemplateError;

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

impl From<TemplateError> for Fault {
    fn from(error: TemplateError) -> Self {
        Self {
            location: Some(Box::new(error.location.clone())),
            ..Self::new(chain(&error)).maybe_hint(error.hint())
        }
    }
}

impl From<ResourceError> for Fault {
    fn from(error: ResourceError) -> Self {
        Self::new(chain(&error)).maybe_hint(error.hint())
    }
}
