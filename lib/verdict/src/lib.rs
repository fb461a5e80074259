//! Follows a failure along the calls between services, down to its cause. `muster explain`, `doctor`, `traffic` and `services`,
//! the board and the page all read the same [`Keys`], and ask the same [`Graph`].
//!
//! Each registrator writes a `report` on its containers. `graph.rs` judges one call, `chain.rs` follows the calls of one service,
//! and `findings.rs` lists what is wrong anywhere.

mod chain;
mod findings;
mod graph;
#[cfg(test)]
mod tests;
pub mod trace;

use std::collections::BTreeMap;

use serde::Serialize;

pub use self::chain::{Call, Chain, Node};
pub use self::findings::Finding;
pub use self::graph::Graph;
use catalog::agent::{Agent, REGISTRATOR_PREFIX, Registrator};
use catalog::fleet::{self, Host, HostStatus};
use catalog::grant::service::Places;
use catalog::grant::{self, Grant, RIGHTS_PREFIX, USAGE_PREFIX};
use catalog::record::Record;
use catalog::single;
use catalog::usage::Usage;

/// What [`Keys`] needs besides the records. A worker may read each of them.
pub const PREFIXES: [&str; 5] = [
    REGISTRATOR_PREFIX,
    grant::PREFIX,
    fleet::HOSTS_PREFIX,
    fleet::STATUS_PREFIX,
    single::PREFIX,
];

#[derive(Clone, Debug, Default)]
pub struct Keys {
    pub records: Vec<Record>,
    pub places: Places,
    pub registrators: Vec<Registrator>,
    /// By host.
    pub usages: BTreeMap<String, Usage>,
    /// By name; `None` if the value is damaged.
    pub grants: BTreeMap<String, Option<Grant>>,
    /// Those of [`PREFIXES`] that could not be read.
    pub unread: Vec<String>,
}

/// Why calls fail, or may fail. Its texts hold names that containers and workers have chosen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cause {
    /// The service that is not reached; empty if it is not known.
    pub service: String,
    pub text: String,
    pub hint: String,
    pub evidence: Evidence,
}

/// How well it is known that a cause makes calls fail, from least to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Evidence {
    /// Perhaps nothing needs the service. It is named only for a route that fails.
    Possible,
    /// A link leads nowhere, or has stopped beside containers that run.
    Broken,
    /// Connections are being refused.
    Refusing,
}

impl Cause {
    /// For the line after a failure that it explains.
    #[must_use]
    pub fn sentence(&self) -> String {
        match self.evidence {
            Evidence::Possible => format!("a possible cause: {}", self.text),
            _ => format!("the cause: {}", self.text),
        }
    }
}

impl Keys {
    /// Takes a record, or a key below one of [`PREFIXES`]. Ignores any other.
    pub fn add(&mut self, key: &str, value: &[u8]) {
        if let Some(name) = key.strip_prefix(RIGHTS_PREFIX) {
            (self.grants).insert(name.to_owned(), Grant::from_json(name, value).ok());
        } else if let Some(host) = key.strip_prefix(USAGE_PREFIX) {
            let usage = serde_json::from_slice(value);
            self.usages
                .extend(usage.map(|usage| (host.to_owned(), usage)));
        } else if key.starts_with(fleet::HOSTS_PREFIX) {
            self.places.hosts.extend(Host::from_json(value));
        } else if let Some(host) = key.strip_prefix(fleet::STATUS_PREFIX) {
            let status = serde_json::from_slice::<HostStatus>(value).unwrap_or_default();
            (self.places.silent).extend(status.silent_since.map(|_| host.to_owned()));
        } else if let Some((service, holder)) = single::entry(key, value) {
            self.places.holders.insert(service, holder);
        } else if !key.starts_with(REGISTRATOR_PREFIX) {
            self.records.extend(Record::from_json(value));
        } else if let Some(Agent::Registrator(status)) = Agent::from_json(value) {
            self.registrators.push(status);
        }
    }
}

/// Such as `h1, h2, h3 and 4 more`.
#[must_use]
pub fn listed<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    const SHOWN_MAX: usize = 3;
    let mut names = names.into_iter();
    let first = Vec::from_iter(
        names
            .by_ref()
            .take(SHOWN_MAX)
            .map(|name| catalog::agent::line(name.as_ref())),
    );
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// A reported name for a command that the operator may paste. No engine accepts the characters that are replaced.
fn word(name: &str) -> String {
    let is_plain = |one: char| one.is_ascii_alphanumeric() || "_.-/".contains(one);
    catalog::agent::line(name).replace(|one| !is_plain(one), "_")
}
