//! Pure: What to tell a running haproxy so that it serves as its new file says, when only server lines differ. Whatever
//! cannot be said for certain over the runtime API is a reason to reload: the file is in place already, so that is always
//! right. Source: haproxy's management guide, "Unix Socket commands".

use std::collections::BTreeMap;

/// Words of a server line that may change while it serves.
const WEIGHT: &str = "weight";
const DISABLED: &str = "disabled";
/// Names another `defaults` section than the last one.
const FROM: &str = "from";
/// Words that begin a section (haproxy's configuration manual up to 3.2; `healthcheck` came with 3.4).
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

/// What is done to one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Move {
    /// It serves under another address.
    Address {
        /// `backend/server`.
        server: String,
        /// An IP address.
        address: String,
        /// The port.
        port: u16,
    },
    /// It gets another share.
    Weight {
        /// `backend/server`.
        server: String,
        /// 0 to 256.
        weight: u16,
    },
    /// It takes requests, or none.
    State {
        /// `backend/server`.
        server: String,
        /// It takes none.
        disabled: bool,
    },
    /// It is new.
    Add {
        /// `backend/server`.
        server: String,
        /// Address and words, as the file has them.
        line: String,
        /// Its health is looked at.
        checked: bool,
        /// It is asked how it is.
        asked: bool,
        /// It takes no requests yet.
        disabled: bool,
    },
    /// It goes: no new requests at once, away when those it has are done.
    Remove {
        /// `backend/server`.
        server: String,
    },
}

impl Move {
    /// The commands, in order; each must be answered without a complaint.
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
                asked,
                disabled,
            } => {
                let mut commands = vec![format!("add server {server} {line}")];
                if *checked {
                    commands.push(format!("enable health {server}"));
                }
                if *asked {
                    commands.push(format!("enable agent {server}"));
                }
                // A new one waits in maintenance.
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
struct Line {
    address: String,
    /// All words behind the address but those that may change.
    words: Vec<String>,
    weight: Option<u16>,
    disabled: bool,
    /// Words of the `default-server` lines that hold for it.
    defaults: Vec<String>,
}

/// A file as this module sees it.
#[derive(Debug, Default, PartialEq, Eq)]
struct Config {
    /// All that is no server line, in order.
    rest: Vec<Vec<String>>,
    /// By `backend/server`.
    servers: BTreeMap<String, Line>,
}

/// A server as haproxy runs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Running {
    /// Its address.
    pub address: String,
    /// Its port.
    pub port: u16,
    /// Its weight.
    pub weight: u16,
    /// It takes no requests because somebody said so.
    pub maintenance: bool,
}

/// The files of a set as one, as they were and as they are: haproxy, too, reads several one after the other. What is no
/// configuration, like a certificate or a map, has no say as long as it does not change.
///
/// # Errors
/// One of those has.
pub fn joined<'a>(
    files: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<(String, String), String> {
    let (mut before, mut after) = (String::new(), String::new());
    for (old, new) in files {
        if is_configuration(new) {
            before = before + old + "\n";
            after = after + new + "\n";
        } else if old != new {
            return Err("a file that is no configuration has changed".to_owned());
        }
    }
    Ok((before, after))
}

/// Whether it begins as one does, with a section.
fn is_configuration(text: &str) -> bool {
    let mut lines = text.lines().map(words);
    let first = lines.find(|line| !matches!(line, Ok(words) if words.is_empty()));
    let first = first.and_then(Result::ok);
    first.is_some_and(|words| is_section(&words[0]) || words[0].starts_with('.'))
}

/// The commands that lead from the file haproxy runs on to the new one.
///
/// # Errors
/// Why only a reload will do.
pub fn moves(
    old: &str,
    new: &str,
    running: &BTreeMap<String, Running>,
) -> Result<Vec<Move>, String> {
    let (old, new) = (Config::read(old)?, Config::read(new)?);
    if old.rest != new.rest {
        return Err("more than server lines has changed".to_owned());
    }
    let mut moves = Vec::new();
    for server in old.servers.keys() {
        if !new.servers.contains_key(server) {
            moves.push(Move::Remove {
                server: server.clone(),
            });
        }
    }
    for (server, line) in &new.servers {
        match old.servers.get(server) {
            Some(before) if before == line => {}
            Some(before) => changed(server, before, line, &mut moves)?,
            None if running.contains_key(server) => {
                return Err(format!("{server} was removed and is not gone yet"));
            }
            None => moves.push(added(server, line)?),
        }
    }
    Ok(moves)
}

fn changed(server: &str, before: &Line, line: &Line, moves: &mut Vec<Move>) -> Result<(), String> {
    if (&before.words, &before.defaults) != (&line.words, &line.defaults) {
        return Err(format!("the words of {server} have changed"));
    }
    if before.address != line.address {
        let (address, port) = socket(&line.address)
            .ok_or_else(|| format!("{} of {server} is no IP address and port", line.address))?;
        moves.push(Move::Address {
            server: server.to_owned(),
            address,
            port,
        });
    }
    if before.weight != line.weight {
        moves.push(Move::Weight {
            server: server.to_owned(),
            weight: line.share(),
        });
    }
    if before.disabled != line.disabled {
        moves.push(Move::State {
            server: server.to_owned(),
            disabled: line.disabled,
        });
    }
    Ok(())
}

fn added(server: &str, line: &Line) -> Result<Move, String> {
    if socket(&line.address).is_none() {
        return Err(format!(
            "{} of {server} is no IP address and port",
            line.address
        ));
    }
    // A server added at run time has no default words, so they are said.
    let mut words = vec![line.address.clone()];
    words.extend(line.defaults.iter().chain(&line.words).cloned());
    if let Some(weight) = line.weight {
        words.extend([WEIGHT.to_owned(), weight.to_string()]);
    }
    if words.iter().any(|word| word == DISABLED) {
        return Err(format!("{server} is disabled by default"));
    }
    // What the socket would read as the end of a word or of a command.
    if words
        .iter()
        .any(|word| word.is_empty() || word.contains([' ', '\t', ';', '\\', '"', '\'', '<']))
    {
        return Err(format!("a word of {server} cannot be said over the socket"));
    }
    Ok(Move::Add {
        server: server.to_owned(),
        checked: words.iter().any(|word| word == "check"),
        asked: words.iter().any(|word| word == "agent-check"),
        disabled: line.disabled,
        line: words.join(" "),
    })
}

/// The servers that do not run as the file says, one line each; none when all do. Removed ones may stay in maintenance
/// until their last connection ends.
///
/// # Errors
/// The file cannot be read, as in [`moves`].
pub fn amiss(new: &str, running: &BTreeMap<String, Running>) -> Result<Vec<String>, String> {
    let new = Config::read(new)?;
    let mut amiss = Vec::new();
    for (server, line) in &new.servers {
        match running.get(server) {
            None => amiss.push(format!("{server} is missing")),
            Some(now) if now.maintenance && !line.is_disabled() => {
                amiss.push(format!("{server} takes no requests"));
            }
            Some(now) if line.disabled && !now.maintenance => {
                amiss.push(format!("{server} takes requests"));
            }
            Some(now) => {
                let there = (now.address.clone(), now.port);
                if socket(&line.address).is_some_and(|wanted| wanted != there) {
                    amiss.push(format!("{server} serves at {}:{}", now.address, now.port));
                }
                if line.share() != now.weight {
                    amiss.push(format!("{server} has weight {}", now.weight));
                }
            }
        }
    }
    for (server, now) in running {
        let backend = server.split('/').next().unwrap_or_default();
        let ours = |known: &String| known.split('/').next() == Some(backend);
        if !now.maintenance && !new.servers.contains_key(server) && new.servers.keys().any(ours) {
            amiss.push(format!("{server} still takes requests"));
        }
    }
    Ok(amiss)
}

/// Reads the answer to `show servers state`, version 1.
pub fn running(answer: &str) -> BTreeMap<String, Running> {
    let rows = answer
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.split(' ').collect::<Vec<_>>());
    rows.filter_map(|row| {
        let number = |at: usize| row.get(at)?.parse::<u16>().ok();
        // Bit 0: forced into maintenance; bit 5: by the file; bit 6: its name is not resolved.
        let admin = number(6)?;
        Some((
            format!("{}/{}", row.get(1)?, row.get(3)?),
            Running {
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
        // The section under way: its name if servers stand in it, and its default words.
        let mut backend: Option<String> = None;
        let mut own: Vec<String> = Vec::new();
        // Those of `defaults` sections by their names, and the name of the last.
        let mut general: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut latest = String::new();
        for line in text.lines() {
            let words = words(line)?;
            let Some(first) = words.first() else { continue };
            match first.as_str() {
                "defaults" => {
                    backend = None;
                    let base = named(&words).and_then(|name| general.get(name).cloned());
                    let name = words.get(1).filter(|name| *name != FROM);
                    latest = name.cloned().unwrap_or_default();
                    general.insert(latest.clone(), base.unwrap_or_default());
                }
                "backend" | "listen" => {
                    backend = words.get(1).cloned();
                    let defaults = general.get(named(&words).unwrap_or(&latest));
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
                        let line = Line::new(address, rest, &own)?;
                        if config.servers.insert(server.clone(), line).is_some() {
                            return Err(format!("{server} stands there twice"));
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

impl Line {
    /// Its weight, by its own word or by default; haproxy's own is 1.
    fn share(&self) -> u16 {
        let default = || {
            let mut pairs = self.defaults.windows(2).rev();
            let weight = pairs.find(|pair| pair[0] == WEIGHT)?;
            weight[1].parse().ok()
        };
        self.weight.or_else(default).unwrap_or(1)
    }

    /// Whether it takes no requests, by its own word or by default.
    fn is_disabled(&self) -> bool {
        self.disabled || self.defaults.iter().any(|word| word == DISABLED)
    }

    fn new(address: &str, rest: &[String], defaults: &[String]) -> Result<Self, String> {
        let mut line = Self {
            address: address.to_owned(),
            words: Vec::new(),
            weight: None,
            disabled: false,
            defaults: defaults.to_vec(),
        };
        let mut rest = rest.iter();
        while let Some(word) = rest.next() {
            if word == WEIGHT {
                let weight = rest.next().and_then(|text| text.parse().ok());
                line.weight = Some(weight.ok_or("a weight is no number")?);
            } else if word == DISABLED {
                line.disabled = true;
            } else {
                line.words.push(word.clone());
            }
        }
        Ok(line)
    }
}

/// The `defaults` section that a line says its section is made from.
fn named(words: &[String]) -> Option<&String> {
    let at = words.iter().position(|word| word == FROM)?;
    words.get(at + 1)
}

/// Whether a line that begins with this word begins a section.
pub(crate) fn is_section(word: &str) -> bool {
    SECTIONS.contains(&word)
}

/// The words of a line: quotes taken away, a comment left out.
///
/// # Errors
/// What is not closed.
pub(crate) fn words(line: &str) -> Result<Vec<String>, String> {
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
