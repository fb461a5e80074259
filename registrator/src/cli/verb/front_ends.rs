//! Reads the front ends that confd instances announce,
//! and waits for their requests in flight during a drain.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use catalog::agent::{Agent, CONFD_PREFIX, FrontEnd};
use catalog::grant::USAGE_PREFIX;
use catalog::grant::usage::pending_drain;
use catalog::layout::{Kind, Layout};
use tokio::time::{Instant, sleep};

use crate::registry::OverrideStore;
use crate::settings::config::{Config, Registry};

/// 200 ms between polls: confd announces a change within seconds.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the prefix of the records that front ends read; `None` without a native layout in etcd.
pub(super) fn registry(config: &Config) -> Option<String> {
    let native = config
        .rules
        .layouts
        .iter()
        .find(|layout| layout.kind() == Kind::Native);
    native
        .filter(|_| config.registry == Registry::Etcd)
        .map(Layout::root)
}

pub(super) async fn read(
    store: &dyn OverrideStore,
    registry: &str,
) -> Result<Vec<FrontEnd>, String> {
    let values = store.read_prefix(CONFD_PREFIX).await?;
    Ok(values
        .into_values()
        .flat_map(|value| FrontEnd::from_status(&value, registry))
        .collect())
}

/// Waits until no front end has a request in flight to these instances, which are given by their keys. Returns a line for what is left after `limit`.
pub(super) async fn await_idle(
    store: &dyn OverrideStore,
    registry: &str,
    instances: &BTreeMap<String, SocketAddr>,
    limit: Duration,
) -> Vec<String> {
    let deadline = Instant::now() + limit;
    let mut was_read = false;
    loop {
        let remaining = match store.read_prefix(CONFD_PREFIX).await {
            Ok(all) => {
                was_read = true;
                // A store with users may refuse this, and has no grants.
                let usages = store.read_prefix(USAGE_PREFIX).await.unwrap_or_default();
                all.values()
                    .flat_map(|status| pending(status, registry, instances))
                    .chain(
                        usages
                            .iter()
                            .filter_map(|(key, usage)| pending_drain(key, usage, instances.keys())),
                    )
                    .collect()
            }
            Err(reason) => vec![format!(
                "requests in flight may be cut: read {CONFD_PREFIX}: {reason}"
            )],
        };
        // The store has just responded, so a failing first read means a missing permission.
        if remaining.is_empty() || !was_read || Instant::now() >= deadline {
            return remaining;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The requests in flight to drained instances, for each resource in a confd's status. `None` if it has not confirmed the drain.
#[must_use]
pub fn in_flight(
    status: &[u8],
    registry: &str,
    instances: &BTreeMap<String, SocketAddr>,
) -> BTreeMap<String, Option<usize>> {
    let Some(Agent::Confd(confd)) = Agent::from_json(status) else {
        return BTreeMap::new();
    };
    let mut counts = BTreeMap::<String, Option<usize>>::new();
    for FrontEnd { name, proxy, .. } in FrontEnd::from_status(status, registry) {
        let open = instances.values().map(|address| proxy.drained.get(address));
        counts.insert(name, open.sum());
    }
    // These replace the counts by address, which cannot tell the containers of two hosts apart.
    for (resource, drains) in &confd.drains {
        let keys = instances.keys().filter(|key| drains.covers(key));
        let open = keys.map(|key| drains.open.get(key));
        counts.insert(format!("{}/{resource}", confd.node), open.sum());
    }
    counts
}

/// A line for each resource in a confd's status that has not finished with the instances.
fn pending(status: &[u8], registry: &str, instances: &BTreeMap<String, SocketAddr>) -> Vec<String> {
    let counts = in_flight(status, registry, instances);
    let lines = counts.into_iter().filter_map(|(name, count)| match count {
        Some(0) => None,
        Some(count) => Some(format!(
            "{name} has {count} request(s) in flight, which are cut unless the container finishes them"
        )),
        None => Some(format!(
            "{name} has not confirmed the drain and may still send requests; see `muster agents`"
        )),
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use catalog::agent::{Confd, Drains, Proxy, Resource};

    use super::*;

    #[test]
    fn a_drain_waits_for_the_resources_that_read_its_instance() {
        let address: SocketAddr = "172.17.0.2:80".parse().unwrap();
        let drains = |prefix: &str, open: &[(&str, usize)]| Drains {
            prefixes: [prefix.to_owned()].into(),
            open: (open.iter().map(|(key, count)| ((*key).to_owned(), *count))).collect(),
        };
        // Another host's container with the same address was drained earlier.
        let proxy = Resource {
            name: "proxy".to_owned(),
            proxy: Some(Proxy {
                registry: "/s/".to_owned(),
                drained: [(address, 0)].into(),
                ..Proxy::default()
            }),
            ..Resource::default()
        };
        let all = [
            ("busy", drains("/s/web/", &[("/s/web/b", 2)])),
            ("done", drains("/s/web/", &[("/s/web/b", 0)])),
            ("other", drains("/s/db/", &[])),
            ("proxy", drains("/s/", &[("/s/web/a", 0)])),
        ];
        let status = Agent::Confd(Confd {
            node: "h1".to_owned(),
            resources: vec![proxy],
            drains: all.map(|(name, one)| (name.to_owned(), one)).into(),
            ..Confd::default()
        });
        let instances = [("/s/web/b".to_owned(), address)].into();
        let lines = pending(status.to_json().as_bytes(), "/s/", &instances);
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[0].starts_with("h1/busy has 2 request(s)"));
        assert!(lines[1].starts_with("h1/proxy has not confirmed"));
    }
}
