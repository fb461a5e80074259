//! [pure] Parses and validates the `muster.*` labels of a container. Labels under `muster.ports.<name>.` apply to one
//! port and give it that name; the others apply to all ports.

pub(crate) mod spelling;

use std::collections::BTreeMap;
use std::net::IpAddr;

use catalog::reason::Reason;
use syntax::spelling::nearest;

use crate::rules::container::Port;
use crate::rules::labels::{PortLabels, boolean, split_tags};
use crate::rules::routes::{HEADER_LABELS, ROUTE_LABELS};
use crate::rules::template::TemplateContext;
use spelling::unknown;

pub const PREFIX: &str = "muster.";

/// All `muster.*` labels of one container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scheme {
    /// `enable`.
    pub enable: Option<bool>,
    /// `layout`: names of the layouts its records are written in.
    pub layouts: Option<Vec<String>>,
    /// `drain.delay`: milliseconds between leaving the registry and being stopped.
    pub drain_delay_ms: Option<u64>,
    /// One message per invalid label. Invalid labels are ignored.
    pub faults: Vec<String>,
    /// The first unknown label or invalid `enable`, with the reason. It closes the container's routes.
    pub closing_label: Option<(String, String)>,
    /// Whether such a label resembles a protection, a route or `enable`. It then also protects a container without a route.
    pub may_protect: bool,
    /// The first of those about a label that looks like one for a route, such as `muster.rout`.
    pub route_fault: Option<Reason>,
    all: PortOptions,
    /// By name of the port.
    ports: BTreeMap<String, PortOptions>,
}

/// Why a label is ignored.
#[derive(Debug, thiserror::Error)]
enum LabelError {
    /// With a hint at the right name.
    #[error("is unknown; {0}")]
    Unknown(String),
    #[error("{0}")]
    Value(String),
}

impl From<String> for LabelError {
    fn from(reason: String) -> Self {
        Self::Value(reason)
    }
}

/// The settings of one port, or of all ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PortOptions {
    port: Option<Port>,
    name: Option<String>,
    id: Option<String>,
    tags: Option<Vec<String>>,
    meta: BTreeMap<String, String>,
    source: Option<Source>,
    weight: Option<u32>,
    priority: Option<u32>,
    maintenance: Option<bool>,
    check: BTreeMap<String, String>,
}

/// Where address and port of an instance come from, always both from the same place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The host, at the published port.
    Host,
    /// The container, at its own port.
    Container,
    /// The container on one network, at its own port.
    Network(String),
    /// Another address of the host, at the published port. Applies only where the default is `Host`.
    HostAt(IpAddr),
    /// An explicit address, with an explicit port or the published one.
    Literal(IpAddr, Option<u16>),
}

/// Labels of the container as a whole.
pub(crate) const CONTAINER_LABELS: [&str; 6] = [
    "enable",
    "layout",
    "drain.delay",
    "gate",
    "gate.timeout",
    "single",
];
/// Labels of a port.
pub(crate) const PORT_LABELS: [&str; 11] = [
    "port",
    "name",
    "id",
    "tags",
    "source",
    "network",
    "address",
    "weight",
    "priority",
    "maintenance",
    "route",
];
/// Labels of a check, below `check.`.
pub(crate) const CHECK_LABELS: [&str; 11] = [
    "http", "https", "tcp", "grpc", "exec", "script", "interval", "timeout", "rise", "fall",
    "grace",
];
/// DNS SRV records have 16 bits for weight and priority.
const SRV_FIELD_MAX: u32 = 65_535;

impl Scheme {
    /// Reads the labels of a container.
    #[must_use]
    pub fn new(labels: &BTreeMap<String, String>) -> Self {
        let mut scheme = Self::default();
        for (label, value) in labels {
            let Some((key, error)) = scheme.read_label(label, value) else {
                continue;
            };
            let label = spelling::without_value(label);
            let reason = syntax::secret::hide_credentials(&error.to_string());
            let fault = format!("label {label}: {reason}");
            let is_route = |part| nearest(part, ["route"].into_iter()).is_some();
            if key.split('.').any(is_route) {
                scheme
                    .route_fault
                    .get_or_insert_with(|| Reason::of_label(&label, &fault));
            }
            if key == "enable" || matches!(error, LabelError::Unknown(_)) {
                scheme.may_protect |= spelling::resembles_protection(&key);
                scheme.closing_label.get_or_insert((label, reason));
            }
            scheme.faults.push(fault);
        }
        let nameless =
            |(name, options): (&String, &PortOptions)| options.port.is_none().then(|| name.clone());
        for name in scheme.ports.iter().filter_map(nameless).collect::<Vec<_>>() {
            if let Ok(number) = name.parse::<u16>()
                && let Some(port) = Port::parse(&number.to_string())
                && let Some(options) = scheme.ports.get_mut(&name)
            {
                options.port = Some(port);
                continue;
            }
            let label = format!("{PREFIX}ports.{name}.port");
            scheme.faults.push(format!(
                "label {label} is missing: set it to the number of port {name}"
            ));
            scheme.ports.remove(&name);
        }
        scheme
    }

    /// Applies a label. If the label is meant for muster and is invalid, returns its key and the reason.
    fn read_label(&mut self, label: &str, value: &str) -> Option<(String, LabelError)> {
        if let Some(key) = label.strip_prefix(PREFIX) {
            let reason = self.set_label(key, value).err()?;
            return Some((key.to_owned(), reason));
        }
        let key = spelling::intended_key(label)?;
        let reason = LabelError::Unknown(spelling::wrong_prefix(&key));
        Some((key, reason))
    }

    fn set_label(&mut self, key: &str, value: &str) -> Result<(), LabelError> {
        match key {
            "enable" => self.enable = Some(parse_bool(value)?),
            "layout" => {
                let names = value.split(',').map(|name| name.trim().to_owned());
                self.layouts = Some(names.filter(|name| !name.is_empty()).collect());
            }
            "drain.delay" => {
                let delay = syntax::duration::parse_setting_ms(value);
                self.drain_delay_ms =
                    Some(delay.ok_or_else(|| invalid_value(value, "a duration such as 10s"))?);
            }
            // Read by `single`.
            "single" => drop(parse_bool(value)?),
            // Parsed in `gate`.
            "gate" | "gate.timeout" => {}
            _ => match key.strip_prefix("ports.") {
                Some(rest) => {
                    let (name, key) = rest
                        .split_once('.')
                        .ok_or_else(|| LabelError::Unknown(unknown(PREFIX, key)))?;
                    if name.is_empty() {
                        return Err(LabelError::Unknown("the port has no name".to_owned()));
                    }
                    let mut options = self.ports.remove(name).unwrap_or_default();
                    let taken = options.set_label(&format!("{PREFIX}ports.{name}."), key, value);
                    self.ports.insert(name.to_owned(), options);
                    return taken;
                }
                None => return self.all.set_label(PREFIX, key, value),
            },
        }
        Ok(())
    }

    /// Returns the ports that the labels name. If there are any, all other ports are ignored.
    pub fn ports(&self) -> impl Iterator<Item = (Option<&str>, Port)> + '_ {
        let unnamed = self.all.port.map(|port| (None, port));
        let named = self.ports.iter().filter_map(|(name, options)| {
            let port = options.port?;
            Some((Some(name.as_str()), port))
        });
        unnamed.into_iter().chain(named)
    }

    /// Whether `muster.name` applies to all ports of the container, because no label selects any.
    #[must_use]
    pub fn names_all_ports(&self) -> bool {
        self.all.name.is_some() && self.ports().next().is_none()
    }

    /// Overrides the `SERVICE_*` settings of the port `name` with these labels.
    ///
    /// A tag or attribute whose template fails is left out with a warning. A failing name or id template is an error.
    pub fn apply(
        &self,
        name: Option<&str>,
        subject: &TemplateContext,
        mut labels: PortLabels,
    ) -> Result<PortLabels, String> {
        let before = labels.clone();
        let own = name.and_then(|name| Some((name, self.ports.get(name)?)));
        let all = ("", &self.all);
        for (port, options) in [Some(all), own].into_iter().flatten() {
            let label = |key: &str| match port {
                "" => format!("{PREFIX}{key}"),
                port => format!("{PREFIX}ports.{port}.{key}"),
            };
            let render = |key: &str, text: &str| {
                let filled = subject.render(text);
                filled.map_err(|reason| format!("label {}: {reason}", label(key)))
            };
            if let Some(text) = &options.name {
                labels.name = Some(render("name", text)?);
                // An explicit name gets no port suffix; the port is named separately.
                labels.has_port_specific_name = true;
                labels.name_origin = Some(label("name"));
            }
            if let Some(text) = &options.id {
                labels.id = Some(render("id", text)?);
            }
            if let Some(texts) = &options.tags {
                let mut known: std::collections::BTreeSet<String> =
                    labels.tags.iter().cloned().collect();
                for text in texts {
                    match render("tags", text) {
                        Ok(tag) if !known.insert(tag.clone()) => {}
                        Ok(tag) => labels.tags.push(tag),
                        Err(reason) => labels.warnings.push(reason),
                    }
                }
            }
            for (key, text) in &options.meta {
                match render(&format!("meta.{key}"), text) {
                    Ok(value) => {
                        labels.variables.remove(key);
                        labels.attributes.insert(key.clone(), value);
                    }
                    Err(reason) => labels.warnings.push(reason),
                }
            }
            labels.source = options.source.clone().or(labels.source);
            labels.weight = options.weight.or(labels.weight);
            labels.priority = options.priority.or(labels.priority);
            labels.maintenance = options.maintenance.unwrap_or(labels.maintenance);
            for (key, text) in &options.check {
                labels.check.insert(key.clone(), text.clone());
            }
        }
        labels.port_name = own.map(|(name, _)| name.to_owned());
        labels.warnings.extend(override_warnings(&before, &labels));
        Ok(labels)
    }
}

/// The label `muster.single`. An invalid value counts as true, because a typo must not let a second database in.
#[must_use]
pub fn single(labels: &BTreeMap<String, String>) -> Option<bool> {
    Some(boolean(labels.get("muster.single")?) != Some(false))
}

/// Returns a warning for each `SERVICE_*` value that a `muster.*` label overrides.
fn override_warnings(before: &PortLabels, after: &PortLabels) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut compare = |key: &str, origin: &str, old: Option<&String>, new: Option<&String>| {
        if let (Some(old), Some(new)) = (old, new)
            && old != new
        {
            warnings.push(format!(
                "{origin}={old} is overridden by {PREFIX}{key}={new}"
            ));
        }
    };
    let origin = before.name_origin.as_deref().unwrap_or_default();
    compare("name", origin, before.name.as_ref(), after.name.as_ref());
    compare("id", "SERVICE_ID", before.id.as_ref(), after.id.as_ref());
    for (key, old) in &before.attributes {
        let origin = format!("SERVICE_{}", key.to_uppercase());
        let meta_key = format!("meta.{key}");
        let new = after.attributes.get(key);
        let hidden =
            (before.variables.contains_key(key) && new != Some(old)).then(|| "…".to_owned());
        compare(&meta_key, &origin, hidden.as_ref().or(Some(old)), new);
    }
    warnings
}

impl PortOptions {
    fn set_label(&mut self, prefix: &str, key: &str, value: &str) -> Result<(), LabelError> {
        let text = || match value.trim() {
            "" => Err("is empty".to_owned()),
            text => Ok(text.to_owned()),
        };
        let share = || {
            let number = value
                .trim()
                .parse()
                .ok()
                .filter(|number| *number <= SRV_FIELD_MAX);
            number.ok_or_else(|| invalid_value(value, "a number from 0 to 65535"))
        };
        match key {
            "port" => {
                let port = Port::parse(value.trim());
                self.port =
                    Some(port.ok_or_else(|| invalid_value(value, "a port such as 80 or 53/udp"))?);
            }
            "name" => self.name = Some(text()?),
            "id" => self.id = Some(text()?),
            "tags" => self.tags = Some(split_tags(value)),
            "source" => self.source = Some(source(value)?),
            "network" => self.source = Some(Source::Network(text()?)),
            "address" => self.source = Some(literal(value)?),
            "weight" => self.weight = Some(share()?),
            "priority" => self.priority = Some(share()?),
            "maintenance" => self.maintenance = Some(parse_bool(value)?),
            // Parsed in `routes`.
            "route" => {}
            _ => match key.split_once('.') {
                Some(("meta", name)) if !name.is_empty() => {
                    self.meta.insert(name.to_owned(), value.to_owned());
                }
                Some(("check", name)) if CHECK_LABELS.contains(&name) => {
                    self.check.insert(name.to_owned(), value.to_owned());
                }
                Some(("route", name)) if ROUTE_LABELS.contains(&name) => {}
                Some(("route", name))
                    if HEADER_LABELS.iter().any(|kind| name.starts_with(kind)) => {}
                _ => return Err(LabelError::Unknown(unknown(prefix, key))),
            },
        }
        Ok(())
    }
}

fn source(text: &str) -> Result<Source, String> {
    match text.trim() {
        "host" => Ok(Source::Host),
        "container" => Ok(Source::Container),
        other => match other.strip_prefix("network:") {
            Some(name) if !name.is_empty() => Ok(Source::Network(name.to_owned())),
            _ => literal(other).map_err(|_| invalid_value(text, "host or container")),
        },
    }
}

/// `10.0.0.5`, `10.0.0.5:80`, `fd00::5`, `[fd00::5]:80`.
fn literal(text: &str) -> Result<Source, String> {
    let text = text.trim();
    let (address, port) = match text.parse::<std::net::SocketAddr>() {
        Ok(at) if at.port() > 0 => (at.ip(), Some(at.port())),
        _ => match text.parse::<IpAddr>() {
            Ok(address) => (address, None),
            Err(_) => {
                return Err(invalid_value(
                    text,
                    "an address such as 10.0.0.5 or 10.0.0.5:80",
                ));
            }
        },
    };
    if address.is_unspecified() || address.is_multicast() {
        return Err(format!(
            "{address} is not an address that a client can connect to"
        ));
    }
    Ok(Source::Literal(address, port))
}

fn parse_bool(text: &str) -> Result<bool, String> {
    boolean(text).ok_or_else(|| invalid_value(text, "true or false"))
}

fn invalid_value(text: &str, expected: &str) -> String {
    format!("{text:?} is not {expected}")
}

#[cfg(test)]
#[path = "scheme_tests.rs"]
mod tests;
