//! The stored owner of a route. Records are recreated on every restart, so their age does not show which service
//! claimed a route first. A lock records that: it is a key under a lease, renewed by every registrator that has an
//! instance of the owner.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Route;
use crate::instance::{LABEL_BYTES_MAX, label};

/// Locks are stored as `<PREFIX><registry>/<host><path>`.
pub const PREFIX: &str = "/muster/routes/";

/// `<lock><HOST_SEPARATOR><node id>` marks a host that has a container of the owner. Its value is a [`Mark`].
pub const HOST_SEPARATOR: char = '#';

/// The owner of each route, by [`name`].
pub type Owners = BTreeMap<String, Owner>;

/// Who owns or claims a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    pub service: String,
    /// The Compose project, if the service is named after its image. It is empty outside Compose.
    pub project: Option<String>,
}

impl Owner {
    /// Whether `claimant` gets requests for this owner's route.
    #[must_use]
    pub fn admits(&self, claimant: &Self) -> bool {
        let projects = self.project.as_ref().zip(claimant.project.as_ref());
        self.service == claimant.service && projects.is_none_or(|(own, other)| own == other)
    }
}

/// A service in any project.
impl From<&str> for Owner {
    fn from(service: &str) -> Self {
        Self {
            service: service.to_owned(),
            project: None,
        }
    }
}

/// The value of a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The owner.
    pub service: String,
    /// See [`Owner::project`]. A lock that version 0.7 stored has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Whether the route strips its path, and so matches only whole segments.
    #[serde(default, skip_serializing_if = "super::is_default")]
    pub strip: bool,
    /// Whether a wider route gets the requests while the owner has no instance. Never set for a protected route.
    #[serde(default, skip_serializing_if = "super::is_default")]
    pub fall_through: bool,
    /// Present while a container of the owner with this route protected exists. Every registrator renews such a lock, so it
    /// also outlasts that container's host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_by: Option<HeldBy>,
    /// A stopped container has taken it, and no container of the owner has run since. Any running claimant may take it over.
    #[serde(default, skip_serializing_if = "super::is_default")]
    pub provisional: bool,
}

impl Lock {
    #[must_use]
    pub fn owner(&self) -> Owner {
        Owner {
            service: self.service.clone(),
            project: self.project.clone(),
        }
    }
}

/// A container that keeps a protected route from wider routes, whether or not it runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldBy {
    /// The node id of its registrator.
    pub host: String,
    pub container: String,
}

/// The value of a host's mark. No reader takes it for a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The service.
    pub owner: String,
    /// The [`digest`] of the route on the host's newest container, running or not.
    pub options: u64,
}

/// Identifies a route with all its options, without revealing its password hashes.
#[must_use]
pub fn digest(route: &Route) -> u64 {
    let route = Route {
        owned_by: None,
        ..route.clone()
    };
    // Serializing a route cannot fail.
    let json = serde_json::to_vec(&route).unwrap_or_default();
    let hash = ring::digest::digest(&ring::digest::SHA256, &json);
    hash.as_ref()
        .first_chunk()
        .copied()
        .map_or(0, u64::from_be_bytes)
}

/// The route that a lock keeps from wider routes, with its owner; `None` if it lets requests fall through or is invalid.
#[must_use]
pub fn held(name: &str, value: &[u8]) -> Option<(Route, String)> {
    let (route, lock) = parse(name, value)?;
    (!lock.fall_through).then_some((route, lock.service))
}

/// A lock with its route; `None` if the name or the value is invalid.
#[must_use]
pub fn parse(name: &str, value: &[u8]) -> Option<(Route, Lock)> {
    let lock: Lock = serde_json::from_slice(value).ok()?;
    let address = name.trim_start_matches('=');
    let (host, path) = address.split_at(address.find('/')?);
    let route = Route {
        exact: address != name,
        strip: lock.strip,
        ..Route::new(host, path).ok()?
    };
    route.check().ok().map(|()| (route, lock))
}

/// The name of a route's lock. A leading `=` marks an exact route.
#[must_use]
pub fn name(route: &Route) -> String {
    let exact = if route.exact { "=" } else { "" };
    format!("{exact}{}{}", route.host, route.path)
}

/// The prefix of the locks for the records below `root`. Each registry has its own front ends, and so its own owners.
#[must_use]
pub fn registry_prefix(root: &str) -> String {
    format!("{PREFIX}{}/", label(root, LABEL_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_lock_admits_its_project_and_containers_with_a_chosen_name() {
        let claimants = [Some("prod"), Some("staging"), None].map(|project| Owner {
            service: "app".into(),
            project: project.map(Into::into),
        });
        for (stored, expected) in [
            (r#"{"service":"app","project":"prod"}"#, [true, false, true]),
            (r#"{"service":"app"}"#, [true; 3]),
            (r#"{"service":"other"}"#, [false; 3]),
            (r#"{"service":"app","provisional":true}"#, [true; 3]),
        ] {
            let (_, lock) = parse("a.test/", stored.as_bytes()).unwrap();
            assert_eq!(serde_json::to_string(&lock).unwrap(), stored);
            assert_eq!(
                claimants
                    .each_ref()
                    .map(|claimant| lock.owner().admits(claimant)),
                expected
            );
        }
    }
}
