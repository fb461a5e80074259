//! A ring buffer of the agent's recent log lines,
//! served at `/journal`.

use std::collections::VecDeque;
use std::sync::Arc;

use catalog::timestamp;
use parking_lot::Mutex;
use serde::Serialize;

use crate::decide::agent::{Level, Note};

/// 512: a day of a calm host, minutes of a busy one, 100 KiB.
const ENTRIES_MAX: usize = 512;

/// The last [`ENTRIES_MAX`] changes. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Journal(Arc<Mutex<VecDeque<JournalEntry>>>);

#[derive(Clone, Debug, Serialize)]
struct JournalEntry {
    at: String,
    level: &'static str,
    subject: String,
    text: String,
}

impl Journal {
    /// Adds an entry, dropping the oldest if the buffer is full.
    pub(crate) fn add(&self, wall_nanos: i64, note: &Note) {
        let mut entries = self.0.lock();
        if entries.len() == ENTRIES_MAX {
            entries.pop_front();
        }
        entries.push_back(JournalEntry {
            at: timestamp::format_millis(u64::try_from(wall_nanos / 1_000_000).unwrap_or(0)),
            level: if note.level == Level::Warn {
                "warn"
            } else {
                "info"
            },
            subject: note.subject.clone(),
            text: note.text.clone(),
        });
    }

    /// Returns the entries, oldest first, optionally filtered by subject.
    pub(crate) fn to_json(&self, subject: Option<&str>) -> String {
        let entries = self.0.lock();
        let matching = entries
            .iter()
            .filter(|entry| subject.is_none_or(|subject| entry.subject == subject));
        serde_json::to_string_pretty(&matching.collect::<Vec<_>>()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_keeps_the_latest_changes() {
        let journal = Journal::default();
        for number in 0..ENTRIES_MAX + 3 {
            journal.add(
                0,
                &Note {
                    level: Level::Info,
                    subject: format!("c{}", number % 2),
                    text: number.to_string(),
                },
            );
        }
        let read = |subject| -> Vec<serde_json::Value> {
            serde_json::from_str(&journal.to_json(subject)).unwrap()
        };
        assert_eq!(
            (read(None).len(), read(Some("c0")).len()),
            (ENTRIES_MAX, ENTRIES_MAX / 2)
        );
        assert_eq!(read(None)[0]["text"], "3");
    }
}
