//! [pure] The catalogue: the keys that a worker may read, and the kinds of key that it may write.
//! `rights.rs` decides on each write.

use std::collections::BTreeMap;

use bytes::Bytes;
pub use catalog::grant::RECORDS;
use catalog::record::Record;
use catalog::route::lock::{self, Lock, Mark};
use catalog::{agent, fleet, grant, overrides, single};
use store_machine::reply::KeyValue;
use store_machine::request::{Compare, CompareTarget, KeyRange, RangeEnd, Relation};

/// The locks of the routes in [`RECORDS`].
pub const LOCKS: &str = "/muster/routes/services/";
const PRESENCE: &str = "/muster/agents/";

const READABLE: &[&str] = &[
    RECORDS,
    grant::PREFIX,
    lock::PREFIX,
    overrides::PREFIX,
    "/muster/policies/",
    agent::PREFIX,
    PRESENCE,
    fleet::HOSTS_PREFIX,
    fleet::STATUS_PREFIX,
    catalog::traffic::PREFIX,
];
/// `muster status` and the page read unused keys to find the compacted revision.
const READABLE_KEYS: [&str; 4] = [
    fleet::SETTINGS_KEY,
    catalog::change::ORDER_KEY,
    "\0muster status",
    "\0muster ui",
];

/// Allows a range within one prefix of the catalogue.
pub fn check_read(keys: &mut KeyRange) -> Result<(), String> {
    let is_key = |key: &&str| keys.end == RangeEnd::Single && keys.start == key.as_bytes();
    if READABLE_KEYS.iter().any(is_key) || READABLE.iter().any(|prefix| narrow_into(keys, prefix)) {
        return Ok(());
    }
    Err(format!(
        "a worker may read only the catalogue, such as {RECORDS}; {} is not within it",
        shown(&keys.start)
    ))
}

/// Like [`is_inside`]. A template's `keys: [/services]` also spans `/services-old`, and is narrowed first.
pub fn narrow_into(keys: &mut KeyRange, prefix: &str) -> bool {
    let all = below(prefix);
    if keys.end == all.end && keys.start == prefix.trim_end_matches('/') {
        keys.start = all.start;
    }
    is_inside(keys, prefix)
}

/// Whether all of the keys begin with `prefix`.
pub fn is_inside(keys: &KeyRange, prefix: &str) -> bool {
    keys.start.starts_with(prefix.as_bytes())
        && match (&keys.end, below(prefix).end) {
            (RangeEnd::Before(end), RangeEnd::Before(limit)) => *end <= limit,
            (end, _) => *end == RangeEnd::Single,
        }
}

/// The keys that begin with `prefix`, which ends with a punctuation mark.
#[must_use]
pub fn below(prefix: &str) -> KeyRange {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    KeyRange {
        start: Bytes::copy_from_slice(prefix.as_bytes()),
        end: RangeEnd::Before(end.into()),
    }
}

/// A key for a message.
pub fn shown(key: &[u8]) -> String {
    agent::line(&key.escape_ascii().to_string())
}

/// A key that a worker may be allowed to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind<'a> {
    /// Its value says which host it belongs to.
    Record,
    /// Belongs to the holder of its lease. Has the lock's name.
    Lock(&'a str),
    /// The worker's mark next to the named lock.
    Mark(&'a str),
    Presence,
    Status,
    Usage,
    Override,
    /// Has the name of the single service.
    Holder(&'a str),
}

impl<'a> Kind<'a> {
    /// Also returns the keys that count against the same bound. `None` for a key that names another host or is of no
    /// known kind.
    pub(super) fn of(key: &'a [u8], node: &str) -> Option<(Self, KeyRange)> {
        let key = str::from_utf8(key).ok()?;
        if key.starts_with(RECORDS) {
            return Some((Self::Record, below(RECORDS)));
        }
        if let Some(name) = key.strip_prefix(LOCKS) {
            return match name.split_once(lock::HOST_SEPARATOR) {
                Some((name, host)) => (host == node).then(|| (Self::Mark(name), below(LOCKS))),
                None => Some((Self::Lock(name), below(LOCKS))),
            };
        }
        if let Some(service) = key.strip_prefix(single::PREFIX) {
            return Some((Self::Holder(service), below(single::PREFIX)));
        }
        let own = [
            (Self::Presence, format!("{PRESENCE}{node}")),
            (Self::Status, agent::registrator_key(node)),
            (Self::Status, agent::confd_key(node, "")),
            (Self::Status, agent::dns_key(node, "")),
            (Self::Usage, format!("{}{node}", grant::USAGE_PREFIX)),
            (Self::Override, format!("{}node/{node}", overrides::PREFIX)),
            (
                Self::Override,
                format!("{}container/{node}/", overrides::PREFIX),
            ),
        ];
        let own = own.map(|(kind, path)| match path.ends_with('/') {
            true => (kind, below(&path)),
            false => (kind, KeyRange::single(path.into())),
        });
        own.into_iter()
            .find(|(_, keys)| keys.contains(key.as_bytes()))
    }
}

/// Some ranges of the store at one revision.
#[derive(Debug, Default)]
pub struct Stored(BTreeMap<Bytes, KeyValue>);

impl Stored {
    pub(super) fn new(pairs: impl IntoIterator<Item = KeyValue>) -> Self {
        Self(
            pairs
                .into_iter()
                .map(|pair| (pair.key.clone(), pair))
                .collect(),
        )
    }

    pub fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        self.0.get(key)
    }

    pub fn range(&self, keys: KeyRange) -> impl Iterator<Item = &KeyValue> {
        let pairs = self.0.range(keys.start.clone()..).map(|(_, pair)| pair);
        pairs.take_while(move |pair| keys.contains(&pair.key))
    }

    /// The condition that a key is as it was read, or still absent.
    pub fn unchanged(&self, key: Bytes) -> Compare {
        Compare {
            target: CompareTarget::Mod(self.get(&key).map_or(0, |pair| pair.mod_revision.0)),
            relation: Relation::Equal,
            keys: KeyRange::single(key),
        }
    }

    /// The records whose JSON contains one of the words, with their create revisions. Searching is much faster than
    /// parsing them all.
    pub(super) fn records(&self, words: &[&str]) -> Vec<(i64, Record)> {
        let parse = |pair: &KeyValue| {
            let json = str::from_utf8(&pair.value).ok()?;
            words.iter().find(|word| json.contains(**word))?;
            Some((pair.create_revision.0, Record::from_json(&pair.value).ok()?))
        };
        self.range(below(RECORDS)).filter_map(parse).collect()
    }

    /// The service that holds the lock with this key.
    pub(super) fn owner(&self, key: &[u8]) -> Option<String> {
        let pair = self
            .get(key)
            .filter(|_| key.starts_with(LOCKS.as_bytes()))?;
        let lock: Lock = serde_json::from_slice(&pair.value).ok()?;
        Some(lock.service)
    }

    /// The marks next to the named lock, each with its host.
    pub(super) fn marks(&self, name: &str) -> impl Iterator<Item = (&str, Mark)> {
        let prefix = format!("{LOCKS}{name}{}", lock::HOST_SEPARATOR);
        self.range(below(&prefix)).filter_map(move |pair| {
            let node = str::from_utf8(&pair.key[prefix.len()..]).ok()?;
            Some((node, serde_json::from_slice(&pair.value).ok()?))
        })
    }

    pub(super) fn records_of_owner(&self, key: &[u8]) -> Option<KeyRange> {
        Some(below(&format!("{RECORDS}{}/", self.owner(key)?)))
    }
}
