//! Ports for servers under test. They lie below the kernel's ephemeral range, so that no outgoing connection takes one
//! before its server listens. Each test process reserves blocks of them, so that no other test process does either.

use std::net::{TcpListener, TcpStream};
use std::sync::{Mutex, PoisonError};

/// 26000 to 29999: above the fixed ports of the tests, and below Kubernetes' node ports.
const FIRST: u16 = 26_000;
const BLOCKS: u16 = 80;
const BLOCK_PORTS: u16 = 50;
/// A process that has this many blocks reuses its ports, and leaves the rest to others.
const BLOCKS_PER_PROCESS: usize = 20;

/// Returns a port that is free, and that was not returned before while others are left.
///
/// # Panics
/// When no port is free.
#[must_use]
pub fn free() -> u16 {
    static POOL: Mutex<Pool> = Mutex::new(Pool::new());
    let mut pool = POOL.lock().unwrap_or_else(PoisonError::into_inner);
    let port = pool.take();
    port.unwrap_or_else(|| panic!("no free port from {FIRST} on"))
}

/// The ports of one process.
struct Pool {
    /// A listener on the first port of a block reserves the block.
    reservations: Vec<TcpListener>,
    ports: Vec<u16>,
    /// Index into `ports`.
    next: usize,
}

impl Pool {
    const fn new() -> Self {
        Self {
            reservations: Vec::new(),
            ports: Vec::new(),
            next: 0,
        }
    }

    fn take(&mut self) -> Option<u16> {
        for _ in 0..BLOCKS_PER_PROCESS * usize::from(BLOCK_PORTS) {
            if self.next == self.ports.len() && !self.reserve_block() {
                self.next = 0;
            }
            let port = *self.ports.get(self.next)?;
            self.next += 1;
            // Test by connecting. A short-lived listener would stay open in a process that another thread forks just then.
            if TcpStream::connect(("127.0.0.1", port)).is_err() {
                return Some(port);
            }
        }
        None
    }

    fn reserve_block(&mut self) -> bool {
        if self.reservations.len() == BLOCKS_PER_PROCESS {
            return false;
        }
        // Consecutive processes start at different blocks, away from each other's closing connections.
        let start = u16::try_from(std::process::id() % u32::from(BLOCKS)).unwrap_or(0);
        for block in start..start + BLOCKS {
            let first = FIRST + block % BLOCKS * BLOCK_PORTS;
            if let Ok(listener) = TcpListener::bind(("127.0.0.1", first)) {
                self.reservations.push(listener);
                self.ports.extend(first + 1..first + BLOCK_PORTS);
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn two_processes_never_get_the_same_port() {
        let mut pools = [Pool::new(), Pool::new()];
        let mut ports = BTreeSet::new();
        for _ in 0..2 * BLOCK_PORTS {
            for pool in &mut pools {
                let port = pool.take().unwrap();
                assert!(ports.insert(port), "{port} was returned twice");
            }
        }
    }
}
