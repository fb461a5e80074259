//! [pure] The parts of a registration that DNS needs: addresses, port, tags and weight.
//! Parses both the native and the registrator layout.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use catalog::instance::{LABEL_BYTES_MAX, label};
use catalog::layout::{Kind, Layout, ParsedInstance};
use catalog::merged::Member;
use catalog::overrides::Overrides;
use catalog::reach::Source;
use catalog::record::{Origin, PRIORITY_DEFAULT, Proto, Record, State, WEIGHT_DEFAULT};

use crate::spelling::dns_labels;

/// The only attribute served in TXT records. The others may be confidential.
const TEXT: &str = "txt";
/// Attribute that names the zone an instance runs in.
const ZONE: &str = "zone";

/// Default names for unnamed ports, as registered under RFC 6335.
const WELL_KNOWN: [(u16, &str); 2] = [(80, "http"), (443, "https")];

/// One instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Instance {
    /// Name of the service, as registered.
    pub(crate) service: String,
    /// The instance's DNS label under the service.
    pub(crate) label: String,
    pub(crate) node: String,
    pub(crate) zone: Option<String>,
    /// The addresses of the registration.
    pub(crate) registered: (Option<Ipv4Addr>, Option<Ipv6Addr>),
    /// See [`catalog::record::Container::engine`].
    engine: Option<String>,
    origin: Option<Origin>,
    /// See [`Member::project`]; `None` without the record of a container.
    project: Option<Box<str>>,
    /// See [`Member::is_unnamed`].
    is_unnamed: bool,
    /// Whether its host has left the fleet since the registration was written.
    pub(crate) is_of_former_host: bool,
    /// The addresses to serve; `reach.rs` selects them.
    pub(crate) v4: Option<Ipv4Addr>,
    pub(crate) v6: Option<Ipv6Addr>,
    pub(crate) port: u16,
    pub(crate) proto: Proto,
    /// DNS labels of the port, without the underscore.
    pub(crate) ports: Vec<String>,
    pub(crate) priority: u32,
    /// DNS labels of the tags.
    pub(crate) tags: Vec<String>,
    pub(crate) text: Option<String>,
    /// Name and id of the container; `None` for a static service.
    container: Option<(String, String)>,
    weight: u32,
    state: State,
}

impl Instance {
    /// Parses a key under `prefix`; `None` if it is not a registration, or a stand-in.
    pub(crate) fn read(prefix: &str, key: &str, value: &[u8]) -> Option<Self> {
        let read = |kind| Layout::new(kind, prefix).read(key, value).ok();
        let found = read(Kind::Native).or_else(|| read(Kind::Registrator))?;
        Some(match found.record {
            Some(record) if record.is_stand_in() => return None,
            Some(record) => Self::from_record(*record),
            None => Self::from_address(found),
        })
    }

    fn from_record(record: Record) -> Self {
        let mut addresses = vec![record.address];
        addresses.extend(record.addresses.iter().map(|one| one.address));
        let inside = record.container.as_ref().map_or(record.port, |c| c.port);
        let member = Member::of(&record);
        Self {
            registered: (
                addresses.iter().find_map(|one| v4(*one)),
                addresses.iter().find_map(|one| v6(*one)),
            ),
            engine: record.container.as_ref().and_then(|one| one.engine.clone()),
            project: member.map(|member| member.project.into()),
            is_unnamed: member.is_some_and(|member| member.is_unnamed),
            origin: record.origin,
            is_of_former_host: false,
            v4: None,
            v6: None,
            ports: ports(&record.port_name, inside),
            tags: labels(&record.tags),
            zone: record.meta.get(ZONE).cloned(),
            text: record
                .meta
                .get(TEXT)
                .filter(|text| !text.is_empty())
                .cloned(),
            container: record.container.map(|one| (one.name, one.id)),
            service: record.name,
            label: record.instance.to_ascii_lowercase(),
            node: record.node,
            port: record.port,
            proto: record.proto,
            weight: record.weight,
            priority: record.priority,
            state: record.state,
        }
    }

    /// From the registrator layout: the id `<host>:<container>:<port>[:udp]` and an address.
    fn from_address(found: ParsedInstance) -> Self {
        let mut parts = found.id.split(':');
        let node = parts.next().unwrap_or_default().to_owned();
        let container = parts.next().unwrap_or_default().to_owned();
        let inside = parts.next().and_then(|port| port.parse().ok());
        let inside = inside.unwrap_or(found.port);
        Self {
            registered: (v4(found.address), v6(found.address)),
            engine: None,
            origin: None,
            project: None,
            is_unnamed: false,
            is_of_former_host: false,
            v4: None,
            v6: None,
            ports: ports(&inside.to_string(), inside),
            tags: Vec::new(),
            zone: None,
            text: None,
            container: Some((container, String::new())),
            service: found.name,
            label: label(&found.id, LABEL_BYTES_MAX),
            node,
            port: found.port,
            proto: match found.id.ends_with(":udp") {
                true => Proto::Udp,
                false => Proto::Tcp,
            },
            weight: WEIGHT_DEFAULT,
            priority: PRIORITY_DEFAULT,
            state: State::Up,
        }
    }

    pub(crate) fn member(&self) -> Option<Member<'_>> {
        Some(Member {
            service: &self.service,
            project: self.project.as_deref()?,
            is_unnamed: self.is_unnamed,
            origin: self.origin.as_ref(),
        })
    }

    /// See [`Origin::unpublished`].
    pub(crate) fn is_unpublished(&self) -> bool {
        self.origin
            .as_ref()
            .is_some_and(|origin| origin.unpublished)
    }

    /// See [`Origin::secondary`].
    pub(crate) fn is_secondary(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.secondary)
    }

    pub(crate) fn source(&self) -> Source<'_> {
        Source {
            node: &self.node,
            engine: self.engine.as_deref(),
            origin: self.origin.as_ref(),
        }
    }

    /// State and weight after applying overrides. The weight is 0 unless the instance is up.
    pub(crate) fn effective_state(&self, overrides: &Overrides) -> (State, u32) {
        let (name, id) = match &self.container {
            Some((name, id)) => (name.as_str(), id.as_str()),
            None => ("", ""),
        };
        let (overridden, _) = overrides.for_instance(&self.node, (name, id), &self.service);
        let state = overridden
            .state
            .map_or(self.state, |overridden| overridden.max(self.state));
        match state {
            State::Up => (state, overridden.weight.unwrap_or(self.weight)),
            _ => (state, 0),
        }
    }

    /// The addresses that get a PTR record. Static services get no PTR records.
    pub(crate) fn ptr_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let is_ours = self.container.is_some();
        self.addresses().filter(move |_| is_ours)
    }

    /// Whether answers may contain this address.
    pub(crate) fn is_served_at(&self, address: IpAddr) -> bool {
        self.v4.map(IpAddr::V4) == Some(address) || self.v6.map(IpAddr::V6) == Some(address)
    }

    /// The registered addresses, at most one per family.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let v4 = self.registered.0.map(IpAddr::V4);
        let v6 = self.registered.1.map(IpAddr::V6);
        v4.into_iter().chain(v6)
    }
}

fn v4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(v4) => Some(v4),
        IpAddr::V6(_) => None,
    }
}

fn v6(address: IpAddr) -> Option<Ipv6Addr> {
    match address {
        IpAddr::V4(_) => None,
        IpAddr::V6(v6) => Some(v6),
    }
}

/// The labels of a port: its name, its number inside the container and, if it is unnamed, its well-known name.
fn ports(name: &str, inside: u16) -> Vec<String> {
    let bare = ["-udp", "-sctp", "-tcp"]
        .iter()
        .find_map(|end| name.strip_suffix(end));
    let mut all = labels(&[bare.unwrap_or(name).to_owned(), inside.to_string()]);
    let known = WELL_KNOWN.iter().find(|(port, _)| *port == inside);
    let nameless = name.starts_with(|char: char| char.is_ascii_digit());
    all.extend(
        known
            .filter(|_| nameless)
            .map(|(_, name)| (*name).to_owned()),
    );
    all
}

fn labels(names: &[String]) -> Vec<String> {
    let labels = names.iter().flat_map(|name| dns_labels(name));
    let mut all: Vec<String> = labels.map(|(_, label)| label).collect();
    all.sort();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registrator_s_form_is_read() {
        let read = |key: &str, value: &str| Instance::read("/services", key, value.as_bytes());
        let one = read("/services/dns/h1:box:53:udp", "10.0.0.5:5353").unwrap();
        assert_eq!(
            (one.service.as_str(), one.label.as_str(), one.node.as_str()),
            ("dns", "h1-box-53-udp", "h1")
        );
        assert_eq!((one.port, one.proto), (5353, Proto::Udp));
        assert_eq!(one.ports, ["53"]);
        assert_eq!(one.effective_state(&Overrides::default()), (State::Up, 100));
        for (key, value) in [
            ("/services/dns/x", "no address"),
            ("/services/dns", "10.0.0.5:53"),
            ("/other/dns/x", "10.0.0.5:53"),
            ("/services/dns/x", "{}"),
        ] {
            assert_eq!(read(key, value), None, "{key} {value}");
        }
    }

    #[test]
    fn ports_have_names() {
        assert_eq!(ports("80", 80), ["80", "http"]);
        assert_eq!(ports("53-udp", 53), ["53"]);
        assert_eq!(ports("web", 80), ["80", "web"]);
        assert_eq!(ports("443", 443), ["443", "https"]);
    }
}
