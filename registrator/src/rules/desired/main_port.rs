//! Chooses the port that `muster.name` stands for, if no label selects one. The other ports keep the name, because drains,
//! holders and grants go by it, and are marked as secondary.

use std::collections::{BTreeMap, BTreeSet};

use catalog::record::Proto;
use catalog::route::Route;

use crate::rules::container::Port;
use crate::rules::routes::RegisteredPort;

/// An application such as Gitea has this port beside its own.
const SSH: u16 = 22;

/// The numbers of the ports that have routes; or else 80, or the lowest TCP port other than that of SSH.
pub(super) fn numbers(
    registered: &[RegisteredPort<'_>],
    routes: &BTreeMap<Port, Vec<Route>>,
) -> BTreeSet<u16> {
    let routed = routes.iter().filter(|(_, routes)| !routes.is_empty());
    let mut numbers: BTreeSet<u16> = routed.map(|(port, _)| port.number).collect();
    if numbers.is_empty() {
        let ports = registered.iter().map(|registered| registered.port);
        let best = ports.min_by_key(|port| {
            let (number, is_tcp) = (port.number, port.proto == Proto::Tcp);
            (!is_tcp, number != 80, number == SSH, number)
        });
        numbers.extend(best.map(|port| port.number));
    }
    numbers
}
