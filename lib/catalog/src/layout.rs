//! Converts a record to store keys and values, and back: pure functions for each layout. A layout validates before it
//! writes, because consumers often reject a whole prefix for one bad entry.

mod consul;
mod grpc;
mod skydns;
mod traefik;
mod zookeeper;

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use crate::instance::{LABEL_BYTES_MAX, label};
use crate::record::{Proto, Record};
pub use traefik::{TraefikRouter, TraefikRouters};

/// Where and in which form records are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    kind: Kind,
    /// Does not end with a slash; may be empty for the root. Begins with a slash where consumers
    /// expect one.
    prefix: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `/<prefix>/<service>/<instance>` with the JSON record; keeps every state.
    Native,
    /// `/<prefix>/<service>/<host>:<container>:<port>[:udp]` with `ip:port`, as gliderlabs
    /// registrator writes it for etcd; holds only what is up.
    Registrator,
    /// `/skydns/<reversed domain>/<service>/<instance>` with host and port, for CoreDNS.
    SkyDns,
    /// `<prefix>/<service>/<instance>` with an endpoint, for the resolver of etcd's Go client.
    Grpc,
    /// `<prefix>/http/services/<service>/...`, for Traefik's etcd provider.
    Traefik,
    /// `<id>` with a Consul service definition. Only for the Consul registry; has no prefix.
    Consul,
    /// `/<prefix>/<service>/<ip:port>` with a JSON value, as gliderlabs registrator writes it for ZooKeeper.
    ZooKeeper,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayoutEntry {
    pub key: String,
    pub value: String,
}

/// Longest name of a service: long enough for every DNS name, short enough for a log line.
pub const NAME_BYTES_MAX: usize = 253;

impl Layout {
    #[must_use]
    pub fn lock_prefix(&self) -> String {
        crate::route::lock::registry_prefix(&self.root())
    }

    /// A layout below `prefix`; slashes at its ends do not matter. For SkyDNS the prefix already
    /// holds the reversed domain, see [`Layout::parse`].
    #[must_use]
    pub fn new(kind: Kind, prefix: &str) -> Self {
        let inner = prefix.trim_matches('/');
        let slash = match kind {
            Kind::Native | Kind::Registrator | Kind::SkyDns | Kind::ZooKeeper
                if !inner.is_empty() =>
            {
                "/"
            }
            _ => "",
        };
        Self {
            kind,
            prefix: format!("{slash}{inner}"),
        }
    }

    /// Parses a `--layout` value: `native`, `registrator`, `grpc` or `traefik` with an optional `=<prefix>`, or
    /// `skydns=<domain>`. `prefix` is the default for native and registrator.
    pub fn parse(text: &str, prefix: &str) -> Result<Self, LayoutError> {
        let invalid = |reason| LayoutError::Segment {
            kind: "layout",
            text: text.chars().take(80).collect(),
            reason,
        };
        let (name, given) = match text.split_once('=') {
            Some((name, given)) => (name, Some(given)),
            None => (text, None),
        };
        let below = |kind, default: &str| {
            let prefix = given.unwrap_or(default);
            let named = !prefix.trim_matches('/').is_empty();
            // Without a prefix the consumer would read unrelated keys.
            if named || matches!(kind, Kind::Native | Kind::Registrator) {
                Ok(Self::new(kind, prefix))
            } else {
                Err(invalid("needs a prefix after the equals sign"))
            }
        };
        match name.trim() {
            "native" => below(Kind::Native, prefix),
            "registrator" => below(Kind::Registrator, prefix),
            "grpc" => below(Kind::Grpc, grpc::PREFIX_DEFAULT),
            "traefik" => below(Kind::Traefik, traefik::PREFIX_DEFAULT),
            "skydns" => skydns::layout(given.unwrap_or_default()),
            _ => Err(invalid(
                "is unknown; use native, registrator, skydns=<domain>, grpc or traefik",
            )),
        }
    }

    /// Whether a reader of one layout would see keys of the other.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let (a, b) = (self.root(), other.root());
        a.starts_with(&b) || b.starts_with(&a)
    }

    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The layout's name in settings.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self.kind {
            Kind::Native => "native",
            Kind::Registrator => "registrator",
            Kind::SkyDns => "skydns",
            Kind::Grpc => "grpc",
            Kind::Traefik => "traefik",
            Kind::Consul => "consul",
            Kind::ZooKeeper => "zookeeper",
        }
    }

    /// The common prefix of all keys, ending in a slash; empty for Consul.
    #[must_use]
    pub fn root(&self) -> String {
        if self.kind == Kind::Consul {
            return String::new();
        }
        format!("{}/", self.prefix)
    }

    /// The entries for `record`; empty if it takes no traffic and this layout cannot express states. Fails if a
    /// consumer could not read them.
    pub fn entries(&self, record: &Record) -> Result<Vec<LayoutEntry>, LayoutError> {
        self.entries_with(record, &TraefikRouters::new())
    }

    /// Like [`Layout::entries`]. The layout `traefik` writes `routers` in place of its default ones.
    pub fn entries_with(
        &self,
        record: &Record,
        routers: &TraefikRouters,
    ) -> Result<Vec<LayoutEntry>, LayoutError> {
        // A slash in a name makes further levels, as gliderlabs registrator writes it.
        let slashes = matches!(self.kind, Kind::Registrator | Kind::SkyDns | Kind::Consul);
        check_segment("service name", &record.name, slashes)?;
        // Consumers of these layouts send traffic to every entry. Most have no weights, and those that have one read
        // 0 as "not given" (CoreDNS) or refuse it (Consul).
        if self.kind != Kind::Native && !record.takes_traffic() {
            return Ok(Vec::new());
        }
        let entry = match self.kind {
            Kind::SkyDns => return skydns::entries(&self.prefix, record),
            Kind::Grpc => return grpc::entries(&self.prefix, record),
            Kind::Traefik => return traefik::entries(&self.prefix, record, routers),
            Kind::Consul => return consul::entries(record),
            Kind::ZooKeeper => return zookeeper::entries(&self.prefix, record),
            Kind::Native => {
                check_segment("instance", &record.instance, false)?;
                LayoutEntry {
                    key: format!("{}/{}/{}", self.prefix, record.name, record.instance),
                    value: record.to_json(),
                }
            }
            Kind::Registrator => {
                check_segment("id", &record.id, false)?;
                LayoutEntry {
                    key: format!("{}/{}/{}", self.prefix, record.name, record.id),
                    value: SocketAddr::new(record.address, record.port).to_string(),
                }
            }
        };
        Ok(vec![entry])
    }

    /// Describes the parts of the record that the layout must omit. Only Consul's layout reports any.
    #[must_use]
    pub fn omissions(&self, record: &Record) -> Vec<String> {
        match self.kind {
            Kind::Consul => consul::omissions(record),
            Kind::Traefik => traefik::omissions(record),
            _ => Vec::new(),
        }
    }

    /// Parses an entry of this layout. For SkyDNS and gRPC the id is the instance name; for Traefik it is the server
    /// index. Fails if the entry does not belong to this layout.
    pub fn read(&self, key: &str, value: &[u8]) -> Result<ParsedInstance, LayoutError> {
        let foreign = |problem| LayoutError::Foreign {
            key: key.to_owned(),
            problem,
        };
        if self.kind == Kind::Consul {
            return consul::read(key, value).ok_or_else(|| foreign("not a Consul service"));
        }
        let path = key
            .strip_prefix(self.prefix.as_str())
            .and_then(|rest| rest.strip_prefix('/'))
            .ok_or_else(|| foreign("the key lies outside the prefix"))?;
        let parsed = match self.kind {
            Kind::Native | Kind::Registrator | Kind::Consul => None,
            Kind::SkyDns => Some(skydns::read(path, value)),
            Kind::Grpc => Some(grpc::read(path, value)),
            Kind::Traefik => Some(traefik::read(path, value)),
            Kind::ZooKeeper => Some(zookeeper::read(path, value)),
        };
        if let Some(found) = parsed {
            return found.ok_or_else(|| foreign("not an entry of this layout"));
        }
        let (name, id) = path
            .rsplit_once('/')
            .filter(|(name, id)| !name.is_empty() && !id.is_empty())
            .ok_or_else(|| foreign("the key does not end in <service>/<instance>"))?;
        match self.kind {
            Kind::Native => {
                let record = Record::from_json(value)
                    .map_err(|_| foreign("the value is not a registration record"))?;
                if record.name != name || record.instance != id {
                    return Err(foreign("the record names another service or instance"));
                }
                Ok(ParsedInstance {
                    name: record.name.clone(),
                    id: record.id.clone(),
                    address: record.address,
                    port: record.port,
                    record: Some(Box::new(record)),
                })
            }
            _ => {
                let address: SocketAddr = std::str::from_utf8(value)
                    .ok()
                    .and_then(|text| text.parse().ok())
                    .ok_or_else(|| foreign("the value is not ip:port"))?;
                Ok(ParsedInstance {
                    name: name.to_owned(),
                    id: id.to_owned(),
                    address: address.ip(),
                    port: address.port(),
                    record: None,
                })
            }
        }
    }
}

/// Converts a service name to a DNS label. Never truncates, because two long names could then collide.
fn service_label(name: &str) -> Result<String, LayoutError> {
    let invalid = |reason| LayoutError::Segment {
        kind: "service name",
        text: name.chars().take(80).collect(),
        reason,
    };
    if name.len() > LABEL_BYTES_MAX {
        return Err(invalid("is longer than 63 bytes, the limit of a DNS label"));
    }
    match label(name, LABEL_BYTES_MAX) {
        name if name.is_empty() => Err(invalid("has no letter or digit")),
        name => Ok(name),
    }
}

/// Rejects unspecified and multicast addresses.
fn check_address(address: IpAddr) -> Result<(), LayoutError> {
    if address.is_unspecified() || address.is_multicast() {
        return Err(LayoutError::Segment {
            kind: "address",
            text: address.to_string(),
            reason: "is not one a client can connect to",
        });
    }
    Ok(())
}

/// The instance that an entry describes, in any layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedInstance {
    /// Name of the service.
    pub name: String,
    /// `SERVICE_ID` or `<host>:<container>:<port>[:udp]`.
    pub id: String,
    pub address: IpAddr,
    pub port: u16,
    /// The whole record, where the layout carries it.
    pub record: Option<Box<Record>>,
}

/// The id gliderlabs registrator gives: `<host>:<container>:<port>`, with `:udp` for UDP.
#[must_use]
pub fn registrator_id(host: &str, container: &str, port: u16, proto: Proto) -> String {
    match proto {
        Proto::Tcp => format!("{host}:{container}:{port}"),
        other => format!("{host}:{container}:{port}:{other}"),
    }
}

fn check_segment(kind: &'static str, text: &str, slashes: bool) -> Result<(), LayoutError> {
    let reason = if text.is_empty() {
        "is empty"
    } else if text.len() > NAME_BYTES_MAX {
        "is longer than 253 bytes"
    } else if text.chars().any(char::is_control) {
        "contains control characters"
    } else if text.trim() != text {
        "begins or ends with whitespace"
    } else if text.contains('/')
        && (!slashes || text.starts_with('/') || text.ends_with('/') || text.contains("//"))
    {
        "contains a slash"
    } else {
        return Ok(());
    };
    Err(LayoutError::Segment {
        kind,
        text: text.chars().take(80).collect(),
        reason,
    })
}

/// A record that cannot be written, or an entry that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutError {
    /// A value is not valid as part of a key.
    Segment {
        /// The kind of value, such as "service name".
        kind: &'static str,
        /// Its text, cut to 80 characters.
        text: String,
        reason: &'static str,
    },
    /// The entry does not belong to this layout.
    Foreign { key: String, problem: &'static str },
}

impl fmt::Display for LayoutError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Segment { kind, text, reason } => write!(f, "{kind} {text:?} {reason}"),
            Self::Foreign { key, problem: kind } => write!(f, "read entry {key:?}: {kind}"),
        }
    }
}

impl std::error::Error for LayoutError {}

/// The layout whose routes are locked; `None` if no layout carries routes.
#[must_use]
pub fn with_locks(layouts: &[Layout]) -> Option<&Layout> {
    let find_layout = |kind| layouts.iter().find(|layout| layout.kind() == kind);
    find_layout(Kind::Native).or_else(|| find_layout(Kind::Traefik))
}

#[cfg(test)]
#[path = "layout_tests.rs"]
mod tests;
