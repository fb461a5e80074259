//! The log of changes as it is stored, and as `muster config log` and the web UI show it. Values are JSON, and fields are only
//! ever added.
//!
//! An [`Entry`] says who changed which keys. Their [`Edits`] have a key of their own below the folder that those keys
//! share, so that a role can be given the history of exactly the settings that it may read.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::VALUES_PREFIX;
use crate::text::plural;

/// Followed by the number of the change.
pub const ENTRIES_PREFIX: &str = "/muster/config/log/";
/// The entry of the change in progress, under the command's lease. It keeps a second change out.
pub const RUNNING_KEY: &str = "/muster/config/running";

/// Stands for the revision in an entry whose values are hidden.
const UNSEEN: i64 = -1;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    pub version: u32,
    pub number: u64,
    /// See [`super::Order::change`].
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
    /// The old and the new value as they may be shown.
    pub shown: (Option<String>, Option<String>),
}

#[must_use]
pub fn entry_key(number: u64) -> String {
    format!("{ENTRIES_PREFIX}{number:010}")
}

#[must_use]
pub fn edits_key(number: u64, keys: &[String]) -> String {
    let first = keys.first().map_or("/", String::as_str);
    let mut folders = first.rmatch_indices('/').map(|(at, _)| &first[..=at]);
    let shared = folders.find(|folder| keys.iter().all(|key| key.starts_with(folder)));
    format!("{VALUES_PREFIX}log{}@{number:010}", shared.unwrap_or("/"))
}

/// A value is quoted if it could otherwise be misread.
#[must_use]
pub fn assignment(key: &str, value: &str) -> String {
    if value.trim() != value || value.contains(char::is_control) {
        format!("{key}={value:?}")
    } else {
        format!("{key}={value}")
    }
}

impl Entry {
    /// How far a change in progress has come. It has no agents until the first one has checked the values.
    #[must_use]
    pub fn progress(&self) -> String {
        match self.agents {
            0 => "in progress, waiting for the agents".to_owned(),
            agents => format!(
                "in progress, on {} of {}",
                self.tried,
                plural(agents, "agent")
            ),
        }
    }
}

impl Edit {
    /// The difference of one key.
    pub fn lines(&self, key: &str) -> impl Iterator<Item = String> {
        let sides = [('-', &self.shown.0), ('+', &self.shown.1)].into_iter();
        sides.filter_map(move |(sign, value)| {
            Some(format!("{sign} {}", assignment(key, value.as_ref()?)))
        })
    }
}

/// What a reader is shown of one key of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference<'a> {
    /// The reader may not read the key, or its values in the log.
    Hidden,
    Current(&'a Edit),
    /// The key's next write did not come from `muster config`.
    Overwritten(&'a Edit),
}

impl Difference<'_> {
    #[must_use]
    pub fn lines(self, key: &str) -> Vec<String> {
        match self {
            Self::Hidden => vec![format!("{key}: this user may not read the values")],
            Self::Current(edit) => edit.lines(key).collect(),
            Self::Overwritten(edit) => {
                let note = format!("note: {key} was later written some other way");
                edit.lines(key).chain([note]).collect()
            }
        }
    }
}

/// Walks through the log from the newest entry to the oldest, and finds the writes between them.
#[derive(Clone, Debug, Default)]
pub struct Walk {
    /// For each key, the revision that its next change found. At the start, that is the revision that the key has now, or 0 if it
    /// does not exist. `None` if the reader may not read the key.
    pub later: BTreeMap<String, Option<i64>>,
}

impl Walk {
    /// Takes one key of the entry that was written at `revision`.
    pub fn step<'a>(&mut self, key: &str, edits: &'a Edits, revision: i64) -> Difference<'a> {
        let Some(Some(next)) = self.later.get_mut(key) else {
            return Difference::Hidden;
        };
        let Some(edit) = edits.get(key) else {
            *next = UNSEEN;
            return Difference::Hidden;
        };
        let written = edit.new.as_ref().map_or(0, |_| revision);
        if [UNSEEN, written].contains(&std::mem::replace(next, edit.revision)) {
            Difference::Current(edit)
        } else {
            Difference::Overwritten(edit)
        }
    }
}
