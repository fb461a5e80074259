//! Reads the front ends that confd instances announce,
//! and waits for their requests in flight during a drain.

use std::net::SocketAddr;
use std::time::Duration;

use catalog::agent::{CONFD_PREFIX, FrontEnd};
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

/// Waits until no front end has a request in flight to these instances. Returns a line for what is left after `limit`.
pub(super) async fn await_idle(
    store: &dyn OverrideStore,
    registry: &str,
    instances: &[SocketAddr],
    limit: Duration,
) -> Vec<String> {
    let deadline = Instant::now() + limit;
    let mut was_read = false;
    loop {
        let remaining = match read(store, registry).await {
            Ok(all) => {
                was_read = true;
                all.iter()
                    .filter_map(|one| pending_requests(one, instances))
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

fn pending_requests(front_end: &FrontEnd, instances: &[SocketAddr]) -> Option<String> {
    let name = &front_end.name;
    let counts = instances
        .iter()
        .map(|instance| front_end.proxy.drained.get(instance));
    match counts.sum::<Option<usize>>() {
        Some(0) => None,
        Some(count) => Some(format!(
            "{name} has {count} request(s) in flight, which are cut unless the container finishes them"
        )),
        None => Some(format!(
            "{name} has not confirmed the drain and may still send requests; see `muster agents`"
        )),
    }
}
