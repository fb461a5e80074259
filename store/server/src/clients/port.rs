//! Derives the client ports from the configuration:
//! what each serves, and whether it accepts plaintext, TLS or both.

use crate::config::address::Address;
use crate::config::{Config, Protocols};

pub(crate) struct Port {
    /// The flag that configured this port.
    pub(crate) flag: &'static str,
    pub(crate) address: Address,
    pub(crate) protocols: Protocols,
    /// Accepts plaintext connections.
    pub(crate) plain: bool,
    /// Accepts TLS connections.
    pub(crate) secure: bool,
}

impl Port {
    fn new(flag: &'static str, address: &Address, protocols: Protocols) -> Self {
        let secure = address.scheme.is_secure();
        Self {
            flag,
            address: address.clone(),
            protocols,
            plain: !secure,
            secure,
        }
    }
}

/// Lists all client ports, those of `--listen-client-urls` first. A port that one flag lists with and without TLS
/// accepts both.
pub(crate) fn client_ports(config: &Config) -> Vec<Port> {
    let main = config.listen_client.iter();
    let main = main.map(|address| Port::new("listen-client-urls", address, config.protocols));
    let more = config.extra_listeners.iter().map(|(address, serves)| {
        let flag = match serves {
            Protocols::Metrics => "listen-metrics-urls",
            _ => "listen-client-http-urls",
        };
        Port::new(flag, address, *serves)
    });
    let mut ports: Vec<Port> = Vec::new();
    for port in main.chain(more) {
        let same =
            |other: &&mut Port| other.flag == port.flag && other.address.shares_port(&port.address);
        match ports.iter_mut().find(same) {
            Some(other) => {
                other.plain |= port.plain;
                other.secure |= port.secure;
            }
            None => ports.push(port),
        }
    }
    ports
}
