//! An error, formatted for the user.
//! `confd/deliver/src/faults.rs` converts the errors of files and commands into it.

use agent::chain;
use confd_templates::render::engine::{Location, TemplateError};

use crate::child::Failure;
use crate::reader::Reader;
use crate::resource::ResourceError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// One line.
    pub message: String,
    /// A suggested fix.
    pub hint: Option<String>,
    /// Set for an error in a template.
    pub location: Option<Box<Location>>,
    /// Set if a resource does not load, as far as its file shows its program.
    pub reader: Option<Box<Reader>>,
    pub kind: FaultKind,
}

/// What an error says about the content. Decisions read this, and never the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// The step has run, and failed.
    Failed,
    /// The step timed out or could not run.
    Inconclusive,
    /// The service was not reached, so it has not seen the content.
    Unheard,
    /// Like `Unheard`, because the service does not run. The driver can tell when it appears.
    Absent(Absence),
    /// The disk is full.
    NoSpace,
    /// A render exceeded a limit or was cancelled.
    OverLimit,
    /// The `--exec` service has exited.
    Exit,
    /// The verification may also fail for a service that works, so it withholds no readiness.
    Advisory,
}

/// What the resource makes of a service that does not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// The driver has `absent: fine`.
    Accepted,
    Reported,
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

impl Fault {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: None,
            location: None,
            reader: None,
            kind: FaultKind::Failed,
        }
    }

    pub fn exited(failure: &Failure) -> Self {
        Self::new(failure.message())
            .with_hint("the service's output shows why it exits")
            .with_kind(FaultKind::Exit)
    }

    #[must_use]
    pub fn with_kind(self, kind: FaultKind) -> Self {
        Self { kind, ..self }
    }

    #[must_use]
    pub fn unheard(self) -> Self {
        self.with_kind(FaultKind::Unheard)
    }

    /// Marks the error of a service that does not run.
    #[must_use]
    pub fn absent(self, is_accepted: bool) -> Self {
        self.with_kind(FaultKind::Absent(if is_accepted {
            Absence::Accepted
        } else {
            Absence::Reported
        }))
    }

    /// Whether the service has not seen the content.
    pub fn is_unheard(&self) -> bool {
        matches!(self.kind, FaultKind::Unheard | FaultKind::Absent(_))
    }

    pub fn absence(&self) -> Option<Absence> {
        match self.kind {
            FaultKind::Absent(absence) => Some(absence),
            _ => None,
        }
    }

    #[must_use]
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        self.maybe_hint(Some(hint.into()))
    }

    #[must_use]
    pub fn maybe_hint(self, hint: Option<String>) -> Self {
        Self { hint, ..self }
    }
}
