//! The hosts of a fleet in the store. The table of hosts decides who may connect: a host is known by its key, and its
//! self-signed certificate is trusted because it is listed here, whatever the date. Only the store's leader writes these keys.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

pub const PREFIX: &str = "/muster/fleet/";
/// Followed by the host's name; the value is a [`Host`].
pub const HOSTS_PREFIX: &str = "/muster/fleet/hosts/";
/// Followed by the host's name; the value is a [`HostStatus`].
pub const STATUS_PREFIX: &str = "/muster/fleet/status/";
/// Followed by the invitation's id. Workers cannot read these.
pub const INVITATIONS_PREFIX: &str = "/muster/fleet/invitations/";
/// The value is a [`Settings`].
pub const SETTINGS_KEY: &str = "/muster/fleet/settings";

/// The version written into values. Readers accept later ones: fields are only ever added.
pub const VERSION: u32 = 1;

/// The length of [`Host::id`] before it is written in hex.
pub const HOST_ID_BYTES: usize = 16;

/// The default of [`Host::port`].
pub const PORT_DEFAULT: u16 = 4380;

/// This host's files below the data folder of `muster up`. They exist before its entry in the table does.
pub const CERTIFICATE_FILE: &str = "fleet/host.pem";
pub const KEY_FILE: &str = "fleet/host.key";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// May do everything, and may vote.
    Member,
    /// Speaks only for itself, and is no front end.
    #[default]
    Worker,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Member => "member",
            Self::Worker => "worker",
        })
    }
}

/// What an invitation allows a worker to claim. An empty list allows everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Host names, as for `--routes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<String>,
    /// Names of services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// Format version; writers set [`VERSION`].
    pub version: u32,
    /// The first 16 bytes of the SHA-256 of its public key, in lower-case hex.
    pub id: String,
    /// Equals the `node` of its records and agents.
    pub name: String,
    pub role: Role,
    /// Where the other hosts reach it. A member has found the host's key there.
    pub address: IpAddr,
    /// The port for joins, the store's clients and peers, and the relays.
    pub port: u16,
    /// PEM; P-256, self-signed, not a CA, valid for [`Host::server_name`] and the names one label below, as a server and
    /// as a client.
    pub certificate: String,
    #[serde(default, flatten)]
    pub limits: Limits,
    /// It is being removed, and may connect only to give up its vote.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
    /// RFC 3339.
    pub joined_at: String,
}

impl Host {
    #[must_use]
    pub fn key(&self) -> String {
        format!("{HOSTS_PREFIX}{}", self.name)
    }

    #[must_use]
    pub const fn socket(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }

    /// Whether links may use its instances of this service, and it may become the holder by itself.
    #[must_use]
    pub fn is_trusted_with(&self, service: &str) -> bool {
        self.role == Role::Member || self.limits.services.iter().any(|one| one == service)
    }

    #[must_use]
    pub fn may_register(&self, service: &str) -> bool {
        self.limits.services.is_empty() || self.is_trusted_with(service)
    }

    /// The name in its certificate.
    #[must_use]
    pub fn server_name(&self) -> String {
        server_name(&self.id)
    }

    #[must_use]
    pub fn from_json(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// The host id in a [`server_name`], or in a URL with one.
#[must_use]
pub fn id_in(url: &str) -> &str {
    let name = url.strip_prefix("https://").unwrap_or(url);
    name.split('.').next().unwrap_or_default()
}

/// The name in the certificate of the host with this id. It is never resolved.
#[must_use]
pub fn server_name(id: &str) -> String {
    format!("{id}.fleet.invalid")
}

/// A host's part in the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Vote {
    Leader,
    Voter,
    /// Keeps the data without a vote.
    #[serde(rename = "copy")]
    Learner,
    /// Keeps no data.
    #[default]
    None,
}

/// A host as the leader last saw it. Written only when it changes, so it is out of date while there is no majority.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostStatus {
    /// Format version; writers set [`VERSION`].
    pub version: u32,
    /// Version of the program.
    pub program: String,
    /// Those of `registrator`, `confd`, `proxy`, `dns` and `acme` that it runs.
    pub parts: Vec<String>,
    pub vote: Vote,
    /// By how much its clock is ahead of the leader's; negative if it is behind.
    pub clock_ahead_seconds: i64,
    /// The last contact, RFC 3339; `None` while it answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<String>,
    /// Why it does not answer, or a fault that it reports, in one line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// See [`crate::relay::State::unreached`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unreached: BTreeMap<String, String>,
    /// Why its relay does not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relay_fault: Option<String>,
}

impl HostStatus {
    /// Also true for a status that lists no parts.
    #[must_use]
    pub fn may_have_proxy(&self) -> bool {
        self.parts.is_empty() || self.parts.iter().any(|part| part == "proxy")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Format version; writers set [`VERSION`].
    pub version: u32,
    /// The number of voters once there are enough members: 3 or 5.
    pub voters: usize,
    /// Seconds of silence after which a voter is replaced.
    pub replace_after_seconds: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            version: VERSION,
            voters: 3,
            // Longer than a reboot.
            replace_after_seconds: 300,
        }
    }
}

/// A TCP port as seen from this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Open,
    /// The connection was refused.
    Closed,
    /// Nothing came back, or the network reported the host as unreachable.
    Silent,
}

impl fmt::Display for Port {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Open => "is open",
            Self::Closed => "is closed",
            Self::Silent => "does not answer",
        })
    }
}
