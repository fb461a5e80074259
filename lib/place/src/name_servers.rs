//! The name servers that this host asks, from a file of the format resolv.conf(5).
//! A line that does not parse is left out, as the C library does.

use std::net::SocketAddr;

use resolv_conf::{Config, ScopedIp};

const PORT: u16 = 53;

/// Empty if the file is unreadable.
#[must_use]
pub fn read(path: &str) -> Vec<SocketAddr> {
    parse(&std::fs::read(path).unwrap_or_default())
}

fn parse(content: &[u8]) -> Vec<SocketAddr> {
    let address = |server: ScopedIp| match server {
        ScopedIp::V4(address) => Some((address, PORT).into()),
        // The scope of a link-local address must be the index of its interface.
        scoped @ ScopedIp::V6(..) => format!("[{scoped}]:{PORT}").parse().ok(),
    };
    let (config, _malformed) = Config::parse_with_errors(content);
    config.nameservers.into_iter().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_malformed_line_hides_no_other_server() {
        let content = b"# caf\xe9\nnameserver\t10.0.0.1 \r\nnameserver\nnameserver x\noptions new:1\nwhat\n\
                        nameserver 10.0.0.2 # second\nnameserver fe80::1%eth0\nnameserver fe80::1%2\nnameserver ::1";
        let found: Vec<String> = super::parse(content)
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(
            found,
            ["10.0.0.1:53", "10.0.0.2:53", "[fe80::1%2]:53", "[::1]:53"]
        );
    }
}
