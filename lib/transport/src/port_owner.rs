//! Finds the process that listens on a port, for "port in use" errors.
//! Uses Linux's `/proc` and finds nothing on other systems.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;

/// The state "listening" in the kernel's tables.
const LISTEN: &str = "0A";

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
    let inode = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .filter_map(|table| File::open(table).ok())
        .find_map(|table| inode_of_listener(BufReader::new(table), port))?;
    let socket = format!("socket:[{inode}]");
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let owners = processes.filter_map(|process| owner(&process.path(), &socket));
    let (_, oldest) = owners.min_by_key(|(started, _)| *started)?;
    Some(oldest)
}

/// Finds the socket's inode in a table such as `/proc/net/tcp`:
/// `sl local_address rem_address st tx_queue:rx_queue tr:tm->when retrnsmt uid timeout inode …`.
/// Reads line by line: a busy host's table has many MiB, which the allocator would keep.
fn inode_of_listener(table: impl BufRead, port: u16) -> Option<String> {
    table
        .lines()
        .map_while(Result::ok)
        .skip(1)
        .find_map(|line| {
            let mut fields = line.split_ascii_whitespace();
            let (_, local_port) = fields.nth(1)?.rsplit_once(':')?;
            let state = fields.nth(1)?;
            let inode = fields.nth(5)?;
            let found = state == LISTEN && u16::from_str_radix(local_port, 16) == Ok(port);
            found.then(|| inode.to_owned())
        })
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
    fn a_table_of_the_kernel_is_read() {
        let table: &[u8] = b"  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:094B 0100007F:8A2C 01 00000000:00000000 00:00000000 00000000     0        0 111 1 0000000000000000 20 4 30 10 -1
   1: 0100007F:094B 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 222 1 0000000000000000 100 0 0 10 0
   2: 00000000000000000000000001000000:0016 00000000000000000000000000000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 333 1 0 100 0 0 10 0
short line
";
        assert_eq!(inode_of_listener(table, 2379), Some("222".to_owned()));
        assert_eq!(inode_of_listener(table, 22), Some("333".to_owned()));
        assert_eq!(inode_of_listener(table, 23), None);
    }

    #[test]
    fn this_process_finds_itself() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let occupant = find(port).unwrap().to_string();
        let id = format!("(process {})", std::process::id());
        assert!(occupant.ends_with(&id), "{occupant}");
    }
}
