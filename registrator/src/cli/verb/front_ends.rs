//! Reads the front ends that confd instances announce,
//! and what is left of a drain. `catalog::drain` decides that.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::agent::{CONFD_PREFIX, FrontEnd};
use catalog::drain::{Reports, Wait};
use catalog::fleet::{HOSTS_PREFIX, Host, STATUS_PREFIX};
use catalog::grant::USAGE_PREFIX;
use catalog::layout::{Kind, Layout};
use catalog::record::Record;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::registry::OverrideStore;
use crate::settings::config::{Config, Registry};

/// 200 ms between polls: confd announces a change within seconds.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A host that is switched off costs this much at each poll.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

type Values = BTreeMap<String, Vec<u8>>;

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

/// Reads what the front ends and the links report. `below` returns the values below a prefix, by key.
pub async fn reports<E>(
    registry: &str,
    below: impl AsyncFn(&str) -> Result<Values, E>,
) -> Result<Reports, E> {
    Ok(Reports {
        registry: registry.to_owned(),
        statuses: below(CONFD_PREFIX).await?,
        // A store with users may refuse this, and has no grants.
        usages: below(USAGE_PREFIX).await.unwrap_or_default(),
    })
}

/// What is left of the drain of these records, which are given by key. The drain has ended if nothing is.
pub async fn drain_waits<E>(
    reports: &Reports,
    drained: &BTreeMap<String, Record>,
    below: impl AsyncFn(&str) -> Result<Values, E>,
) -> Vec<Wait> {
    let mut waits = reports.waits(drained);
    if drained.values().all(|one| one.routes.is_empty()) {
        return waits;
    }
    // A store that refuses these has no fleet.
    let hosts = below(HOSTS_PREFIX).await.unwrap_or_default();
    let hosts = Vec::from_iter(hosts.values().filter_map(|json| Host::from_json(json)));
    let statuses = below(STATUS_PREFIX).await.unwrap_or_default();
    let statuses = BTreeMap::from_iter(statuses.iter().filter_map(|(key, json)| {
        let name = key.strip_prefix(STATUS_PREFIX)?.to_owned();
        Some((name, serde_json::from_slice(json).ok()?))
    }));
    for (host, proxy) in reports.unannounced(hosts, &statuses) {
        if let Ok(Ok(_)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(proxy)).await {
            waits.push(Wait::StrandedProxy(host));
        }
    }
    waits
}

/// Waits until the drain of these records has ended. Returns a line for what is left after `limit`.
pub(super) async fn await_idle(
    store: &dyn OverrideStore,
    registry: &str,
    drained: &BTreeMap<String, Record>,
    limit: Duration,
) -> Vec<String> {
    let below = async |prefix: &str| store.read_prefix(prefix).await;
    let deadline = Instant::now() + limit;
    let mut was_read = false;
    loop {
        let remaining = match reports(registry, &below).await {
            Ok(reports) => {
                was_read = true;
                let waits = drain_waits(&reports, drained, &below).await;
                waits.iter().map(Wait::to_string).collect()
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
