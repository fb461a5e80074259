//! Pure: The keys as a template sees them: limited to the resource's `keys`, its prefix stripped, read through
//! functions that record what was read. The functions are those of confd's key store, edge cases included.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use registrator_catalog::record::{Record, State};
use store_client::mirror::{Entry, KeyRange, Snapshot};

use crate::render::glob::{Glob, GlobError};
use crate::render::reads::{ReadSet, RoutesRead};

/// Key of a snapshot that holds some spaces of keys, but not yet the one that all see. That a space is there whole is said by
/// its own name as a key.
pub const UNREAD: &str = "()";

/// Key of a snapshot in which the keys that begin so are missing, since their source has not shown them yet.
pub fn unread(beginning: &str) -> String {
    format!("{UNREAD}{beginning}")
}

/// Value of such a key if the source has shown that the path itself holds no key, and only what is below it is unknown.
pub const UNLISTED: &str = "unlisted";

/// Which keys a resource may see and how they are named for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// Stands in front of every key; empty for the space that all see.
    space: String,
    /// Stripped from keys; empty or like `/production`, without a slash at the end.
    prefix: String,
    /// Paths behind the prefix, like `/services`; the root is empty.
    keys: Vec<String>,
    /// Ranges of the store that hold them.
    ranges: Vec<KeyRange>,
    /// `keys` are beginnings of paths: `/a` also means `/ab`.
    by_beginning: bool,
}

impl Scope {
    /// `prefix` and `keys` as the resource has them. No keys means an empty view. A key with a slash at the end means
    /// what is below it, which also a user who may read nothing else can watch.
    pub fn new(prefix: &str, keys: &[String]) -> Self {
        Self::within("", prefix, keys)
    }

    /// The same in a space of keys that stands in front of every key; empty for the one that all see.
    pub fn within(space: &str, prefix: &str, keys: &[String]) -> Self {
        let prefix = format!("{space}{}", clean(prefix));
        let range = |key: &String| {
            let slash = if key.ends_with('/') { "/" } else { "" };
            KeyRange::tree(&format!("{prefix}{}{slash}", clean(key)))
        };
        Self {
            space: space.to_owned(),
            ranges: keys.iter().map(range).collect(),
            keys: keys.iter().map(|key| clean(key)).collect(),
            prefix,
            by_beginning: false,
        }
    }

    /// The same with keys that are beginnings of paths, as the original reads variables and files.
    pub fn of_beginnings(space: &str, prefix: &str, keys: &[String]) -> Self {
        let scope = Self::within(space, prefix, keys);
        let ranges = scope.keys.iter().map(|key| {
            let beginning = format!("{}{key}", scope.prefix);
            KeyRange::prefix(
                match key.is_empty() {
                    true => format!("{beginning}/"),
                    false => beginning,
                }
                .as_bytes(),
            )
        });
        Self {
            ranges: ranges.collect(),
            by_beginning: true,
            ..scope
        }
    }

    /// The ranges of the store that the view needs.
    pub fn ranges(&self) -> Vec<KeyRange> {
        self.ranges.clone()
    }

    /// Whether its backends have been read, so that a key that is missing does not exist.
    pub fn is_read(&self, snapshot: &Snapshot) -> bool {
        self.may_render(snapshot) && self.missing(snapshot).next().is_none()
    }

    /// The same, except for paths that could not be listed: see [`Scope::unlisted`].
    pub fn may_render(&self, snapshot: &Snapshot) -> bool {
        let is_there = match self.space.is_empty() {
            true => snapshot.get(UNREAD.as_bytes()).is_none(),
            false => snapshot.get(self.space.as_bytes()).is_some(),
        };
        is_there && self.missing(snapshot).all(|(_, is_unlisted)| is_unlisted)
    }

    /// Paths of the view below which nothing is known. A render that looks below one of them must not be used.
    pub fn unlisted(&self, snapshot: &Snapshot) -> Vec<String> {
        // A path above the prefix hides the whole view.
        let path = |(key, _): (String, bool)| {
            key.strip_prefix(&self.prefix)
                .unwrap_or_default()
                .to_owned()
        };
        self.missing(snapshot).map(path).collect()
    }

    /// Beginnings of keys in the view that were not read, each with whether only its listing is missing.
    fn missing(&self, snapshot: &Snapshot) -> impl Iterator<Item = (String, bool)> {
        let marks = format!("{}{UNREAD}", self.space);
        let all = snapshot.prefix(marks.as_bytes()).map(|(mark, entry)| {
            let beginning = String::from_utf8_lossy(&mark[marks.len()..]);
            (
                format!("{}{beginning}", self.space),
                entry.value == UNLISTED,
            )
        });
        Vec::from_iter(all).into_iter().filter(|(beginning, _)| {
            let missing = KeyRange::prefix(beginning.as_bytes());
            self.ranges.iter().any(|range| meet(range, &missing))
        })
    }

    /// The path of a store key in the view; `None` if the view does not show it (outside, or not text).
    pub fn path<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        let path = std::str::from_utf8(key)
            .ok()?
            .strip_prefix(self.prefix.as_str())?;
        let is_meant = |key: &String| match self.by_beginning {
            true => path.starts_with(key.as_str()),
            false => below(key, path).is_some(),
        };
        let shown = path.starts_with('/') && self.keys.iter().any(is_meant);
        shown.then_some(path)
    }
}

/// Whether some key may lie in both.
fn meet(one: &KeyRange, other: &KeyRange) -> bool {
    let begins_before =
        |a: &KeyRange, b: &KeyRange| b.end.as_ref().is_none_or(|end| a.start < *end);
    begins_before(one, other) && begins_before(other, one)
}

/// A path with one slash in front and none at the end; the root is empty.
fn clean(path: &str) -> String {
    path.split('/')
        .filter(|name| !name.is_empty())
        .flat_map(|name| ["/", name])
        .collect()
}

/// What follows `directory` in `path`: empty for itself, like `/x` for what is below, `None` for anything else.
fn below<'a>(directory: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(directory)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// A key and its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    /// Path in the view.
    pub key: String,
    /// Value, which need not be text.
    pub value: Bytes,
}

impl Pair {
    /// The value as text.
    ///
    /// # Errors
    /// It is not UTF-8.
    pub fn text(&self) -> Result<&str, ReadError> {
        std::str::from_utf8(&self.value).map_err(|_| ReadError::Binary {
            key: self.key.clone(),
        })
    }
}

/// A nested view: a directory, or a value. A key that is both has its value under the empty name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    /// A value.
    Leaf(String),
    /// Names and what is below them.
    Directory(BTreeMap<String, Node>),
}

/// A registered instance and the key it was read from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// Path in the view.
    pub key: String,
    /// The record.
    pub record: Record,
    /// Revision at which the key was created.
    pub created: i64,
}

impl Registration {
    /// Where it is reached: `10.0.0.1:80`, `[::1]:80`.
    pub fn hostport(&self) -> String {
        std::net::SocketAddr::new(self.record.address, self.record.port).to_string()
    }
}

/// Why a read failed.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ReadError {
    /// The key does not exist.
    #[error("key {key} does not exist")]
    Absent {
        /// Path in the view.
        key: String,
    },
    /// The value is not text.
    #[error("the value of {key} is not UTF-8 text")]
    Binary {
        /// Path in the view.
        key: String,
    },
    /// The pattern does not parse.
    #[error(transparent)]
    Pattern(#[from] GlobError),
}

/// One render's window on one snapshot; it remembers what was read.
#[derive(Debug)]
pub struct Reader {
    snapshot: Snapshot,
    scope: Scope,
    reads: ReadSet,
    /// What was skipped and why, one line each: records that do not parse.
    notes: Vec<String>,
    /// What keys hold that do not exist; none lets a read of one fail.
    default: Option<String>,
    /// The first key that was read, did not exist, and had no default.
    absent: Option<String>,
}

/// What a window has shown.
#[derive(Debug, Default)]
pub struct Seen {
    /// What was read.
    pub reads: ReadSet,
    /// What was skipped and why, one line each.
    pub notes: Vec<String>,
    /// The first key that was read, did not exist, and had no default.
    pub absent: Option<String>,
}

impl Reader {
    /// A window on `snapshot`.
    pub fn new(snapshot: Snapshot, scope: Scope) -> Self {
        Self {
            snapshot,
            scope,
            reads: ReadSet::default(),
            notes: Vec::new(),
            default: None,
            absent: None,
        }
    }

    /// The same, in which keys that do not exist hold this.
    #[must_use]
    pub fn with_default(mut self, default: Option<&str>) -> Self {
        self.default = default.map(str::to_owned);
        self
    }

    /// What was read and what was skipped.
    pub fn finish(self) -> Seen {
        Seen {
            reads: self.reads,
            notes: self.notes,
            absent: self.absent,
        }
    }

    /// The output shows the time of the render.
    pub fn time(&mut self) {
        self.reads.time();
    }

    /// The machine was asked for something.
    pub fn machine(&mut self) {
        self.reads.machine();
    }

    /// Routes were made of these records below `root`.
    pub fn routed(&mut self, root: &str, found: &[Registration]) {
        let records = found.iter().map(|one| &one.record);
        let drained =
            records.filter(|record| matches!(record.state, State::Draining | State::Maintenance));
        self.reads.routes = Some(Box::new(RoutesRead {
            registry: format!("{}{}/", self.scope.prefix, clean(root)),
            drained: drained
                .map(|record| (record.address, record.port).into())
                .collect(),
        }));
    }

    /// Something that was read does not count.
    pub fn note(&mut self, note: String) {
        self.notes.push(note);
    }

    /// The revision of the snapshot.
    pub fn revision(&self) -> i64 {
        self.snapshot.revision()
    }

    /// The value of one key.
    ///
    /// # Errors
    /// The key is absent.
    pub fn get(&mut self, path: &str) -> Result<Pair, ReadError> {
        if let Some(pair) = self.find(path) {
            return Ok(pair);
        }
        let key = rooted(path);
        match &self.default {
            Some(value) => Ok(Pair {
                key,
                value: value.clone().into(),
            }),
            None => {
                self.absent.get_or_insert_with(|| key.clone());
                Err(ReadError::Absent { key })
            }
        }
    }

    /// The value of one key, if it exists.
    pub fn find(&mut self, path: &str) -> Option<Pair> {
        let key = rooted(path);
        self.reads.exact(&key);
        self.entry(&key).map(|entry| pair(&key, entry))
    }

    /// True if the key exists; a directory alone does not count.
    pub fn exists(&mut self, path: &str) -> bool {
        let key = rooted(path);
        self.reads.exact(&key);
        self.entry(&key).is_some()
    }

    /// True if there are keys below the path.
    pub fn exists_dir(&mut self, path: &str) -> bool {
        let directory = clean(path);
        self.reads.names(&directory);
        self.below(&directory).next().is_some()
    }

    /// All pairs whose key matches the pattern, sorted by key.
    ///
    /// # Errors
    /// A bad pattern.
    pub fn gets(&mut self, pattern: &str) -> Result<Vec<Pair>, ReadError> {
        let glob = Glob::parse(&rooted(pattern))?;
        self.reads.glob(glob.clone());
        let from = format!("{}{}", self.scope.prefix, glob.literal_prefix());
        let found = self.snapshot.prefix(from.as_bytes());
        Ok(found
            .filter_map(|(key, entry)| Some((self.scope.path(key)?, entry)))
            .filter(|(path, entry)| !is_folder_mark(path, entry) && glob.matches(path))
            .map(|(path, entry)| pair(path, entry))
            .collect())
    }

    /// All values whose key matches the pattern, sorted by value (as confd does).
    ///
    /// # Errors
    /// As [`Reader::gets`].
    pub fn getvs(&mut self, pattern: &str) -> Result<Vec<Bytes>, ReadError> {
        let mut values: Vec<Bytes> = self
            .gets(pattern)?
            .into_iter()
            .map(|pair| pair.value)
            .collect();
        values.sort();
        Ok(values)
    }

    /// The distinct names directly below a path; for a key the last element of its own path.
    pub fn ls(&mut self, path: &str) -> Vec<String> {
        let directory = clean(path);
        self.reads.names(&directory);
        let mut names: BTreeSet<String> = self
            .below(&directory)
            .map(|(rest, _)| first(rest).0.to_owned())
            .collect();
        // A slash at the end asks for the directory only.
        if !path.ends_with('/') && self.entry(&directory).is_some() {
            names.extend(directory.rsplit('/').next().map(str::to_owned));
        }
        names.into_iter().collect()
    }

    /// The names of keys right below the root.
    pub fn leaves(&mut self) -> Vec<String> {
        self.reads.names("");
        let pairs = self.below("").map(|(rest, _)| first(rest));
        let leaves = pairs.filter(|(_, deeper)| deeper.is_empty());
        leaves.map(|(name, _)| name.to_owned()).collect()
    }

    /// The distinct names directly below a path that have keys below themselves.
    pub fn lsdir(&mut self, path: &str) -> Vec<String> {
        let directory = clean(path);
        self.reads.names(&directory);
        let names: BTreeSet<String> = self
            .below(&directory)
            .filter_map(|(rest, _)| {
                let (name, deeper) = first(rest);
                (!deeper.is_empty()).then(|| name.to_owned())
            })
            .collect();
        names.into_iter().collect()
    }

    /// Everything below a path as nested names.
    ///
    /// # Errors
    /// A value that is not text.
    pub fn tree(&mut self, path: &str) -> Result<Node, ReadError> {
        let directory = clean(path);
        self.reads.tree(&directory);
        let mut root = BTreeMap::new();
        let pairs = self.below(&directory);
        for (rest, entry) in pairs.filter(|(rest, entry)| !is_folder_mark(rest, entry)) {
            let value = pair(rest, entry).text()?.to_owned();
            plant(&mut root, rest, value);
        }
        Ok(Node::Directory(root))
    }

    /// Native records of one service, or of all, below `root`; sorted by service and instance. A record that does not
    /// parse is left out with a note: one bad writer must not take down everybody's configuration.
    pub fn services(&mut self, root: &str, name: Option<&str>) -> Vec<Registration> {
        let root = clean(root);
        let directory = match name {
            Some(name) => format!("{root}{}", clean(name)),
            None => root,
        };
        self.reads.tree(&directory);
        let mut found = Vec::new();
        let mut notes = Vec::new();
        let pairs = self.below(&directory);
        for (rest, entry) in pairs.filter(|(rest, entry)| !is_folder_mark(rest, entry)) {
            let key = format!("{directory}{rest}");
            match Record::from_json(&entry.value) {
                Ok(record) => found.push(Registration {
                    key,
                    record,
                    created: entry.create_revision,
                }),
                Err(error) => notes.push(format!("{key} left out: {error}")),
            }
        }
        self.notes.extend(notes);
        found.sort_by(|a, b| {
            (&a.record.name, &a.record.instance, &a.key).cmp(&(
                &b.record.name,
                &b.record.instance,
                &b.key,
            ))
        });
        found
    }

    fn entry(&self, path: &str) -> Option<&Entry> {
        let key = format!("{}{path}", self.scope.prefix);
        self.scope.path(key.as_bytes())?;
        self.snapshot.get(key.as_bytes())
    }

    /// Entries below a clean directory with their path relative to it, like `/a/b`, in key order.
    fn below<'a>(
        &'a self,
        directory: &str,
    ) -> impl Iterator<Item = (&'a str, &'a Entry)> + use<'a> {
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

/// What the keys API of etcd 2 leaves where a folder was made: a key with a slash at its end, and no value.
fn is_folder_mark(path: &str, entry: &Entry) -> bool {
    path.ends_with('/') && entry.value.is_empty()
}

/// Templates may leave out the first slash.
fn rooted(path: &str) -> String {
    if path.starts_with('/') {
        path.to_owned()
    } else {
        format!("/{path}")
    }
}

fn pair(key: &str, entry: &Entry) -> Pair {
    Pair {
        key: key.to_owned(),
        value: entry.value.clone(),
    }
}

/// Splits `/a/b/c` into `a` and `/b/c`.
fn first(rest: &str) -> (&str, &str) {
    let rest = rest.strip_prefix('/').unwrap_or(rest);
    rest.split_at(rest.find('/').unwrap_or(rest.len()))
}

fn plant(directory: &mut BTreeMap<String, Node>, rest: &str, value: String) {
    let (name, deeper) = first(rest);
    if deeper.is_empty() {
        // In key order a value comes before what is below it.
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
        plant(inner, deeper, value);
    }
}

#[cfg(test)]
#[path = "tree_tests.rs"]
mod tests;
