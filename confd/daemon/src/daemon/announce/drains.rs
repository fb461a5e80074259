//! Counts the connections to drained instances for each resource that reaches other hosts through the relay.
//! The count is taken on this host, so it needs nothing from the instance's host.

use std::collections::BTreeMap;

use catalog::agent::Drains;
use catalog::relay::Address;
use confd_decide::agent::Relaying;
use confd_deliver::drivers;
use confd_templates::render::relayed::Path;

use super::listings::Listings;
use super::sessions::are_idle;
use crate::daemon::status::Status;

/// By the name of the resource.
#[derive(Default)]
pub(super) struct Counts(BTreeMap<String, (Relaying, Drains)>);

impl Counts {
    /// Recounts the connections of each drained instance until the count reaches zero.
    pub(super) async fn update(&mut self, relayings: Vec<(String, Relaying)>, listings: &Listings) {
        let mut before = std::mem::take(&mut self.0);
        for (name, relaying) in relayings {
            let (read, driver) = (&relaying.read, relaying.driver.as_ref());
            let mut open = before
                .remove(&name)
                .map(|one| one.1.open)
                .unwrap_or_default();
            open.retain(|key, _| read.drained.contains_key(key));
            let (mut direct, mut relayed) = (Vec::new(), Vec::new());
            for (key, one) in &read.drained {
                if !open
                    .get(key)
                    .map_or(relaying.is_applied, |count| *count > 0)
                {
                    continue;
                }
                match &one.path {
                    Path::Direct => direct.push((key.clone(), one.address)),
                    Path::Relay(address) => relayed.push((key.clone(), address.clone())),
                    Path::Closed => drop(open.insert(key.clone(), 0)),
                }
            }
            // If the proxy does not respond, assume that a request is still in flight.
            let (keys, addresses): (Vec<_>, Vec<_>) = direct.into_iter().unzip();
            if !keys.is_empty() {
                let counts = drivers::in_flight(driver, &addresses).await;
                let counts = counts.unwrap_or_else(|_| vec![1; keys.len()]);
                open.extend(keys.into_iter().zip(counts));
            }
            let (keys, addresses): (Vec<_>, Vec<_>) = relayed.into_iter().unzip();
            if !keys.is_empty() {
                let counts = drivers::relayed_in_flight(driver, addresses).await;
                let counts = counts.unwrap_or_else(|_| vec![1; keys.len()]);
                open.extend(keys.into_iter().zip(counts));
            }
            for (key, count) in open
                .iter_mut()
                .filter(|(key, _)| listings.is_tcp(&name, key))
            {
                let address = match &read.drained[key].path {
                    Path::Relay(Address::Tcp(address)) => *address,
                    _ => read.drained[key].address,
                };
                if are_idle(address, *count) {
                    *count = 0;
                }
            }
            let prefixes = read.prefixes.clone();
            self.0.insert(name, (relaying, Drains { prefixes, open }));
        }
    }

    pub(super) fn has_open_connections(&self) -> bool {
        let mut counts = self.0.values().flat_map(|(_, drains)| drains.open.values());
        counts.any(|count| *count > 0)
    }

    pub(super) fn by_resource(&self) -> BTreeMap<String, Drains> {
        let all = self.0.iter();
        all.map(|(name, (_, drains))| (name.clone(), drains.clone()))
            .collect()
    }
}

/// The resources that use the relay, by name.
pub(super) fn relayings(status: &Status) -> Vec<(String, Relaying)> {
    let all = status.resources.iter();
    all.filter_map(|one| Some((one.name.clone(), one.relaying.clone()?)))
        .collect()
}
