//! Why a port or a whole container is not registered. The kind of reason decides what happens to keys that the registry
//! holds already; the text is for people only.

use std::fmt;

use catalog::record::State;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SkipReason {
    /// Excluded by a rule, a label or the container's state. Its keys are removed.
    Excluded(String),
    /// The port is declared in the host's network, and nothing listens on it yet.
    NotListening,
    /// Its health check fails. Its keys are removed, and a fault is reported.
    Unhealthy(String),
    /// Its service is single, and another place holds it. Its keys are removed, and a fault is reported.
    SecondCopy(String),
    /// A setting is invalid, so the wanted keys are unknown. Existing keys are kept.
    Invalid(String),
}

impl SkipReason {
    /// Whether the keys that the registry holds must stay as they are.
    #[must_use]
    pub fn is_invalid(&self) -> bool {
        matches!(self, Self::Invalid(_))
    }

    /// The state of an instance that its check keeps out for this reason.
    pub(super) fn check_state(&self) -> State {
        match self {
            Self::Unhealthy(_) | Self::SecondCopy(_) => State::Down,
            _ => State::Starting,
        }
    }

    /// Whether the operator needs to act.
    #[must_use]
    pub fn is_fault(&self) -> bool {
        matches!(
            self,
            Self::Invalid(_) | Self::Unhealthy(_) | Self::SecondCopy(_)
        )
    }
}

impl fmt::Display for SkipReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Excluded(reason) | Self::Unhealthy(reason) | Self::SecondCopy(reason) | Self::Invalid(reason) => {
f.write_str(reason)
}
            Self::NotListening => f.write_str(
                "nothing listens on it in the host's network yet (a SERVICE_<port>_NAME label registers it anyway)",
            ),
        }
    }
}

impl From<String> for SkipReason {
    fn from(reason: String) -> Self {
        Self::Excluded(reason)
    }
}
