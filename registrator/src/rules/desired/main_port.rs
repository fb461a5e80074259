//! Chooses the port that `muster.name` stands for, if no label selects one. The other ports keep the name, because drains,
//! holders and grants go by it, and are marked as secondary.

use std::collections::{BTreeMap, BTreeSet};

use catalog::record::Proto;
use catalog::route::Route;

use crate::rules::container::Port;
use crate::rules::routes::RegisteredPort;

/// The numbers of the ports that have routes; or else 80, or the lowest TCP port, as for the routes of other proxies.
pub(super) fn numbers(
    registered: &[RegisteredPort<'_>],
    routes: &BTreeMap<Port, Vec<Route>>,
) -> BTreeSet<u16> {
    let routed = routes.iter().filter(|(_, routes)| !routes.is_empty());
    let mut numbers: BTreeSet<u16> = routed.map(|(port, _)| port.number).collect();
    if numbers.is_empty() {
        let ports = registered.iter().map(|registered| registered.port);
        let best =
            ports.min_by_key(|port| (port.proto != Proto::Tcp, port.number != 80, port.number));
        numbers.extend(best.map(|port| port.number));
    }
    numbers
}
