//! Implements the host queries of templates: files, DNS, interfaces and decryption. Lookups use the system's resolver
//! and may block for seconds, which is acceptable because renders run outside the agent's task.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use catalog::fleet::{CERTIFICATE_FILE, KEY_FILE};
use catalog::reach::{Network, Place};
use certs::Supply;
use confd_templates::render::engine::{Host, Lookup, SrvRecord};
use confd_templates::render::relayed::Unbound;
use parking_lot::Mutex;

use crate::system::keyring;
use crate::system::lookups::Lookups;
use crate::system::relay::Relay;

/// The real host.
#[derive(Debug, Default)]
pub(crate) struct OsHost {
    /// The file of secret keys, if there is one.
    pub(crate) keyring: Option<PathBuf>,
    /// The registries that have had keys; one for each root that templates name.
    pub(crate) registries: Mutex<BTreeSet<String>>,
    pub(crate) certificates: Arc<Supply>,
    /// The name of this host, and the data folder of `muster up`.
    pub(crate) fleet: Option<(String, PathBuf)>,
    /// See [`Host::follows_fleet`].
    pub(crate) follows_fleet: bool,
    pub(crate) relay: Option<Arc<Relay>>,
    /// Every name that the table of hosts has had, with the revision at which it was first missing.
    pub(crate) fleet_names: Mutex<BTreeMap<String, Option<i64>>>,
    pub(crate) lookups: Lookups,
}

impl Host for OsHost {
    fn certificates(&self) -> Option<&Supply> {
        Some(&self.certificates)
    }

    fn has_seen_registry(&self, name: &str, has_keys: bool) -> bool {
        let mut seen = self.registries.lock();
        if has_keys {
            seen.insert(name.to_owned());
        }
        seen.contains(name)
    }

    fn file_exists(&self, path: &str) -> bool {
        // As in confd, any error other than "not found" counts as existing.
        !matches!(std::fs::metadata(Path::new(path)), Err(error) if error.kind() == ErrorKind::NotFound)
    }

    fn addresses(&self, host: &str) -> Lookup<IpAddr> {
        self.lookups.addresses(host)
    }

    fn services(&self, record: &str) -> Lookup<SrvRecord> {
        self.lookups.services(record)
    }

    fn open(&self, sealed: &str) -> Result<String, String> {
        match &self.keyring {
            Some(keyring) => keyring::open(keyring, sealed),
            None => Err("cannot decrypt the value: no keyring is configured".to_owned()),
        }
    }

    fn place(&self) -> Place {
        place::here(&rustix::system::uname().nodename().to_string_lossy())
    }

    fn fleet_node(&self) -> Option<&str> {
        Some(&self.fleet.as_ref()?.0)
    }

    fn follows_fleet(&self) -> bool {
        self.follows_fleet
    }

    fn relay_problem(&self) -> Option<String> {
        self.relay.as_ref()?.problem()
    }

    fn unbound(&self) -> Arc<Unbound> {
        let relay = self.relay.as_ref();
        relay.map(|relay| relay.unbound()).unwrap_or_default()
    }

    fn fleet_files(&self) -> Option<(String, String)> {
        let read = |name| std::fs::read_to_string(self.fleet.as_ref()?.1.join(name)).ok();
        read(CERTIFICATE_FILE).zip(read(KEY_FILE))
    }

    fn former_hosts(&self, names: &[&str], revision: i64) -> BTreeMap<String, i64> {
        let seen = self.fleet_names.lock();
        let mut seen = seen;
        seen.extend(names.iter().map(|name| ((*name).to_owned(), None)));
        let missing = seen
            .iter_mut()
            .filter(|(name, _)| !names.contains(&name.as_str()));
        missing
            .map(|(name, end)| (name.clone(), *end.get_or_insert(revision)))
            .collect()
    }

    fn networks(&self) -> Vec<Network> {
        place::networks()
    }

    fn interface(&self, name: &str) -> Vec<IpAddr> {
        let all = if_addrs::get_if_addrs().unwrap_or_default();
        let named = all.iter().filter(|interface| interface.name == name);
        named.map(if_addrs::Interface::ip).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_names_of_this_machine() {
        let machine = OsHost::default();
        let home = tempfile::tempdir().unwrap();
        let path = home.path().display().to_string();
        assert!(machine.file_exists(&path));
        assert!(!machine.file_exists(&format!("{path}/no")));
        assert_eq!(
            machine.addresses("127.0.0.1"),
            Lookup::Answered(vec![IpAddr::from([127, 0, 0, 1])])
        );
        assert_eq!(machine.addresses("no..name"), Lookup::Answered(Vec::new()));
        assert_eq!(
            machine.interface("lo").first(),
            Some(&IpAddr::from([127, 0, 0, 1]))
        );
        assert!(machine.interface("no such interface").is_empty());
        assert_eq!(
            machine.services("_x._tcp.no.such.host.invalid."),
            Lookup::Answered(Vec::new())
        );
    }
}
