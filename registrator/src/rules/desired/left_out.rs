//! Why a port or a whole container is not registered. The kind of reason decides what happens to keys that the registry
//! holds already; the text is for people only.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeftOut {
    /// Excluded by a rule, a label or the container's state. Its keys are removed.
    Ruled(String),
    /// The port is declared in the host's network, and nothing listens on it yet.
    NotListening,
    /// Its health check fails. Its keys are removed, and a fault is reported.
    Unhealthy(String),
    /// A setting is invalid, so the wanted keys are unknown. Existing keys are kept.
    Unclear(String),
}

impl LeftOut {
    /// Whether the keys that the registry holds must stay as they are.
    #[must_use]
    pub fn is_unclear(&self) -> bool {
        matches!(self, Self::Unclear(_))
    }

    /// Whether the operator needs to act.
    #[must_use]
    pub fn is_fault(&self) -> bool {
        matches!(self, Self::Unclear(_) | Self::Unhealthy(_))
    }
}

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ruled(why) | Self::Unhealthy(why) | Self::Unclear(why) => f.write_str(why),
            Self::NotListening => f.write_str(
                "nothing listens on it in the host's network yet (a SERVICE_<port>_NAME label registers it anyway)",
            ),
        }
    }
}

impl From<String> for LeftOut {
    fn from(why: String) -> Self {
        Self::Ruled(why)
    }
}
