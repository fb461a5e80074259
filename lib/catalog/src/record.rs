//! The registry's record of one service instance, and its JSON form. The form is canonical (fixed key order, no
//! whitespace, sorted maps), so records can be compared as bytes. The update time is the last field, so a comparison
//! can skip it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::route::Route;
use crate::timestamp;

/// The version written into records. Readers accept later ones: fields are only ever added.
pub const VERSION: u32 = 1;

pub const WEIGHT_DEFAULT: u32 = 100;
/// The priority that SkyDNS assumes for a record without one.
pub const PRIORITY_DEFAULT: u32 = 10;

/// One instance of one service on one port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Format version; writers set [`VERSION`].
    pub version: u32,
    /// The id shown to users and used by the registrator layout: `SERVICE_ID`, or `<host>:<container>:<port>[:udp]`.
    pub id: String,
    /// DNS label that is unique in the registry; last part of the native key.
    pub instance: String,
    /// Name of the service.
    pub name: String,
    /// Name of the host it runs on.
    pub node: String,
    /// The preferred one of `addresses`.
    pub address: IpAddr,
    /// Every address it answers on with this port, preferred first. Never empty.
    pub addresses: Vec<Address>,
    /// The port at `address`: the published port for a host address, the container's port otherwise.
    pub port: u16,
    pub proto: Proto,
    /// Name of the port: `80`, `53-udp`.
    pub port_name: String,
    /// Share of traffic compared to its peers.
    pub weight: u32,
    /// Instances with the lowest value are preferred.
    pub priority: u32,
    /// Whether traffic should go to it.
    pub state: State,
    /// The health check behind `state`, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// Tags, in the order they were given.
    pub tags: Vec<String>,
    /// User-defined attributes.
    pub meta: BTreeMap<String, String>,
    /// The host names and paths that proxies route to this instance.
    #[serde(flatten, with = "crate::route::field")]
    pub routes: Vec<Route>,
    /// The container behind it; absent for static services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<Container>,
    /// The host on which the address is valid, if it may mean something else on another. See [`crate::reach`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// Time of the last change, RFC 3339 with milliseconds. Must be the last field, see [`eq_ignoring_time`].
    pub updated_at: String,
}

/// One address with its family, for consumers that cannot tell from the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    pub address: IpAddr,
    pub family: Family,
}

impl From<IpAddr> for Address {
    fn from(address: IpAddr) -> Self {
        Self {
            address,
            family: if address.is_ipv4() {
                Family::Ipv4
            } else {
                Family::Ipv6
            },
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Family {
    Ipv4,
    Ipv6,
}

/// Transport protocol of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Proto {
    Tcp,
    Udp,
    Sctp,
}

impl fmt::Display for Proto {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

/// Whether traffic should go to an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Running, but has not passed its health gate yet.
    Starting,
    /// Takes traffic.
    Up,
    /// Stopping: finishes current requests and gets no new ones.
    Draining,
    /// Unhealthy or paused.
    Down,
    /// Taken out of traffic by an operator.
    Maintenance,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Starting => "starting",
            Self::Up => "up",
            Self::Draining => "draining",
            Self::Down => "down",
            Self::Maintenance => "maintenance",
        })
    }
}

/// The health check that determined an instance's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The kind of check: `docker`, `http`, `tcp`, `grpc` or `exec`.
    pub source: String,
    /// When the result last changed, RFC 3339.
    pub since: String,
    /// Hash of the checker's output; the output itself may be long or secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_hash: Option<String>,
}

/// The container behind an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// Full id.
    pub id: String,
    /// Name without the leading slash.
    pub name: String,
    /// The image name that the container was started with.
    pub image: String,
    /// The port inside the container.
    pub port: u16,
    /// Compose project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Compose service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The container's last start time, in the engine's format.
    pub started_at: String,
    /// The process that holds the address in this run, if the registrator sees it: the boot id, a slash and more. See
    /// [`crate::unconfirmed`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    /// The engine's host, if the address is the container's own or loopback: the boot id and, if the registrator sees
    /// it, a slash and the engine's network namespace. See [`crate::reach`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<String>,
}

/// Ties an address to its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The writer's host in the form of [`Container::engine`], if the record lacks that field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The hardware address of the container bridge whose network contains the address, if the writer sees it. Docker
    /// chooses it at random, and both the host and the containers on the bridge see it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bridge: Option<String>,
    /// The index of the host's interface that leads to the writer's container, if the address is that container's own. The
    /// interface ends with the container, and the kernel does not use its index again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<u32>,
    /// The port is registered only for the relay of a fleet. Readers that do not use the relay skip the record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpublished: bool,
    /// A label gives the service a name that it could also get from its image.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub named: bool,
    /// Version 0.8 has stored on its host that Compose projects share the name, and its project does not own the name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// Only its image names the service, and its project has that name. See [`crate::names`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub owns_name: bool,
    /// Only its image names the service, and its project does not have that name. Its routes are not affected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<Box<Wait>>,
    /// `muster.name` gives several ports of the container one name, which stands for another of them. Only a reader that asks
    /// for this port uses the record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secondary: bool,
    /// The forward auth services of its routes that its own Compose project defines, running or not. No other project's
    /// container answers for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub own_logins: Vec<String>,
    /// Its container's labels have a protection, or a mistyped label, but no route that could carry it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protected: bool,
    /// Another record of its container has the routes to this port, and they protect these path prefixes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protected_paths: Vec<String>,
}

/// Why a container does not get the name of its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    pub reason: WaitReason,
    /// The project that has the name. It is empty outside Compose.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Whether that project has the name by a label, so that no operator can give it away.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub labelled: bool,
    /// The end of the hold, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// Only in the JSON form, where it stands for [`Container::project`]. See [`Record::to_json`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WaitReason {
    /// The owner's last container was removed, and the hold lasts.
    Held,
    /// Its project owns the name, but other containers have it by their label.
    Displaced,
    /// Its project had the name, and another has taken it while it was free.
    Former,
    /// It has run beside another project, and no project has a claim that counts.
    Undecided,
    /// Another project had the name first.
    #[serde(other)]
    Taken,
}

impl Record {
    /// Whether the instance accepts new requests and connections.
    #[must_use]
    pub fn takes_traffic(&self) -> bool {
        self.state == State::Up && self.weight > 0
    }

    /// Names what exists on its host as long as the address is this instance's: [`Container::process`], or else
    /// [`Origin::link`] as `BOOT/link/INDEX/BRIDGE`. The bridge tells the host, unless the record has the reader's `node`.
    #[must_use]
    pub fn evidence(&self, node: &str) -> Option<String> {
        if let Some(container) = &self.container {
            return container.process.clone();
        }
        let origin = self.origin.as_ref()?;
        let bridge = match self.node == node {
            true => "",
            false => origin.bridge.as_deref()?,
        };
        Some(format!(
            "{}/link/{}/{bridge}",
            origin.host.as_ref()?,
            origin.link?
        ))
    }

    /// The host names of the forward auth services that its routes ask.
    pub fn login_hosts(&self) -> impl Iterator<Item = &str> {
        let routes = self.routes.iter();
        routes.filter_map(|route| Some(route.options.access.login()?.host.as_str()))
    }

    /// The path prefixes that are protected although none of its routes says so.
    pub fn marked_paths(&self) -> impl Iterator<Item = &str> {
        self.origin.iter().flat_map(|origin| {
            let paths = origin.protected_paths.iter().map(String::as_str);
            paths.chain(origin.protected.then_some("/"))
        })
    }

    /// See [`Origin::named`].
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.origin.as_ref().is_some_and(|one| one.named)
    }

    /// See [`Origin::owns_name`].
    #[must_use]
    pub fn owns_name(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.owns_name)
    }

    /// See [`Origin::waits`].
    #[must_use]
    pub fn wait(&self) -> Option<&Wait> {
        self.origin.as_ref()?.waits.as_deref()
    }

    /// See [`Origin::secondary`].
    #[must_use]
    pub fn is_secondary(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.secondary)
    }

    /// See [`Origin::unpublished`].
    #[must_use]
    pub fn is_unpublished(&self) -> bool {
        self.origin.as_ref().is_some_and(|one| one.unpublished)
    }

    /// The same for any value in the store. The search spares nearly all values the parser.
    #[must_use]
    pub fn is_unpublished_value(value: &[u8]) -> bool {
        value.starts_with(b"{")
            && str::from_utf8(value).is_ok_and(|text| text.contains("\"unpublished\""))
            && Self::from_json(value).is_ok_and(|record| record.is_unpublished())
    }

    /// The canonical JSON form.
    ///
    /// A reader of version 0.8 drops the owner of a name as soon as it sees a second Compose project. So a waiting record is written
    /// as a secondary port outside Compose, which that reader neither counts nor serves. [`Self::from_json`] undoes that.
    #[must_use]
    pub fn to_json(&self) -> String {
        let mut record = Cow::Borrowed(self);
        if self.is_disguised() {
            record.to_mut().set_disguise(true);
        }
        // Serialising strings, numbers and string-keyed maps cannot fail.
        serde_json::to_string(&record).unwrap_or_default()
    }

    fn is_disguised(&self) -> bool {
        (self.origin.as_ref()).is_some_and(|origin| origin.waits.is_some() && !origin.shared)
    }

    fn set_disguise(&mut self, is_on: bool) {
        if let (Some(origin), Some(container)) = (&mut self.origin, &mut self.container)
            && let Some(wait) = &mut origin.waits
        {
            let project = container.project.take().or(wait.project.take());
            *(if is_on {
                &mut wait.project
            } else {
                &mut container.project
            }) = project;
            origin.secondary = is_on;
        }
    }

    /// Parses a record. Unknown fields are ignored, so older readers accept newer writers.
    pub fn from_json(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut record: Self = serde_json::from_slice(bytes).map_err(|error| {
            if str::from_utf8(bytes).is_ok_and(|text| text.parse::<SocketAddr>().is_ok()) {
                RecordError::PlainAddress
            } else {
                RecordError::Json(error)
            }
        })?;
        if record.addresses.is_empty() {
            return Err(RecordError::NoAddress);
        }
        record.set_disguise(false);
        Ok(record)
    }
}

/// `,"updated_at":"<timestamp>"}` with a timestamp of [`timestamp::WIDTH`].
const TAIL_PREFIX: &[u8] = b",\"updated_at\":\"";
const TAIL_BYTES: usize = TAIL_PREFIX.len() + timestamp::WIDTH + 2;

/// Whether two values are equal, ignoring a record's `updated_at`. Values of other layouts are compared as bytes.
#[must_use]
pub fn eq_ignoring_time(a: &[u8], b: &[u8]) -> bool {
    a == b || matches!((without_time(a), without_time(b)), (Some(a), Some(b)) if a == b)
}

fn without_time(value: &[u8]) -> Option<&[u8]> {
    let (head, tail) = value.split_at_checked(value.len().checked_sub(TAIL_BYTES)?)?;
    (tail.starts_with(TAIL_PREFIX) && tail.ends_with(b"\"}")).then_some(head)
}

#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// Not JSON, or a field is missing or of another type.
    #[error("read registration record: {0}")]
    Json(#[source] serde_json::Error),
    #[error("read registration record: it has no address")]
    NoAddress,
    /// A value of the layout `registrator`, which a registry URI such as `etcd://` selects.
    #[error(
        "read registration record: it is only an address; start the registrator with --layout native"
    )]
    PlainAddress,
}

#[cfg(test)]
#[path = "record_tests.rs"]
pub(crate) mod tests;
