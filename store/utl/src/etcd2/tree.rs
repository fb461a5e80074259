//! The etcd v2 key tree. Replays requests with the rules of etcd's `v2store`, without watchers. A request that etcd
//! rejected has no effect here either.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::Value;
use syntax::depth::TooDeep;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::message::{Method, Request};

/// 2000-01-01 in nanoseconds since 1970. An earlier expiry time means "never".
const EXPIRY_NANOS_MIN: i128 = 946_684_800_000_000_000;

/// A file or a directory. The log can nest nodes to any depth, so no pass over them may recurse, nor may a derived trait.
pub(crate) struct Node {
    pub(crate) created: u64,
    pub(crate) modified: u64,
    /// Expiry time in nanoseconds since 1970.
    pub(crate) expiry: Option<i128>,
    pub(crate) content: Content,
}

pub(crate) enum Content {
    File(Bytes),
    Dir(BTreeMap<Vec<u8>, Node>),
}

pub(crate) struct Tree {
    root: Node,
    /// Index of the last change.
    pub(crate) index: u64,
    /// All nodes with an expiry time, earliest first.
    expiring: BTreeSet<(i128, Names)>,
}

/// Why a snapshot cannot be read.
pub(super) enum Unreadable {
    /// This element is missing or invalid.
    Expected(&'static str),
    TooDeep(TooDeep),
}

/// The segments of a path.
pub(crate) type Names = Vec<Vec<u8>>;

struct Refused;

impl Drop for Content {
    fn drop(&mut self) {
        let take_children = |content: &mut Self| match content {
            Self::Dir(children) => std::mem::take(children),
            Self::File(_) => BTreeMap::new(),
        };
        let mut pending: Vec<Node> = take_children(self).into_values().collect();
        while let Some(mut node) = pending.pop() {
            pending.extend(take_children(&mut node.content).into_values());
        }
    }
}

impl Node {
    fn dir(index: u64, expiry: Option<i128>) -> Self {
        Self {
            created: index,
            modified: index,
            expiry,
            content: Content::Dir(BTreeMap::new()),
        }
    }

    const fn is_dir(&self) -> bool {
        matches!(self.content, Content::Dir(_))
    }

    /// Empty for a file.
    pub(crate) fn children(&self) -> impl Iterator<Item = (&Vec<u8>, &Self)> {
        let children = match &self.content {
            Content::Dir(children) => Some(children),
            Content::File(_) => None,
        };
        children.into_iter().flatten()
    }

    /// Visits this node and those below it, each with its path, which starts with `path`. The children of a node are
    /// skipped if `visit` returns false.
    pub(crate) fn walk(&self, mut path: Names, mut visit: impl FnMut(&Self, &Names) -> bool) {
        if !visit(self, &path) {
            return;
        }
        let mut open = vec![self.children()];
        while let Some(children) = open.last_mut() {
            if let Some((name, child)) = children.next() {
                path.push(name.clone());
                if visit(child, &path) {
                    open.push(child.children());
                    continue;
                }
            } else {
                open.pop();
            }
            path.pop();
        }
    }

    fn child(&mut self, name: &[u8]) -> Option<&mut Self> {
        match &mut self.content {
            Content::Dir(children) => children.get_mut(name),
            Content::File(_) => None,
        }
    }

    /// Checks `prevIndex` and `prevValue`. As in etcd, an unset condition matches.
    fn matches_preconditions(&self, request: &Request) -> bool {
        let Content::File(value) = &self.content else {
            return false;
        };
        (request.prev_index == 0 || self.modified == request.prev_index)
            && (request.prev_value.is_empty() || *value == request.prev_value)
    }
}

impl Tree {
    pub(super) fn new() -> Self {
        Self {
            root: Node::dir(0, None),
            index: 0,
            expiring: BTreeSet::new(),
        }
    }

    /// Parses etcd's JSON snapshot.
    pub(super) fn from_json(bytes: &[u8]) -> Result<Self, Unreadable> {
        let saved: Value = serde_json::from_slice(bytes).map_err(|error| {
            let json = String::from_utf8_lossy(bytes);
            // The user keys are in `Root.Children.1`.
            TooDeep::in_v2_json(&json, &error.to_string(), error.column(), "Path", 4)
                .map_or(Unreadable::Expected("JSON"), Unreadable::TooDeep)
        })?;
        Self::from_value(&saved).map_err(Unreadable::Expected)
    }

    /// The error names the element that was expected.
    fn from_value(saved: &Value) -> Result<Self, &'static str> {
        let index = saved["CurrentIndex"].as_u64().ok_or("its index")?;
        let mut tree = Self {
            root: Node::dir(0, None),
            index,
            expiring: BTreeSet::new(),
        };
        tree.root = tree.node(&saved["Root"], &mut Vec::new())?;
        if tree.root.is_dir() {
            Ok(tree)
        } else {
            Err("a directory at its root")
        }
    }

    /// The JSON parser limits the depth of this recursion.
    fn node(&mut self, saved: &Value, names: &mut Names) -> Result<Node, &'static str> {
        let number = |name: &str| saved[name].as_u64().ok_or("the indexes of a node");
        let expiry = saved["ExpireTime"]
            .as_str()
            .ok_or("the expiry time of a node")?;
        let expiry = OffsetDateTime::parse(expiry, &Rfc3339).map_err(|_| "a timestamp")?;
        let expiry =
            Some(expiry.unix_timestamp_nanos()).filter(|expiry| *expiry >= EXPIRY_NANOS_MIN);
        let content = match &saved["Children"] {
            Value::Object(children) => {
                let mut nodes = BTreeMap::new();
                for (name, child) in children {
                    names.push(name.clone().into_bytes());
                    let child = self.node(child, names)?;
                    nodes.insert(names.pop().unwrap_or_default(), child);
                }
                Content::Dir(nodes)
            }
            Value::Null => {
                let value = saved["Value"].as_str().ok_or("the value of a file")?;
                Content::File(Bytes::copy_from_slice(value.as_bytes()))
            }
            _ => return Err("the children of a directory"),
        };
        if let Some(expiry) = expiry {
            self.expiring.insert((expiry, names.clone()));
        }
        Ok(Node {
            created: number("CreatedIndex")?,
            modified: number("ModifiedIndex")?,
            expiry,
            content,
        })
    }

    pub(crate) fn get(&self, path: &str) -> Option<&Node> {
        let mut node = &self.root;
        for name in names(path.as_bytes()) {
            node = match &node.content {
                Content::Dir(children) => children.get(&name)?,
                Content::File(_) => return None,
            };
        }
        Some(node)
    }

    fn find(&mut self, path: &[Vec<u8>]) -> Option<&mut Node> {
        let mut node = &mut self.root;
        for name in path {
            node = node.child(name)?;
        }
        Some(node)
    }

    /// Creates an empty file if the path does not exist.
    pub(super) fn ensure_file(&mut self, path: &str) {
        let _ = self.create(names(path.as_bytes()), &Request::default(), false);
    }

    /// Marks an existing file as modified.
    pub(super) fn touch(&mut self, path: &str) {
        let _ = self.update(names(path.as_bytes()), &Request::default());
    }

    /// Deletes a path recursively.
    pub(super) fn drop_all(&mut self, path: &str) {
        let request = Request {
            recursive: true,
            ..Request::default()
        };
        let _ = self.delete(&names(path.as_bytes()), &request);
    }

    /// Applies a request.
    pub(super) fn perform(&mut self, method: Method, request: &Request) {
        let path = names(&request.path);
        let conditional = request.prev_index > 0 || !request.prev_value.is_empty();
        // Ignore errors: etcd rejected the same requests.
        let _ = match (method, request.prev_exist) {
            (Method::Get, _) => Ok(()),
            (Method::Sync, _) => {
                self.expire_until(i128::from(request.time));
                Ok(())
            }
            (Method::Post, _) => {
                let name = format!("{:020}", self.index + 1).into_bytes();
                let path = path.into_iter().chain([name]).collect();
                self.create(path, request, false)
            }
            (Method::Delete, _) if conditional => self.compare_and_delete(&path, request),
            (Method::Delete, _) => self.delete(&path, request),
            (Method::Put, Some(false)) => self.create(path, request, false),
            (Method::Put, Some(true)) if !conditional => self.update(path, request),
            (Method::Put, None) if !conditional => self.set(path, request),
            (Method::Put, _) => self.compare_and_swap(path, request),
        };
    }

    /// Creates a node and its parent directories. `replace` allows overwriting a file.
    fn create(&mut self, path: Names, request: &Request, replace: bool) -> Result<(), Refused> {
        check_writable(&path)?;
        let next = self.index + 1;
        let expiry = expiry(request).filter(|expiry| *expiry >= EXPIRY_NANOS_MIN);
        let Some((name, above)) = path.split_last() else {
            return Err(Refused);
        };
        let mut parent = &mut self.root;
        for name in above {
            let Content::Dir(children) = &mut parent.content else {
                return Err(Refused);
            };
            let child = children.entry(name.clone());
            parent = child.or_insert_with(|| Node::dir(next, None));
        }
        let Content::Dir(children) = &mut parent.content else {
            return Err(Refused);
        };
        let node = if request.dir {
            Node::dir(next, expiry)
        } else {
            Node {
                content: Content::File(request.value.clone()),
                ..Node::dir(next, expiry)
            }
        };
        let before = match children.get(name) {
            Some(before) if !replace || before.is_dir() => return Err(Refused),
            Some(before) => before.expiry,
            None => None,
        };
        children.insert(name.clone(), node);
        self.index = next;
        self.update_expiry(path, before, expiry);
        Ok(())
    }

    fn set(&mut self, path: Names, request: &Request) -> Result<(), Refused> {
        if request.refresh != Some(true) {
            return self.create(path, request, true);
        }
        let Some(Node {
            content: Content::File(value),
            ..
        }) = self.find(&path)
        else {
            return Err(Refused);
        };
        let value = value.clone();
        let request = Request {
            value,
            ..request.clone()
        };
        self.create(path, &request, true)
    }

    fn update(&mut self, path: Names, request: &Request) -> Result<(), Refused> {
        check_writable(&path)?;
        let next = self.index + 1;
        let node = self.find(&path).ok_or(Refused)?;
        match &mut node.content {
            // A directory keeps its modified index.
            Content::Dir(_) if request.value.is_empty() => {}
            Content::Dir(_) => return Err(Refused),
            Content::File(value) => {
                if request.refresh != Some(true) {
                    *value = request.value.clone();
                }
                node.modified = next;
            }
        }
        let (before, after) = (node.expiry, expiry(request));
        node.expiry = after;
        self.index = next;
        self.update_expiry(path, before, after);
        Ok(())
    }

    fn compare_and_swap(&mut self, path: Names, request: &Request) -> Result<(), Refused> {
        check_writable(&path)?;
        let node = self.find(&path).ok_or(Refused)?;
        if node.matches_preconditions(request) {
            self.update(path, request)
        } else {
            Err(Refused)
        }
    }

    fn compare_and_delete(&mut self, path: &[Vec<u8>], request: &Request) -> Result<(), Refused> {
        let node = self.find(path).ok_or(Refused)?;
        if node.matches_preconditions(request) {
            self.delete(path, &Request::default())
        } else {
            Err(Refused)
        }
    }

    fn delete(&mut self, path: &[Vec<u8>], request: &Request) -> Result<(), Refused> {
        check_writable(path)?;
        let node = self.find(path).ok_or(Refused)?;
        if let Content::Dir(children) = &node.content
            && !(request.recursive || request.dir && children.is_empty())
        {
            return Err(Refused);
        }
        self.remove(path);
        self.index += 1;
        Ok(())
    }

    fn remove(&mut self, path: &[Vec<u8>]) {
        let Some((name, above)) = path.split_last() else {
            return;
        };
        let Some(Node {
            content: Content::Dir(children),
            ..
        }) = self.find(above)
        else {
            return;
        };
        if let Some(node) = children.remove(name) {
            node.walk(path.to_vec(), |node, path| {
                if let Some(expiry) = node.expiry {
                    self.expiring.remove(&(expiry, path.clone()));
                }
                true
            });
        }
    }

    fn update_expiry(&mut self, path: Names, before: Option<i128>, after: Option<i128>) {
        if let Some(before) = before {
            self.expiring.remove(&(before, path.clone()));
        }
        if let Some(after) = after {
            self.expiring.insert((after, path));
        }
    }

    /// Deletes expired nodes with their children. Each expired node advances the index.
    fn expire_until(&mut self, now: i128) {
        while let Some((expiry, _)) = self.expiring.first()
            && *expiry <= now
            && let Some((_, path)) = self.expiring.pop_first()
        {
            self.index += 1;
            self.remove(&path);
        }
    }
}

fn expiry(request: &Request) -> Option<i128> {
    (request.expiration != 0).then(|| i128::from(request.expiration))
}

/// The root, `/0` (cluster metadata) and `/1` (user keys) are read-only.
fn check_writable(path: &[Vec<u8>]) -> Result<(), Refused> {
    match path {
        [] => Err(Refused),
        [name] if name == b"0" || name == b"1" => Err(Refused),
        _ => Ok(()),
    }
}

/// Splits a path, normalized like Go's `path.Clean`.
fn names(path: &[u8]) -> Names {
    let mut names = Names::new();
    for name in path.split(|byte| *byte == b'/') {
        match name {
            b"" | b"." => {}
            b".." => {
                names.pop();
            }
            name => names.push(name.to_vec()),
        }
    }
    names
}
