//! Pure: The records that one render has read, as services, as routes or as plain keys.
//! `decide/listing.rs` compares them with the rendered file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use catalog::record::{Record, State};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct InstancesRead {
    /// See [`catalog::agent::Drains::prefixes`].
    pub(crate) prefixes: BTreeSet<String>,
    /// The folders of the view in which a record was read as a plain key. A drain asks about each record there.
    pub(crate) folders: BTreeSet<String>,
    /// All records below `prefixes`, by their keys in the store.
    pub(crate) records: BTreeMap<String, Instance>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Instance {
    /// As the template got it; `None` if this host does not connect to it.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) is_drained: bool,
    /// The address is the relay's, whose connections `daemon/announce/drains.rs` counts.
    pub(crate) is_relayed: bool,
}

impl InstancesRead {
    /// Notes the folder of a key whose value is a record.
    pub(crate) fn record_value(&mut self, path: &str, value: &[u8]) {
        if value.starts_with(b"{")
            && let Some((folder, _)) = path.rsplit_once('/')
            && !self.folders.contains(folder)
            // Much cheaper than parsing every JSON value.
            && str::from_utf8(value).is_ok_and(|text| text.contains("\"port_name\""))
            && Record::from_json(value).is_ok()
        {
            self.folders.insert(folder.to_owned());
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.prefixes.extend(other.prefixes);
        self.folders.extend(other.folders);
        self.records.extend(other.records);
    }
}

impl Instance {
    /// For a record that was read as a plain key.
    pub(crate) fn plain(record: &Record) -> Self {
        Self {
            address: (!record.is_unpublished())
                .then(|| SocketAddr::new(record.address, record.port)),
            is_drained: matches!(record.state, State::Draining | State::Maintenance),
            is_relayed: false,
        }
    }
}
