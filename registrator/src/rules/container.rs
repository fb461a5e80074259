//! [pure] The parts of a container inspection that affect registration, independent of the engine's wire types. Built
//! by `docker::inspect`, read by `desired`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use catalog::record::Proto;
use serde::{Deserialize, Serialize};

use crate::rules::setup::Setup;
use crate::rules::signal;

/// A snapshot of one container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// Full id.
    pub id: String,
    /// Name without the leading slash.
    pub name: String,
    /// Tags rendered from the agent's Go templates.
    pub agent_tags: Vec<String>,
    /// The error from those templates, or from templates in the container's tags.
    pub agent_tags_fault: Option<String>,
    /// Image as it was given when the container was created.
    pub image: String,
    /// Labels of container and image.
    pub labels: BTreeMap<String, String>,
    /// Environment as `NAME=value`, in the order of the engine; then Traefik's flags for entry points, as variables.
    pub env: Vec<String>,
    pub run: Run,
    /// Result of the engine's health check; `None` if the container has no check.
    pub health: Option<Health>,
    /// Start time of this run in the engine's format; empty if it never started.
    pub started_at: String,
    /// The same in nanoseconds since 1970.
    pub started_nanos: Option<i64>,
    /// Ports the image or the command line declares.
    pub exposed: BTreeSet<Port>,
    /// Published ports with their host bindings. Ports without a binding are omitted.
    pub published: BTreeMap<Port, Vec<Binding>>,
    /// How it is attached to the network.
    pub network_mode: NetworkMode,
    /// Ports with a listener that other hosts can reach; `None` if unknown. Only read in host network mode, where
    /// declared ports are unreliable.
    pub listening: Option<BTreeSet<Port>>,
    /// Names the process that holds its addresses; `None` if that is not visible.
    pub process: Option<String>,
    /// Names the host of its engine; `None` if that may be another one than the agent's.
    pub engine: Option<String>,
    /// Its addresses, one entry per network, in the order the engine prefers them: highest gateway
    /// priority first, then by name.
    pub networks: Vec<Network>,
    /// Number of the signal `docker stop` sends.
    pub stop_signal: i32,
    /// Seconds between that signal and SIGKILL.
    pub stop_timeout_seconds: u64,
    pub setup: Setup,
}

pub(crate) const PODMAN_VARIABLE: &str = "container=podman";

/// 10 s: the engine's default delay between the stop signal and SIGKILL.
pub const STOP_TIMEOUT_SECONDS_DEFAULT: u64 = 10;

/// Whether the container can serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Run {
    /// Its process runs.
    Running,
    /// Its process is frozen.
    Paused,
    /// It waits to be started again by its restart policy. The engine calls this "running" too.
    Restarting,
    /// Created, exited, dead or being removed.
    Stopped,
}

/// Result of the engine's health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Health {
    /// Neither passed nor failed since the start.
    Starting,
    /// Passed.
    Healthy,
    /// Reached its limit of consecutive failures.
    Unhealthy,
}

/// A port inside the container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Port {
    /// Its number, never zero.
    pub number: u16,
    pub proto: Proto,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.proto)
    }
}

impl Port {
    /// Reads `80/tcp`; a missing protocol is TCP.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (number, proto) = text.split_once('/').unwrap_or((text, "tcp"));
        Some(Self {
            number: number.parse().ok().filter(|number| *number > 0)?,
            proto: match proto {
                "tcp" => Proto::Tcp,
                "udp" => Proto::Udp,
                "sctp" => Proto::Sctp,
                _ => return None,
            },
        })
    }
}

/// Where a published port is reachable on the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Binding {
    /// The host's address; unspecified when it listens on all of that family.
    pub address: IpAddr,
    /// The host's port, never zero.
    pub port: u16,
}

/// How a container is attached to the network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkMode {
    /// Bridge and overlay networks, where the container has its own addresses.
    Own,
    /// It shares the host's network.
    Host,
    /// It has no network.
    None,
    /// It shares the network of another container.
    Container(String),
}

/// The [`Network::driver`] of a bridge on which the host has no address.
pub(crate) const ISOLATED_BRIDGE: &str = "isolated bridge";

/// One network of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    pub name: String,
    /// The container's IPv4 address there.
    pub v4: Option<Ipv4Addr>,
    /// The container's global IPv6 address there.
    pub v6: Option<Ipv6Addr>,
    /// Such as `bridge`. Only read for a container with several networks, and if the engine tells.
    pub driver: Option<String>,
}

/// Whether `name` is the container's name, its id, or an id prefix of at least 12 characters.
pub(crate) fn matches_name((id, own_name): (&str, &str), name: &str) -> bool {
    own_name == name.trim_start_matches('/')
        || id == name
        || (name.len() >= 12 && id.starts_with(name))
}

impl Container {
    /// A running container that no engine has made, without labels, ports and networks.
    pub(crate) fn running(id: String, name: String) -> Self {
        Self {
            agent_tags: Vec::new(),
            agent_tags_fault: None,
            id,
            name,
            // An empty image marks a static service; real containers always have one.
            image: String::new(),
            labels: BTreeMap::new(),
            env: Vec::new(),
            run: Run::Running,
            health: None,
            started_at: String::new(),
            started_nanos: None,
            exposed: BTreeSet::new(),
            published: BTreeMap::new(),
            network_mode: NetworkMode::Own,
            listening: None,
            process: None,
            engine: None,
            networks: Vec::new(),
            stop_signal: signal::TERM,
            stop_timeout_seconds: STOP_TIMEOUT_SECONDS_DEFAULT,
            setup: Setup::default(),
        }
    }

    /// Whether Compose has made it as the second or a later container of its service.
    #[must_use]
    pub fn is_further_replica(&self) -> bool {
        let number = self.labels.get("com.docker.compose.container-number");
        number.is_some_and(|number| number != "1")
    }

    /// Podman sets this variable in every container (podman-run(1), "Environment").
    #[must_use]
    pub fn is_on_podman(&self) -> bool {
        self.env.iter().any(|pair| pair == PODMAN_VARIABLE)
    }

    /// The 12-character id that `docker ps` shows.
    #[must_use]
    pub fn short_id(&self) -> &str {
        self.id.get(..12).unwrap_or(&self.id)
    }

    /// Whether `name` is the container's name, id or short id.
    #[must_use]
    pub fn matches_name(&self, name: &str) -> bool {
        matches_name((&self.id, &self.name), name)
    }

    /// Whether Compose has created it for `docker compose run`, or for a hook such as `pre_start`. Such a container has its
    /// service's image and labels, but runs another command.
    #[must_use]
    pub fn is_one_off(&self) -> bool {
        let label = self.labels.get("com.docker.compose.oneoff");
        label.is_some_and(|value| value == "True")
            || self.labels.contains_key("com.docker.compose.hook")
    }

    /// Whether it is the infra container of a Podman pod, which publishes the ports of the pod and answers on none: made
    /// from the image `localhost/podman-pause` (Podman 4.0), or from no image at all (5.5), and named after the pod's id.
    #[must_use]
    pub fn is_pod_infra(&self) -> bool {
        let pod = self.name.strip_suffix("-infra").unwrap_or_default();
        self.image.starts_with("localhost/podman-pause:")
            || (pod.len() == 12 && pod.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }

    /// Returns a copy that uses the network of `owner`: the owner's addresses, and those of the owner's published ports
    /// that are in `ports` or that this container exposes.
    #[must_use]
    pub fn on_network_of(&self, owner: &Self, ports: &BTreeSet<Port>) -> Self {
        let mut own = self.clone();
        own.network_mode = owner.network_mode.clone();
        own.networks.clone_from(&owner.networks);
        (own.setup.unknown_network).clone_from(&owner.setup.unknown_network);
        own.listening.clone_from(&owner.listening);
        own.process.clone_from(&owner.process);
        own.published.clone_from(&owner.published);
        own.published
            .retain(|port, _| self.exposed.contains(port) || ports.contains(port));
        own
    }
}
