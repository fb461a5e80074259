//! The sites of the user's own proxy, which confd reads from the proxy's configuration and `muster explain` looks up by host name.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// 500 sites and servers in all files of one confd, about 30 KiB.
pub const ENTRIES_MAX: usize = 500;

/// The name of the site that takes the requests that no other site does.
pub const DEFAULT_HOST: &str = "*";

/// Requests that a proxy passes to one upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Site {
    /// In lower case. A name may begin or end with `*`.
    pub hosts: Vec<String>,
    /// A path prefix, or another condition as the file has it, such as `~ \.php$`.
    pub path: String,
    /// nginx's upstream or haproxy's backend.
    pub upstream: String,
    /// Those of its servers that are registered instances. Empty if it has no server at all.
    pub servers: Vec<SocketAddr>,
}

impl Site {
    /// The higher the number, the better a name fits. As in nginx, an exact name wins over the longest wildcard.
    pub(crate) fn rank(&self, host: &str) -> Option<usize> {
        let ranks = self
            .hosts
            .iter()
            .filter_map(|name| match name.split_once('*') {
                None => (name == host).then_some(usize::MAX),
                Some((start, end)) => {
                    (host.starts_with(start) && host.ends_with(end)).then_some(name.len())
                }
            });
        ranks.max()
    }

    #[must_use]
    pub fn is_default(&self) -> bool {
        self.hosts == [DEFAULT_HOST]
    }
}
