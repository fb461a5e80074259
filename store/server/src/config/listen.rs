//! Validates the listen URLs: they must be bindable and must not conflict.
//! Also derives the advertised URLs.

use std::collections::BTreeSet;

use super::address::{self, Address};
use super::args::Args;
use super::error::ConfigError;

/// Pairs each address with the flag that configured it.
pub(super) fn with_flags(lists: &[(&'static str, &[Address])]) -> Vec<(&'static str, Address)> {
    let mut all = Vec::new();
    for (flag, list) in lists {
        all.extend(list.iter().map(|address| (*flag, address.clone())));
    }
    all
}

/// Parses listen URLs. Each port may appear once.
pub(super) fn listen(flag: &'static str, urls: &str) -> Result<Vec<Address>, ConfigError> {
    bindable(flag, urls, Address::destination)
}

/// Parses listen URLs. A port may appear twice, with and without TLS.
pub(super) fn listen_mixed_tls(
    flag: &'static str,
    urls: &str,
) -> Result<Vec<Address>, ConfigError> {
    let listener_key = |address: &Address| (address.destination(), address.scheme.is_secure());
    bindable(flag, urls, listener_key)
}

/// Parses bindable addresses, which must be unique by `key`.
fn bindable<K: Ord>(
    flag: &'static str,
    urls: &str,
    key: impl Fn(&Address) -> K,
) -> Result<Vec<Address>, ConfigError> {
    let addresses = address::list(flag, urls)?;
    let mut seen = BTreeSet::new();
    for address in &addresses {
        if address.bind_ip().is_none() && address.file().is_none() {
            return Err(ConfigError::HostNotBindable {
                flag,
                host: address.host.clone(),
            });
        }
        if !address.takes_free_port() && !seen.insert(key(address)) {
            return Err(ConfigError::DuplicateAddress {
                flag,
                url: address.to_string(),
            });
        }
    }
    Ok(addresses)
}

/// Returns the peer addresses and whether binding them is mandatory. A single member tries the default so that members
/// can be added, but may skip it so that two stores can share a machine.
pub(super) fn listen_peer(
    args: &Args,
    clients: &[Address],
) -> Result<(Vec<Address>, bool), ConfigError> {
    const FLAG: &str = "listen-peer-urls";
    const DEFAULT: &str = "http://localhost:2380";
    let others = args
        .initial_cluster
        .as_ref()
        .is_some_and(|list| list.contains(','));
    let (peers, explicit) = match &args.listen_peer_urls {
        Some(urls) if urls.is_empty() && !others => (Vec::new(), true),
        Some(urls) => (listen(FLAG, urls)?, true),
        None => (listen(FLAG, DEFAULT)?, others),
    };
    let conflicts = |peer: &&Address| clients.iter().any(|client| client.shares_port(peer));
    match peers.iter().find(conflicts) {
        Some(peer) if explicit => Err(ConfigError::DuplicateAddress {
            flag: "listen-client-urls and --listen-peer-urls",
            url: peer.to_string(),
        }),
        Some(_) => Ok((Vec::new(), false)),
        None => Ok((peers, explicit)),
    }
}

/// Parses and normalizes advertised URLs.
pub(super) fn advertised(flag: &'static str, urls: &str) -> Result<Vec<String>, ConfigError> {
    let addresses = address::list(flag, urls)?;
    Ok(addresses.iter().map(Address::to_string).collect())
}

/// Uses the listen URLs as the advertised URLs. Fails for a wildcard address, which clients cannot dial.
pub(super) fn own_urls(listen: &[Address]) -> Result<Vec<String>, ConfigError> {
    if let Some(wildcard) = listen
        .iter()
        .find(|address| address.bind_ip().is_some_and(|ip| ip.is_unspecified()))
    {
        return Err(ConfigError::AdvertiseMissing {
            listen: wildcard.to_string(),
        });
    }
    Ok(listen.iter().map(Address::to_string).collect())
}
