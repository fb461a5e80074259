//! [pure] Names and metadata from `SERVICE_*` labels and variables, with gliderlabs registrator's precedence: labels
//! override the environment, and per-port keys override general ones. Port ranges and per-protocol keys come from a
//! fork. Unlike upstream, `SERVICE_IGNORE=false` keeps the service, with a warning, and the attributes that come from
//! variables are marked, because they may be the application's secrets.

use std::collections::BTreeMap;

use catalog::record::Proto;
use syntax::secret::has_secret;

use crate::rules::container::Port;
use crate::rules::scheme::Source;

/// All `SERVICE_*` settings of one container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels {
    /// In rising order of precedence among those of one scope; keys in lower case.
    settings: Vec<Setting>,
}

/// One label or variable.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Setting {
    scope: Scope,
    key: String,
    value: String,
    /// The original name, for messages.
    origin: String,
    /// A variable may be the application's own setting. A label is always meant for others to read.
    is_variable: bool,
}

/// The ports that a setting applies to. Later variants take precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// `SERVICE_<KEY>`.
    All,
    /// `SERVICE_<low>-<high>_<KEY>`, both ends included.
    Range(u16, u16),
    /// `SERVICE_<port>_<KEY>`.
    Number(u16),
    /// `SERVICE_<port>_<proto>_<KEY>`.
    Port(Port),
}

impl Scope {
    fn covers(self, port: Port) -> bool {
        match self {
            Self::All => true,
            Self::Range(low, high) => (low..=high).contains(&port.number),
            Self::Number(number) => number == port.number,
            Self::Port(own) => own == port,
        }
    }
}

/// The merged settings of one port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortLabels {
    /// `NAME`, when given.
    pub name: Option<String>,
    /// Whether the name came from a key of this very port; such a name gets no port suffix.
    pub has_port_specific_name: bool,
    /// The label or variable the name came from.
    pub name_origin: Option<String>,
    /// `ID`, when given.
    pub id: Option<String>,
    /// `TAGS`, split, in order.
    pub tags: Vec<String>,
    /// The name of the `IGNORE` label, if it excludes the port.
    pub ignore: Option<String>,
    /// Everything else.
    pub attributes: BTreeMap<String, String>,
    /// The attributes that come from a variable, each with the variable's name.
    pub variables: BTreeMap<String, String>,
    /// Name of the port, when it has one beside its number.
    pub port_name: Option<String>,
    /// Where address and port come from, if set.
    pub source: Option<Source>,
    /// Share of traffic, if set.
    pub weight: Option<u32>,
    pub priority: Option<u32>,
    /// Whether a label puts the port in maintenance.
    pub maintenance: bool,
    /// The `check.*` labels, without that prefix.
    pub check: BTreeMap<String, String>,
    /// Non-fatal problems, such as values that upstream interprets differently.
    pub warnings: Vec<String>,
}

impl PortLabels {
    /// The attributes that are set by labels, which are meant for others to read.
    pub(crate) fn labelled(&self) -> BTreeMap<String, String> {
        let mut attributes = self.attributes.clone();
        attributes.retain(|key, _| !self.variables.contains_key(key));
        attributes
    }

    /// Whether the attribute comes from a variable and looks secret.
    pub(crate) fn is_secret(&self, key: &str) -> bool {
        let value = self
            .attributes
            .get(key)
            .filter(|_| self.variables.contains_key(key));
        value.is_some_and(|value| has_secret(&key.to_uppercase(), value))
    }
}

const PREFIX: &str = "SERVICE_";

impl Labels {
    /// Collects the settings of a container.
    #[must_use]
    pub fn new(labels: &BTreeMap<String, String>, env: &[String]) -> Self {
        let mut settings = Vec::new();
        let env = env.iter().filter_map(|pair| pair.split_once('='));
        let labels = labels.iter().map(|(k, v)| (k.as_str(), v.as_str()));
        let all = (env.map(|pair| (pair, true))).chain(labels.map(|pair| (pair, false)));
        for ((origin, value), is_variable) in all {
            let Some(rest) = origin.strip_prefix(PREFIX) else {
                continue;
            };
            let rest = rest.to_lowercase();
            let (scope, key) = split_scope(&rest).unwrap_or((Scope::All, &rest));
            if !key.is_empty() {
                settings.push(Setting {
                    scope,
                    key: key.to_owned(),
                    value: value.to_owned(),
                    origin: origin.to_owned(),
                    is_variable,
                });
            }
        }
        // Stable: among settings of one scope the later one, a label, beats the environment.
        settings.sort_by_key(|setting| setting.scope);
        Self { settings }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.settings.is_empty()
    }

    /// Returns the ports that have per-port settings. The protocol defaults to TCP.
    pub fn ports(&self) -> impl Iterator<Item = Port> + '_ {
        self.ports_with(|_| true)
    }

    /// Ports that a `SERVICE_<port>_NAME` label names.
    pub fn named_ports(&self) -> impl Iterator<Item = Port> + '_ {
        self.ports_with(|key| key == "name")
    }

    fn ports_with<'a>(
        &'a self,
        counts: impl Fn(&str) -> bool + 'a,
    ) -> impl Iterator<Item = Port> + 'a {
        let settings = self
            .settings
            .iter()
            .filter(move |setting| counts(&setting.key));
        settings.filter_map(|setting| {
            let port = match setting.scope {
                Scope::Number(number) => Port {
                    number,
                    proto: Proto::Tcp,
                },
                Scope::Port(port) => port,
                Scope::All | Scope::Range(..) => return None,
            };
            (port.number > 0).then_some(port)
        })
    }

    /// The settings that apply to `port`.
    #[must_use]
    pub fn for_port(&self, port: Port) -> PortLabels {
        let mut merged: BTreeMap<&str, &Setting> = BTreeMap::new();
        for setting in self.settings.iter().filter(|s| s.scope.covers(port)) {
            merged.insert(&setting.key, setting);
        }
        let mut take = |key: &str| merged.remove(key).filter(|s| !s.value.is_empty());
        let name = take("name");
        let mut labels = PortLabels {
            name: name.map(|setting| setting.value.clone()),
            has_port_specific_name: name.is_some_and(|setting| setting.scope != Scope::All),
            name_origin: name.map(|setting| setting.origin.clone()),
            id: take("id").map(|setting| setting.value.clone()),
            tags: take("tags")
                .map(|setting| split_tags(&setting.value))
                .unwrap_or_default(),
            ..PortLabels::default()
        };
        if let Some(Setting { origin, value, .. }) = take("ignore") {
            match boolean(value) {
                Some(true) => labels.ignore = Some(origin.clone()),
                Some(false) => labels.warnings.push(format!(
                    "{origin}={value} keeps the service; registrator would have ignored it"
                )),
                None => {
                    labels.warnings.push(format!(
                        "{origin}={value} is not a boolean; treating it as true, as registrator does"
                    ));
                    labels.ignore = Some(origin.clone());
                }
            }
        }
        // `SERVICE_IP` comes from the metabrainz fork. gliderlabs registrator treats it as an attribute, so it is kept
        // as one too.
        let address = merged
            .get("ip")
            .and_then(|setting| setting.value.parse().ok());
        labels.source = address.map(Source::HostAt);
        labels.variables = merged
            .values()
            .filter(|setting| setting.is_variable)
            .map(|setting| (setting.key.clone(), setting.origin.clone()))
            .collect();
        let attribute = |(key, setting): (&str, &Setting)| (key.to_owned(), setting.value.clone());
        labels.attributes = merged.into_iter().map(attribute).collect();
        labels
    }
}

/// Splits `80_name` into port 80 and `name`; `None` if there is no port.
fn split_scope(rest: &str) -> Option<(Scope, &str)> {
    let (ports, key) = rest.split_once('_').filter(|(_, key)| !key.is_empty())?;
    let number = |text: &str| {
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<u16>().ok().filter(|_| digits)
    };
    if let Some((low, high)) = ports.split_once('-') {
        let (low, high) = (number(low)?, number(high)?);
        return (low <= high).then_some((Scope::Range(low, high), key));
    }
    let number = number(ports)?;
    for (name, proto) in [
        ("tcp_", Proto::Tcp),
        ("udp_", Proto::Udp),
        ("sctp_", Proto::Sctp),
    ] {
        if let Some(key) = key.strip_prefix(name).filter(|key| !key.is_empty()) {
            return Some((Scope::Port(Port { number, proto }), key));
        }
    }
    Some((Scope::Number(number), key))
}

/// Parses the common spellings of true and false.
#[must_use]
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" | "t" | "y" => Some(true),
        "false" | "0" | "no" | "off" | "f" | "n" => Some(false),
        _ => None,
    }
}

/// Splits at commas; `\,` is a comma inside a tag. Blanks around a tag and empty tags are dropped.
pub(crate) fn split_tags(text: &str) -> Vec<String> {
    let mut tags = vec![String::new()];
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            '\\' if chars.peek() == Some(&',') => {
                chars.next();
                push(&mut tags, ',');
            }
            ',' => tags.push(String::new()),
            other => push(&mut tags, other),
        }
    }
    tags.iter()
        .map(|tag| tag.trim().to_owned())
        .filter(|tag| !tag.is_empty())
        .collect()
}

fn push(tags: &mut [String], char: char) {
    if let Some(last) = tags.last_mut() {
        last.push(char);
    }
}

#[cfg(test)]
#[path = "labels_tests.rs"]
mod tests;
