//! Errors as one line for people: the operation, then its causes, each said once.

use diagnostics::chain;

use crate::agent::Fault;
use crate::command::CommandError;
use crate::engine::TemplateError;
use crate::files::FileError;
use crate::resource::ResourceError;

impl From<FileError> for Fault {
    fn from(error: FileError) -> Self {
        Self {
            message: chain(&error),
            hint: error.hint(),
        }
    }
}

impl From<CommandError> for Fault {
    fn from(error: CommandError) -> Self {
        Self {
            message: chain(&error),
            hint: error.hint(),
        }
    }
}

impl From<TemplateError> for Fault {
    fn from(error: TemplateError) -> Self {
        Self {
            message: chain(&error),
            hint: error.hint(),
        }
    }
}

impl From<ResourceError> for Fault {
    fn from(error: ResourceError) -> Self {
        Self {
            message: chain(&error),
            hint: error.hint(),
        }
    }
}
