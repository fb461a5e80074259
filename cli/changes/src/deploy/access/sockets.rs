//! Finds the connections of the proxies to containers, so that a drain need not wait for idle ones.

use agent::process::pid_of;
use catalog::connection::Connection;
use transport::socket_table::{self, ESTABLISHED};

use crate::deploy::decide::update::observation::ContainerState;

/// The connections to the served ports of these containers. `None` if they have one that does not begin in this host's network.
pub(crate) fn connections_to(containers: &[ContainerState]) -> Option<Vec<Connection>> {
    let mut accepted = 0;
    for state in containers.iter().filter(|state| state.end.is_none()) {
        let process = pid_of(state.process.as_deref()?)?;
        let found = socket_table::tcp(process, |entry| {
            entry.state == ESTABLISHED && state.served.contains_key(&entry.local.port())
        });
        accepted += found.ok()?.len();
    }
    let addresses = containers.iter().flat_map(|state| state.served.values());
    let found = place::connections::established(&addresses.copied().collect())?;
    (found.len() == accepted).then_some(found)
}
