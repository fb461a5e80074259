//! What a registrator knows about its containers beyond their records. It is part of the agent's status.
//! The report is informative: no right and no traffic depends on it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::grant::service::Service;
use crate::route::Route;
use crate::single::Holder;

/// Entries of each list, which keeps a status below about 100 KiB.
pub const ENTRIES_MAX: usize = 256;
/// The services of one caller or outage. A Compose project rarely has more.
pub const USERS_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Why the container engine does not answer. The rest of the report is out of date then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub engine_fault: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub callers: Vec<Caller>,
    /// Those that have failed come first, and among equals the newest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<Outage>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub second_copies: Vec<SecondCopy>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub holderless: BTreeSet<Holderless>,
    /// The running containers of killed updates, each with `PROJECT:SERVICE`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unfinished: BTreeMap<String, String>,
    /// The ids of the images that its instances run, by the image's name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, BTreeSet<String>>,
    /// The containers of instances that can write to a volume, and have no label `muster.single`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
    /// The containers with a `muster.check.script` that does not run, because the registrator lacks `--allow-scripts`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub refused_scripts: BTreeSet<String>,
    /// Whether callers or their users are left out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// A container that mounts a grant, or runs `muster link`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Caller {
    pub container: String,
    /// Empty for a link whose grant is not known.
    pub grant: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<Service>,
    /// The services of this host that may call through it: those on a link's networks, or else those of its Compose project.
    pub users: BTreeSet<String>,
    /// For a link that does not run, as in [`Outage::reason`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage: Option<String>,
    /// Whether such a link still belongs to a Compose project that runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_missed: bool,
}

/// A container that has had instances and serves none now, or a worker that has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outage {
    pub container: String,
    /// The first digits of its id.
    pub id: String,
    pub services: BTreeSet<String>,
    /// Follows the container's name in a sentence, such as "has stopped".
    pub reason: String,
    /// What to change, if the registrator knows it, such as "set its label muster.port=8080". One line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
    /// RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The other services of its Compose project. Empty if it was removed, has done its job, or another container does its work.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub users: BTreeSet<String>,
    /// The routes that it has claimed, without their options.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Route>,
    /// With [`ContainerState::NotListening`], the ports inside the container that have no listener. Empty stands for all.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ports: BTreeSet<u16>,
    pub ending: Ending,
    /// Whether it has exited by itself, which may be an outage although it does not count as failed. With [`Ending::Stopped`], it
    /// is a site whose start has failed. With [`Ending::Finished`], it has listened on a port, as a server does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_suspect: bool,
    pub state: ContainerState,
}

/// What is left of a container that does not work. It decides which command helps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerState {
    /// It keeps restarting, or fails its check.
    Running,
    /// It runs, but nothing listens on a port. The outage has the routes of that port.
    NotListening,
    Paused,
    Gone,
    /// Its host has no status any more. Only readers set this.
    HostLost,
    /// Also for a missing or unknown value.
    #[default]
    #[serde(other)]
    Exited,
}

/// How a container has ceased to work, the worst first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Ending {
    /// It is expected to work, and does not.
    Failed,
    /// It has done its job.
    Finished,
    /// An operator has stopped, paused or drained it, or it is a site that has never worked.
    Stopped,
    Removed,
    /// Nothing is expected of it. Also for a missing or unknown value.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A container of a single service that another place holds, or a further replica in the holder's place.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct SecondCopy {
    pub service: String,
    pub container: String,
    pub place: Holder,
}

/// A copy of a single service whose registrator has failed to store a holder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Holderless {
    pub service: String,
    pub place: Holder,
    /// Whether it may get connections all the same.
    pub serves: bool,
    /// The place that its host's reservation names.
    pub reserved_for: Option<Holder>,
    pub failure: ClaimFailure,
}

#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error,
)]
#[serde(rename_all = "snake_case")]
pub enum ClaimFailure {
    #[error("muster.single needs the native layout in muster's store or etcd")]
    Unsupported,
    /// The user may not read the overrides, or may not even write a reservation.
    #[error("permission denied below {}", crate::overrides::PREFIX)]
    Denied,
    /// One line.
    #[error("{0}")]
    Store(String),
}
