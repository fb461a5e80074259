//! What a custom template does not get, because it cannot apply the protection in a container's labels.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::covers;

/// A service or route that a file leaves out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protected {
    /// A service, in a list that does not say which services it wants.
    Unexpected(String),
    /// A service, in a list with `protected=false`.
    Excluded(String),
    /// A route, which the template gets as closed.
    Route(String),
}

impl Protected {
    /// Whether it may affect a request for `host`, whose route belongs to `service`.
    #[must_use]
    pub fn concerns(&self, host: &str, service: Option<&str>) -> bool {
        match self {
            Self::Unexpected(name) | Self::Excluded(name) => Some(name.as_str()) == service,
            Self::Route(route) => covers(route.split(['/', ' ']).next().unwrap_or_default(), host),
        }
    }

    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Unexpected(_) => {
                "serve it by its label muster.route with the template nginx or haproxy, or remove its protection labels. In Tera's \
                 services(), protected=\"any\" lists it for a template that protects it itself, and protected=false makes this a note"
            }
            Self::Excluded(_) => {
                "to serve it here, use its label muster.route with the template nginx or haproxy, or remove its protection labels"
            }
            Self::Route(_) => {
                "to serve it here, use the template nginx, or remove its protection labels. Any other template must refuse that \
                 path; the current nginx-routes.tera and haproxy-routes.tera refuse its whole site"
            }
        }
    }
}

impl fmt::Display for Protected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (noun, name) = match self {
            Self::Unexpected(name) | Self::Excluded(name) => ("service", name),
            Self::Route(name) => ("route", name),
        };
        write!(
            f,
            "{noun} {name} is left out, because the template would bypass the protection in its labels"
        )
    }
}
