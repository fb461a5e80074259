//! Pure: Which keys of a snapshot a resource can read, at which paths, and whether its backends have delivered them.

use store_client::mirror::{KeyRange, Snapshot};

/// Marker key: the snapshot has some named key spaces, but the default space has not been read yet. A named space is
/// marked as read by a key equal to its name.
pub const UNREAD: &str = "()";

/// The marker key for a prefix that its backend has not delivered yet.
pub fn unread_marker(key_prefix: &str) -> String {
    format!("{UNREAD}{key_prefix}")
}

/// Splits a key of a snapshot into its key space, which is empty for the default one, and the rest.
pub fn split_space(key: &[u8]) -> (&[u8], &[u8]) {
    let is_named = key.starts_with(b"(") && !key.starts_with(UNREAD.as_bytes());
    let end = key.iter().position(|byte| is_named && *byte == b')');
    key.split_at(end.map_or(0, |end| end + 1))
}

/// Value of an [`unread_marker`] marker: the path itself is known to hold no key, but the keys below it could not be listed.
pub const UNLISTED: &str = "unlisted";

/// Selects the keys that a resource can read and maps them to paths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// The key space, which is prepended to every key; empty for the default space.
    pub(super) space: String,
    /// Stripped from keys; empty or like `/production`, without a slash at the end.
    pub(super) prefix: String,
    /// Paths relative to the prefix, like `/services`; the root is empty.
    pub(super) keys: Vec<String>,
    /// The store ranges that cover `keys`.
    pub(super) ranges: Vec<KeyRange>,
    /// Whether `keys` match as string prefixes, so that `/a` also matches `/ab`.
    matches_prefixes: bool,
}

impl Scope {
    /// Takes the resource's `prefix` and `keys`; no keys give an empty view. A key with a trailing slash selects only
    /// the keys below it, so a user with read access to just that prefix can watch it.
    pub fn new(prefix: &str, keys: &[String]) -> Self {
        Self::in_space("", prefix, keys)
    }

    /// Like [`Scope::new`], in the key space `space`; empty for the default space.
    pub fn in_space(space: &str, prefix: &str, keys: &[String]) -> Self {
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
            matches_prefixes: false,
        }
    }

    /// Like [`Scope::in_space`], but `keys` match as string prefixes, as in the original's env and file backends.
    pub fn from_prefixes(space: &str, prefix: &str, keys: &[String]) -> Self {
        let scope = Self::in_space(space, prefix, keys);
        let ranges = scope.keys.iter().map(|key| {
            let key_prefix = format!("{}{key}", scope.prefix);
            KeyRange::prefix(
                match key.is_empty() {
                    true => format!("{key_prefix}/"),
                    false => key_prefix,
                }
                .as_bytes(),
            )
        });
        Self {
            ranges: ranges.collect(),
            matches_prefixes: true,
            ..scope
        }
    }

    /// The ranges of the store that the view needs.
    pub fn ranges(&self) -> Vec<KeyRange> {
        self.ranges.clone()
    }

    /// The store key of a path in the view.
    pub fn key(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    /// The texts with which the view's keys begin in the store.
    pub fn roots(&self) -> impl Iterator<Item = String> {
        self.keys.iter().map(|path| self.key(path))
    }

    /// Whether this view has all keys of `other`, at the same paths.
    pub fn covers(&self, other: &Self) -> bool {
        let both = self.ranges.iter().chain(&other.ranges).cloned().collect();
        self.prefix == other.prefix
            && KeyRange::normalise(both) == KeyRange::normalise(self.ranges())
    }

    /// Whether the view may have keys in this range of the store.
    pub fn overlaps(&self, wanted: &KeyRange) -> bool {
        self.ranges.iter().any(|range| overlap(range, wanted))
    }

    /// Whether the view may have keys below this path.
    pub fn reaches_below(&self, path: &str) -> bool {
        self.overlaps(&KeyRange::prefix(
            format!("{}{path}/", self.prefix).as_bytes(),
        ))
    }

    /// Whether the backends have been read completely, so that a key missing from the snapshot does not exist.
    pub fn is_read(&self, snapshot: &Snapshot) -> bool {
        self.may_render(snapshot) && self.missing(snapshot).next().is_none()
    }

    /// Like [`Scope::is_read`], but tolerates paths that could not be listed; see [`Scope::unlisted`].
    pub fn may_render(&self, snapshot: &Snapshot) -> bool {
        let exists = match self.space.is_empty() {
            true => snapshot.get(UNREAD.as_bytes()).is_none(),
            false => snapshot.get(self.space.as_bytes()).is_some(),
        };
        exists && self.missing(snapshot).all(|(_, is_unlisted)| is_unlisted)
    }

    /// The paths whose contents are unknown. A render that reads below one of them must be discarded.
    pub fn unlisted(&self, snapshot: &Snapshot) -> Vec<String> {
        // A path above the prefix hides the whole view.
        let path = |(key, _): (String, bool)| {
            key.strip_prefix(&self.prefix)
                .unwrap_or_default()
                .to_owned()
        };
        self.missing(snapshot).map(path).collect()
    }

    /// The unread prefixes in the view, each with whether only its listing is missing.
    fn missing(&self, snapshot: &Snapshot) -> impl Iterator<Item = (String, bool)> {
        let marks = format!("{}{UNREAD}", self.space);
        let all = snapshot.prefix(marks.as_bytes()).map(|(mark, entry)| {
            let key_prefix = String::from_utf8_lossy(&mark[marks.len()..]);
            (
                format!("{}{key_prefix}", self.space),
                entry.value == UNLISTED,
            )
        });
        Vec::from_iter(all).into_iter().filter(|(key_prefix, _)| {
            let missing = KeyRange::prefix(key_prefix.as_bytes());
            self.ranges.iter().any(|range| overlap(range, &missing))
        })
    }

    /// Maps a store key to its path in the view; `None` if it is out of scope or not UTF-8.
    pub fn path<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        let path = std::str::from_utf8(key)
            .ok()?
            .strip_prefix(self.prefix.as_str())?;
        let is_selected = |key: &String| match self.matches_prefixes {
            true => path.starts_with(key.as_str()),
            false => below(key, path).is_some(),
        };
        let is_visible = path.starts_with('/') && self.keys.iter().any(is_selected);
        is_visible.then_some(path)
    }
}

/// Whether two ranges overlap.
pub(super) fn overlap(one: &KeyRange, other: &KeyRange) -> bool {
    let starts_before_end =
        |a: &KeyRange, b: &KeyRange| b.end.as_ref().is_none_or(|end| a.start < *end);
    starts_before_end(one, other) && starts_before_end(other, one)
}

/// Normalizes a path to one leading slash and no trailing slash; the root becomes empty.
pub(super) fn clean(path: &str) -> String {
    path.split('/')
        .filter(|name| !name.is_empty())
        .flat_map(|name| ["/", name])
        .collect()
}

/// Strips `directory` from `path`: empty for the directory itself, like `/x` below it, `None` outside it.
pub(super) fn below<'a>(directory: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(directory)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}
