//! Chooses the proxy's listen addresses. It remembers the ports that it chose by itself, and reports a change.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use transport::port_owner::{self, PortOwner};

/// File name in the state directory.
const NAME: &str = "proxy-ports.json";
/// A CA validates a name over HTTP at this port only (RFC 8555, section 8.3).
pub(crate) const ACME_PORT: u16 = 80;
pub(crate) const ACME_HINT: &str = "--acme needs port 80, unless it validates through DNS";

/// An entry of `--proxy-listen`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// All addresses of both families.
    Port(u16),
    Address(SocketAddr),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scheme {
    Http,
    Https,
}

impl Scheme {
    /// The default port, and the ports to try if it is unavailable.
    fn ports(self) -> (u16, Range<u16>) {
        match self {
            Self::Http => (80, 8080..8180),
            Self::Https => (443, 8443..8543),
        }
    }
}

/// Where the proxy listens for one scheme.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Listen {
    pub(crate) address: SocketAddr,
    /// Whether it also listens on this port of all IPv6 addresses.
    with_ipv6: bool,
}

impl Listen {
    pub(crate) fn only(address: SocketAddr) -> Self {
        Self {
            address,
            with_ipv6: false,
        }
    }

    pub(crate) fn all(self) -> Vec<SocketAddr> {
        let ipv6 = (Ipv6Addr::UNSPECIFIED, self.address.port()).into();
        let ipv6 = self.with_ipv6.then_some(ipv6);
        [self.address].into_iter().chain(ipv6).collect()
    }

    /// The value of `vars.listen` in the shipped templates.
    pub(crate) fn to_json(self) -> Value {
        match self.with_ipv6 {
            true => json!(self.all()),
            false => json!(self.address),
        }
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

#[derive(Debug)]
pub(crate) struct Ports {
    file: Option<PathBuf>,
    /// The addresses of the proxy that an earlier run left. They count as free.
    held: Vec<SocketAddr>,
    /// The ports that the last run and this one chose without a flag, by scheme.
    last: [Option<u16>; 2],
    chosen: [Option<u16>; 2],
    /// Why the addresses are not the expected ones.
    reasons: Vec<String>,
}

impl Ports {
    pub(crate) fn load(state_dir: Option<&Path>, held: Vec<SocketAddr>) -> Self {
        let file = state_dir.map(|folder| folder.join(NAME));
        let text = file.as_ref().and_then(|file| std::fs::read(file).ok());
        Self {
            file,
            held,
            last: serde_json::from_slice(&text.unwrap_or_default()).unwrap_or_default(),
            chosen: [None; 2],
            reasons: Vec::new(),
        }
    }

    /// Remembers the chosen ports for the next start.
    pub(crate) fn save(&self) {
        if let Some(file) = self.file.as_ref().filter(|_| self.chosen != self.last) {
            // confd reports a state directory that it cannot use.
            let _ = file.parent().map(std::fs::create_dir_all);
            let _ = std::fs::write(file, json!(self.chosen).to_string());
        }
    }

    pub(crate) fn reason(&self) -> Option<String> {
        (!self.reasons.is_empty()).then(|| self.reasons.join("; "))
    }

    /// Adds what a fallback from port 80 means for the validation of certificates.
    pub(crate) fn warn_of_acme(&mut self) {
        if self.chosen[Scheme::Http as usize].is_some_and(|port| port != ACME_PORT) {
            tracing::warn!("{ACME_HINT}; free that port and restart muster");
            self.reasons.push(ACME_HINT.to_owned());
        }
    }

    /// Only a port that no flag names falls back to another. An error has the address that failed.
    pub(crate) fn choose(
        &mut self,
        scheme: Scheme,
        wanted: Option<Wanted>,
    ) -> Result<Listen, (SocketAddr, io::Error)> {
        let address = match wanted {
            Some(Wanted::Address(address)) => return self.probe(address).map(Listen::only),
            Some(Wanted::Port(port)) => self.probe(any(port))?,
            None => self.default_address(scheme)?,
        };
        let port = address.port();
        let ipv6 = self.probe((Ipv6Addr::UNSPECIFIED, port).into());
        if matches!(&ipv6, Err((_, error)) if error.kind() == ErrorKind::AddrInUse) {
            self.reasons.push(format!("IPv6 port {port} is taken"));
        }
        Ok(Listen {
            address,
            with_ipv6: ipv6.is_ok(),
        })
    }

    fn default_address(&mut self, scheme: Scheme) -> Result<SocketAddr, (SocketAddr, io::Error)> {
        let ((port, fallbacks), last) = (scheme.ports(), self.last[scheme as usize]);
        let default = self.probe(any(port));
        let serving = last.filter(|last| self.holds(*last));
        let mut ports = serving
            .into_iter()
            .chain([port])
            .chain(last)
            .chain(fallbacks);
        let Some(found) = ports.find_map(|port| self.probe(any(port)).ok()) else {
            return default;
        };
        match default {
            Err((_, error)) => self.reasons.push(match error.kind() {
                ErrorKind::PermissionDenied => format!("port {port} needs root's rights"),
                ErrorKind::AddrInUse => taken(port),
                _ => format!("port {port}: {error}"),
            }),
            Ok(_) if found.port() != port => self
                .reasons
                .push("the running proxy keeps its port".to_owned()),
            Ok(_) => {}
        }
        if let Some(last) = last.filter(|last| *last != found.port()) {
            tracing::warn!(
                "the proxy moves from port {last} to port {}; choose its port with --proxy-listen",
                found.port()
            );
            self.reasons.push(format!("the last run used port {last}"));
        }
        self.chosen[scheme as usize] = Some(found.port());
        Ok(found)
    }

    fn holds(&self, port: u16) -> bool {
        self.held.iter().any(|held| held.port() == port)
    }

    /// Checks that the proxy can listen on the address, and resolves port 0.
    fn probe(&self, address: SocketAddr) -> Result<SocketAddr, (SocketAddr, io::Error)> {
        match TcpListener::bind(address).and_then(|listener| listener.local_addr()) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && self.holds(address.port()) => {
                Ok(address)
            }
            found => found.map_err(|error| (address, error)),
        }
    }
}

fn any(port: u16) -> SocketAddr {
    (Ipv4Addr::UNSPECIFIED, port).into()
}

/// `port 80 is taken by nginx, pid 712`. Without the right to inspect the owner, it names a command that does.
pub(crate) fn taken(port: u16) -> String {
    match port_owner::find(port) {
        Some(PortOwner { pid, name }) => format!("port {port} is taken by {name}, pid {pid}"),
        None => format!("port {port} is taken; `sudo ss -ltnp sport = {port}` names its owner"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taken_address_is_an_error_unless_the_running_proxy_holds_it() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let choose =
            |held| Ports::load(None, held).choose(Scheme::Http, Some(Wanted::Address(address)));
        assert_eq!(choose(Vec::new()).unwrap_err().0, address);
        assert_eq!(choose(vec![address]).unwrap().all(), [address]);
    }
}
