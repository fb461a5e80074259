//! Finds the process that listens on a port, for "port in use" errors.
//! Uses Linux's `/proc` and finds nothing on other systems.

use agent::process::{Stat, all_pids, sockets};

use crate::socket_table::{OWN, tcp_listeners};

#[derive(Debug)]
pub struct PortOwner {
    pub name: String,
    pub pid: u32,
}

impl std::fmt::Display for PortOwner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} (process {})", self.name, self.pid)
    }
}

/// Returns the process that listens on this TCP port, if this user may inspect it. Of a server with workers, that is
/// the oldest process, its master.
#[must_use]
pub fn find(port: u16) -> Option<PortOwner> {
    let mut listeners = tcp_listeners(OWN).ok()?.into_iter();
    let socket = listeners.find(|one| one.local.port() == port)?.inode;
    let owners = all_pids().filter_map(|pid| owner(pid, socket));
    let (_, oldest) = owners.min_by_key(|(started, _)| *started)?;
    Some(oldest)
}

/// Returns the process with its start time, if it holds the socket.
fn owner(pid: i32, socket: u64) -> Option<(u64, PortOwner)> {
    sockets(pid)?.get(&socket)?;
    let stat = Stat::of(pid)?;
    let (name, pid) = (
        stat.name.replace(char::is_control, "?"),
        pid.cast_unsigned(),
    );
    Some((stat.started, PortOwner { name, pid }))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn this_process_finds_itself() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let occupant = find(port).unwrap().to_string();
        let id = format!("(process {})", std::process::id());
        assert!(occupant.ends_with(&id), "{occupant}");
    }
}
