//! Reads a container's listening ports from `/proc/<pid>/net/tcp` and its siblings (proc(5)). In host network
//! mode, an exposed port does not imply a listener. `muster explain` looks at any container that does not answer.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use catalog::record::Proto;

use crate::rules::container::Port;

/// Returns the non-loopback listening ports in the network of container `id`, whose process is `pid`. `None` if that
/// process is not visible, as when the agent runs in another PID namespace.
pub(crate) fn ports(pid: i64, id: &str) -> Option<BTreeSet<Port>> {
    let folder = PathBuf::from(format!("/proc/{pid}"));
    // In our namespace the PID may be another process; check that its cgroup names the container.
    let group = std::fs::read_to_string(folder.join("cgroup")).ok()?;
    if !group.contains(id) {
        return None;
    }
    let mut found = BTreeSet::new();
    for (table, proto) in [
        ("tcp", Proto::Tcp),
        ("tcp6", Proto::Tcp),
        ("udp", Proto::Udp),
        ("udp6", Proto::Udp),
    ] {
        // A kernel without IPv6 has no such table.
        let text = std::fs::read_to_string(folder.join("net").join(table)).unwrap_or_default();
        found.extend(read(&text, proto));
    }
    Some(found)
}

/// Returns the TCP listeners in the network of the run that `agent::process::run_name` named. `None` if it is not visible.
pub(crate) fn tcp_listeners(run: &str) -> Option<Vec<SocketAddr>> {
    Some(
        tcp_tables(run)?
            .iter()
            .flat_map(|table| sockets(table, Proto::Tcp))
            .collect(),
    )
}

/// Whether a connection to this port is open in that network (state 01), or only its peer has closed it (state 08).
pub(crate) fn is_called(run: &str, port: u16) -> bool {
    let tables = tcp_tables(run).unwrap_or_default();
    let mut open = tables
        .iter()
        .flat_map(|table| in_state(table, "01").chain(in_state(table, "08")));
    open.any(|at| at.port() == port)
}

fn tcp_tables(run: &str) -> Option<[String; 2]> {
    agent::process::is_running(run)?.then_some(())?;
    let pid = run.rsplit('/').nth(1)?;
    let table = |name| std::fs::read_to_string(format!("/proc/{pid}/net/{name}"));
    Some([table("tcp").ok()?, table("tcp6").unwrap_or_default()])
}

/// Returns the ports of the sockets, except on loopback.
fn read(table: &str, proto: Proto) -> BTreeSet<Port> {
    let reachable = sockets(table, proto).filter(|at| !at.ip().is_loopback());
    reachable
        .map(|at| Port {
            number: at.port(),
            proto,
        })
        .collect()
}

/// Returns the addresses of listening TCP (state 0A) or unconnected UDP (state 07) sockets.
fn sockets(table: &str, proto: Proto) -> impl Iterator<Item = SocketAddr> {
    in_state(table, if proto == Proto::Tcp { "0A" } else { "07" })
}

fn in_state(table: &str, state: &str) -> impl Iterator<Item = SocketAddr> {
    table.lines().skip(1).filter_map(move |line| {
        let mut words = line.split_whitespace().skip(1);
        let (address, number) = words.next()?.split_once(':')?;
        let at = SocketAddr::new(
            parse_address(address)?,
            u16::from_str_radix(number, 16).ok()?,
        );
        (words.nth(1)? == state && at.port() > 0).then_some(at)
    })
}

/// Parses an address written as 32-bit hex words in native byte order.
fn parse_address(hex: &str) -> Option<IpAddr> {
    let word = |at: usize| {
        u32::from_str_radix(hex.get(at..at + 8)?, 16)
            .ok()
            .map(u32::to_ne_bytes)
    };
    match hex.len() {
        8 => Some(Ipv4Addr::from(word(0)?).into()),
        32 => {
            let mut bytes = [0; 16];
            for part in 0..4 {
                bytes[part * 4..part * 4 + 4].copy_from_slice(&word(part * 8)?);
            }
            Some(Ipv6Addr::from(bytes).to_canonical())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn tables_of_the_kernel() {
        let tcp = "  sl  local_address rem_address   st tx_queue\n\
             0: 00000000:0050 00000000:0000 0A 00000000:00000000\n\
             1: 0100007F:0CEA 00000000:0000 0A 00000000:00000000\n\
             2: 0202000A:01BB 0302000A:D431 01 00000000:00000000\n\
             nonsense\n";
        let port = |text| Port::parse(text).unwrap();
        assert_eq!(read(tcp, Proto::Tcp), [port("80")].into());
        let tcp6 = "  sl  local_address remote_address st\n\
             0: 00000000000000000000000000000000:1F90 00000000000000000000000000000000:0000 0A\n\
             1: 00000000000000000000000001000000:1F91 00000000000000000000000000000000:0000 0A\n";
        assert_eq!(read(tcp6, Proto::Tcp), [port("8080")].into());
        let udp = "  sl  local_address rem_address   st\n   0: 00000000:0035 00000000:0000 07\n";
        assert_eq!(read(udp, Proto::Udp), [port("53/udp")].into());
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
