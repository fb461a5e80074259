//! The stored owner of a route. Records are recreated on every restart, so their age does not show which service
//! claimed a route first. A lock records that: it is a key under a lease, renewed by every registrator that has an
//! instance of the owner.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Route;
use crate::instance::{LABEL_BYTES_MAX, label};
use crate::layout::{Kind, Layout};

/// Locks are stored as `<PREFIX><registry>/<host><path>`.
pub const PREFIX: &str = "/muster/routes/";

/// The owning service of each route, by [`name`].
pub type Owners = BTreeMap<String, String>;

/// The value of a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The owner.
    pub service: String,
}

/// The name of a route's lock. A leading `=` marks an exact route.
#[must_use]
pub fn name(route: &Route) -> String {
    let exact = if route.exact { "=" } else { "" };
    format!("{exact}{}{}", route.host, route.path)
}

/// The layout whose routes are locked; `None` if no layout carries routes.
#[must_use]
pub fn layout(layouts: &[Layout]) -> Option<&Layout> {
    let find_layout = |kind| layouts.iter().find(|layout| layout.kind() == kind);
    find_layout(Kind::Native).or_else(|| find_layout(Kind::Traefik))
}

/// The prefix of a layout's locks. Registries below different prefixes have different front ends, and so different owners.
#[must_use]
pub fn prefix(layout: &Layout) -> String {
    format!("{PREFIX}{}/", label(&layout.root(), LABEL_BYTES_MAX))
}
