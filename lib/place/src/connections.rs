//! Asks the kernel when data last passed on this host's connections to containers (sock_diag(7)). That needs no privilege.
//! A proxy counts an open WebSocket as a request in flight, and these times show that it is idle.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use catalog::connection::Connection;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

const ESTABLISHED: u8 = 1;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLMSG_DONE: u16 = 3;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = 0x301;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
/// The attribute that holds a `struct tcp_info`. A request asks for it with the same number.
const INET_DIAG_INFO: u8 = 2;
/// The size of `struct nlmsghdr`.
const HEADER_BYTES: usize = 16;
/// The size of the whole request, and of `struct inet_diag_msg`.
const MESSAGE_BYTES: usize = 72;

/// The connections from this process's network to these addresses. `None` if the kernel does not say.
#[must_use]
pub fn established(peers: &BTreeSet<SocketAddr>) -> Option<Vec<Connection>> {
    let (mut found, mut buffer) = (Vec::new(), vec![0; 32 << 10]);
    let families: BTreeSet<_> = peers
        .iter()
        .map(|peer| if peer.is_ipv4() { AF_INET } else { AF_INET6 })
        .collect();
    for family in families {
        let socket = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::DGRAM,
            SocketFlags::CLOEXEC,
            Some(netlink::SOCK_DIAG),
        )
        .ok()?;
        rustix::net::send(&socket, &request(family), SendFlags::empty()).ok()?;
        'dump: loop {
            let (length, _) =
                rustix::net::recv(&socket, &mut buffer[..], RecvFlags::empty()).ok()?;
            let mut rest = &buffer[..length];
            while !rest.is_empty() {
                match u16::from_ne_bytes(bytes(rest, 4)?) {
                    NLMSG_DONE => break 'dump,
                    SOCK_DIAG_BY_FAMILY => {}
                    _ => return None,
                }
                let length = number(rest, 0)? as usize;
                let message = rest.get(HEADER_BYTES..length)?;
                if peers.contains(&peer(message)?) {
                    found.push(connection(message)?);
                }
                rest = rest.get(length.next_multiple_of(4)..)?;
            }
        }
    }
    Some(found)
}

/// A `struct nlmsghdr` and a `struct inet_diag_req_v2`.
fn request(family: u8) -> Vec<u8> {
    let mut request = [
        &(MESSAGE_BYTES as u32).to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &DUMP.to_ne_bytes(),
        &[0; 8],
        &[family, IPPROTO_TCP, INET_DIAG_INFO, 0],
        &(1_u32 << ESTABLISHED).to_ne_bytes(),
    ]
    .concat();
    request.resize(MESSAGE_BYTES, 0);
    request
}

fn peer(message: &[u8]) -> Option<SocketAddr> {
    let address = match *message.first()? {
        AF_INET => IpAddr::from(bytes::<4>(message, 24)?),
        _ => IpAddr::from(bytes::<16>(message, 24)?),
    };
    Some((address, u16::from_be_bytes(bytes(message, 6)?)).into())
}

fn connection(message: &[u8]) -> Option<Connection> {
    let mut attributes = message.get(MESSAGE_BYTES..)?;
    while u16::from_ne_bytes(bytes(attributes, 2)?) != u16::from(INET_DIAG_INFO) {
        let length = usize::from(u16::from_ne_bytes(bytes(attributes, 0)?));
        attributes = attributes.get(length.max(4).next_multiple_of(4)..)?;
    }
    let info = attributes.get(4..)?;
    let [
        last_data_sent,
        last_data_recv,
        last_ack_recv,
        data_segs_in,
        data_segs_out,
    ] = [44, 52, 56, 152, 156].map(|offset| number(info, offset));
    let [receive_queue, send_queue] = [56, 60].map(|offset| number(message, offset));
    Some(Connection {
        sent: Duration::from_millis(last_data_sent?.into()),
        received: (data_segs_in? > 0).then_some(Duration::from_millis(last_data_recv?.into())),
        // A request that waits for its response gets a late acknowledgement without data.
        seems_answered: data_segs_in? >= data_segs_out?
            && (data_segs_out? == 1 || last_ack_recv? >= last_data_recv?),
        has_backlog: receive_queue? > 0 || send_queue? > 0,
    })
}

fn number(data: &[u8], offset: usize) -> Option<u32> {
    bytes(data, offset).map(u32::from_ne_bytes)
}

fn bytes<const N: usize>(data: &[u8], offset: usize) -> Option<[u8; N]> {
    data.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_kernel_shows_whether_a_request_has_its_response() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut proxy = TcpStream::connect(address).unwrap();
        let (mut container, _) = listener.accept().unwrap();
        let only = || {
            let found = established(&[address].into()).unwrap();
            assert_eq!(found.len(), 1);
            found[0]
        };
        proxy.write_all(b"?").unwrap();
        container.read_exact(&mut [0]).unwrap();
        assert!(only().received.is_none() && !only().seems_answered);
        container.write_all(b"!").unwrap();
        proxy.peek(&mut [0]).unwrap();
        assert!(only().received.is_some() && only().has_backlog);
        proxy.read_exact(&mut [0]).unwrap();
        assert!(!only().has_backlog && only().seems_answered);
        proxy.write_all(b"?").unwrap();
        container.read_exact(&mut [0]).unwrap();
        assert!(!only().seems_answered);
        container.write_all(b"!").unwrap();
        proxy.read_exact(&mut [0]).unwrap();
        assert!(only().seems_answered);
    }
}
