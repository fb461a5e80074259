//! Pure: A template's view of the keys: limited to the resource's `keys`, with its prefix stripped. Every read is
//! recorded. The functions match those of confd's key store, including edge cases.

mod optional;
mod plain;
mod rejected;
mod scope;
mod services;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use catalog::agent::{Omission, Protected};
use catalog::grant::RECORDS;
use catalog::record::Record;
use catalog::route::lock;
use catalog::served::named_service;
use catalog::table::Table;
use store_client::mirror::{KeyState, Snapshot};
use syntax::depth::{TooDeep, is_too_deep};

pub use self::optional::optional_path;
pub use self::rejected::Suspects;
pub use self::scope::{Scope, UNLISTED, UNREAD, split_space, unread_marker};
use self::scope::{below, clean, overlap};
use crate::render::engine::Host;
use crate::render::glob::{Glob, GlobError};
use crate::render::kept::Kept;
use crate::render::left_out::{self, LeftOut};
use crate::render::reach::Reach;
use crate::render::reads::{HttpsRead, ReadSet, Secret};
use crate::render::relayed::Way;
pub use crate::routing::Registration;

/// The hint for [`ReadError::TooDeep`].
pub(crate) const TOO_DEEP_HINT: &str = "delete the key, or read a folder that does not contain it";

/// A key and its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    /// Path in the view.
    pub key: String,
    /// Value, which need not be text.
    pub value: Bytes,
}

impl Pair {
    /// Fails if the value is not UTF-8.
    pub fn text(&self) -> Result<&str, ReadError> {
        std::str::from_utf8(&self.value).map_err(|_| ReadError::Binary {
            key: self.key.clone(),
        })
    }
}

/// A nested view: a directory, or a value. A key that is both has its value under the empty name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    Leaf(String),
    Directory(BTreeMap<String, Node>),
}

/// Why a read failed.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ReadError {
    #[error("key {key} does not exist")]
    NotFound {
        /// Path in the view.
        key: String,
    },
    #[error("the value of {key} is not UTF-8 text")]
    Binary {
        /// Path in the view.
        key: String,
    },
    #[error(transparent)]
    Pattern(#[from] GlobError),
    #[error(transparent)]
    TooDeep(#[from] TooDeep),
}

/// Reads keys from one snapshot for one render, and records the reads.
#[derive(Debug)]
pub struct Reader {
    snapshot: Snapshot,
    scope: Arc<Scope>,
    reads: ReadSet,
    /// One line for each skipped item, such as a record that does not parse.
    notes: Vec<String>,
    /// The value returned for missing keys. With `None`, reading a missing key fails.
    default: Option<String>,
    /// The first key that was read, did not exist, and had no default.
    missing_key: Option<String>,
    /// See [`Suspects::rejected`].
    pub rejected: Option<Vec<u8>>,
    left_out: Arc<LeftOut>,
    pub kept: Kept,
    reach: Reach,
    replacements: plain::Replacements,
    /// Whether [`Reader::fleet`] has been called.
    knows_fleet: bool,
}

/// The data that a [`Reader`] recorded during a render.
#[derive(Debug, Default)]
pub struct ReadLog {
    pub reads: ReadSet,
    /// One line for each skipped item, with the reason.
    pub notes: Vec<String>,
    /// The first key that was read, did not exist, and had no default.
    pub missing_key: Option<String>,
    pub suspects: Option<Suspects>,
}

impl Reader {
    pub fn new(snapshot: Snapshot, scope: Scope) -> Self {
        Self {
            snapshot,
            scope: Arc::new(scope),
            reads: ReadSet::default(),
            notes: Vec::new(),
            default: None,
            missing_key: None,
            rejected: None,
            left_out: Arc::default(),
            kept: Kept::default(),
            reach: Reach::default(),
            replacements: BTreeMap::new(),
            knows_fleet: false,
        }
    }

    /// Sets the value returned for missing keys.
    #[must_use]
    pub fn with_default(mut self, default: Option<&str>) -> Self {
        self.default = default.map(str::to_owned);
        self
    }

    /// Sets the routes that the proxy rejects.
    #[must_use]
    pub fn with_left_out(mut self, left_out: Arc<LeftOut>) -> Self {
        self.left_out = left_out;
        self
    }

    /// Sets the results of earlier renders.
    #[must_use]
    pub fn with_kept(mut self, kept: Kept) -> Self {
        self.kept = kept;
        self
    }

    /// Sets the host on which the instances must be reachable.
    #[must_use]
    pub fn with_host(mut self, host: Arc<dyn Host>) -> Self {
        self.reach.host = Some(host);
        self
    }

    /// Sets how the instances of other hosts are reached.
    #[must_use]
    pub fn with_way(mut self, way: Way) -> Self {
        self.reach.way = way;
        self
    }

    /// Records the table's routes, then applies [`left_out::remove`].
    pub(crate) fn leave_out(
        &mut self,
        table: &mut Table<'_>,
        fixed: &[(&str, &str)],
    ) -> left_out::Removal {
        let routes = self.reads.routes.get_or_insert_default();
        routes.claimed.append(&mut left_out::fingerprints(table));
        let all = table.routes.iter();
        let served =
            all.filter(|one| !one.instances.is_empty() && !one.route.options.access.is_closed());
        routes.served = Arc::new(served.map(|one| lock::name(one.route)).collect());
        let removal = left_out::remove(table, &self.left_out, fixed);
        routes.wider.extend(removal.wider.clone());
        removal
    }

    /// Returns the recorded reads and notes.
    pub fn finish(mut self) -> ReadLog {
        self.finish_instances();
        if let Some(relayed) = self.reach.relayed {
            self.notes.extend(relayed.notes);
            self.reads.relay = Some(Arc::new(relayed.read));
        }
        ReadLog {
            reads: self.reads,
            notes: self.notes,
            missing_key: self.missing_key,
            suspects: Some(Suspects {
                snapshot: self.snapshot,
                scope: self.scope,
                rejected: self.rejected,
            }),
        }
    }

    pub(crate) fn record_wrong_call(&mut self, call: super::reads::WrongCall) {
        self.reads.wrong_call = Some(call);
    }

    /// Records that the output depends on the time.
    pub fn record_time(&mut self) {
        self.reads.record_time();
    }

    /// Records that the output depends on the host.
    pub fn record_host(&mut self) {
        self.reads.record_host();
    }

    /// Records that the template got a secret other than a key's value.
    pub(crate) fn record_secret(&mut self, secret: Secret) {
        self.reads.secret = self.reads.secret.take().max(Some(secret));
    }

    pub(crate) fn record_stale_lookup(&mut self) {
        self.reads.has_stale_lookup = true;
    }

    /// Records that routes were built from the records that were last read below `root`.
    pub fn record_routes(&mut self, root: &str) {
        let routes = self.reads.routes.get_or_insert_default();
        routes.registry = format!("{}{}/", self.scope.prefix, clean(root));
        (routes.drained, routes.drained_elsewhere) = self.reach.drained();
        routes.unreachable.clone_from(&self.reach.unreachable);
        routes.reached.clone_from(&self.reach.reached);
    }

    /// Records a certificate as a suspect for a rejected file. Returns false if it is left out.
    pub fn admits(&mut self, name: String, fingerprint: u64) -> bool {
        let is_left_out = self.left_out.contains_key(&name);
        let routes = self.reads.routes.get_or_insert_default();
        routes.claimed.insert(name, fingerprint);
        !is_left_out
    }

    pub(crate) fn record_private_networks(&mut self, networks: &[String], domains: &[String]) {
        let routes = self.reads.routes.get_or_insert_default();
        (routes.private_networks, routes.private_domains) = (networks.to_vec(), domains.to_vec());
    }

    pub(crate) fn record_closed_private_names(&mut self, domains: &[String]) {
        let routes = self.reads.routes.get_or_insert_default();
        (routes.closes_private_names, routes.private_domains) = (true, domains.to_vec());
    }

    pub(crate) fn record_protected_instance(&mut self) {
        self.reads.has_protected_instance = true;
    }

    /// Notes each service once.
    pub(crate) fn record_protected(
        &mut self,
        protected: Protected,
        omission: impl FnOnce() -> Omission,
    ) {
        if let Entry::Vacant(entry) = self.reach.instances.protected.entry(protected) {
            let (protected, omission) = (entry.key(), omission());
            let text = omission.text(&protected.to_string());
            self.notes.push(format!("{text}; {}", protected.hint()));
            entry.insert(omission);
        }
    }

    pub(crate) fn record_closed(&mut self, closed: catalog::agent::ClosedRoute) {
        let note = format!("{closed}; {}", closed.hint());
        if !self.notes.contains(&note) {
            self.notes.push(note);
            if let Some(routes) = &mut self.reads.routes {
                routes.closed.push(closed);
            }
        }
    }

    /// A template may read the routes several times, and needs to enforce their protections only once.
    pub(crate) fn record_unenforced(&mut self, mut unenforced: BTreeMap<String, String>) {
        let routes = self.reads.routes.get_or_insert_default();
        if let Some(earlier) = &routes.unenforced {
            unenforced.retain(|route, _| earlier.contains_key(route));
        }
        routes.unenforced = Some(unenforced);
    }

    pub(crate) fn record_https(&mut self, https: HttpsRead) {
        self.reads.routes.get_or_insert_default().https = Some(Arc::new(https));
    }

    pub(crate) fn record_roster(&mut self, roster: crate::routing::Roster) {
        self.reads.routes.get_or_insert_default().roster = Some(Arc::new(roster));
    }

    /// The files to write into a folder next to the destination. Earlier ones are removed from it.
    pub fn side_files(&mut self, folder: &str) -> &mut BTreeMap<String, String> {
        let routes = self.reads.routes.get_or_insert_default();
        routes.side_files.entry(folder.into()).or_default()
    }

    /// Records why an item was skipped.
    pub fn note(&mut self, note: String) {
        self.notes.push(note);
    }

    /// The revision of the snapshot.
    pub fn revision(&self) -> i64 {
        self.snapshot.revision()
    }

    /// Reads one key. Fails if it is missing and no default is set.
    pub fn get(&mut self, path: &str) -> Result<Pair, ReadError> {
        if let Some(pair) = self.find(path) {
            return Ok(pair);
        }
        let key = absolute(path);
        match &self.default {
            Some(value) => Ok(Pair {
                key,
                value: value.clone().into(),
            }),
            None => {
                self.missing_key.get_or_insert_with(|| key.clone());
                Err(ReadError::NotFound { key })
            }
        }
    }

    /// The value of one key, if it exists.
    pub fn find(&mut self, path: &str) -> Option<Pair> {
        let key = absolute(path);
        self.reads.record_key(&key);
        let found = pair(&key, self.entry(&key)?);
        Some(self.shown(found))
    }

    /// True if the key exists; a directory alone does not count.
    pub fn exists(&mut self, path: &str) -> bool {
        let key = absolute(path);
        self.reads.record_key(&key);
        self.entry(&key).is_some()
    }

    /// True if there are keys below the path.
    pub fn exists_dir(&mut self, path: &str) -> bool {
        let directory = clean(path);
        self.reads.record_names(&directory);
        self.below(&directory).next().is_some()
    }

    /// All pairs whose key matches the pattern, sorted by key. Fails if the pattern is invalid.
    pub fn gets(&mut self, pattern: &str) -> Result<Vec<Pair>, ReadError> {
        let glob = Glob::parse(&absolute(pattern))?;
        self.reads.record_glob(glob.clone());
        let from = format!("{}{}", self.scope.prefix, glob.literal_prefix());
        let found = self.snapshot.prefix(from.as_bytes());
        let names_service = named_service(&from, RECORDS).is_some();
        let pairs: Vec<(Pair, bool)> = found
            .filter_map(|(key, entry)| Some((self.scope.path(key)?, entry)))
            .filter(|(path, entry)| !is_directory_marker(path, entry) && glob.matches(path))
            .map(|(path, entry)| (pair(path, entry), is_shown(entry)))
            .collect();
        let shown = pairs.into_iter().filter_map(|(pair, is_shown)| {
            (is_shown || (names_service && self.admits_unpublished(&pair)))
                .then(|| self.shown(pair))
        });
        Ok(shown.collect())
    }

    /// Like [`Reader::gets`], but returns only the values, sorted by value as in confd.
    pub fn getvs(&mut self, pattern: &str) -> Result<Vec<Bytes>, ReadError> {
        let mut values: Vec<Bytes> = self
            .gets(pattern)?
            .into_iter()
            .map(|pair| pair.value)
            .collect();
        values.sort();
        Ok(values)
    }

    /// The distinct names directly below a path. If the path is itself a key, its last element is included.
    pub fn ls(&mut self, path: &str) -> Vec<String> {
        let directory = clean(path);
        self.reads.record_names(&directory);
        let mut names: BTreeSet<String> = self
            .below(&directory)
            .map(|(rest, _)| split_first(rest).0.to_owned())
            .collect();
        // A trailing slash selects only the directory.
        if !path.ends_with('/') && self.entry(&directory).is_some() {
            names.extend(directory.rsplit('/').next().map(str::to_owned));
        }
        names.into_iter().collect()
    }

    /// The names of keys right below the root.
    pub fn leaves(&mut self) -> Vec<String> {
        self.reads.record_names("");
        let pairs = self.below("").map(|(rest, _)| split_first(rest));
        let leaves = pairs.filter(|(_, descendants)| descendants.is_empty());
        leaves.map(|(name, _)| name.to_owned()).collect()
    }

    /// The names of the directories directly below a path.
    pub fn lsdir(&mut self, path: &str) -> Vec<String> {
        let directory = clean(path);
        self.reads.record_names(&directory);
        directories(self.below(&directory))
    }

    /// Reads everything below a path, in key order. Each value has its relative path, like `/a/b`. Fails if a value is
    /// not UTF-8.
    pub fn descendants(&mut self, path: &str) -> Result<Vec<(String, String)>, ReadError> {
        let directory = clean(path);
        self.reads.record_tree(&directory);
        let mut found = Vec::new();
        let pairs = self.below(&directory);
        for (rest, entry) in pairs.filter(|(rest, entry)| !is_directory_marker(rest, entry)) {
            let text = str::from_utf8(&entry.value).map_err(|_| ReadError::Binary {
                key: format!("{directory}{rest}"),
            })?;
            found.push((rest.to_owned(), text.to_owned()));
        }
        for (rest, value) in found.iter_mut().filter(|(_, value)| value.starts_with('{')) {
            let shown = self.shown(Pair {
                key: format!("{directory}{rest}"),
                value: std::mem::take(value).into(),
            });
            shown.text()?.clone_into(value);
        }
        Ok(found)
    }

    /// Reads everything below a path as a nested map. Fails if a value is not UTF-8, or a key is too deep below the path.
    pub fn tree(&mut self, path: &str) -> Result<Node, ReadError> {
        let mut root = BTreeMap::new();
        for (rest, value) in self.descendants(path)? {
            if is_too_deep(&rest) {
                return Err(TooDeep::new(&(clean(path) + &rest)).into());
            }
            insert_path(&mut root, &rest, value);
        }
        Ok(Node::Directory(root))
    }

    fn entry(&self, path: &str) -> Option<&KeyState> {
        let key = format!("{}{path}", self.scope.prefix);
        self.scope.path(key.as_bytes())?;
        self.snapshot
            .get(key.as_bytes())
            .filter(|entry| is_shown(entry))
    }

    /// Entries below a clean directory with their path relative to it, like `/a/b`, in key order.
    fn below<'a>(
        &'a self,
        directory: &str,
    ) -> impl Iterator<Item = (&'a str, &'a KeyState)> + use<'a> {
        self.stored_below(directory)
            .filter(|(_, entry)| is_shown(entry))
    }

    /// The same with the records that are only for the relay.
    fn stored_below<'a>(
        &'a self,
        directory: &str,
    ) -> impl Iterator<Item = (&'a str, &'a KeyState)> + use<'a> {
        let from = format!("{}{directory}/", self.scope.prefix);
        let skip = directory.len();
        let scope = &self.scope;
        let start = from.clone();
        self.snapshot
            .iter_from(from.as_bytes())
            .take_while(move |(key, _)| key.starts_with(start.as_bytes()))
            .filter_map(move |(key, entry)| Some((&scope.path(key)?[skip..], entry)))
            // `/a/` itself has no name below `/a`.
            .filter(|(rest, _)| rest.len() > 1)
    }
}

/// A template that reads records as plain keys does not expect those of unpublished ports, whose addresses only the relay reaches.
/// Only a pattern that names the service gets those of this host.
pub fn is_shown(entry: &KeyState) -> bool {
    !Record::is_unpublished_value(&entry.value)
}

/// The distinct first names of the entries that lie deeper.
fn directories<'a>(entries: impl Iterator<Item = (&'a str, &'a KeyState)>) -> Vec<String> {
    let paths = entries.map(|(rest, _)| split_first(rest));
    let names = paths.filter_map(|(name, below)| (!below.is_empty()).then_some(name));
    Vec::from_iter(BTreeSet::from_iter(names).into_iter().map(str::to_owned))
}

/// Whether this is a directory marker of the etcd v2 keys API: a key with a trailing slash and an empty value.
fn is_directory_marker(path: &str, entry: &KeyState) -> bool {
    path.ends_with('/') && entry.value.is_empty()
}

/// Templates may leave out the first slash.
fn absolute(path: &str) -> String {
    if path.starts_with('/') {
        path.to_owned()
    } else {
        format!("/{path}")
    }
}

fn pair(key: &str, entry: &KeyState) -> Pair {
    Pair {
        key: key.to_owned(),
        value: entry.value.clone(),
    }
}

/// Splits `/a/b/c` into `a` and `/b/c`.
fn split_first(rest: &str) -> (&str, &str) {
    let rest = rest.strip_prefix('/').unwrap_or(rest);
    rest.split_at(rest.find('/').unwrap_or(rest.len()))
}

fn insert_path(directory: &mut BTreeMap<String, Node>, rest: &str, value: String) {
    let (name, descendants) = split_first(rest);
    if descendants.is_empty() {
        // In key order, a key comes before the keys below it.
        directory.insert(name.to_owned(), Node::Leaf(value));
        return;
    }
    let node = directory
        .entry(name.to_owned())
        .or_insert_with(|| Node::Directory(BTreeMap::new()));
    if let Node::Leaf(own) = node {
        *node = Node::Directory(BTreeMap::from([(
            String::new(),
            Node::Leaf(std::mem::take(own)),
        )]));
    }
    if let Node::Directory(inner) = node {
        insert_path(inner, descendants, value);
    }
}

#[cfg(test)]
#[path = "tree_tests.rs"]
mod tests;
