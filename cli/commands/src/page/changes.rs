//! Pure: the rows of the Changes view, with the lines of `muster config log`.

use std::collections::BTreeMap;

use catalog::change::log::{
    Difference, ENTRIES_PREFIX, Edits, Entry, RUNNING_KEY, Walk, edits_key,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::secrets::hide_edits;
use crate::overview::table::{Tone, printable};

/// What the viewer may read of the log.
#[derive(Debug, Deserialize)]
pub(super) struct Log {
    /// The value and the last revision of each entry and of each entry's values, by key.
    pairs: BTreeMap<String, (String, i64)>,
    /// See [`Walk::later`].
    revisions: BTreeMap<String, Option<i64>>,
}

impl Log {
    fn parsed<T: serde::de::DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_str(&self.pairs.get(key)?.0).ok()
    }

    /// The change in progress, and then the newest first.
    pub(super) fn rows(&self) -> Vec<Value> {
        let mut walk = Walk {
            later: self.revisions.clone(),
        };
        let mut rows = Vec::new();
        let stored = self
            .pairs
            .iter()
            .rev()
            .filter(|(key, _)| key.starts_with(ENTRIES_PREFIX));
        for (key, (_, revision)) in stored {
            let Some(entry) = self.parsed::<Entry>(key) else {
                continue;
            };
            let mut edits: Edits = self
                .parsed(&edits_key(entry.number, &entry.keys))
                .unwrap_or_default();
            hide_edits(&mut edits);
            let (mut state, mut lines) = ((Tone::Good, "written"), Vec::new());
            for key in &entry.keys {
                let difference = walk.step(key, &edits, *revision);
                if matches!(difference, Difference::Overwritten(_)) {
                    state = (Tone::Warn, "overwritten");
                }
                lines.extend(difference.lines(key));
            }
            rows.push(row(&entry, state, &lines));
        }
        let running = self.parsed::<Entry>(RUNNING_KEY);
        let is_unwritten = |entry: &Entry| {
            rows.first()
                .is_none_or(|newest| newest["number"] != entry.number)
        };
        if let Some(entry) = running.filter(is_unwritten) {
            let lines = [std::slice::from_ref(&entry.progress()), &entry.keys].concat();
            rows.insert(0, row(&entry, (Tone::Warn, "running"), &lines));
        }
        rows
    }
}

fn row(entry: &Entry, (tone, state): (Tone, &str), lines: &[String]) -> Value {
    let lines: Vec<String> = lines.iter().map(|line| printable(line)).collect();
    json!({"number": entry.number, "time": entry.time, "by": format!("{}@{}", entry.user, entry.host), "message": entry.message,
        "tone": tone, "state": state, "lines": lines})
}
