//! [pure] The error of a backend read: a message for users and a machine-readable reason.

use std::time::Duration;

pub use store_client::mirror::Reason;

/// Why keys could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SourceError {
    pub reason: Reason,
    /// One line.
    pub message: String,
    /// How to fix the error.
    pub hint: Option<String>,
    /// The delay that the source requested with `Retry-After`.
    pub(crate) retry_after: Option<Duration>,
}

impl SourceError {
    /// The reason defaults to [`Reason::Unreachable`].
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            reason: Reason::Unreachable,
            message: message.into(),
            hint: None,
            retry_after: None,
        }
    }

    pub(crate) fn hinted(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            hint: Some(hint.into()),
            ..Self::new(message)
        }
    }

    #[must_use]
    pub(crate) fn with_reason(self, reason: Reason) -> Self {
        Self { reason, ..self }
    }
}
