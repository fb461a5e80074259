//! What a custom template does not get, because it cannot apply the protection in a container's labels.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A service that a file leaves out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protected {
    /// In a list that does not say which services it wants.
    Unexpected(String),
    /// In a list with `protected=false`.
    Excluded(String),
}

/// The details of a [`Protected`], which version 0.8 does not report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Omission {
    /// Whether only some of the service's instances are left out.
    pub is_part: bool,
    /// Names a container with its route or label, and what shows that the file is a proxy's.
    pub cause: String,
}

impl Omission {
    /// `headline` is the text of its [`Protected`].
    #[must_use]
    pub fn text(&self, headline: &str) -> String {
        let part = if self.is_part { "a part of " } else { "" };
        format!("{part}{headline}: {}", self.cause)
    }
}

impl Protected {
    #[must_use]
    pub fn service(&self) -> &str {
        let (Self::Unexpected(name) | Self::Excluded(name)) = self;
        name
    }

    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Unexpected(_) => {
                "serve it by its label muster.route with the template nginx or haproxy, or remove its protection labels. In Tera's \
                 services(), protected=\"any\" lists it for a template that protects it itself, and protected=false makes this a note. \
                 A Go template gets it from getvs"
            }
            Self::Excluded(_) => {
                "to serve it here, use its label muster.route with the template nginx or haproxy, or remove its protection labels"
            }
        }
    }
}

impl fmt::Display for Protected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.service();
        write!(
            f,
            "service {name} is left out, because the template would bypass the protection in its labels"
        )
    }
}
