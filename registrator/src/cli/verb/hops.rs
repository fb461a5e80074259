//! The facts for the steps of `muster explain` in a fleet: its hosts, and whether their hop ports are open.
//! `catalog::route::trace` judges them.

use std::net::SocketAddr;
use std::time::Duration;

use catalog::agent::FrontEnd;
use catalog::fleet::{HOSTS_PREFIX, Host};
use catalog::route::ServedRoute;
use catalog::route::trace::Trace;
use etcd_client::{GetOptions, KvClient};
use futures::future::join_all;
use tokio::time::timeout;

use crate::observe::probe;

/// As long as a front end waits for another host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Empty outside a fleet, and for a user who may not read the table.
pub(super) async fn hosts(kv: &mut KvClient) -> Vec<Host> {
    let options = GetOptions::new().with_prefix();
    let found = kv.get(HOSTS_PREFIX, Some(options)).await;
    let pairs = found.iter().flat_map(|found| found.kvs());
    pairs
        .filter_map(|pair| Host::from_json(pair.value()))
        .collect()
}

/// Adds a step for each host with an instance of the route.
pub(super) async fn trace(
    trace: &mut Trace,
    hosts: &[Host],
    served: &ServedRoute<'_>,
    proxies: &[FrontEnd],
) {
    let has_instance = |host: &&Host| served.instances.iter().any(|one| one.node == host.name);
    let probes = hosts.iter().filter(has_instance).map(|host| async move {
        let Some(port) = host.proxy_port(served.route.options.http2) else {
            return (host, None);
        };
        let at = SocketAddr::new(host.address, port);
        let fault = match timeout(CONNECT_TIMEOUT, probe::connect(at)).await {
            Ok(connected) => connected.err(),
            Err(_) => Some(format!("connect to {at}: timed out")),
        };
        (host, fault)
    });
    trace.tunnels(hosts, served);
    for (host, fault) in join_all(probes).await {
        trace.hop(host, served, proxies, fault);
    }
}
