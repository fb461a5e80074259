//! Pure: The commands that give a backend of a running haproxy the servers of a file. They follow from the states that haproxy
//! reports, so it is harmless to repeat them, and an empty list proves that they have worked.

use std::collections::{BTreeMap, BTreeSet};

use super::backends::{Backend, ServerLine, WEIGHT, socket};

/// The servers of one backend as haproxy reports them, by name.
pub type States = BTreeMap<String, ServerState>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerState {
    address: (String, u16),
    weight: u16,
    /// The server was forced into maintenance.
    maintenance: bool,
}

/// How a running haproxy differs from the last file that it is known to run on.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The backends that have the servers of a later file.
    pub ahead: BTreeSet<String>,
    /// The servers that the file lacks, by backend and name: added ahead, or removed but not yet deleted. haproxy does not
    /// report a server's options, so the line is unknown for one that an earlier process has left.
    extra: BTreeMap<(String, String), Option<ServerLine>>,
}

impl Ledger {
    /// The commands, in order. New servers come first, so that the backend is never empty in between. The error is the reason
    /// why a reload is needed.
    pub fn commands(&self, backend: &Backend, states: &States) -> Result<Vec<String>, String> {
        let mut commands = Vec::new();
        for (name, line) in &backend.new {
            let server = format!("{}/{name}", backend.name);
            let extra = self.extra.get(&(backend.name.clone(), name.clone()));
            let known = extra.map_or(backend.old.get(name), Option::as_ref);
            match states.get(name) {
                None => commands.extend(add(&server, line)?),
                Some(state)
                    if socket(&line.address).is_some_and(|address| address != state.address) =>
                {
                    return Err(format!("{server} has another address in haproxy"));
                }
                Some(state) if known.is_some_and(|known| known.can_become(line)) => {
                    commands.extend(adjust(&server, line, state));
                }
                Some(_) => {
                    // haproxy refuses this while the server has connections, and then refuses the addition too.
                    commands.push(format!("del server {server}"));
                    commands.extend(add(&server, line)?);
                }
            }
        }
        let gone = states
            .iter()
            .filter(|(name, state)| !state.maintenance && !backend.new.contains_key(*name));
        commands.extend(
            gone.map(|(name, _)| format!("set server {}/{name} state maint", backend.name)),
        );
        Ok(commands)
    }

    /// Call this once haproxy has taken the [`Self::commands`] for these states.
    pub fn note_sent(&mut self, backend: &Backend, states: &States) {
        let key = |name: &String| (backend.name.clone(), name.clone());
        for name in states
            .keys()
            .filter(|name| !backend.new.contains_key(*name))
        {
            let line = backend.old.get(name).cloned();
            self.extra.entry(key(name)).or_insert(line);
        }
        for (name, line) in &backend.new {
            self.extra.insert(key(name), Some(line.clone()));
        }
    }

    /// Call this once the file with these backends is in place, and haproxy has their servers.
    pub fn settle(&mut self, backends: &[Backend]) {
        self.ahead.clear();
        for backend in backends {
            for name in backend.new.keys() {
                self.extra.remove(&(backend.name.clone(), name.clone()));
            }
        }
    }

    /// The servers that have yet to be deleted, each with its backend.
    pub fn removed(&self) -> Vec<(String, String)> {
        self.extra.keys().cloned().collect()
    }

    /// `None` if the server has returned, or may return because the file that removes it has not passed its check.
    pub fn deletion(&self, server: &(String, String)) -> Option<String> {
        let (backend, name) = server;
        (self.extra.contains_key(server) && !self.ahead.contains(backend))
            .then(|| format!("del server {backend}/{name}"))
    }

    /// Takes haproxy's response to a [`Self::deletion`]. Only a server that still has connections is tried again.
    pub fn note_deletion(&mut self, server: &(String, String), response: &str) {
        if !response.contains("connections") {
            self.extra.remove(server);
        }
    }
}

fn adjust(server: &str, line: &ServerLine, state: &ServerState) -> Vec<String> {
    let weight = Some(line.effective_weight()).filter(|weight| *weight != state.weight);
    let status = if line.is_disabled() { "maint" } else { "ready" };
    let settings = [
        weight.map(|weight| format!("weight {weight}")),
        (line.is_disabled() != state.maintenance).then(|| format!("state {status}")),
    ];
    let settings = settings.into_iter().flatten();
    settings
        .map(|setting| format!("set server {server} {setting}"))
        .collect()
}

fn add(server: &str, line: &ServerLine) -> Result<Vec<String>, String> {
    if socket(&line.address).is_none() && !line.address.starts_with("unix@/") {
        return Err(format!(
            "{} of {server} is not an IP address and port, or a Unix socket",
            line.address
        ));
    }
    if line.is_disabled_by_default() {
        return Err(format!("{server} is disabled by default"));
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
    // The runtime API would treat these characters as the end of an argument or a command, and expands no variables.
    let is_special = |char: char| char.is_control() || " ;\\\"'<$".contains(char);
    if words
        .iter()
        .any(|word| word.is_empty() || word.contains(is_special))
    {
        return Err(format!(
            "an option of {server} cannot be sent over the socket"
        ));
    }
    let has = |option: &str| words.iter().any(|word| word == option);
    // haproxy adds a server in maintenance mode, and without its checks.
    let enabled = [
        ("health", has("check")),
        ("agent", has("agent-check")),
        ("server", !line.is_disabled()),
    ];
    let mut commands = vec![format!("add server {server} {}", words.join(" "))];
    let enabled = enabled.iter().filter(|(_, is_wanted)| *is_wanted);
    commands.extend(enabled.map(|(what, _)| format!("enable {what} {server}")));
    Ok(commands)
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

/// Parses the response to `show servers state BACKEND`, version 1.
pub fn parse_states(response: &str) -> Result<States, String> {
    let unexpected = || format!("unexpected response from haproxy: {:?}", response.trim());
    let rows = response.strip_prefix("1\n").ok_or_else(unexpected)?.lines();
    let rows = rows.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let states = rows.map(|line| {
        let row: Vec<&str> = line.split(' ').collect();
        let number = |at: usize| row.get(at)?.parse::<u16>().ok();
        let state = ServerState {
            address: ((*row.get(4)?).to_owned(), number(18)?),
            weight: number(7)?,
            // Bit 0: forced into maintenance; bit 2: by the file; bit 5: its name is not resolved.
            maintenance: number(6)? & 0x01 != 0,
        };
        Some(((*row.get(3)?).to_owned(), state))
    });
    states.collect::<Option<_>>().ok_or_else(unexpected)
}
