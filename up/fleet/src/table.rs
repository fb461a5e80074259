//! A host's copy of the table of hosts. Hosts pass it on, so that it also reaches those without a store.
//! Every copy is the store's content at one revision, so the later of two copies is right.

pub(crate) use catalog::fleet::id_in;
use catalog::fleet::{Host, Role, server_name};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Version {
    /// Rises with each `muster recover`. Copies of the store from an earlier generation are discarded.
    pub(crate) generation: u64,
    pub(crate) revision: i64,
    /// The generation began with a backup, and is the time of that restore.
    #[serde(default)]
    pub(crate) is_restored: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Table {
    pub(crate) version: Version,
    /// Sorted by name.
    pub(crate) hosts: Vec<Host>,
}

impl Table {
    #[must_use]
    pub(crate) fn by_id(&self, id: &str) -> Option<&Host> {
        self.hosts.iter().find(|host| host.id == id)
    }

    #[must_use]
    pub(crate) fn by_name(&self, name: &str) -> Option<&Host> {
        self.hosts
            .iter()
            .find(|host| host.name.eq_ignore_ascii_case(name))
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| host.role == Role::Member)
    }
}

/// The peer URL of a host's store. It holds no address, so a host can move while there is no majority.
#[must_use]
pub(crate) fn peer_url(id: &str) -> String {
    format!(
        "https://{}:{}",
        server_name(id),
        catalog::fleet::PORT_DEFAULT
    )
}
