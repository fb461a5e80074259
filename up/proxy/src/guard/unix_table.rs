//! The kernel's table of the Unix stream connections in this network namespace. `/proc/net/unix` does not say which two
//! sockets are connected, so this asks through netlink (sock_diag(7)).

use std::io;

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST` and `NLM_F_DUMP`.
const DUMP: u16 = 0x301;
const NLMSG_DONE: u16 = 3;
/// `UDIAG_SHOW_NAME` and `UDIAG_SHOW_PEER`, and the attributes that they ask for.
const SHOW: u32 = 0b101;
const NAME: u16 = 0;
const PEER: u16 = 2;
/// `nlmsghdr` and `unix_diag_msg`.
const HEADER_BYTES: usize = 32;

/// Each accepted connection, as the listener's path and the inode of the client's socket.
pub(crate) fn read() -> io::Result<Vec<(String, u64)>> {
    let (family, protocol) = (AddressFamily::NETLINK, Some(netlink::SOCK_DIAG));
    let socket = net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
    let mut request = [0_u8; 40];
    request[..4].copy_from_slice(&40_u32.to_ne_bytes());
    request[4..6].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request[6..8].copy_from_slice(&DUMP.to_ne_bytes());
    // The family `AF_UNIX`, and sockets in any state.
    request[16] = 1;
    request[20..24].fill(u8::MAX);
    request[28..32].copy_from_slice(&SHOW.to_ne_bytes());
    net::send(&socket, &request, SendFlags::empty())?;
    let (mut found, mut buffer) = (Vec::new(), vec![0_u8; 32 << 10]);
    loop {
        let (length, _) = net::recv(&socket, &mut buffer[..], RecvFlags::empty())?;
        let mut rest = &buffer[..length];
        while let Some((&[a, b, c, d, e, f], _)) = rest.split_first_chunk() {
            let length = u32::from_ne_bytes([a, b, c, d]) as usize;
            match (u16::from_ne_bytes([e, f]), rest.get(HEADER_BYTES..length)) {
                (SOCK_DIAG_BY_FAMILY, Some(attributes)) => found.extend(connection(attributes)),
                // A kernel without `unix_diag` ends the list with an error code.
                (NLMSG_DONE, _) if rest.get(16..20) == Some(&[0; 4]) => return Ok(found),
                _ => return Err(io::Error::other("the kernel does not list Unix sockets")),
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

fn connection(mut attributes: &[u8]) -> Option<(String, u64)> {
    let (mut path, mut client) = (None, None);
    while let Some((&[a, b, c, d], _)) = attributes.split_first_chunk() {
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = attributes.get(4..length)?;
        match u16::from_ne_bytes([c, d]) {
            NAME => path = Some(String::from_utf8_lossy(value)),
            PEER => client = Some(u32::from_ne_bytes(value.try_into().ok()?)),
            _ => {}
        }
        attributes = (attributes.get(length.next_multiple_of(4)..)).unwrap_or_default();
    }
    Some((path?.trim_end_matches('\0').to_owned(), client?.into()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};

    #[test]
    fn an_accepted_connection_is_listed_with_its_path_and_client() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let client = UnixStream::connect(&path).unwrap();
        let _accepted = listener.accept().unwrap();
        let inode = rustix::fs::fstat(&client).unwrap().st_ino;
        let all = super::read().unwrap();
        assert!(
            all.contains(&(path.display().to_string(), inode)),
            "{all:?}"
        );
    }
}
