//! The facts for the steps of `muster explain` in a fleet: whether the ports of its hosts are open.
//! `verdict::trace` judges them.

use std::time::Duration;

use catalog::fleet::Host;
use catalog::table::ServedRoute;
use futures::future::join_all;
use tokio::time::timeout;
use verdict::trace::Trace;
use verdict::trace::relays::Fleet;

use crate::observe::probe;

/// As long as a front end waits for another host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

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
