//! The services that a host has seen working, and so expects to work. Its registrator saves them for its next start.
//! Outside a fleet they are also a key without a lease, which shows the other hosts what is missing while this one is off.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::agent::{CONFD_PREFIX, registrator_key};
use crate::instance::{LABEL_BYTES_MAX, label};
use crate::route::{Route, lock};

/// The version written into values. Readers accept later ones: fields are only ever added.
pub const VERSION: u32 = 1;

/// Follows the key of the registrator's status, so the rights to that prefix cover it.
pub const KEY_SUFFIX: &str = "/expected";

#[must_use]
pub fn key(node_id: &str) -> String {
    registrator_key(node_id) + KEY_SUFFIX
}

/// Exists once the built-in proxy has served the records below `registry`, outside a fleet.
#[must_use]
pub fn proxy_key(registry: &str) -> String {
    format!(
        "{CONFD_PREFIX}expected-{}",
        label(registry, LABEL_BYTES_MAX)
    )
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectations {
    pub version: u32,
    pub node: String,
    /// The prefix of the host's records.
    pub registry: String,
    /// The id of the boot in which it was written.
    pub boot: String,
    pub containers: Vec<Expected>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub own_logins: OwnLogins,
}

/// [`crate::record::Origin::own_logins`] by container id, also for the containers that an operator has stopped.
pub type OwnLogins = BTreeMap<String, BTreeSet<String>>;

/// A container that is expected to work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Expected {
    pub id: String,
    pub name: String,
    /// `PROJECT/SERVICE`, if Compose has created it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compose: Option<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub services: BTreeSet<String>,
    /// Without their options.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Route>,
    /// The locks of its protected routes, by [`lock::name`]. They stay if the engine removes it because of a crash.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub holds: BTreeMap<String, lock::Lock>,
    /// The TCP ports inside the container on which it was seen listening.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ports: BTreeSet<u16>,
    /// Whether its own labels ask for those routes. Other routes are named after its image, and identify nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_site: bool,
    /// Whether the engine removes it when it exits, as with `docker run --rm`, or a prune has removed it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_auto_removed: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_on_podman: bool,
    /// Whether it has passed a health check, or a container that it replaces has.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_healthy: bool,
    /// Whether a drain or maintenance suspends the expectation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_drained: bool,
    /// How it has ended, as in [`crate::report::Outage::reason`]; `None` while it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
}

impl Expected {
    /// Whether both have the same name, or belong to the same Compose service.
    #[must_use]
    pub fn is_same_service(&self, other: &Self) -> bool {
        self.name == other.name || (self.compose.is_some() && self.compose == other.compose)
    }

    #[must_use]
    pub fn has_route(&self, route: &Route) -> bool {
        let is_same = |own: &Route| own.host == route.host && lock::name(own) == lock::name(route);
        self.routes.iter().any(is_same)
    }
}
