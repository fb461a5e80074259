//! Reads the front ends that confd instances announce,
//! and what is left of a drain. `catalog::drain` decides that.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::agent::CONFD_PREFIX;
use catalog::drain::{Caveat, Reports, Wait};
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

/// How the wait for a drain has ended, in lines for the user.
#[derive(Default)]
pub(super) struct DrainEnd {
    /// Why the instances may still get requests.
    pub(super) unfinished: Vec<String>,
    /// What could not be checked.
    pub(super) unchecked: Vec<String>,
}

impl DrainEnd {
    /// `seen` has the last status of each confd that has had one during the wait.
    fn new(
        waits: &[Wait],
        reports: &Reports,
        mut seen: Reports,
        drained: &BTreeMap<String, Record>,
    ) -> Self {
        let mut end = Self {
            unfinished: waits.iter().map(Wait::to_string).collect(),
            unchecked: Vec::new(),
        };
        for caveat in reports.caveats(drained) {
            match caveat {
                Caveat::Offered(_) => end.unfinished.push(caveat.to_string()),
                _ => end.unchecked.push(caveat.to_string()),
            }
        }
        seen.statuses
            .retain(|key, _| !reports.statuses.contains_key(key));
        for wait in seen.waits(drained) {
            if let Wait::FrontEnd(name)
            | Wait::Requests {
                front_end: name, ..
            } = wait
            {
                end.unchecked.push(format!(
                    "the confd of {name} has stopped, so its requests were not checked"
                ));
            }
        }
        let unread = Vec::from_iter(reports.unread(drained)).join(", ");
        if !unread.is_empty() {
            end.unchecked.push(format!(
                "no running confd reports that it reads {unread}, so no proxy was checked"
            ));
        }
        end
    }
}

/// Waits until the drain of these records has ended, at most for `limit`.
pub(super) async fn await_idle(
    store: &dyn OverrideStore,
    registry: &str,
    drained: &BTreeMap<String, Record>,
    limit: Duration,
) -> DrainEnd {
    let below = async |prefix: &str| store.read_prefix(prefix).await;
    let deadline = Instant::now() + limit;
    let mut seen: Option<Reports> = None;
    loop {
        match reports(registry, &below).await {
            Ok(reports) => {
                let waits = drain_waits(&reports, drained, &below).await;
                if waits.is_empty() || Instant::now() >= deadline {
                    return DrainEnd::new(&waits, &reports, seen.unwrap_or_default(), drained);
                }
                let seen = seen.get_or_insert_default();
                seen.registry = reports.registry;
                seen.statuses.extend(reports.statuses);
            }
            // The store has just responded, so a failing first read means a missing permission.
            Err(reason) if seen.is_none() || Instant::now() >= deadline => {
                return DrainEnd {
                    unfinished: vec![format!(
                        "requests in flight may be cut: read {CONFD_PREFIX}: {reason}"
                    )],
                    unchecked: Vec::new(),
                };
            }
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}
