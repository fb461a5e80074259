//! Recognises the idle sessions of a TCP service, such as a database. A pool keeps them open for ever, so a drain must not wait for them.

use std::net::SocketAddr;
use std::time::Duration;

/// Whether this host has at least `open` connections to the address, and all are idle. Those of a proxy in another network are not seen.
pub(super) fn are_idle(address: SocketAddr, open: usize) -> bool {
    open > 0
        && place::connections::established(&[address].into()).is_some_and(|found| {
            found.len() >= open
                && found
                    .iter()
                    .all(|connection| connection.is_idle_stream(Duration::ZERO))
        })
}
