//! For `muster explain`: compares the registered port of each container on this host
//! with the addresses on which it listens.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use catalog::table::ServedRoute;
use verdict::trace::Trace;

use crate::system::listening::tcp_listeners;

/// Docker's DNS server listens there in each container on a network of the user.
const ENGINE_DNS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// A container on the host's network has all ports of the host.
const PORTS_MAX: usize = 5;

/// Adds a step for the first instance that cannot accept a connection. Without a gateway error, another instance may have
/// answered, and the step is only a note.
pub(super) fn trace(trace: &mut Trace, served: &ServedRoute<'_>, has_error: bool) -> Option<()> {
    if !has_error && served.instances.len() < 2 {
        return None;
    }
    let (text, hint) = served.instances.iter().find_map(|record| {
        let container = record.container.as_ref()?;
        let listeners = tcp_listeners(container.process.as_ref()?)?;
        fault(&container.name, container.port, &listeners)
    })?;
    if has_error {
        return trace.fail("port", text, hint);
    }
    trace.note("port", format!("{text}; {hint}"));
    Some(())
}

/// Returns the cause and a hint, unless something listens on `port` beyond loopback.
fn fault(name: &str, port: u16, listeners: &[SocketAddr]) -> Option<(String, String)> {
    let own = listeners.iter().filter(|at| at.ip() != ENGINE_DNS);
    let (same, others): (Vec<SocketAddr>, Vec<SocketAddr>) = own.partition(|at| at.port() == port);
    if same.iter().any(|at| !at.ip().is_loopback()) {
        return None;
    }
    let ports = BTreeSet::from_iter(others.iter().map(SocketAddr::port));
    let ports = Vec::from_iter(ports.iter().take(PORTS_MAX).map(u16::to_string));
    Some(match (same.first(), &ports[..]) {
        (Some(at), _) => (
            format!(
                "{name} listens only on {at}, which is not reachable from outside the container"
            ),
            format!("make its program listen on 0.0.0.0:{port}"),
        ),
        (None, []) => (
            format!("{name} listens on no TCP port"),
            format!("it may still be starting; see `docker logs {name}`"),
        ),
        (None, ports) => (
            format!(
                "{name} does not listen on port {port}, but on {}",
                ports.join(", ")
            ),
            match ports {
                [only] => format!("set its label muster.port={only}"),
                _ => "set its label muster.port to the one that serves HTTP".to_owned(),
            },
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_that_cannot_accept_connections_gets_the_cause() {
        let found = |listeners: &[&str]| {
            let listeners = Vec::from_iter(listeners.iter().map(|at| at.parse().unwrap()));
            fault("web", 80, &listeners).map(|(text, hint)| format!("{text}: {hint}"))
        };
        assert_eq!(found(&["127.0.0.1:80", "[::]:80"]), None);
        for (listeners, part) in [
            (&["127.0.0.1:80", "0.0.0.0:90"][..], "only on 127.0.0.1:80"),
            (&["127.0.0.11:40000"], "no TCP port"),
            (
                &["0.0.0.0:3000", "[::]:3000"],
                "but on 3000: set its label muster.port=3000",
            ),
            (&["0.0.0.0:3000", "0.0.0.0:90"], "but on 90, 3000: "),
        ] {
            let text = found(listeners).unwrap();
            assert!(text.contains(part), "{text}");
        }
    }
}
