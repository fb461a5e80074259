//! [pure] Writes the log of changes: its limits, and the values as they may be shown. [`catalog::change::log`] has the format.

pub use catalog::change::log::{
    ENTRIES_PREFIX, Edit, Edits, Entry, RUNNING_KEY, edits_key, entry_key,
};
use confd_templates::render::redact::Secrets;

use super::proposal::KEYS_MAX;

/// With the limit of one change, the log stays below a twentieth of the store's default quota.
pub(crate) const ENTRIES_MAX: u64 = 100;
/// The version written into entries.
pub(crate) const VERSION: u32 = 1;
/// A longer value is cut short in a difference.
const SHOWN_CHARS_MAX: usize = 200;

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
