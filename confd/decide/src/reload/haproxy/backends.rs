//! Pure: Finds the backends in which two of haproxy's files differ. Only the sections whose text differs are parsed.

use std::collections::{BTreeMap, BTreeSet};

use bstr::ByteSlice as _;

use super::{is_section, split_words};

/// Server options that can change at run time.
pub(super) const WEIGHT: &str = "weight";
const DISABLED: &str = "disabled";
/// Selects a `defaults` section other than the last one.
const FROM: &str = "from";
const MORE_THAN_SERVERS: &str = "more than server lines has changed";

/// By name.
pub(super) type Servers = BTreeMap<String, ServerLine>;

/// A `backend` or `listen` section that has the same lines in both files, except for its servers.
#[derive(Debug)]
pub struct Backend {
    pub name: String,
    pub(super) old: Servers,
    pub(super) new: Servers,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServerLine {
    pub(super) address: String,
    /// The options after the address, except `weight` and `disabled`.
    pub(super) options: Vec<String>,
    pub(super) weight: Option<u16>,
    disabled: bool,
    /// Options inherited from `default-server` lines.
    pub(super) defaults: Vec<String>,
}

/// A parsed section.
#[derive(Default)]
struct Section {
    /// Its lines other than server lines, beginning with the header.
    rest: Vec<Vec<String>>,
    servers: Servers,
    /// The options of its `default-server` lines, after the inherited ones.
    server_defaults: Vec<String>,
}

/// The `default-server` options of each `defaults` section so far, and the name of the last one.
#[derive(Default)]
struct Defaults {
    options: BTreeMap<String, Vec<String>>,
    latest: String,
}

/// Returns the backends whose servers differ, and those that `also` names. The error is the reason why a reload is needed.
pub fn changed_backends(
    old: &str,
    new: &str,
    also: &BTreeSet<String>,
) -> Result<Vec<Backend>, String> {
    let (old, new) = (sections(old), sections(new));
    if old.len() != new.len() {
        return Err(MORE_THAN_SERVERS.to_owned());
    }
    let (mut defaults, mut changed) = (Defaults::default(), Vec::new());
    for (old, new) in old.into_iter().zip(new) {
        let mut header = new.split_ascii_whitespace();
        let is_defaults = header.next() == Some("defaults");
        let is_named = header
            .next()
            .is_some_and(|name| also.contains(name.trim_matches(['"', '\''])));
        if old == new && !is_defaults && !is_named {
            continue;
        }
        let (old, new) = (defaults.read(old)?, defaults.read(new)?);
        if old.rest != new.rest {
            return Err(MORE_THAN_SERVERS.to_owned());
        }
        if is_defaults {
            defaults.add(new);
        } else if old.servers != new.servers || is_named {
            changed.extend(Backend::new(old, new)?);
        }
    }
    Ok(changed)
}

/// The servers of these backends, and the marks at the end of their file that name their processes. Empty without such a mark.
pub fn for_guard(text: &[u8], backends: &[Backend]) -> Vec<u8> {
    let names = BTreeSet::from_iter(backends.iter().map(|backend| backend.name.as_bytes()));
    let marks = (text.trim_ascii_end().rsplit_str("\n"))
        .take_while(|line| line.starts_with(b"# process "))
        .filter(|mark| (mark.rsplit_once_str(" ")).is_some_and(|(_, name)| names.contains(name)));
    let marks = bstr::join("\n", marks);
    if marks.is_empty() {
        return marks;
    }
    let mut servers = String::new();
    for backend in backends {
        servers += &format!("backend {}\n", backend.name);
        for (name, line) in &backend.new {
            servers += &format!("server {name} {}\n", line.address);
        }
    }
    [servers.as_bytes(), &marks].concat()
}

/// The text before the first section, and then that of each section.
fn sections(text: &str) -> Vec<&str> {
    let (mut found, mut start, mut offset) = (Vec::new(), 0, 0);
    for line in text.split_inclusive('\n') {
        if line.split_ascii_whitespace().next().is_some_and(is_section) {
            found.push(&text[start..offset]);
            start = offset;
        }
        offset += line.len();
    }
    found.push(&text[start..]);
    found
}

/// The name of the section with this header, if it can hold servers.
fn backend_name(header: &[String]) -> Option<&String> {
    header
        .get(1)
        .filter(|_| matches!(header[0].as_str(), "backend" | "listen"))
}

impl Backend {
    fn new(old: Section, new: Section) -> Result<Option<Self>, String> {
        let Some(name) = new.rest.first().and_then(|header| backend_name(header)) else {
            return Ok(None);
        };
        // The running servers of such a backend cannot be compared with its lines.
        let is_obscure = |keyword: &&String| {
            keyword.starts_with('.') || *keyword == "server-template" || is_section(keyword)
        };
        if let Some(keyword) = new.rest[1..].iter().map(|line| &line[0]).find(is_obscure) {
            return Err(format!("{name} has a line with {keyword}"));
        }
        // No check has seen these names yet, and other characters could end a command.
        let is_odd = |char: char| !char.is_ascii_alphanumeric() && !"-_.:".contains(char);
        let mut names = std::iter::once(name).chain(new.servers.keys());
        if let Some(odd) = names.find(|name| name.is_empty() || name.contains(is_odd)) {
            return Err(format!("the name {odd:?} cannot be sent over the socket"));
        }
        for (server, line) in &new.servers {
            let before = old.servers.get(server);
            if before.is_some_and(|before| !before.can_become(line)) {
                return Err(format!(
                    "the address or the options of {name}/{server} have changed"
                ));
            }
        }
        Ok(Some(Self {
            name: name.clone(),
            old: old.servers,
            new: new.servers,
        }))
    }
}

impl Defaults {
    fn read(&self, text: &str) -> Result<Section, String> {
        let mut section = Section::default();
        for line in text.lines() {
            let words = split_words(line)?;
            let backend = section.rest.first().and_then(|header| backend_name(header));
            match (words.as_slice(), backend) {
                ([], _) => continue,
                (header, _) if section.rest.is_empty() => {
                    let latest = (header[0] != "defaults").then_some(&self.latest);
                    let base = inherited_defaults(header).or(latest);
                    let inherited = base.and_then(|name| self.options.get(name));
                    section.server_defaults = inherited.cloned().unwrap_or_default();
                }
                ([keyword, options @ ..], _) if keyword == "default-server" => {
                    section.server_defaults.extend_from_slice(options);
                }
                ([keyword, name, address, options @ ..], Some(backend)) if keyword == "server" => {
                    let line = ServerLine::new(address, options, &section.server_defaults)?;
                    if section.servers.insert(name.clone(), line).is_some() {
                        return Err(format!("{backend}/{name} is defined twice"));
                    }
                    continue;
                }
                _ => {}
            }
            section.rest.push(words);
        }
        Ok(section)
    }

    fn add(&mut self, section: Section) {
        let name = section.rest[0].get(1).filter(|name| *name != FROM);
        self.latest = name.cloned().unwrap_or_default();
        self.options
            .insert(self.latest.clone(), section.server_defaults);
    }
}

impl ServerLine {
    /// Whether commands can turn a server with this line into one with the other. `set server … addr` cannot: the server would keep
    /// its requests in flight, so that a drain misses them, and before haproxy 3.2 also its idle connections to the old address.
    pub(super) fn can_become(&self, other: &Self) -> bool {
        (&self.address, &self.options, &self.defaults)
            == (&other.address, &other.options, &other.defaults)
    }

    /// The effective weight: from the line, from `default-server`, or haproxy's default of 1.
    pub(super) fn effective_weight(&self) -> u16 {
        let default = || {
            let mut pairs = self.defaults.windows(2).rev();
            let weight = pairs.find(|pair| pair[0] == WEIGHT)?;
            weight[1].parse().ok()
        };
        self.weight.or_else(default).unwrap_or(1)
    }

    /// Whether the line or `default-server` disables the server.
    pub(super) fn is_disabled(&self) -> bool {
        self.disabled || self.is_disabled_by_default()
    }

    pub(super) fn is_disabled_by_default(&self) -> bool {
        self.defaults.iter().any(|word| word == DISABLED)
    }

    fn new(address: &str, rest: &[String], defaults: &[String]) -> Result<Self, String> {
        let mut line = Self {
            address: address.to_owned(),
            options: Vec::new(),
            weight: None,
            disabled: false,
            defaults: defaults.to_vec(),
        };
        let mut rest = rest.iter();
        while let Some(word) = rest.next() {
            if word == WEIGHT {
                let weight = rest.next().and_then(|text| text.parse().ok());
                line.weight = Some(weight.ok_or("a weight is not a number")?);
            } else if word == DISABLED {
                line.disabled = true;
            } else {
                line.options.push(word.clone());
            }
        }
        Ok(line)
    }
}

/// The `defaults` section that a section header names after `from`.
fn inherited_defaults(words: &[String]) -> Option<&String> {
    let at = words.iter().position(|word| word == FROM)?;
    words.get(at + 1)
}

/// An address literal with a port.
pub(super) fn socket(text: &str) -> Option<(String, u16)> {
    let text = text
        .strip_prefix("ipv4@")
        .or_else(|| text.strip_prefix("ipv6@"))
        .unwrap_or(text);
    let (host, port) = text.rsplit_once(':')?;
    let host: std::net::IpAddr = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .ok()?;
    Some((host.to_string(), port.parse().ok()?))
}
