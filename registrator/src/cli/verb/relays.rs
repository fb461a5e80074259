//! The facts for the steps of `muster explain` in a fleet: its hosts, and whether their ports are open.
//! `verdict::trace` judges them.

use std::time::Duration;

use catalog::fleet::{HOSTS_PREFIX, Host, STATUS_PREFIX};
use catalog::table::ServedRoute;
use etcd_client::{GetOptions, KvClient};
use futures::future::join_all;
use tokio::time::timeout;
use verdict::trace::Trace;
use verdict::trace::relays::Fleet;

use crate::observe::probe;

/// As long as a front end waits for another host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Empty outside a fleet, and for a user who may not read the table.
pub(super) async fn fleet(kv: &mut KvClient) -> Fleet {
    let mut fleet = Fleet::default();
    for prefix in [HOSTS_PREFIX, STATUS_PREFIX] {
        let found = kv.get(prefix, Some(GetOptions::new().with_prefix())).await;
        for pair in found.iter().flat_map(|found| found.kvs()) {
            match pair
                .key_str()
                .unwrap_or_default()
                .strip_prefix(STATUS_PREFIX)
            {
                Some(name) => {
                    let status = serde_json::from_slice(pair.value()).ok();
                    fleet
                        .statuses
                        .extend(status.map(|one| (name.to_owned(), one)));
                }
                None => fleet.hosts.extend(Host::from_json(pair.value())),
            }
        }
    }
    fleet
}

/// Adds the steps for each host with an instance of the route.
pub(super) async fn trace(trace: &mut Trace, fleet: &Fleet, served: &ServedRoute<'_>) {
    let has_instance = |host: &&Host| served.instances.iter().any(|one| one.node == host.name);
    let hosts = fleet.hosts.iter().filter(has_instance);
    let probes = hosts.map(|host| async move {
        let at = host.socket();
        let fault = match timeout(CONNECT_TIMEOUT, probe::connect(at)).await {
            Ok(connected) => connected.err(),
            Err(_) => Some(format!("connect to {at}: timed out")),
        };
        (host, fault)
    });
    for (host, fault) in join_all(probes).await {
        trace.hop(fleet, host, fault);
    }
}
