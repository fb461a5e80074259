//! The networks that may query: those of `--allow`, and this host with its container networks.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use parking_lot::{Mutex, RwLock};

use crate::host::Host;
use crate::isolation::Isolation;

/// Unknown clients cause at most one read of the interfaces per interval. An engine takes longer than this from
/// creating a network to running a container on it.
const REREAD_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Access {
    configured: Vec<IpNet>,
    allow_local: bool,
    allowed: RwLock<Vec<IpNet>>,
    next_reread: Mutex<Instant>,
    /// Decides which of the clients may have their queries forwarded.
    pub(crate) isolation: Isolation,
}

impl Access {
    pub(crate) fn new(configured: Vec<IpNet>, allow_local: bool, isolation: Isolation) -> Self {
        Self {
            isolation,
            allowed: RwLock::new(configured.clone()),
            configured,
            allow_local,
            next_reread: Mutex::new(Instant::now()),
        }
    }

    /// Applies the host's current networks.
    pub(crate) fn update(&self, host: &Host) {
        self.isolation.update(host);
        if self.allow_local {
            let allowed = [&self.configured[..], &host.clients].concat();
            *self.allowed.write() = allowed;
        }
    }

    pub(crate) fn networks(&self) -> Vec<String> {
        let allowed = self.allowed.read();
        allowed.iter().map(ToString::to_string).collect()
    }

    /// Rereads the interfaces before it refuses a client: Compose starts containers on a network that it has just
    /// created, and resolvers treat REFUSED as a failure instead of waiting.
    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        if self.contains(client) {
            return true;
        }
        // Held during the read, so that a parallel query (A and AAAA) waits for its result.
        let mut next = self.next_reread.lock();
        if self.allow_local && *next <= Instant::now() {
            // On an error the last list stays, and the periodic poll reports it.
            if let Ok(host) = Host::read() {
                self.update(&host);
            }
            *next = Instant::now() + REREAD_INTERVAL;
        }
        self.contains(client)
    }

    fn contains(&self, client: IpAddr) -> bool {
        let allowed = self.allowed.read();
        allowed.iter().any(|network| network.contains(&client))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_network_is_allowed_before_the_next_poll() {
        for allow_local in [true, false] {
            let access = Access::new(
                vec!["198.51.100.0/24".parse().unwrap()],
                allow_local,
                Isolation::new(String::new()),
            );
            assert_eq!(access.allows([127, 0, 0, 1].into()), allow_local);
            assert!(access.allows([198, 51, 100, 7].into()));
            assert!(!access.allows([203, 0, 113, 7].into()));
        }
    }
}
