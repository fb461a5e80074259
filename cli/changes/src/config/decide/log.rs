//! [pure] The log of changes as it is stored. Values are JSON, and fields are only ever added.
//!
//! An [`Entry`] says who changed which keys. Their [`Edits`] have a key of their own below the folder that those keys
//! share, so that a role can be given the history of exactly the settings that it may read.

use std::collections::BTreeMap;

use catalog::change::VALUES_PREFIX;
use confd::render::redact::Secrets;
use serde::{Deserialize, Serialize};

use super::proposal::KEYS_MAX;

/// Followed by the number of the change.
pub const ENTRIES_PREFIX: &str = "/muster/config/log/";
/// The entry of the change in progress, under the command's lease. It keeps a second change out.
pub const RUNNING_KEY: &str = "/muster/config/running";
/// With the limit of one change, the log stays below a twentieth of the store's default quota.
pub(crate) const ENTRIES_MAX: u64 = 100;
/// The version written into entries.
pub(crate) const VERSION: u32 = 1;
/// A longer value is cut short in a difference.
const SHOWN_CHARS_MAX: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    pub version: u32,
    pub number: u64,
    /// See [`catalog::change::Order::change`].
    pub change: i64,
    /// RFC 3339. Like the user and the host, it is what the command states.
    pub time: String,
    pub user: String,
    pub host: String,
    pub message: String,
    pub keys: Vec<String>,
    /// The key of the [`Edits`].
    pub edits: String,
    /// The number of agents whose files change, and of those that have run on the values.
    pub agents: usize,
    pub tried: usize,
}

/// By key.
pub type Edits = BTreeMap<String, Edit>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// `None` if the key does not exist.
    pub old: Option<String>,
    pub new: Option<String>,
    /// The revision of the old value, or 0.
    pub revision: i64,
    /// The old and the new value as they may be shown. They are stored so that the page repeats no rule.
    pub shown: (Option<String>, Option<String>),
}

pub fn entry_key(number: u64) -> String {
    format!("{ENTRIES_PREFIX}{number:010}")
}

pub(crate) fn edits_key(number: u64, keys: &[String]) -> String {
    let first = keys.first().map_or("/", String::as_str);
    let mut folders = first.rmatch_indices('/').map(|(at, _)| &first[..=at]);
    let shared = folders.find(|folder| keys.iter().all(|key| key.starts_with(folder)));
    format!("{VALUES_PREFIX}log{}@{number:010}", shared.unwrap_or("/"))
}

pub(crate) fn secrets(edits: &Edits) -> Secrets {
    Secrets::from_pairs(edits.iter().flat_map(|(key, edit)| {
        edit.old
            .iter()
            .chain(&edit.new)
            .map(|value| (key.as_str(), value.as_str()))
    }))
}

/// Applies today's rule to [`Edit::shown`] of a stored change, which an earlier version may have written.
pub(crate) fn redact_again(edits: &mut Edits) {
    let secrets = secrets(edits);
    for (key, edit) in edits {
        for shown in edit.shown.0.iter_mut().chain(&mut edit.shown.1) {
            *shown = secrets.redact_key(key, shown);
        }
    }
}

/// Fills [`Edit::shown`] of the keys that change. The others only contribute their secrets.
pub(crate) fn redact(edits: &mut Edits) {
    let secrets = secrets(edits);
    let changed = edits.iter_mut().filter(|(_, edit)| edit.old != edit.new);
    // A change with more keys is refused, and each value is searched for every secret.
    for (key, edit) in changed.take(KEYS_MAX) {
        let hide = |value: &String| secrets.redact_key(key, value);
        let (old, new) = (edit.old.as_ref().map(hide), edit.new.as_ref().map(hide));
        let pairs = old
            .iter()
            .zip(&new)
            .flat_map(|(old, new)| old.chars().zip(new.chars()));
        let common = pairs.take_while(|(old, new)| old == new).count();
        let cut = |value: String| excerpt(&value, common.saturating_sub(SHOWN_CHARS_MAX / 2));
        edit.shown = (old.map(cut), new.map(cut));
    }
}

fn excerpt(value: &str, from: usize) -> String {
    let mut letters = value.chars().skip(from);
    let text = String::from_iter(letters.by_ref().take(SHOWN_CHARS_MAX));
    let mark = |is_cut: bool| if is_cut { "…" } else { "" };
    format!("{}{text}{}", mark(from > 0), mark(letters.next().is_some()))
}
