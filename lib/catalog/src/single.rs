//! A single service has one holder: the host and Compose service that first ran it with the label `muster.single`.
//! The holder is an override without a lease, so that an outage cannot hand the service to an empty copy.
//!
//! A registrator keeps any other copy out of the registry, and so out of DNS and routes. The hosts of the callers check it too,
//! because a record may come from another writer, or outlive its registrator.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::record::Record;

/// Followed by the service's name; the value is a [`Holder`].
pub const PREFIX: &str = "/muster/overrides/single/";

/// By service.
pub type Holders = BTreeMap<String, Holder>;

/// The default holds nothing, and stands for a damaged value.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Holder {
    pub host: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The Compose service. Another one of the same project has other data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The container's name, outside Compose.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
}

#[must_use]
pub fn key(service: &str) -> String {
    format!("{PREFIX}{service}")
}

/// Parses a key and its value. A damaged value must not free the service for a second copy.
#[must_use]
pub fn entry(key: &str, value: &[u8]) -> Option<(String, Holder)> {
    let service = key.strip_prefix(PREFIX)?.to_owned();
    Some((service, serde_json::from_slice(value).unwrap_or_default()))
}

impl Holder {
    /// `compose` is the container's project and service.
    #[must_use]
    pub fn new(host: &str, compose: Option<(&str, &str)>, container: Option<&str>) -> Self {
        Self {
            host: host.to_owned(),
            project: compose.map(|(project, _)| project.to_owned()),
            service: compose.map(|(_, service)| service.to_owned()),
            container: container.filter(|_| compose.is_none()).map(str::to_owned),
        }
    }

    /// The place of a record's container.
    #[must_use]
    pub fn of(record: &Record) -> Self {
        let container = record.container.as_ref();
        let compose = container.and_then(|one| one.project.as_deref().zip(one.service.as_deref()));
        Self::new(&record.node, compose, container.map(|one| &*one.name))
    }

    /// Whether `target` is this place's name, or the first parts of it.
    #[must_use]
    pub fn is_within(&self, target: &str) -> bool {
        self.host.eq_ignore_ascii_case(target)
            || format!("{self}/").starts_with(&format!("{target}/"))
    }

    #[must_use]
    pub fn to_json(&self) -> String {
        // Serialising strings cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// `HOST/PROJECT/SERVICE` or `HOST/CONTAINER`, as `muster services --move-to` takes it.
impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.is_empty() {
            return f.write_str("a holder whose stored value is damaged");
        }
        f.write_str(&self.host)?;
        let parts = [&self.project, &self.service, &self.container];
        (parts.into_iter().flatten()).try_for_each(|part| write!(f, "/{part}"))
    }
}
