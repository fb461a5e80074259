//! Asks the kernel about one interface (rtnetlink(7), `RTM_GETLINK`). `/sys/class/net` does not tell an interface's kind, and
//! may show another network namespace than this process has.

use if_addrs::Interface;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

const RTM_NEWLINK: u16 = 16;
const RTM_GETLINK: u16 = 18;
const NLM_F_REQUEST: u16 = 1;
const IFLA_ADDRESS: u16 = 1;
const IFLA_MTU: u16 = 4;
const IFLA_LINK: u16 = 5;
const IFLA_LINKINFO: u16 = 18;
const IFLA_INFO_KIND: u16 = 1;
/// The upper two bits of an attribute's type are flags.
const TYPE_MASK: u16 = 0x3fff;
/// `nlmsghdr` and `ifinfomsg`.
const HEADER_BYTES: usize = 32;
/// A bridge's response has about 2 KiB.
const RESPONSE_BYTES_MAX: usize = 16 * 1024;

#[derive(Debug)]
pub(crate) struct Link {
    /// In the form of `/proc/net/arp`.
    pub(crate) hardware_address: Option<String>,
    pub(crate) mtu: u32,
    pub(crate) is_veth: bool,
    /// The index of a veth interface's other end, in the namespace of that end.
    pub(crate) peer: Option<u32>,
}

pub(crate) fn read(interface: &Interface) -> Option<Link> {
    let mut request = [0; HEADER_BYTES];
    request[..4].copy_from_slice(&u32::try_from(HEADER_BYTES).ok()?.to_ne_bytes());
    request[4..6].copy_from_slice(&RTM_GETLINK.to_ne_bytes());
    request[6..8].copy_from_slice(&NLM_F_REQUEST.to_ne_bytes());
    request[20..24].copy_from_slice(&interface.index?.to_ne_bytes());
    let (family, kind) = (AddressFamily::NETLINK, SocketType::RAW);
    let socket = rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, None).ok()?;
    rustix::net::send(&socket, &request, SendFlags::empty()).ok()?;
    // The kernel has answered when `send` returns.
    let mut response = vec![0; RESPONSE_BYTES_MAX];
    let (length, _) = rustix::net::recv(&socket, &mut response[..], RecvFlags::DONTWAIT).ok()?;
    if response[4..6] != RTM_NEWLINK.to_ne_bytes() {
        return None;
    }
    let attributes = response.get(HEADER_BYTES..length)?;
    let kind =
        attribute(attributes, IFLA_LINKINFO).and_then(|info| attribute(info, IFLA_INFO_KIND));
    Some(Link {
        hardware_address: attribute(attributes, IFLA_ADDRESS).map(hardware_address),
        mtu: u32::from_ne_bytes(*attribute(attributes, IFLA_MTU)?.first_chunk()?),
        peer: attribute(attributes, IFLA_LINK)
            .and_then(|value| Some(u32::from_ne_bytes(*value.first_chunk()?))),
        is_veth: kind == Some(b"veth\0"),
    })
}

/// Whether an interface has this index; `None` if the kernel cannot be asked.
pub(crate) fn exists(index: u32) -> Option<bool> {
    let socket = std::os::unix::net::UnixDatagram::unbound().ok()?;
    match rustix::net::netdevice::index_to_name(socket, index) {
        Ok(_) => Some(true),
        Err(error) => (error == rustix::io::Errno::NODEV).then_some(false),
    }
}

/// Finds a value in a list of attributes. Each has its length and type, and is padded to four bytes.
fn attribute(mut list: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let [first, second, third, fourth] = *list.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([first, second]));
        let value = list.get(4..length)?;
        if u16::from_ne_bytes([third, fourth]) & TYPE_MASK == wanted {
            return Some(value);
        }
        list = list.get(length.next_multiple_of(4)..)?;
    }
}

/// Such as `02:42:0a:0b:0c:0d`.
pub(crate) fn hardware_address(bytes: &[u8]) -> String {
    let pairs: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    pairs.join(":")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_describes_the_loopback_interface() {
        let all = if_addrs::get_if_addrs().unwrap();
        let link = read(all.iter().find(|one| one.name == "lo").unwrap()).unwrap();
        assert_eq!(link.hardware_address.as_deref(), Some("00:00:00:00:00:00"));
        assert!(link.mtu >= 1500 && !link.is_veth, "{link:?}");
    }
}
