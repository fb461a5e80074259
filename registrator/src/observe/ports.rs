//! Finds the ports of a container on which nothing listens. It reads the container's sockets if they are visible,
//! so the application sees no connection while it works.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::decide::agent::{DeadPort, PortCheck};
use crate::rules::advice::dead_port_cause;
use crate::rules::container::Container;
use crate::system::listening::tcp_listeners;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// 500 ms: a container on this host accepts or refuses at once.
const LOCAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Whether the container listens on this port; `None` if it can be neither seen nor reached. Tries the registered address last,
/// because the engine accepts connections to a published port before the container does.
pub(crate) async fn listens(
    container: &Container,
    port: u16,
    registered: SocketAddr,
) -> Option<bool> {
    let process = container.process.clone();
    let listeners = tokio::task::spawn_blocking(move || tcp_listeners(&process?));
    if let Ok(Some(all)) = listeners.await {
        let is_open =
            |at: &SocketAddr| at.port() == port && (!at.ip().is_loopback() || *at == registered);
        return Some(all.iter().any(is_open));
    }
    let own = container.networks.iter().find_map(|network| network.v4);
    let own = own.map(|address| SocketAddr::new(IpAddr::V4(address), port));
    for address in own.into_iter().chain([registered]) {
        match timeout(LOCAL_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_)) => return Some(true),
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return Some(false),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    None
}

/// Whether other hosts or containers can connect to one of these ports. `None` if the sockets of the process are not visible.
pub(crate) async fn has_listener(process: String, ports: Vec<u16>) -> Option<bool> {
    let listeners = tokio::task::spawn_blocking(move || tcp_listeners(&process));
    let listeners = listeners.await.ok()??;
    Some(
        ports
            .iter()
            .any(|port| dead_port_cause(*port, &listeners).is_none()),
    )
}

pub(crate) async fn find_dead(check: &PortCheck) -> Vec<DeadPort> {
    let process = check.process.clone();
    let listeners = tokio::task::spawn_blocking(move || tcp_listeners(&process?));
    let listeners = listeners.await.ok().flatten();
    let mut dead = Vec::new();
    for port in &check.ports {
        let (reason, fix) = match listeners
            .as_deref()
            .map(|found| dead_port_cause(port.number, found))
        {
            Some(None) => continue,
            Some(Some(cause)) => cause,
            None => (format!("refuses connections on port {}", port.number), None),
        };
        // A sandbox such as gVisor hides its sockets. The engine's proxy accepts any connection to a published port.
        if port.may_connect && !(port.is_published && listeners.is_some()) {
            match timeout(CONNECT_TIMEOUT, TcpStream::connect(port.address)).await {
                Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {}
                Ok(Ok(_)) => continue,
                // The agent may be on a network that does not reach the container.
                _ if listeners.is_none() => continue,
                _ => {}
            }
        }
        dead.push(DeadPort {
            number: port.number,
            reason,
            fix,
        });
    }
    dead
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::agent::CheckedPort;

    #[tokio::test]
    async fn a_port_is_dead_if_it_has_no_listener_and_accepts_no_connection() {
        let listener = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
        // Bound, so that no other test gets the port.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let [open, closed] =
            [listener.local_addr(), closed.local_addr()].map(|at| at.unwrap().port());
        let own_process = agent::process::run_name(std::process::id().cast_signed());
        for process in [own_process, None] {
            let port = |number| CheckedPort {
                number,
                address: ([127, 0, 0, 1], number).into(),
                is_published: false,
                may_connect: true,
            };
            let check = PortCheck {
                id: "a".into(),
                process,
                ports: vec![port(open), port(closed)],
            };
            let dead = find_dead(&check).await;
            assert_eq!(
                dead.iter().map(|port| port.number).collect::<Vec<_>>(),
                [closed]
            );
        }
    }
}
