//! Counts a proxy's requests in flight to instances that its configuration no longer uses. haproxy lists its streams. nginx has no
//! such list, but its old workers close idle connections, so each connection that is left carries a request.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use super::fault;
use super::haproxy::send_command;
use crate::decide::agent::Fault;
use crate::decide::reload::Driver;
use crate::decide::reload::master::parse_processes;

/// Returns one count per instance; zero if the proxy cannot be inspected.
pub(crate) async fn in_flight(
    driver: Option<&Driver>,
    instances: &[SocketAddr],
) -> Result<Vec<usize>, Fault> {
    let streams = match driver {
        Some(
            Driver::HaproxyMaster { socket, .. }
            | Driver::HaproxyRuntime {
                master: Some(socket),
                ..
            },
        ) => all_streams(socket).await?,
        Some(Driver::HaproxyRuntime { socket, .. }) => send_command(socket, "show sess").await?,
        _ => {
            let instances = instances.to_vec();
            let counted = tokio::task::spawn_blocking(move || nginx_in_flight(&instances)).await;
            return counted.map_err(|error| fault(error.to_string()));
        }
    };
    let count = |instance: &SocketAddr| {
        // The shipped template names each server `ip:port`.
        let server = format!(" srv={}:{} ", instance.ip(), instance.port());
        streams.matches(&server).count()
    };
    Ok(instances.iter().map(count).collect())
}

/// The streams of all workers (haproxy's management guide, "show sess" and "Master CLI").
async fn all_streams(master: &Path) -> Result<String, Fault> {
    let all = parse_processes(&send_command(master, "show proc").await?);
    let mut streams = String::new();
    for pid in all.workers.iter().chain(&all.old_workers) {
        streams.push_str(&send_command(master, &format!("@!{pid} show sess")).await?);
    }
    Ok(streams)
}

fn nginx_in_flight(instances: &[SocketAddr]) -> Vec<usize> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"]
        .map(|file| std::fs::read_to_string(file).unwrap_or_default());
    let (table, sockets) = (tables.concat(), nginx_sockets());
    let is_nginx_socket = |inode: &&str| {
        sockets
            .as_ref()
            .is_none_or(|all| all.contains(&format!("socket:[{inode}]")))
    };
    let count = |instance: &SocketAddr| {
        connections(&table, *instance)
            .filter(is_nginx_socket)
            .count()
    };
    instances.iter().map(count).collect()
}

/// The open files of all nginx workers; `None` if those of a worker that is shutting down are not readable.
fn nginx_sockets() -> Option<BTreeSet<String>> {
    let mut sockets = BTreeSet::new();
    for process in std::fs::read_dir("/proc").ok()?.flatten() {
        let title = std::fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
        if !title.starts_with("nginx: worker process") {
            continue;
        }
        let files = std::fs::read_dir(process.path().join("fd"))
            .into_iter()
            .flatten()
            .flatten();
        let targets: Vec<_> = files
            .filter_map(|file| std::fs::read_link(file.path()).ok())
            .collect();
        if targets.is_empty() && title.contains("shutting down") {
            return None;
        }
        sockets.extend(targets.iter().map(|target| target.display().to_string()));
    }
    Some(sockets)
}

/// Inodes of the established connections to `peer` in a table of the kernel (proc_net(5)).
fn connections(table: &str, peer: SocketAddr) -> impl Iterator<Item = &str> {
    let bytes = match peer.ip() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let words = bytes
        .as_chunks()
        .0
        .iter()
        .map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    let peer = format!("{}:{:04X}", words.collect::<String>(), peer.port());
    table.lines().filter_map(move |line| {
        let mut fields = line.split_whitespace();
        let is_match = fields.nth(2)? == peer && fields.next()? == "01";
        fields.nth(5).filter(|_| is_match)
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsRawFd as _;

    use super::*;

    #[test]
    fn a_connection_is_found_in_the_kernel_s_table() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = listener.local_addr().unwrap();
        let stream = TcpStream::connect(peer).unwrap();
        let socket = std::fs::read_link(format!("/proc/self/fd/{}", stream.as_raw_fd())).unwrap();
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let found: BTreeSet<_> = connections(&table, peer)
            .map(|inode| format!("socket:[{inode}]"))
            .collect();
        assert_eq!(found, [socket.display().to_string()].into());
    }
}
