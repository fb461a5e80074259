//! A grant says which keys and services a container may use. Each host gives it a folder of sockets, and mounting that
//! folder is the permission. Values are JSON, and fields are only ever added.
//!
//! `service.rs` selects the instances behind a socket, and `usage.rs` has what a host reports to operators and to
//! containers. The crate `grants` serves them.

pub mod service;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use self::service::Service;
use crate::fleet::Role;
use crate::instance::{LABEL_BYTES_MAX, instance, is_label, label};
use crate::route::Route;

/// Holds the two prefixes below.
pub const PREFIX: &str = "/muster/grants/";
/// Followed by the grant's name; the value is a [`Grant`].
pub const RIGHTS_PREFIX: &str = "/muster/grants/rights/";
/// Followed by a host's name; the value is a [`usage::Usage`].
pub const USAGE_PREFIX: &str = "/muster/grants/usage/";

/// muster's own keys. No `--write` covers them, and `--read` covers only those that a worker may read.
pub const OWN_KEYS: &str = "/muster/";
/// The records. Only `--register` writes them.
pub const RECORDS: &str = "/services/";

/// The version written into values.
pub const VERSION: u32 = 1;

/// The gRPC health service that a store knows if its hosts serve grants.
pub const HEALTH_SERVICE: &str = "muster.grants";

/// Below the data folder of `muster up`, with a folder for each grant. Only its owner may enter it.
pub const FOLDER: &str = "grants";
/// Below [`FOLDER`], and no grant's name. The sockets are bound there, and the grants' folders have hard links to them.
pub const SOCKETS_FOLDER: &str = ".sockets";
/// In [`SOCKETS_FOLDER`], followed by a service. A shared lock on that file asks for the service's socket without a grant.
pub const LINK_PREFIX: &str = "link-";
/// Where muster's programs look for a grant's folder in a container.
pub const MOUNT: &str = "/muster";
/// The socket for etcd's protocol in a grant's folder.
pub const STORE_SOCKET: &str = "store.sock";

/// In [`Grant::hosts`], beside the names of workers. No host's name has a space.
pub const ALL_MEMBERS: &str = "all members";

/// Entries of each list. Every request is checked against them.
const ENTRIES_MAX: usize = 64;
/// Hosts of a grant: more than a fleet is made for.
const HOSTS_MAX: usize = 1024;

/// By name.
pub type Grants = BTreeMap<String, Grant>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Format version; writers set [`VERSION`].
    pub version: u32,
    /// Prefixes, each with a slash at the end.
    #[serde(default)]
    pub read: BTreeSet<String>,
    /// Like `read`, which they imply.
    #[serde(default)]
    pub write: BTreeSet<String>,
    /// The services of which a container may register itself as an instance.
    #[serde(default)]
    pub register: BTreeSet<String>,
    /// The routes that such an instance may claim.
    #[serde(default)]
    pub routes: BTreeSet<String>,
    #[serde(default)]
    pub connect: BTreeSet<Service>,
    /// The hosts that have its folder. Empty means the same as only [`ALL_MEMBERS`].
    #[serde(default)]
    pub hosts: BTreeSet<String>,
}

/// A name becomes a folder's, so it must be a DNS label.
pub fn check_name(name: &str) -> Result<(), String> {
    match is_label(name) {
        true => Ok(()),
        false => Err(format!(
            "{name:?} is not a name for a grant: use up to 63 lower-case letters, digits and single dashes, as in shop-web"
        )),
    }
}

/// The upper half of the ids of a grant's leases on one host. `created` is the revision of the grant's key, so a later
/// grant of the same name has other leases.
#[must_use]
pub fn lease_block(name: &str, created: i64, host: &str) -> i64 {
    let hash = ring::digest::digest(
        &ring::digest::SHA256,
        format!("{name}/{created}/{host}").as_bytes(),
    );
    let bits = i64::from_be_bytes(hash.as_ref().first_chunk().copied().unwrap_or_default());
    // Positive, and never the small ids that people choose by hand.
    (bits & i64::MAX | 1 << 62) >> 32
}

/// The start of the instance names of the container with this address. Without `--read`, it may read only those records.
#[must_use]
pub fn instance_prefix(host: &str, address: std::net::IpAddr) -> String {
    label(
        &format!("{}-{address}", instance(host, "", "")),
        LABEL_BYTES_MAX - 2,
    ) + "-"
}

/// Whether one of the routes in a list covers this host and path.
pub fn lists<'a>(routes: impl IntoIterator<Item = &'a String>, host: &str, path: &str) -> bool {
    let mut listed = routes.into_iter().flat_map(|text| Route::parse(text));
    listed.any(|one| crate::route::covers(&one.host, host) && path.starts_with(&one.path))
}

impl Grant {
    /// Reads a stored value. Any client of the store may have written it, so it is checked.
    pub fn from_json(name: &str, value: &[u8]) -> Result<Self, String> {
        check_name(name)?;
        let grant: Self = serde_json::from_slice(value).map_err(|error| error.to_string())?;
        grant.check().map(|()| grant)
    }

    pub fn check(&self) -> Result<(), String> {
        let lists = [&self.read, &self.write, &self.register, &self.routes].map(BTreeSet::len);
        if lists.into_iter().fold(self.connect.len(), usize::max) > ENTRIES_MAX
            || self.hosts.len() > HOSTS_MAX
        {
            return Err(format!(
                "a grant has at most {ENTRIES_MAX} rights of each kind, and {HOSTS_MAX} hosts"
            ));
        }
        if let Some(prefix) = self.readable().find(|prefix| !prefix.ends_with('/')) {
            return Err(format!("the prefix {prefix:?} does not end with a slash"));
        }
        for prefix in &self.write {
            if prefix.starts_with(OWN_KEYS) || prefix.starts_with(crate::change::VALUES_PREFIX) {
                return Err(format!(
                    "--write {prefix}: these keys are muster's own; choose another prefix"
                ));
            }
            if prefix.starts_with(RECORDS) {
                return Err(format!(
                    "--write {prefix}: these keys are the registry; use --register SERVICE"
                ));
            }
        }
        self.register
            .iter()
            .try_for_each(|name| service::check_name(name))?;
        for route in &self.routes {
            Route::parse(route).map_err(|reason| format!("--route {route:?} {reason}"))?;
        }
        let mut files = BTreeSet::from([STORE_SOCKET.to_owned()]);
        match self
            .connect
            .iter()
            .find(|service| !files.insert(service.file()))
        {
            Some(service) => Err(format!(
                "--connect {service}: the grant has another socket called {}; name the service with its port",
                service.file()
            )),
            None => Ok(()),
        }
    }

    /// The prefixes of `read` and `write`.
    pub fn readable(&self) -> impl Iterator<Item = &String> {
        self.read.iter().chain(&self.write)
    }

    /// Whether this host has the grant's folder.
    #[must_use]
    pub fn is_on(&self, host: &str, role: Role) -> bool {
        self.hosts.contains(host) || (self.is_on_all_members() && role == Role::Member)
    }

    #[must_use]
    pub fn is_on_all_members(&self) -> bool {
        self.hosts.is_empty() || self.hosts.contains(ALL_MEMBERS)
    }

    /// Whether it allows every read that `earlier` did, so that open watches may go on.
    #[must_use]
    pub fn reads_all_of(&self, earlier: &Self) -> bool {
        let is_kept = |old: &String| self.readable().any(|new| old.starts_with(new));
        earlier.readable().all(is_kept) && earlier.register.is_subset(&self.register)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_version_1_is_read_whole() {
        let stored = r#"{"version":1,"read":["/a/"],"write":["/b/"],"register":["api"],"routes":["api.test"],"connect":["db","mq:5672"],"hosts":["h1"]}"#;
        let grant = Grant::from_json("shop", stored.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&grant).unwrap(), stored);
    }

    #[test]
    fn a_stored_value_cannot_name_a_path_or_muster_s_keys() {
        for (name, fields, reason) in [
            ("../x", r#""read":[]"#, "not a name"),
            (".sockets", r#""read":[]"#, "not a name"),
            ("a", r#""read":[""]"#, "slash"),
            ("a", r#""write":["/muster/fleet/"]"#, "muster's own"),
            ("a", r#""write":["/services/a/"]"#, "--register"),
            ("a", r#""register":["a/b"]"#, "not the name of a service"),
            ("a", r#""connect":["../db"]"#, "not the name of a service"),
            ("a", r#""connect":["store"]"#, "another socket"),
            ("a", r#""connect":["db:1","db-1"]"#, "another socket"),
        ] {
            let found = Grant::from_json(name, format!(r#"{{"version":1,{fields}}}"#).as_bytes());
            assert!(
                found.as_ref().is_err_and(|text| text.contains(reason)),
                "{fields}: {found:?}"
            );
        }
    }
}
