//! [pure] The error of a backend read: a message for users and a machine-readable reason.

use std::time::Duration;

/// The error categories that `/status` and the metrics report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// The connection failed, or closed before the response was complete.
    Unreachable,
    /// The client lacks read permission.
    Refused,
    /// The source leaves out keys that the client may not read.
    Hidden,
    /// The result is empty, and the source does not confirm that the client could see existing keys.
    Unconfirmed,
    /// The source is temporarily unavailable: sealed, on standby, without a leader, or rate limiting.
    Busy,
    /// The response violates the source's API, such as a proxy's error page or an undecodable value.
    Invalid,
}

impl Reason {
    pub(crate) const ALL: [Self; 6] = [
        Self::Unreachable,
        Self::Refused,
        Self::Hidden,
        Self::Unconfirmed,
        Self::Busy,
        Self::Invalid,
    ];

    /// The label in `/status` and the metrics.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Refused => "refused",
            Self::Hidden => "hidden",
            Self::Unconfirmed => "unconfirmed",
            Self::Busy => "busy",
            Self::Invalid => "invalid",
        }
    }
}

/// Why keys could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SourceError {
    pub(crate) reason: Reason,
    /// One line.
    pub(crate) message: String,
    /// How to fix the error.
    pub(crate) hint: Option<String>,
    /// The delay that the source requested with `Retry-After`.
    pub(crate) wait: Option<Duration>,
}

impl SourceError {
    /// The reason defaults to [`Reason::Unreachable`].
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            reason: Reason::Unreachable,
            message: message.into(),
            hint: None,
            wait: None,
        }
    }

    pub(crate) fn hinted(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            hint: Some(hint.into()),
            ..Self::new(message)
        }
    }

    #[must_use]
    pub(crate) fn because(self, reason: Reason) -> Self {
        Self { reason, ..self }
    }
}
