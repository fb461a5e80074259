//! Names the program that listens on a port, from `/proc` (proc_net(5)).

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use agent::process::Stat;

/// The state of a listening socket.
const LISTEN: &str = "0A";

/// `port 80 is taken by nginx, pid 712`. Without the right to inspect the owner, it names a command that does.
pub(crate) fn taken(port: u16) -> String {
    match find(port) {
        Some((pid, name)) => format!("port {port} is taken by {name}, pid {pid}"),
        None => format!("port {port} is taken; `sudo ss -ltnp sport = {port}` names its owner"),
    }
}

/// The oldest process that has a listening socket on the port, which is the master of a server with workers.
fn find(port: u16) -> Option<(i32, String)> {
    let tables = ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/net/{name}")));
    let lines = tables.iter().flatten().flat_map(|table| table.lines());
    let sockets = BTreeSet::from_iter(lines.filter_map(|line| listener(line, port)));
    let has_socket = |pid: &i32| {
        let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter();
        let mut targets = files
            .flatten()
            .flatten()
            .map(|file| file.path().read_link());
        targets.any(|target| target.is_ok_and(|target| sockets.contains(&target)))
    };
    let entries = fs::read_dir("/proc").ok()?.flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let owners = pids.filter(has_socket);
    let owners = owners.filter_map(|pid| Some((pid, Stat::of(pid)?)));
    let (pid, stat) = owners.min_by_key(|(_, stat)| stat.started)?;
    Some((pid, stat.name.replace(char::is_control, "?")))
}

/// The target of a descriptor's link, if the line describes a listener on the port.
fn listener(line: &str, port: u16) -> Option<PathBuf> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (local, state, inode) = (fields.get(1)?, fields.get(3)?, fields.get(9)?);
    let is_wanted = local.ends_with(&format!(":{port:04X}")) && *state == LISTEN;
    is_wanted.then(|| format!("socket:[{inode}]").into())
}
