//! What a host reports about its grants: to operators in the store, and to containers in a file beside the sockets.
//! Both are informative. No right depends on them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::agent::{self, Drains};
use crate::grant::service::Service;
use crate::record::Record;

/// The file with the [`Notice`] in a grant's folder.
pub const NOTICE_FILE: &str = "grant.json";

/// A host's value below [`super::USAGE_PREFIX`], under a lease. A host writes none without a grant or such a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// Format version; writers set [`super::VERSION`].
    pub version: u32,
    /// The store revision of the grants that are in force there.
    pub revision: i64,
    /// The folder that holds the grants' folders.
    pub folder: String,
    /// By name. The empty name stands for the links of the host's operator.
    pub grants: BTreeMap<String, Use>,
    pub drains: Drains,
    /// How many of the open connections in `drains` carry no call, by the same keys.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub idle: BTreeMap<String, usize>,
    /// A resource with `reach: fleet` uses this host's relay. Its confd may have no status, as with `--onetime`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub template: bool,
}

/// One grant on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Use {
    /// Open connections to the store.
    pub open: usize,
    /// What is wrong with the folder.
    pub problem: Option<String>,
    pub services: BTreeMap<Service, Calls>,
}

/// One service's socket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Calls {
    pub open: usize,
    /// Why a new connection would be closed.
    pub problem: Option<String>,
    /// Why the last connection was closed although an instance was up.
    pub failure: Option<String>,
    /// Whether a connection was refused within the last minute, and none has been opened since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refusing: bool,
    /// While the service has no record: the host of the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_host: Option<String>,
}

/// Tells the programs in a container where they run, and why a socket leads nowhere.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notice {
    pub grant: String,
    pub host: String,
    /// Each with [`Calls::problem`].
    pub services: BTreeMap<Service, Option<String>>,
}

/// Whether a host has a socket for the service of a record, which need not be registered yet. `value` is its [`Usage`].
#[must_use]
pub fn has_link_to(value: &[u8], record: &Record) -> bool {
    let usage = serde_json::from_slice::<Usage>(value).unwrap_or_default();
    let mut services = usage.grants.values().flat_map(|one| one.services.keys());
    services.any(|service| service.names(record))
}

/// The start of the status keys that the agents of one `kind` may write through a grant on a host. No other status key
/// has a colon.
#[must_use]
pub fn status_prefix(kind: &str, host: &str, grant: &str) -> String {
    format!("{}{kind}/{host}/{grant}:", agent::PREFIX)
}

/// The grant through which the status with this key was written.
#[must_use]
pub fn grant_of_status(key: &str) -> Option<&str> {
    let last = key.strip_prefix(agent::PREFIX)?.splitn(3, '/').nth(2)?;
    Some(last.split_once(':')?.0)
}

impl Notice {
    #[must_use]
    pub fn from_json(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    /// The key and value under which an agent in the container publishes its status. The agent has named both after the
    /// container, and they are now the host's.
    #[must_use]
    pub fn status(&self, key: &str, value: &str) -> Option<(String, String)> {
        let (kind, rest) = key.strip_prefix(agent::PREFIX)?.split_once('/')?;
        let mut status: Value = serde_json::from_str(value).ok()?;
        let container = std::mem::replace(status.get_mut("node")?, self.host.clone().into());
        if let Some(Value::String(folder)) = status.get_mut("confdir") {
            *folder = format!("{}:{folder}", container.as_str()?);
        }
        let key = status_prefix(kind, &self.host, &self.grant) + &rest.replace('/', ":");
        Some((key, status.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::example;

    #[test]
    fn a_link_leads_to_a_service_that_has_no_record_or_a_drained_one() {
        let record = example();
        let usage = |service: &str, drains: &str| {
            let grants = format!(r#"{{"app":{{"services":{{"{service}":{{}}}}}}}}"#);
            format!(r#"{{"grants":{grants},"drains":{drains}}}"#).into_bytes()
        };
        for drains in ["{}", r#"{"prefixes":["/"],"open":{"/services/a/b":0}}"#] {
            assert!(has_link_to(&usage(&record.name, drains), &record));
            assert!(!has_link_to(&usage("another", drains), &record));
        }
    }
}
