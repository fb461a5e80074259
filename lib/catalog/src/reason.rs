//! Why a container lacks a route, as a value. Code reads the kind and the label, and only people read the text.
//! [`crate::agent::Unrouted`] adds the container, and the status around it the host.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reason {
    /// A reader that knows no kinds shows only this, so it must be complete by itself.
    #[serde(rename = "reason")]
    pub text: String,
    #[serde(default)]
    pub kind: ReasonKind,
    /// The label's name, with [`ReasonKind::Label`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReasonKind {
    /// A `muster.*` label is invalid, or its route cannot be served.
    Label,
    /// Other settings are invalid or not supported. The text lists all.
    Settings,
    /// The whole container is not registered, as without a port or a network.
    Skipped,
    /// The route is in the labels of a proxy that `--labels` does not name. That proxy may serve it.
    OtherProxy,
    /// A status of version 0.8 has no kind, and one of a later version may have a new kind.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Reason {
    pub fn new(kind: ReasonKind, text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            kind,
            label: None,
        }
    }

    #[must_use]
    pub fn of_label(label: &str, text: &str) -> Self {
        Self {
            label: Some(label.to_owned()),
            ..Self::new(ReasonKind::Label, text)
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
