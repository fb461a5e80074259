//! Pure: Computes the runtime API commands that update a running haproxy when only server lines differ. Any change that
//! the API cannot express with certainty falls back to a reload, which is always correct because the file is already in
//! place. Source: haproxy's management guide, "Unix Socket commands".

use std::collections::BTreeMap;

/// Server options that can change at run time.
const WEIGHT: &str = "weight";
const DISABLED: &str = "disabled";
/// Selects a `defaults` section other than the last one.
const FROM: &str = "from";
/// Section keywords (haproxy's configuration manual up to 3.2; `healthcheck` came with 3.4).
const SECTIONS: &[&str] = &[
    "global",
    "defaults",
    "frontend",
    "backend",
    "listen",
    "peers",
    "resolvers",
    "userlist",
    "mailers",
    "cache",
    "program",
    "ring",
    "http-errors",
    "fcgi-app",
    "log-forward",
    "log-profile",
    "crt-store",
    "traces",
    "acme",
    "healthcheck",
];

/// A change to one server. `server` is always `backend/server`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerChange {
    Address {
        server: String,
        /// An IP address.
        address: String,
        port: u16,
    },
    Weight {
        server: String,
        /// 0 to 256.
        weight: u16,
    },
    /// Puts the server into maintenance, or takes it out.
    State { server: String, disabled: bool },
    Add {
        server: String,
        /// Address and options, as in the file.
        line: String,
        /// The server has a health check.
        checked: bool,
        /// The server has an agent check.
        agent_checked: bool,
        /// The server starts in maintenance.
        disabled: bool,
    },
    /// Stops new requests at once; the server is deleted when its current requests have finished.
    Remove { server: String },
}

impl ServerChange {
    /// The runtime API commands, in order; each must succeed.
    pub fn commands(&self) -> Vec<String> {
        match self {
            Self::Address {
                server,
                address,
                port,
            } => vec![format!("set server {server} addr {address} port {port}")],
            Self::Weight { server, weight } => {
                vec![format!("set server {server} weight {weight}")]
            }
            Self::State { server, disabled } => {
                let state = if *disabled { "maint" } else { "ready" };
                vec![format!("set server {server} state {state}")]
            }
            Self::Add {
                server,
                line,
                checked,
                agent_checked,
                disabled,
            } => {
                let mut commands = vec![format!("add server {server} {line}")];
                if *checked {
                    commands.push(format!("enable health {server}"));
                }
                if *agent_checked {
                    commands.push(format!("enable agent {server}"));
                }
                // haproxy adds a server in maintenance mode.
                if !disabled {
                    commands.push(format!("enable server {server}"));
                }
                commands
            }
            Self::Remove { server } => vec![format!("set server {server} state maint")],
        }
    }
}

/// A server line.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ServerLine {
    address: String,
    /// The options after the address, except `weight` and `disabled`.
    options: Vec<String>,
    weight: Option<u16>,
    disabled: bool,
    /// Options inherited from `default-server` lines.
    defaults: Vec<String>,
}

/// A parsed configuration.
#[derive(Debug, Default, PartialEq, Eq)]
struct Config {
    /// All lines other than server lines, in order.
    rest: Vec<Vec<String>>,
    /// By `backend/server`.
    servers: BTreeMap<String, ServerLine>,
}

/// A server's state as reported by haproxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerState {
    pub address: String,
    pub port: u16,
    pub weight: u16,
    /// The server was forced into maintenance.
    pub maintenance: bool,
}

/// Concatenates the old and the new files of a set, as haproxy does with several files. Other files, such as
/// certificates and maps, are skipped; it is an error if one of them changed.
pub fn concatenate<'a>(
    files: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<(String, String), String> {
    let (mut before, mut after) = (String::new(), String::new());
    for (old, new) in files {
        if is_configuration(new) {
            before = before + old + "\n";
            after = after + new + "\n";
        } else if old != new {
            return Err("a file other than the configuration has changed".to_owned());
        }
    }
    Ok((before, after))
}

/// Whether the text starts with a section or a preprocessor directive.
fn is_configuration(text: &str) -> bool {
    let mut lines = text.lines().map(split_words);
    let first = lines.find(|line| !matches!(line, Ok(words) if words.is_empty()));
    let first = first.and_then(Result::ok);
    first.is_some_and(|words| is_section(&words[0]) || words[0].starts_with('.'))
}

/// Returns the changes from the running configuration to the new one, or the reason why a reload is needed.
pub fn server_changes(old: &str, new: &str) -> Result<Vec<ServerChange>, String> {
    let (old, new) = (Config::read(old)?, Config::read(new)?);
    if old.rest != new.rest {
        return Err("more than server lines has changed".to_owned());
    }
    let mut changes = Vec::new();
    for server in old.servers.keys() {
        if !new.servers.contains_key(server) {
            changes.push(ServerChange::Remove {
                server: server.clone(),
            });
        }
    }
    for (server, line) in &new.servers {
        match old.servers.get(server) {
            Some(before) if before == line => {}
            Some(before) => diff_server(server, before, line, &mut changes)?,
            None => changes.push(add_server(server, line)?),
        }
    }
    Ok(changes)
}

/// Returns the reason for a reload if a server that must be added still exists.
pub fn check_additions(
    changes: &[ServerChange],
    running: &BTreeMap<String, ServerState>,
) -> Result<(), String> {
    changes.iter().try_for_each(|change| match change {
        ServerChange::Add { server, .. } if running.contains_key(server) => Err(format!(
            "{server} was removed earlier and is still draining"
        )),
        _ => Ok(()),
    })
}

fn diff_server(
    server: &str,
    before: &ServerLine,
    line: &ServerLine,
    changes: &mut Vec<ServerChange>,
) -> Result<(), String> {
    if (&before.options, &before.defaults) != (&line.options, &line.defaults) {
        return Err(format!("the options of {server} have changed"));
    }
    if before.address != line.address {
        let (address, port) = socket(&line.address)
            .ok_or_else(|| format!("{} of {server} is not an IP address and port", line.address))?;
        changes.push(ServerChange::Address {
            server: server.to_owned(),
            address,
            port,
        });
    }
    if before.weight != line.weight {
        changes.push(ServerChange::Weight {
            server: server.to_owned(),
            weight: line.effective_weight(),
        });
    }
    if before.disabled != line.disabled {
        changes.push(ServerChange::State {
            server: server.to_owned(),
            disabled: line.disabled,
        });
    }
    Ok(())
}

fn add_server(server: &str, line: &ServerLine) -> Result<ServerChange, String> {
    if socket(&line.address).is_none() && !line.address.starts_with("unix@/") {
        return Err(format!(
            "{} of {server} is not an IP address and port, or a Unix socket",
            line.address
        ));
    }
    // A server added at run time does not inherit `default-server` options, so pass them explicitly.
    let mut words = vec![line.address.clone()];
    // haproxy 2.6 would keep no idle connection to it. For TCP that is safer, because it also lacks `tcp-ut`.
    if line.address.starts_with("unix@") {
        words.extend(["pool-max-conn", "-1"].map(str::to_owned));
    }
    words.extend(line.defaults.iter().chain(&line.options).cloned());
    if let Some(weight) = line.weight {
        words.extend([WEIGHT.to_owned(), weight.to_string()]);
    }
    if words.iter().any(|word| word == DISABLED) {
        return Err(format!("{server} is disabled by default"));
    }
    // The runtime API would treat these characters as the end of an argument or a command.
    if words
        .iter()
        .any(|word| word.is_empty() || word.contains([' ', '\t', ';', '\\', '"', '\'', '<']))
    {
        return Err(format!(
            "an option of {server} cannot be sent over the socket"
        ));
    }
    Ok(ServerChange::Add {
        server: server.to_owned(),
        checked: words.iter().any(|word| word == "check"),
        agent_checked: words.iter().any(|word| word == "agent-check"),
        disabled: line.disabled,
        line: words.join(" "),
    })
}

/// The command to send instead of an `add server` that haproxy refused for its option `tcp-ut`, as 2.6 to 3.4 do. The server
/// gets that option with the next reload.
pub fn without_user_timeout(command: &str, response: &str) -> Option<String> {
    let (before, after) = command.split_once(" tcp-ut ")?;
    let rest = after.find(' ').map_or("", |at| &after[at..]);
    response
        .contains("'tcp-ut'")
        .then(|| format!("{before}{rest}"))
}

/// Lists the differences between the running servers and the file, one line each. A removed server may stay in
/// maintenance until its last connection closes. Fails if the file does not parse.
pub fn mismatches(
    new: &str,
    running: &BTreeMap<String, ServerState>,
) -> Result<Vec<String>, String> {
    let new = Config::read(new)?;
    let mut mismatches = Vec::new();
    for (server, line) in &new.servers {
        match running.get(server) {
            None => mismatches.push(format!("{server} is missing")),
            Some(now) if now.maintenance && !line.is_disabled() => {
                mismatches.push(format!("{server} takes no requests"));
            }
            Some(now) if line.disabled && !now.maintenance => {
                mismatches.push(format!("{server} takes requests"));
            }
            Some(now) => {
                let actual = (now.address.clone(), now.port);
                if socket(&line.address).is_some_and(|wanted| wanted != actual) {
                    mismatches.push(format!("{server} serves at {}:{}", now.address, now.port));
                }
                if line.effective_weight() != now.weight {
                    mismatches.push(format!("{server} has weight {}", now.weight));
                }
            }
        }
    }
    for (server, now) in running {
        let backend = server.split('/').next().unwrap_or_default();
        let ours = |known: &String| known.split('/').next() == Some(backend);
        if !now.maintenance && !new.servers.contains_key(server) && new.servers.keys().any(ours) {
            mismatches.push(format!("{server} still takes requests"));
        }
    }
    Ok(mismatches)
}

/// Parses the response to `show servers state`, version 1.
pub fn parse_server_states(response: &str) -> BTreeMap<String, ServerState> {
    let rows = response
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.split(' ').collect::<Vec<_>>());
    rows.filter_map(|row| {
        let number = |at: usize| row.get(at)?.parse::<u16>().ok();
        // Bit 0: forced into maintenance; bit 5: by the file; bit 6: its name is not resolved.
        let admin = number(6)?;
        Some((
            format!("{}/{}", row.get(1)?, row.get(3)?),
            ServerState {
                address: (*row.get(4)?).to_owned(),
                port: number(18)?,
                weight: number(7)?,
                maintenance: admin & 0x01 != 0,
            },
        ))
    })
    .collect()
}

/// An address literal with a port.
fn socket(text: &str) -> Option<(String, u16)> {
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

impl Config {
    fn read(text: &str) -> Result<Self, String> {
        let mut config = Self::default();
        // The current section's name, if it can hold servers, and its `default-server` options.
        let mut backend: Option<String> = None;
        let mut own: Vec<String> = Vec::new();
        // The `default-server` options of each `defaults` section, and the name of the last such section.
        let mut general: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut latest = String::new();
        for line in text.lines() {
            let words = split_words(line)?;
            let Some(first) = words.first() else { continue };
            match first.as_str() {
                "defaults" => {
                    backend = None;
                    let base =
                        inherited_defaults(&words).and_then(|name| general.get(name).cloned());
                    let name = words.get(1).filter(|name| *name != FROM);
                    latest = name.cloned().unwrap_or_default();
                    general.insert(latest.clone(), base.unwrap_or_default());
                }
                "backend" | "listen" => {
                    backend = words.get(1).cloned();
                    let defaults = general.get(inherited_defaults(&words).unwrap_or(&latest));
                    own = defaults.cloned().unwrap_or_default();
                }
                other if is_section(other) => {
                    backend = None;
                }
                "default-server" if backend.is_some() => own.extend(words[1..].iter().cloned()),
                "default-server" => {
                    let words = words[1..].iter().cloned();
                    general.entry(latest.clone()).or_default().extend(words);
                }
                "server" => {
                    if let (Some(backend), [_, name, address, rest @ ..]) =
                        (&backend, words.as_slice())
                    {
                        let server = format!("{backend}/{name}");
                        let line = ServerLine::new(address, rest, &own)?;
                        if config.servers.insert(server.clone(), line).is_some() {
                            return Err(format!("{server} is defined twice"));
                        }
                        continue;
                    }
                }
                _ => {}
            }
            config.rest.push(words);
        }
        Ok(config)
    }
}

impl ServerLine {
    /// The effective weight: from the line, from `default-server`, or haproxy's default of 1.
    fn effective_weight(&self) -> u16 {
        let default = || {
            let mut pairs = self.defaults.windows(2).rev();
            let weight = pairs.find(|pair| pair[0] == WEIGHT)?;
            weight[1].parse().ok()
        };
        self.weight.or_else(default).unwrap_or(1)
    }

    /// Whether the line or `default-server` disables the server.
    fn is_disabled(&self) -> bool {
        self.disabled || self.defaults.iter().any(|word| word == DISABLED)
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

pub(crate) fn is_section(word: &str) -> bool {
    SECTIONS.contains(&word)
}

/// Splits a line into words, removing quotes and comments. Fails on an unclosed quote or a trailing backslash.
pub(crate) fn split_words(line: &str) -> Result<Vec<String>, String> {
    let mut found = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = line.chars();
    while let Some(char) = chars.next() {
        match char {
            '#' if word.is_none() => break,
            ' ' | '\t' | '\r' => found.extend(word.take()),
            '\\' => match chars.next() {
                Some(next) => word.get_or_insert_default().push(next),
                None => return Err("a line ends in a backslash".to_owned()),
            },
            '"' | '\'' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next() {
                        Some(end) if end == char => break,
                        Some('\\') if char == '"' => word.extend(chars.next()),
                        Some(inner) => word.push(inner),
                        None => return Err("a quote is not closed".to_owned()),
                    }
                }
            }
            char => word.get_or_insert_default().push(char),
        }
    }
    found.extend(word);
    Ok(found)
}

#[cfg(test)]
#[path = "haproxy_tests.rs"]
mod tests;
