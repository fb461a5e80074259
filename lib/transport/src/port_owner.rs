//! Finds the process that listens on a port, for "port in use" errors.
//! Uses Linux's `/proc` and finds nothing on other systems.

use std::fs;
use std::path::Path;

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
    let socket = listeners.find(|one| one.local.port() == port)?.link();
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let owners = processes.filter_map(|process| owner(&process.path(), &socket));
    let (_, oldest) = owners.min_by_key(|(started, _)| *started)?;
    Some(oldest)
}

/// Returns the process with its start time, if it holds the socket.
fn owner(process: &Path, socket: &str) -> Option<(u64, PortOwner)> {
    let pid = process.file_name()?.to_str()?.parse().ok()?;
    let holds = fs::read_dir(process.join("fd"))
        .ok()?
        .flatten()
        .filter_map(|file| fs::read_link(file.path()).ok())
        .any(|target| target.as_os_str() == socket);
    if !holds {
        return None;
    }
    // `PID (NAME) STATE …`, with the start time as the 22nd field (proc_pid_stat(5)).
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    let started = rest.split_ascii_whitespace().nth(19)?.parse().ok()?;
    let name = name.replace(char::is_control, "?");
    Some((started, PortOwner { name, pid }))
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
