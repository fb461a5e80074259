//! Pure: Names the key whose value has made a render fail.
//! A template's values do not carry their keys, so the key is found by its value, among the keys that the render has read.

use std::sync::Arc;

use store_client::mirror::Snapshot;

use super::Scope;
use crate::render::reads::{Read, ReadSet};

/// Several keys may have the rejected value. More than three do not fit a status line.
const KEYS_MAX: usize = 3;
/// An agent's status keeps 300 characters of an error, so the keys go before a longer message.
const SHORT_BYTES_MAX: usize = 160;

/// The keys that a render could read.
#[derive(Debug)]
pub struct Suspects {
    pub(super) snapshot: Snapshot,
    pub(super) scope: Arc<Scope>,
    /// The input of a failed function whose error does not quote it, such as a document that is not JSON.
    pub(super) rejected: Option<Vec<u8>>,
}

impl Suspects {
    /// Adds the keys that have the rejected value to an error's message.
    pub(crate) fn name_in(&self, message: &mut String, reads: &ReadSet) {
        let with_values = reads
            .entries()
            .filter(|read| !matches!(read, Read::Names(_)));
        let mut keys = Vec::new();
        for read in with_values {
            let start = format!("{}{}", self.scope.prefix, read.literal_prefix());
            // A single key sorts before all that begin with it.
            let count = if matches!(read, Read::Key(_)) {
                1
            } else {
                usize::MAX
            };
            for (key, entry) in self.snapshot.prefix(start.as_bytes()).take(count) {
                let is_read = self.scope.path(key).is_some_and(|path| read.covers(path));
                if is_read && self.is_rejected(&entry.value, message) {
                    keys.push(String::from_utf8_lossy(key).into_owned());
                }
            }
        }
        keys.sort();
        keys.dedup();
        if keys.is_empty() {
            return;
        }
        if keys.len() > KEYS_MAX {
            let more = keys.split_off(KEYS_MAX).len();
            keys.push(format!("{more} more"));
        }
        let keys = keys.join(" or ");
        *message = if message.len() <= SHORT_BYTES_MAX {
            format!("{message} (the value of {keys})")
        } else {
            format!("the value of {keys}: {message}")
        };
    }

    fn is_rejected(&self, value: &[u8], message: &str) -> bool {
        if let Some(rejected) = &self.rejected {
            return rejected.trim_ascii() == value.trim_ascii();
        }
        let Ok(value) = std::str::from_utf8(value) else {
            return false;
        };
        let is_quoted = |text: &str| {
            text.len() < message.len()
                && [format!("{text:?}"), format!("`{text}`")]
                    .iter()
                    .any(|quoted| message.contains(quoted))
        };
        let number = value.trim().parse::<i64>();
        is_quoted(value)
            || is_quoted(value.trim())
            || number.is_ok_and(|number| message.starts_with(&format!("{number} ")))
    }
}
