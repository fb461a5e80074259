//! An agent's status in the store: one small JSON value under a lease. It shows which agents are alive, their versions
//! and their progress. Agents write it; `muster agents` reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fleet::Host;
use crate::hash::fnv_1a;
use crate::instance::{LABEL_BYTES_MAX, label};
use crate::reason::Reason;
use crate::record::{Record, State};
use crate::report::Report;
pub use crate::route::fixed::ClosedRoute;
pub use crate::route::protected::{Omission, Protected};
use crate::route::{ANY_HOST, Route};

/// Keys are `<PREFIX>registrator/<node id>`, `<PREFIX>confd/<node>/<confdir>` and `<PREFIX>dns/<node>/<address>`.
pub const PREFIX: &str = "/muster/status/";

pub const REGISTRATOR_PREFIX: &str = "/muster/status/registrator/";
pub const CONFD_PREFIX: &str = "/muster/status/confd/";

/// The version written into values. Readers accept later ones: fields are only ever added.
pub const VERSION: u32 = 1;

/// 300 characters, about one log line. The agent's status page and log have the full message.
const MESSAGE_CHARS_MAX: usize = 300;

/// 200: more files than a typical host has, and the value stays below 100 KiB. Failing resources come first.
pub const RESOURCES_MAX: usize = 200;

/// 100 rejected routes for each proxy, about 40 KiB. Its confd's log and status page have all.
pub const LEFT_OUT_MAX: usize = 100;

/// 100 withheld instances for each registrator, about 30 KiB. Those that are down come first.
pub const WITHHELD_MAX: usize = 100;

/// 8 routes for each container that lacks some, about 40 KiB for [`WITHHELD_MAX`] containers.
pub const MISSING_ROUTES_MAX: usize = 8;

/// 500 records in the [`Contents`] of all files of one confd, about 40 KiB.
pub const CONTENTS_MAX: usize = 500;

/// 32 certificates from files for each proxy, about 60 KiB.
pub const CERTIFICATE_FILES_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "agent", rename_all = "lowercase")]
pub enum Agent {
    /// Keeps the containers of a host registered.
    Registrator(Registrator),
    /// Keeps files of a host rendered.
    Confd(Confd),
    /// Answers DNS queries.
    Dns(Dns),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dns {
    /// Format version; writers set [`VERSION`].
    pub version: u32,
    /// Name of its host.
    pub node: String,
    /// Version of the program.
    pub program: String,
    /// When it started, RFC 3339.
    pub since: String,
    /// The store revision that its answers reflect.
    pub revision: i64,
    pub domains: Vec<String>,
    /// Services in its table.
    pub services: usize,
    /// Why it cannot read the registry, in one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registrator {
    /// Format version; writers set [`VERSION`].
    pub version: u32,
    /// Name of its host, as in the records.
    pub node: String,
    /// Version of the program.
    pub program: String,
    /// When it started, RFC 3339.
    pub since: String,
    /// Revision of the last change it made.
    pub revision: i64,
    /// Running containers.
    pub containers: usize,
    /// Services it registers.
    pub services: usize,
    /// Instances registered from this host.
    pub instances: usize,
    /// Containers whose keys are not up to date yet.
    pub pending: usize,
    /// The first current error, in one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The host addresses used to register published ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Whether it registers the unpublished ports that this host's templates ask for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub on_demand: bool,
    /// Whether it does so for the relay too; see [`crate::record::Origin::unpublished`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpublished: bool,
    /// Whether its process serves a [`crate::stand_in`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stand_ins: bool,
    /// The flags that affect registration, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// At most [`WITHHELD_MAX`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withheld: Vec<Withheld>,
    /// At most [`WITHHELD_MAX`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unrouted: Vec<Unrouted>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<Box<Report>>,
}

/// A running container that asks for a route and does not get it, because of its labels, ports or network.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Unrouted {
    pub container: String,
    /// Its text is one line.
    #[serde(flatten)]
    pub reason: Reason,
    /// The routes that it lacks, without their options; at most [`MISSING_ROUTES_MAX`]. Empty if its labels do not tell.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Route>,
}

/// An instance without a record: its check fails or has not passed yet, its container keeps crashing, or the store
/// refuses it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld {
    /// Name of the container, or the id of a static service.
    pub container: String,
    pub service: String,
    pub address: SocketAddr,
    /// `Starting` or `Down`.
    pub state: State,
    /// One line, such as "its health check fails".
    pub reason: String,
    /// The registrator could not write its record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
    /// The routes that it would claim, without their options.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Route>,
}

impl Withheld {
    #[must_use]
    pub fn new(record: &Record, state: State, reason: &str) -> Self {
        let container = record.container.as_ref();
        Self {
            container: container.map_or(&record.id, |one| &one.name).clone(),
            service: record.name.clone(),
            address: SocketAddr::new(record.address, record.port),
            state,
            reason: line(reason),
            refused: false,
            routes: record
                .routes
                .iter()
                .filter_map(Route::without_options)
                .collect(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confd {
    /// Format version; writers set [`VERSION`].
    pub version: u32,
    /// Name of its host.
    pub node: String,
    /// Version of the program.
    pub program: String,
    /// When it started, RFC 3339.
    pub since: String,
    /// Its configuration folder.
    pub confdir: String,
    /// The store revision that confd had seen when it wrote this value.
    pub revision: i64,
    /// The first error that is not tied to a resource, in one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// At most [`RESOURCES_MAX`] resources, failing ones first.
    pub resources: Vec<Resource>,
    /// Number of resources omitted from the list.
    #[serde(default)]
    pub left_out: usize,
    /// The resources that reach other hosts through the relay, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drains: BTreeMap<String, Drains>,
    /// The user's resources that read records, by name. A registrator takes an entry of `drains` as a request for the relay,
    /// and a grant may write none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listings: BTreeMap<String, Listing>,
    /// Its part in `muster config`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<Box<crate::change::Reader>>,
}

/// What a drain waits for at one resource. Unlike [`Proxy::drained`], it tells apart the equal addresses of two hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Drains {
    /// The resource reads the records whose keys begin with one of these.
    pub prefixes: BTreeSet<String>,
    /// The open connections to each drained instance that the resource no longer offers, by the key of its record.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub open: BTreeMap<String, usize>,
}

impl Drains {
    /// Whether the resource reads the record with this key.
    #[must_use]
    pub fn covers(&self, key: &str) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }
}

/// What the file that a service runs on does with drained and vanished instances. Instances are given by their records' keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listing {
    /// `open` has each drained instance that the file was rendered with, and 0 for those of the next three sets.
    #[serde(flatten)]
    pub drains: Drains,
    /// The file still has them as enabled servers of a proxy.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub offered: BTreeSet<String>,
    /// The file still names them in another way, as a list of monitoring targets does.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub listed: BTreeSet<String>,
    /// The file has dropped them, and confd cannot see the requests of its reader.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub uncounted: BTreeSet<String>,
    /// Present while the file cannot be updated soon: the enabled servers of a proxy that runs on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stuck: Option<BTreeSet<String>>,
    /// The file configures nginx or haproxy; see [`crate::served`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_proxy: bool,
    /// confd has seen that proxy run, and no longer does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_proxy_gone: bool,
    /// The servers in a stuck file from before confd's start, of which confd does not know the records.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub old_servers: BTreeSet<SocketAddr>,
    /// The last pass has left an older file in use, and that file configures a proxy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_frozen_proxy: bool,
    /// The file configures a proxy, and lacks these instances until an error is fixed. So they replace no other instance.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub waiting: BTreeSet<String>,
    /// At most [`LEFT_OUT_MAX`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub protected: BTreeSet<Protected>,
    /// By the services of `protected`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub omissions: BTreeMap<String, Omission>,
    /// The addresses in a stuck file whose instances are no longer registered.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub gone: BTreeSet<SocketAddr>,
    /// Absent if the file is not known, or beyond [`CONTENTS_MAX`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub contents: Option<Contents>,
    /// The sites whose servers the file has; limited by [`crate::site::ENTRIES_MAX`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<crate::site::Site>,
}

impl Listing {
    /// Each service that the file leaves out for its protection, with the line that says so.
    pub fn omitted(&self) -> impl Iterator<Item = (&Protected, String)> {
        self.protected.iter().take(LEFT_OUT_MAX).map(|protected| {
            let headline = line(&protected.to_string());
            let text = match self.omissions.get(protected.service()) {
                Some(omission) => omission.shortened().text(&headline),
                None => headline,
            };
            (protected, text)
        })
    }
}

impl Omission {
    /// A copy that fits into a status.
    #[must_use]
    pub fn shortened(&self) -> Self {
        Self {
            is_part: self.is_part,
            cause: line(&self.cause),
        }
    }
}

/// What the file that a service runs on has of the records that its template has read, by their keys. For `muster explain`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Contents {
    /// The file has these addresses, and not as disabled servers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: BTreeMap<String, SocketAddr>,
    /// The template got the relay's address for them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub relayed: BTreeSet<String>,
    /// This host does not connect to their addresses.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unusable: BTreeSet<String>,
    /// The addresses of those of `relayed` that the file has, and not as disabled servers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub relay_addresses: BTreeMap<String, SocketAddr>,
    /// By the prefix of a service's records, if the file says.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub protocols: BTreeMap<String, Protocol>,
    /// Likewise, a host name of the site that uses the service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<String, String>,
    /// Likewise, a path that this site passes to the service, as the service gets it, unless that is `/`. `None` if only
    /// patterns lead to the service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub paths: BTreeMap<String, Option<String>>,
}

impl Contents {
    /// The keys of the records that the file has.
    pub fn listed(&self) -> impl Iterator<Item = &String> {
        self.addresses.keys().chain(self.relay_addresses.keys())
    }
}

/// What a proxy speaks to a server. Where files differ, the first counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    Http,
    Https,
    /// The proxy only copies bytes.
    Tcp,
    /// Such as FastCGI or gRPC, or unknown.
    #[serde(other)]
    Other,
}

/// Status of one confd resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    pub name: String,
    /// The destination file; empty if the resource failed to load.
    pub dest: String,
    /// `broken`, `waiting`, `current`, `retrying` or `rolled-back`.
    pub state: String,
    /// The store revision that the file reflects.
    pub revision: i64,
    /// First digits of the content's SHA-256, for comparing files across hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// When the last pass succeeded, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succeeded: Option<String>,
    /// Why the file may be stale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The service does not run, and is reloaded when it appears.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reload_due: bool,
    /// One line that names the keys which the file lacks because of an error, and the resource with that error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
    /// One line that names the files which have no `mode`, and in which everybody can read a secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposed: Option<String>,
    /// Present if the file configures a proxy from routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<Proxy>,
}

impl Resource {
    /// What to do about [`Self::exposed`].
    pub const EXPOSED_HINT: &str = "set `mode: \"0600\"` in the resource, and `owner` if another user reads the file; if the \
                                    value may be public, set `mode: \"0644\"`";
}

/// A proxy that serves routes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proxy {
    /// Prefix of the records that it serves, with a slash at the end.
    pub registry: String,
    /// The HTTP address, if confd started the proxy. An unspecified address means the store's host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<SocketAddr>,
    /// The HTTPS address, like `http`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub https: Option<SocketAddr>,
    /// The program with its version, such as `nginx 1.22.1`, if confd started it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// The clients to which it limits private names; empty if it serves them to all. See [`crate::route::internal`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub private_networks: Vec<String>,
    /// The domains of its private names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub private_domains: Vec<String>,
    /// Whether its private names are closed, because its template cannot limit their clients.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub closes_private_names: bool,
    /// At most [`LEFT_OUT_MAX`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub closed: Vec<ClosedRoute>,
    /// The certificate of its local CA, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
    /// The leaves that it serves from its certificate folder, in PEM; at most [`CERTIFICATE_FILES_MAX`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<String>,
    /// Number of requests in flight for each drained instance.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub drained: BTreeMap<SocketAddr, usize>,
    /// The routes that it rejects, by [`crate::route::lock::name`], each with the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub left_out: BTreeMap<String, String>,
    /// The routes that its custom template gets as closed, because it does not enforce their options. In the form of `left_out`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unenforced: BTreeMap<String, String>,
    /// For other hosts, the networks in which it leaves out their containers; see [`crate::reach`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unreachable: BTreeMap<String, BTreeSet<String>>,
    /// The instances that it uses although `unreachable` covers them, as service and instance. Sidecars on several hosts may
    /// have one node name.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub reached: BTreeSet<(String, String)>,
    /// The files of `--proxy-include`, by name; at most [`RESOURCES_MAX`], those with a problem first.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub additions: BTreeMap<String, Addition>,
    /// Present if confd started it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_workers: Option<OldWorkers>,
    /// Set if confd started it, and while its processes keep ending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crashes: Option<Crashes>,
    /// Set if confd started it, and its host lacked this then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_for_auth: Option<MissingForAuth>,
}

impl Proxy {
    /// Why its file does not serve a route.
    #[must_use]
    pub fn omission(&self, route: &Route) -> Option<&str> {
        let name = crate::route::lock::name(route);
        let reason = self.left_out.get(&name).or(self.unenforced.get(&name))?;
        Some(reason)
    }
}

/// Why nginx cannot ask a forward auth service outside the registry. A route with such a service answers 503.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MissingForAuth {
    NameServer,
    /// Needed only for HTTPS.
    CaBundle,
    /// From a later version.
    #[serde(other)]
    Unknown,
}

/// The processes that a proxy keeps after reloads, for the connections that were open then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OldWorkers {
    pub count: usize,
    /// The memory that they had at their start. That of their connections would be needed in any worker.
    pub bytes: u64,
    pub bytes_max: u64,
    /// How many were ended for that limit since muster started.
    pub ended: u64,
    /// The connections for which a new worker of nginx has room, while that is fewer than usual.
    pub slots: Option<u64>,
}

/// A series of unrequested ends of a proxy's processes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Crashes {
    pub count: u64,
    /// How the last one ended, in one line.
    pub last: String,
}

/// One file of `--proxy-include`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Addition {
    /// The host or pattern that it covers; empty if it has no effect.
    pub host: String,
    /// A hash of the content in use, for comparing hosts. Without one, the hosts that it covers are closed.
    pub content: Option<String>,
    /// Why the file is not used as it is.
    pub problem: Option<String>,
    /// One message for each line that is left out while the rest of the file applies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<String>,
}

impl Addition {
    /// What to do about a problem.
    pub const HINT: &str = "correct or remove that file in the folder of --proxy-include";

    /// The problem and its effect, in one line.
    #[must_use]
    pub fn message(&self, name: &str) -> Option<String> {
        let effect = match (self.host.as_str(), &self.content) {
            ("", _) => "has no effect".to_owned(),
            (_, Some(_)) => "is rejected, and its last good content stays".to_owned(),
            (ANY_HOST, None) => "is rejected, and all hosts are closed".to_owned(),
            (host, None) => format!("is rejected, and {host} is closed"),
        };
        Some(format!(
            "the addition {name} {effect}: {}",
            self.problem.as_ref()?
        ))
    }
}

/// A proxy with the state of its configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FrontEnd {
    /// `<node>/<resource>`.
    pub name: String,
    /// Its configuration file.
    pub dest: String,
    /// Why the file is stale.
    pub failure: Option<Failure>,
    pub proxy: Proxy,
}

impl FrontEnd {
    /// Gives each proxy that listens on all addresses the address of its host.
    #[must_use]
    pub fn in_fleet(hosts: &[Host], mut proxies: Vec<Self>) -> Vec<Self> {
        for Self { name, proxy, .. } in &mut proxies {
            let node = name.split('/').next();
            let Some(host) = hosts.iter().find(|host| Some(&*host.name) == node) else {
                continue;
            };
            for address in proxy.http.iter_mut().chain(&mut proxy.https) {
                if address.ip().is_unspecified() {
                    address.set_ip(host.address);
                }
            }
        }
        proxies
    }

    /// Extracts from a status value the front ends that serve the records under `registry`.
    #[must_use]
    pub fn from_status(value: &[u8], registry: &str) -> Vec<Self> {
        let Some(Agent::Confd(confd)) = Agent::from_json(value) else {
            return Vec::new();
        };
        let front_end = |resource: Resource| {
            let held_back = resource.waiting.map(|message| Failure {
                step: "publish".to_owned(),
                message,
                since: None,
                instances_current: true,
            });
            Some(Self {
                proxy: resource.proxy.filter(|proxy| proxy.registry == registry)?,
                name: format!("{}/{}", confd.node, resource.name),
                dest: resource.dest,
                failure: resource.failure.or(held_back),
            })
        };
        confd.resources.into_iter().filter_map(front_end).collect()
    }
}

/// Why a file may be stale.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The step that failed: `load`, `render`, `stage`, `check`, `replace`, `reload`, `verify` or `restore`. A [`FrontEnd`] whose
    /// new instances wait for another file has `publish`.
    pub step: String,
    /// The error, in one line.
    pub message: String,
    /// Start of the failure, RFC 3339; absent if the resource failed to load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The file keeps its last accepted template and settings, and has the current instances.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub instances_current: bool,
}

impl Agent {
    #[must_use]
    pub fn to_json(&self) -> String {
        // Serialising strings and numbers cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Returns `None` if the value is not an agent's status. Unknown fields are ignored.
    #[must_use]
    pub fn from_json(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    /// Clears confd's revisions and pass times. Values that still differ afterwards have a change that should be
    /// published promptly.
    #[must_use]
    pub fn without_volatile_fields(mut self) -> Self {
        if let Self::Confd(confd) = &mut self {
            confd.revision = 0;
            for resource in &mut confd.resources {
                resource.revision = 0;
                resource.succeeded = None;
            }
        }
        self
    }
}

/// After this time without a session, a registrator's status is marked with [`as_stale`]. An election takes less.
pub const STALE_AFTER: Duration = Duration::from_secs(10);
/// How long the lease of a registrator without a session is renewed. Nothing updates its records meanwhile, and an agent
/// that stands by waits for the renewals to end.
pub const STALE_KEPT: Duration = Duration::from_secs(300);

/// Returns a registrator's status with an error that says that it is out of date; `None` if it says so already.
#[must_use]
pub fn as_stale(status: &[u8]) -> Option<String> {
    const ERROR: &str = "store: no session, so the records are not updated";
    // Untyped, so that the fields of a later version stay.
    let mut status: serde_json::Value = serde_json::from_slice(status).ok()?;
    let before = status
        .as_object_mut()?
        .insert("error".to_owned(), ERROR.into());
    (before != Some(ERROR.into())).then(|| status.to_string())
}

/// Status key of a node's registrator.
#[must_use]
pub fn registrator_key(node_id: &str) -> String {
    format!("{PREFIX}registrator/{node_id}")
}

/// Status key of a confd. It includes the folder because a host may run several.
#[must_use]
pub fn confd_key(node: &str, confdir: &str) -> String {
    let mut location = label(confdir, usize::MAX);
    if location.len() > LABEL_BYTES_MAX {
        // Long paths differ at their ends.
        let hash = format!("-{:016x}", fnv_1a(confdir.bytes()));
        location = label(confdir, LABEL_BYTES_MAX - hash.len()) + &hash;
    }
    format!("{CONFD_PREFIX}{node}/{location}")
}

/// Status key of a DNS server. It includes an address because a host may run several.
#[must_use]
pub fn dns_key(node: &str, listen: &str) -> String {
    format!("{PREFIX}dns/{node}/{}", label(listen, LABEL_BYTES_MAX))
}

/// The first line of a message, truncated to fit a status value.
#[must_use]
pub fn line(message: &str) -> String {
    let first = message.lines().next().unwrap_or_default();
    match first.len() <= MESSAGE_CHARS_MAX {
        true => first.to_owned(),
        false => first.chars().take(MESSAGE_CHARS_MAX).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn confd() -> Confd {
        Confd {
            version: VERSION,
            node: "n1".into(),
            program: "0.1.0".into(),
            since: "2026-11-20T04:48:44.123Z".into(),
            confdir: "/etc/confd".into(),
            revision: 7,
            resources: vec![Resource {
                name: "nginx".into(),
                dest: "/etc/nginx/nginx.conf".into(),
                state: "retrying".into(),
                revision: 5,
                failure: Some(Failure {
                    instances_current: false,
                    step: "check".into(),
                    message: "exit 1".into(),
                    since: None,
                }),
                ..Resource::default()
            }],
            ..Confd::default()
        }
    }

    #[test]
    fn values_have_one_form() {
        let registrator = Agent::Registrator(Registrator {
            version: VERSION,
            node: "n1".into(),
            program: "0.1.0".into(),
            since: "2026-11-20T04:48:44.123Z".into(),
            revision: 9,
            containers: 3,
            services: 1,
            instances: 2,
            ..Registrator::default()
        });
        for (agent, json) in [
            (
                registrator,
                r#"{"agent":"registrator","version":1,"node":"n1","program":"0.1.0","since":"2026-11-20T04:48:44.123Z","revision":9,"containers":3,"services":1,"instances":2,"pending":0}"#,
            ),
            (
                Agent::Confd(confd()),
                r#"{"agent":"confd","version":1,"node":"n1","program":"0.1.0","since":"2026-11-20T04:48:44.123Z","confdir":"/etc/confd","revision":7,"resources":[{"name":"nginx","dest":"/etc/nginx/nginx.conf","state":"retrying","revision":5,"failure":{"step":"check","message":"exit 1"}}],"left_out":0}"#,
            ),
        ] {
            assert_eq!(agent.to_json(), json);
            assert_eq!(Agent::from_json(json.as_bytes()), Some(agent));
        }
        for foreign in ["", "{}", r#"{"agent":"other"}"#, "\u{0}"] {
            assert_eq!(Agent::from_json(foreign.as_bytes()), None, "{foreign:?}");
        }
    }

    #[test]
    fn a_missing_route_is_read_across_versions() {
        use crate::reason::ReasonKind;

        /// As version 0.8 declares it.
        #[derive(Debug, PartialEq, Deserialize)]
        struct OldUnrouted {
            container: String,
            reason: String,
            #[serde(default)]
            routes: Vec<Route>,
        }
        const OLD: &str =
            r#"{"container":"wiki","reason":"a typo","routes":[{"host":"a.test","path":"/"}]}"#;
        const NEW: &str = r#"{"container":"wiki","reason":"a typo","kind":"label","label":"muster.rout","routes":[{"host":"a.test","path":"/"}]}"#;
        const LATER: &str = r#"{"container":"wiki","reason":"a typo","kind":"quota","limit":3}"#;
        let read = |entry: &str| {
            let status = format!(
                r#"{{"agent":"registrator","version":1,"node":"n1","program":"","since":"","revision":9,"containers":1,"services":0,"instances":0,"pending":0,"unrouted":[{entry}]}}"#
            );
            match Agent::from_json(status.as_bytes()) {
                Some(Agent::Registrator(mut status)) => status.unrouted.remove(0),
                other => panic!("{entry}: {other:?}"),
            }
        };
        for entry in [OLD, LATER] {
            assert_eq!(
                read(entry).reason,
                Reason::new(ReasonKind::Unknown, "a typo")
            );
        }
        assert_eq!(read(NEW).reason, Reason::of_label("muster.rout", "a typo"));
        assert_eq!(serde_json::to_string(&read(NEW)).unwrap(), NEW);
        let read_as_old = |entry: &str| serde_json::from_str::<OldUnrouted>(entry).unwrap();
        assert_eq!(read_as_old(NEW), read_as_old(OLD));
    }

    #[test]
    fn revisions_and_pass_times_are_volatile_fields() {
        let before = confd();
        let mut after = before.clone();
        after.revision = 8;
        after.resources[0].revision = 8;
        after.resources[0].succeeded = Some("2026-11-20T04:48:45.000Z".into());
        let essence = |confd: &Confd| Agent::Confd(confd.clone()).without_volatile_fields();
        assert_eq!(essence(&before), essence(&after));
        after.resources[0].state = "current".into();
        assert_ne!(essence(&before), essence(&after));
    }

    #[test]
    fn a_withheld_instance_names_its_routes_without_their_passwords() {
        let mut record = crate::record::tests::example();
        record.routes = vec![Route::parse("a.test/x").unwrap()];
        let bare = record.routes.clone();
        let auth = crate::route::Auth::parse(crate::route::auth::tests::ANN).unwrap();
        record.routes[0].options = crate::route::Protection::Password(auth).into();
        let withheld = Withheld::new(&record, State::Down, "it fails\nwith output");
        assert_eq!((withheld.routes, &*withheld.reason), (bare, "it fails"));
    }

    #[test]
    fn keys_and_lines() {
        assert_eq!(registrator_key("n1"), "/muster/status/registrator/n1");
        let below_long_path = |name: &str| confd_key("n1", &format!("/{}/{name}", "a".repeat(70)));
        assert_ne!(below_long_path("one"), below_long_path("two"));
        assert_eq!(
            confd_key("n1", "/etc/confd"),
            "/muster/status/confd/n1/etc-confd"
        );
        assert_eq!(line("one\ntwo"), "one");
        assert_eq!(line(&"é".repeat(400)).chars().count(), 300);
    }
}
