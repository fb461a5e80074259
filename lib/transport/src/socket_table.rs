//! The kernel's tables of the TCP and UDP sockets in a network namespace (proc_net(5)).
//!
//! They are read line by line: a busy host's table has many MiB, which the allocator would keep.

use std::collections::HashSet;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};

/// In place of a PID, this process.
pub const OWN: &str = "self";

pub const ESTABLISHED: u8 = 1;
pub const SYN_SENT: u8 = 2;
/// With [`FIN_WAIT2`]: this side has closed its direction.
pub const FIN_WAIT1: u8 = 4;
pub const FIN_WAIT2: u8 = 5;
/// A UDP socket without a peer.
const UNCONNECTED: u8 = 7;
/// The other side has closed the connection, and this side has not.
pub const CLOSE_WAIT: u8 = 8;
const LISTEN: u8 = 10;

/// An IPv6 socket with an IPv4 peer has IPv4 addresses here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub local: SocketAddr,
    pub peer: SocketAddr,
    pub state: u8,
    /// The id of the user who created the socket.
    pub user: u32,
    /// 0 if no process holds the socket.
    pub inode: u64,
}

/// The wanted TCP sockets in the network of a process.
pub fn tcp(process: impl Display, is_wanted: impl Fn(&Entry) -> bool) -> io::Result<Vec<Entry>> {
    read(&process, "tcp", |entry| Some(is_wanted(entry)))
}

/// The kernel lists these before all connections, so the rest is not read.
pub fn tcp_listeners(process: impl Display) -> io::Result<Vec<Entry>> {
    read(&process, "tcp", |entry| {
        (entry.state == LISTEN).then_some(true)
    })
}

pub fn udp_listeners(process: impl Display) -> io::Result<Vec<Entry>> {
    read(&process, "udp", |entry| {
        Some(entry.state == UNCONNECTED && entry.local.port() > 0)
    })
}

/// `is_wanted` returns `None` to leave out the rest of an address family.
fn read(
    process: &dyn Display,
    protocol: &str,
    is_wanted: impl Fn(&Entry) -> Option<bool>,
) -> io::Result<Vec<Entry>> {
    // A table that changes between two reads can list a socket again.
    let (mut found, mut seen) = (Vec::new(), HashSet::new());
    for family in ["", "6"] {
        let file = match File::open(format!("/proc/{process}/net/{protocol}{family}")) {
            // A kernel without IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound && family == "6" => break,
            other => other?,
        };
        for line in BufReader::new(file).lines() {
            let Some(entry) = parse(&line?) else {
                continue;
            };
            match is_wanted(&entry) {
                Some(true) if entry.inode == 0 || seen.insert(entry.inode) => found.push(entry),
                Some(_) => {}
                None => break,
            }
        }
    }
    Ok(found)
}

/// `sl local_address rem_address st tx_queue:rx_queue tr:tm->when retrnsmt uid timeout inode …`
fn parse(line: &str) -> Option<Entry> {
    let mut words = line.split_ascii_whitespace();
    Some(Entry {
        local: address(words.nth(1)?)?,
        peer: address(words.next()?)?,
        state: u8::from_str_radix(words.next()?, 16).ok()?,
        user: words.nth(3)?.parse().ok()?,
        inode: words.nth(1)?.parse().ok()?,
    })
}

/// Each group of four bytes is printed as a number of this machine.
fn address(word: &str) -> Option<SocketAddr> {
    let (digits, port) = word.split_once(':')?;
    let group = |at: usize| u32::from_str_radix(digits.get(8 * at..8 * at + 8)?, 16).ok();
    let ip = match digits.len() {
        8 => IpAddr::from(group(0)?.to_ne_bytes()),
        _ => {
            let groups = [group(0)?, group(1)?, group(2)?, group(3)?].map(u32::to_ne_bytes);
            IpAddr::from(<[u8; 16]>::try_from(groups.as_flattened()).ok()?)
        }
    };
    let port = u16::from_str_radix(port, 16).ok()?;
    Some(SocketAddr::new(ip.to_canonical(), port))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};
    use std::os::fd::AsRawFd as _;

    use super::*;

    #[test]
    fn listeners_and_connections_are_told_apart() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = listener.local_addr().unwrap();
        let stream = TcpStream::connect(peer).unwrap();
        let link = std::fs::read_link(format!("/proc/self/fd/{}", stream.as_raw_fd())).unwrap();
        let found = tcp(OWN, |one| one.peer == peer).unwrap();
        assert_eq!(
            (&*format!("socket:[{}]", found[0].inode), found[0].state),
            (link.to_str().unwrap(), ESTABLISHED)
        );
        let listeners = tcp_listeners(OWN).unwrap().into_iter();
        assert_eq!(listeners.filter(|one| one.local == peer).count(), 1);

        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let local = udp.local_addr().unwrap();
        let is_listed = || (udp_listeners(OWN).unwrap().iter()).any(|one| one.local == local);
        assert!(is_listed());
        udp.connect(local).unwrap();
        assert!(!is_listed());
    }

    #[test]
    fn a_table_that_cannot_be_read_is_an_error() {
        tcp(-1, |_| true).unwrap_err();
    }

    #[test]
    fn a_client_of_a_socket_for_both_families_has_its_ipv4_address() {
        let digits = |groups: [[u8; 4]; 4]| {
            let digits = groups.map(|bytes| format!("{:08X}", u32::from_ne_bytes(bytes)));
            digits.concat()
        };
        let local = digits([[0; 4], [0; 4], [0; 4], [0, 0, 0, 1]]);
        let peer = digits([[0; 4], [0; 4], [0, 0, 255, 255], [10, 0, 0, 1]]);
        let found = parse(&format!(
            "1: {local}:1F90 {peer}:0050 08 0:0 0:0 0 1000 0 77 1"
        ));
        let expected = Entry {
            local: "[::1]:8080".parse().unwrap(),
            peer: "10.0.0.1:80".parse().unwrap(),
            state: CLOSE_WAIT,
            user: 1000,
            inode: 77,
        };
        assert_eq!(found, Some(expected));
        assert_eq!(parse("sl local_address rem_address st"), None);
    }
}
