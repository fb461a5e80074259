//! An error, formatted for the user.
//! `deliver/faults.rs` converts the typed errors into it.

use crate::decide::child::Failure;
use crate::decide::reader::Reader;
use crate::render::engine::Location;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// One line.
    pub message: String,
    /// A suggested fix.
    pub hint: Option<String>,
    /// Set for an error in a template.
    pub location: Option<Box<Location>>,
    /// Set if a resource does not load, as far as its file shows its program.
    pub(crate) reader: Option<Box<Reader>>,
    /// The step timed out or could not run, so the failure says nothing about the content.
    pub is_inconclusive: bool,
    /// The service was not reached, so it has not seen the content.
    pub is_unheard: bool,
    /// Set if that is because the service does not run, and the driver can tell when it appears.
    pub absence: Option<Absence>,
    /// The reload has overlapped with that of another resource, whose file may be the cause.
    pub is_shared: bool,
    /// A render exceeded a limit or was cancelled.
    pub is_over_limit: bool,
    /// The `--exec` service has exited.
    pub is_exit: bool,
    /// The check may also fail for a service that works, so it withholds no readiness.
    pub is_advisory: bool,
}

/// What the resource makes of a service that does not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// The driver has `absent: fine`.
    Accepted,
    Reported,
}

impl Fault {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: None,
            location: None,
            reader: None,
            is_inconclusive: false,
            is_unheard: false,
            absence: None,
            is_shared: false,
            is_over_limit: false,
            is_exit: false,
            is_advisory: false,
        }
    }

    pub fn exited(failure: &Failure) -> Self {
        Self {
            is_exit: true,
            ..Self::new(failure.message()).with_hint("the service's output shows why it exits")
        }
    }

    #[must_use]
    pub fn unheard(self) -> Self {
        Self {
            is_unheard: true,
            ..self
        }
    }

    /// Marks the error of a service that does not run.
    #[must_use]
    pub fn absent(self, is_accepted: bool) -> Self {
        let absence = if is_accepted {
            Absence::Accepted
        } else {
            Absence::Reported
        };
        Self {
            absence: Some(absence),
            ..self.unheard()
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
