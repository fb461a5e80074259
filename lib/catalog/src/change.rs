//! A change of settings that is tried before it is written: what `muster config` and confd tell each other.
//!
//! The command writes an [`Order`] and the [`Proposed`] values. Each confd answers with a [`Reply`] in its status, so it
//! needs no further right to write. Values are JSON, and fields are only ever added.

pub mod log;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// Holds the [`Order`]. Every agent may read it, so it names neither keys nor hosts.
pub const ORDER_KEY: &str = "/muster/config/order";
/// The keys that hold values of settings. They are outside `/muster/`, which many roles may read as a whole.
pub const VALUES_PREFIX: &str = "/muster-config/";
/// Followed by the setting's key, so that a right to a prefix of settings has its counterpart here.
pub const PROPOSED_PREFIX: &str = "/muster-config/proposed";
/// The command's lease. 10 s outlasts an election, and bounds the time for which a killed command leaves its values in use.
pub const TTL_SECONDS: i64 = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Order {
    /// Identifies the change: the revision at which the command read the keys.
    pub change: i64,
    /// The agents that are to check the values, by [`Reader::run`].
    pub check: BTreeSet<String>,
    /// Those that are to use the values.
    pub apply: BTreeMap<String, Turn>,
    /// The keys were written in the revision of this value.
    pub written: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Turn {
    /// The registered ports, on which the service must listen again.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ports: BTreeSet<u16>,
    /// How long the agent keeps the values if the command dies, so that the copies do not all restart together.
    pub linger_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposed {
    /// `None` deletes the key.
    pub value: Option<String>,
    /// Whether the key existed when the command read it.
    pub existed: bool,
}

/// The part of a confd's status that concerns changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reader {
    /// Differs for each process.
    pub run: String,
    /// The ranges of keys that its resources may read, each as the first key and the first key after it.
    pub reads: Vec<(String, String)>,
    /// The store does not let it read the order.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub denied: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply: Option<Reply>,
}

impl Reader {
    #[must_use]
    pub fn covers(&self, key: &str) -> bool {
        self.reads
            .iter()
            .any(|(start, end)| (start.as_str()..end.as_str()).contains(&key))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reply {
    /// See [`Order::change`].
    pub change: i64,
    pub step: Step,
    /// The first of the files that the values change.
    pub files: Vec<String>,
    /// Agents of one kind run copies of one service.
    pub kind: String,
    /// Its service was failing before the change.
    pub was_failing: bool,
    /// What the change may restart.
    pub restarts: Restarts,
    /// What the values broke: the file, and the error.
    pub error: Option<String>,
    /// Why a file cannot be tried, or cannot return to the stored keys.
    pub note: Option<String>,
    /// One line for each file that the values close to other users, or in which everybody could read a secret.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub modes: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// No file has changed.
    #[default]
    Checked,
    Applying,
    /// The service runs on the proposed values.
    Applied,
    Returning,
    /// The service runs on the stored keys again.
    Returned,
}

/// What an agent knows of its service, for finding the service's records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restarts {
    /// Full ids.
    pub containers: BTreeSet<String>,
    /// With `ports`, these identify a record that has no container.
    pub addresses: BTreeSet<IpAddr>,
    pub ports: BTreeSet<u16>,
}
