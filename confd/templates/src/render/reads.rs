//! Pure: Records the reads of a render, so that a change repeats only the renders that it can affect.
//!
//! The output is a function of the reads: if no changed key is in the set, the output cannot change. This also holds
//! for a failed render, since it read everything that led to the failure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound::{Included, Unbounded};
use std::path::PathBuf;
use std::sync::Arc;

use catalog::certificate::SERVED_PREFIX;
use catalog::fleet::HOSTS_PREFIX;
use catalog::route::lock;
use store_client::mirror::ChangeKind;
use syntax::secret::Evidence;

use crate::render::additions::AdditionsRead;
use crate::render::glob::Glob;
use crate::render::instances::InstancesRead;
use crate::render::left_out::Fingerprints;
use crate::render::record_secrets::RecordSecrets;
use crate::render::relayed::RelayRead;
pub use crate::routing::SideFileKind;
pub use crate::routing::{Expiry, HttpsRead};

/// The mistake in the call that has failed a render.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WrongCall {
    UnknownArgument,
    /// The name that is no service's state.
    UnknownState(String),
}

/// Reads of one render, as paths of the resource's view.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadSet {
    /// Single keys, present or not.
    exact: BTreeSet<String>,
    /// Patterns whose matching keys were read.
    globs: BTreeSet<Glob>,
    /// Paths below which the names were listed, not the values.
    names: BTreeSet<String>,
    /// Paths whose whole subtree was read.
    trees: BTreeSet<String>,
    /// Whether the template got the values of such a subtree as they are, and not only the valid records in it.
    pub has_tree_of_keys: bool,
    /// Whether the template read the time. The passing of time does not trigger a render.
    time: bool,
    /// Whether the template queried the host. The results can change without notification.
    host: bool,
    /// Whether a DNS lookup has failed and its last answer was used, so that the render should be repeated soon.
    pub has_stale_lookup: bool,
    pub wrong_call: Option<WrongCall>,
    /// Whether the table of a fleet's hosts was read.
    pub(crate) has_fleet: bool,
    /// A secret that the template got, other than a key's value: decrypted, from the environment, or with a route.
    pub secret: Option<Secret>,
    /// The secrets of the records that the template got. Empty once `secret_files` is decided.
    pub record_secrets: Vec<RecordSecrets>,
    /// Whether the template got an instance with a protection, without asking for such instances.
    pub has_protected_instance: bool,
    /// The destinations that have no `mode`, and whose render has read a secret.
    pub secret_files: SecretFiles,
    /// The roots below which the template looked for services.
    pub registries: BTreeSet<String>,
    /// Present if the template asked for routes.
    pub routes: Option<Box<RoutesRead>>,
    /// Present if the template asked for instances, and reaches those of other hosts through the relay.
    pub relay: Option<Arc<RelayRead>>,
    /// Present if a user's template read records.
    pub instances: Option<Arc<InstancesRead>>,
}

/// Why a file counts as secret. Stronger evidence sorts last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Secret {
    pub evidence: Evidence,
    /// For messages, such as `key /db/password`. It never has the secret itself.
    pub source: String,
}

impl Secret {
    pub fn strong(source: &str) -> Self {
        Self {
            evidence: Evidence::Strong,
            source: source.to_owned(),
        }
    }
}

pub type SecretFiles = BTreeMap<PathBuf, Secret>;

/// The files that an output refers to: their contents by folder and name.
pub type SideFiles = BTreeMap<PathBuf, BTreeMap<String, String>>;

/// The part of a render's routes that is needed after the render.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoutesRead {
    /// Prefix of the records in the store, with a slash at the end.
    pub registry: String,
    /// Instances that are draining or in maintenance.
    pub drained: BTreeSet<SocketAddr>,
    /// Like `drained`, for addresses that this host does not connect to. The proxy of their own host counts the requests.
    pub drained_elsewhere: BTreeSet<SocketAddr>,
    /// See [`catalog::agent::Proxy::unreachable`].
    pub unreachable: BTreeMap<String, BTreeSet<String>>,
    /// See [`catalog::agent::Proxy::reached`].
    pub reached: BTreeSet<(String, String)>,
    /// See [`catalog::agent::Proxy::private_networks`].
    pub private_networks: Vec<String>,
    /// See [`catalog::agent::Proxy::private_domains`].
    pub private_domains: Vec<String>,
    /// See [`catalog::agent::Proxy::closes_private_names`].
    pub closes_private_names: bool,
    pub closed: Vec<catalog::agent::ClosedRoute>,
    /// See [`catalog::agent::Proxy::unenforced`].
    pub unenforced: Option<BTreeMap<String, String>>,
    /// Whether the locks of routes were read.
    pub(crate) has_locks: bool,
    /// The routes that have instances of their own, by [`lock::name`]; empty if that is not known.
    pub served: Arc<BTreeSet<String>>,
    /// Whether the certificates in the store were read.
    pub has_certificates: bool,
    /// Present if the proxy has an HTTPS port and gets its certificates from confd.
    pub https: Option<Arc<HttpsRead>>,
    /// The routes and certificates, including those that were left out.
    pub claimed: Fingerprints,
    /// The routes that were left out because of a narrower one, each with that route.
    pub wider: BTreeMap<String, String>,
    /// Present for the built-in proxy.
    pub roster: Option<Arc<crate::routing::Roster>>,
    pub side_files: SideFiles,
    pub additions: Arc<AdditionsRead>,
}

/// One entry of a [`ReadSet`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Read<'a> {
    /// A key, present or not.
    Key(&'a str),
    /// The keys of a pattern.
    Pattern(&'a Glob),
    /// The names below a path.
    Names(&'a str),
    /// Everything below a path.
    Tree(&'a str),
}

impl Read<'_> {
    pub fn covers(&self, path: &str) -> bool {
        let below = |directory: &str| {
            path.strip_prefix(directory)
                .is_some_and(|rest| rest.starts_with('/') || rest.is_empty())
        };
        match self {
            Read::Key(key) => *key == path,
            Read::Pattern(glob) => glob.matches(path),
            Read::Names(directory) | Read::Tree(directory) => below(directory),
        }
    }

    /// The text with which the paths of all its keys begin.
    pub fn literal_prefix(self) -> String {
        match self {
            Self::Key(path) | Self::Names(path) | Self::Tree(path) => path.to_owned(),
            Self::Pattern(glob) => glob.literal_prefix(),
        }
    }
}

impl ReadSet {
    pub fn entries(&self) -> impl Iterator<Item = Read<'_>> {
        let keys = self.exact.iter().map(|path| Read::Key(path));
        let patterns = self.globs.iter().map(Read::Pattern);
        let names = self.names.iter().map(|path| Read::Names(path));
        let trees = self.trees.iter().map(|path| Read::Tree(path));
        keys.chain(patterns).chain(names).chain(trees)
    }

    /// Whether the read only found out if consul-template's `service "TAG.NAME"` is the name of a service, and `NAME` was
    /// read instead.
    pub fn is_tag_query(&self, read: Read<'_>) -> bool {
        let Read::Names(path) = read else {
            return false;
        };
        path.rsplit_once('/').is_some_and(|(root, query)| {
            let name = query.rsplit_once('.').map(|(_, name)| name);
            self.registries.contains(root)
                && name.is_some_and(|name| self.trees.contains(&format!("{root}/{name}")))
        })
    }

    /// Records a read of one key, present or not.
    pub fn record_key(&mut self, path: &str) {
        self.exact.insert(path.to_owned());
    }

    /// Records a read of all keys that match.
    pub fn record_glob(&mut self, glob: Glob) {
        self.globs.insert(glob);
    }

    /// Records a listing of the names at and below `path`.
    pub fn record_names(&mut self, path: &str) {
        self.names.insert(trimmed(path).to_owned());
    }

    /// Records a read of everything at and below `path`.
    pub fn record_tree(&mut self, path: &str) {
        self.has_tree_of_keys = true;
        self.record_records(path);
    }

    /// The same if the template gets only the valid records.
    pub(crate) fn record_records(&mut self, path: &str) {
        self.trees.insert(trimmed(path).to_owned());
    }

    /// Whether everything below this very path was read.
    pub(crate) fn has_tree(&self, path: &str) -> bool {
        self.trees.contains(trimmed(path))
    }

    /// Records a read of the time.
    pub fn record_time(&mut self) {
        self.time = true;
    }

    /// Whether the output depends on the time.
    pub fn depends_on_time(&self) -> bool {
        self.time
    }

    /// Records a query about the host.
    pub fn record_host(&mut self) {
        self.host = true;
    }

    /// Whether the output depends on the host, so that the same keys may render differently.
    pub fn depends_on_host(&self) -> bool {
        self.host
    }

    /// A copy that only knows which keys of the view were read.
    pub fn of_keys(&self) -> Self {
        let folders = self.instances.iter().flat_map(|read| &read.folders);
        Self {
            exact: self.exact.clone(),
            globs: self.globs.clone(),
            names: self.names.clone(),
            trees: self.trees.iter().chain(folders).cloned().collect(),
            ..Self::default()
        }
    }

    /// Adds the reads of `other`.
    pub fn merge(&mut self, other: Self) {
        self.has_tree_of_keys |= other.has_tree_of_keys;
        self.exact.extend(other.exact);
        self.globs.extend(other.globs);
        self.names.extend(other.names);
        self.trees.extend(other.trees);
        self.registries.extend(other.registries);
        if let (Some(own), Some(other)) = (&mut self.routes, &other.routes) {
            own.has_locks |= other.has_locks;
            own.has_certificates |= other.has_certificates;
            own.https = own.https.take().or(other.https.clone());
            own.claimed.extend(other.claimed.clone());
            own.wider.extend(other.wider.clone());
            for (folder, texts) in other.side_files.clone() {
                own.side_files.entry(folder).or_default().extend(texts);
            }
        }
        self.routes = self.routes.take().or(other.routes);
        if let Some(other) = other.relay {
            Arc::make_mut(self.relay.get_or_insert_default()).merge(Arc::unwrap_or_clone(other));
        }
        if let Some(other) = other.instances {
            Arc::make_mut(self.instances.get_or_insert_default())
                .merge(Arc::unwrap_or_clone(other));
        }
        self.time |= other.time;
        self.host |= other.host;
        self.has_stale_lookup |= other.has_stale_lookup;
        self.has_fleet |= other.has_fleet;
        self.secret = self.secret.take().max(other.secret);
        self.secret_files.extend(other.secret_files);
        if let Some(routes) = &mut self.routes {
            routes.served = Arc::default();
        }
    }

    /// Whether a key below `folder` could change what was read.
    pub fn depends_on_subtree(&self, folder: &str) -> bool {
        let folder = format!("{}/", trimmed(folder));
        let overlaps =
            |key_prefix: &str| key_prefix.starts_with(&folder) || folder.starts_with(key_prefix);
        self.entries().any(|read| match read {
            Read::Key(path) => path.starts_with(&folder),
            Read::Pattern(glob) => overlaps(&glob.literal_prefix()),
            Read::Names(path) | Read::Tree(path) => overlaps(&format!("{path}/")),
        })
    }

    /// Whether the output depends on the certificates that a proxy can get.
    pub fn has_certificates(&self) -> bool {
        self.routes.as_ref().is_some_and(|one| one.has_certificates)
    }

    /// Whether this is the lock of a route that has instances. It changes nothing, and it follows the record of each new
    /// route, which would otherwise be rendered twice.
    fn is_served_lock(&self, path: &str) -> bool {
        let routes = self.routes.as_ref().filter(|_| self.registries.len() == 1);
        routes.is_some_and(|routes| {
            let name = path.strip_prefix(&lock::registry_prefix(&routes.registry));
            name.is_some_and(|name| routes.served.contains(name))
        })
    }

    /// True if a change of `path` can change what was read.
    pub fn matches(&self, path: &str, kind: ChangeKind) -> bool {
        let existence = match kind {
            ChangeKind::Rewritten => return false,
            ChangeKind::Modified => false,
            ChangeKind::Created | ChangeKind::Deleted => true,
        };
        let has_locks = self.routes.as_ref().is_some_and(|routes| routes.has_locks);
        self.exact.contains(path)
            || (has_locks && path.starts_with(lock::PREFIX) && !self.is_served_lock(path))
            || (self.has_certificates() && path.starts_with(SERVED_PREFIX))
            || (self.has_fleet && path.starts_with(HOSTS_PREFIX))
            || self.globs.iter().any(|glob| glob.matches(path))
            || contains_ancestor(&self.trees, path)
            || self
                .instances
                .as_ref()
                .is_some_and(|one| contains_ancestor(&one.folders, path))
            || (existence && contains_ancestor(&self.names, path))
    }
}

/// `/a/` and `/a` name the same directory; the root is the empty path.
fn trimmed(path: &str) -> &str {
    path.trim_end_matches('/')
}

/// True if `path` or a directory above it is in the set. A lookup for each level would take quadratic time for a deep key.
fn contains_ancestor(set: &BTreeSet<String>, path: &str) -> bool {
    let mut at = trimmed(path);
    while let Some(before) = set.range::<str, _>((Unbounded, Included(at))).next_back() {
        if before == at {
            return true;
        }
        // An ancestor in the set sorts no later than `before`, so it is a prefix of both.
        let bytes = before.bytes().zip(at.bytes());
        let shared = bytes.take_while(|(one, other)| one == other).count();
        match at.as_bytes()[..=shared]
            .iter()
            .rposition(|byte| *byte == b'/')
        {
            Some(slash) => at = &at[..slash],
            None => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_set_matches_only_relevant_changes() {
        use ChangeKind::{Created, Deleted, Modified, Rewritten};
        let mut reads = ReadSet::default();
        reads.record_key("/one");
        reads.record_glob(Glob::parse("/glob/*").unwrap());
        reads.record_names("/names/");
        reads.record_tree("/tree");
        for (path, kind, wanted) in [
            ("/one", Modified, true),
            ("/one", Created, true),
            ("/one", Rewritten, false),
            ("/one/below", Created, false),
            ("/glob/x", Deleted, true),
            ("/glob/x/y", Created, false),
            ("/names/a", Created, true),
            ("/names/a/b", Deleted, true),
            ("/names/a", Modified, false),
            ("/names", Created, true),
            ("/namesake", Created, false),
            ("/tree", Modified, true),
            ("/tree/a/b", Modified, true),
            ("/treehouse", Modified, false),
            ("/other", Created, false),
        ] {
            assert_eq!(reads.matches(path, kind), wanted, "{path} {kind:?}");
        }
        assert!(!ReadSet::default().matches("/one", Created));
    }

    #[test]
    fn a_lock_matters_unless_its_route_has_instances() {
        let routes = RoutesRead {
            registry: "/services/".to_owned(),
            has_locks: true,
            served: Arc::new(["served.test/".to_owned()].into()),
            ..RoutesRead::default()
        };
        let mut reads = ReadSet {
            registries: ["/services".to_owned()].into(),
            routes: Some(Box::new(routes)),
            ..ReadSet::default()
        };
        let matches = |reads: &ReadSet| {
            let key = |host| format!("{}services/{host}.test/", lock::PREFIX);
            ["served", "new"].map(|host| reads.matches(&key(host), ChangeKind::Created))
        };
        assert_eq!(matches(&reads), [false, true]);
        // Another file of the set may see other records.
        reads.merge(reads.clone());
        assert_eq!(matches(&reads), [true; 2]);
    }

    #[test]
    fn an_ancestor_is_found_among_any_neighbours() {
        let paths = [
            "", "/a", "/a-", "/a//b", "/a/a", "/a/b", "/a/b/c", "/ab", "/é", "/ê/a",
        ];
        for chosen in 0..1_u32 << paths.len() {
            let members = (0..paths.len()).filter(|at| chosen & (1 << at) != 0);
            let set: BTreeSet<String> = members.map(|at| paths[at].to_owned()).collect();
            for path in paths {
                let is_ancestor = |folder| format!("{path}/").starts_with(&format!("{folder}/"));
                let expected = set.iter().any(is_ancestor);
                assert_eq!(contains_ancestor(&set, path), expected, "{path} in {set:?}");
            }
        }
    }

    #[test]
    fn a_read_of_the_root_tree_matches_every_key() {
        let mut reads = ReadSet::default();
        reads.record_tree("/");
        assert!(reads.matches("/a/b", ChangeKind::Modified));
    }
}
