//! Reads a container's listening ports from `/proc/<pid>/net/tcp` and its siblings (proc(5)). In host network
//! mode, an exposed port does not imply a listener. `muster explain` looks at any container that does not answer.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use agent::process::{is_in_container, pid_of};
use catalog::record::Proto;
use transport::socket_table::{self, CLOSE_WAIT, ESTABLISHED, Entry};

use crate::rules::container::Port;

/// Returns the non-loopback listening ports in the network of container `id`, whose process is `pid`. `None` if that
/// process is not visible, as when the agent runs in another PID namespace.
pub(crate) fn ports(pid: i64, id: &str) -> Option<BTreeSet<Port>> {
    if !is_in_container(pid.try_into().ok()?, id) {
        return None;
    }
    let tcp = reachable(socket_table::tcp_listeners(pid).ok()?, Proto::Tcp);
    let udp = reachable(socket_table::udp_listeners(pid).ok()?, Proto::Udp);
    Some(tcp.chain(udp).collect())
}

/// Returns the TCP listeners in the network of the run that `agent::process::run_name` named. `None` if it is not visible.
pub(crate) fn tcp_listeners(run: &str) -> Option<Vec<SocketAddr>> {
    let listeners = socket_table::tcp_listeners(pid_of(run)?).ok()?;
    Some(listeners.iter().map(|one| one.local).collect())
}

/// Whether a connection to this port is open in that network, or only its peer has closed it.
pub(crate) fn is_called(run: &str, port: u16) -> bool {
    let is_call =
        |one: &Entry| one.local.port() == port && matches!(one.state, ESTABLISHED | CLOSE_WAIT);
    let calls = pid_of(run).and_then(|pid| socket_table::tcp(pid, is_call).ok());
    calls.is_some_and(|calls| !calls.is_empty())
}

/// Returns the ports of the listeners, except on loopback.
fn reachable(listeners: Vec<Entry>, proto: Proto) -> impl Iterator<Item = Port> {
    let addresses = listeners.into_iter().map(|one| one.local);
    let reachable = addresses.filter(|at| !at.ip().is_loopback());
    reachable.map(move |at| Port {
        number: at.port(),
        proto,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_on_loopback_is_left_out() {
        let sockets =
            ["0.0.0.0:0", "127.0.0.1:0"].map(|at| std::net::TcpListener::bind(at).unwrap());
        let found = ports(std::process::id().into(), "").unwrap();
        let is_found = sockets.map(|one| {
            let port = one.local_addr().unwrap().port().to_string();
            found.contains(&Port::parse(&port).unwrap())
        });
        assert_eq!(is_found, [true, false]);
    }

    #[test]
    fn a_process_outside_the_container_yields_no_ports() {
        assert_eq!(
            ports(i64::from(std::process::id()), "0123456789abcdef"),
            None
        );
        assert_eq!(ports(-1, ""), None);
    }
}
