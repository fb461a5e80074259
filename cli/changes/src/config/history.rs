//! Reads the log of changes: to print it, to reverse an entry, and to drop the oldest ones.
//! A value is printed only if the user may also read its key.

use agent::Failure;
use catalog::change::log::{Difference, Walk};
use serde_json::{Value, json};
use store_client::mirror::KeyRange;
use store_client::ops;

use super::decide::input;
use super::decide::log::{
    ENTRIES_MAX, ENTRIES_PREFIX, Edits, Entry, RUNNING_KEY, edits_key, entry_key, redact_again,
};
use super::decide::proposal::Proposal;
use super::report;
use super::store::Store;

pub(super) async fn print(store: &Store, prefix: &str, is_json: bool) -> Result<(), Failure> {
    let request = ops::txn(
        [],
        [ops::get(&KeyRange::prefix(ENTRIES_PREFIX.as_bytes()))],
        [],
    );
    let found = store
        .txn(request, &format!("read {ENTRIES_PREFIX}"))
        .await?;
    let is_selected = |entry: &Entry| entry.keys.iter().any(|key| key.starts_with(prefix));
    let running = store.json::<Entry>(RUNNING_KEY).await?.filter(is_selected);
    let (mut walk, mut changes) = (Walk::default(), Vec::new());
    let progress = |entry: &Entry| format!("{}  {}", entry.progress(), heading(entry));
    let mut lines: Vec<String> = running.iter().map(progress).collect();
    for pair in ops::kvs_of(&found, 0).iter().rev() {
        let Some(entry) = serde_json::from_slice(&pair.value).ok().filter(is_selected) else {
            continue;
        };
        lines.push(format!("{}  {}", entry.number, heading(&entry)));
        let mut change = summary(&entry);
        change["difference"] = difference(
            store,
            (&entry, pair.mod_revision),
            prefix,
            &mut walk,
            &mut lines,
        )
        .await?
        .into();
        changes.push(change);
    }
    if is_json {
        lines =
            vec![json!({"running": running.as_ref().map(summary), "changes": changes}).to_string()];
    } else if lines.is_empty() {
        lines.push(format!("the log has no change below {prefix}"));
    }
    for line in &lines {
        report::print(line.trim_end());
    }
    Ok(())
}

fn heading(entry: &Entry) -> String {
    format!(
        "{}  {}@{}  {}",
        entry.time, entry.user, entry.host, entry.message
    )
}

fn summary(entry: &Entry) -> Value {
    json!({"number": entry.number, "time": entry.time, "user": entry.user, "host": entry.host, "message": entry.message, "tried": entry.tried})
}

/// Describes the keys of an entry that was written at `revision`, in `lines` and as JSON.
async fn difference(
    store: &Store,
    (entry, revision): (&Entry, i64),
    prefix: &str,
    walk: &mut Walk,
    lines: &mut Vec<String>,
) -> Result<Vec<Value>, Failure> {
    let mut edits: Edits = store
        .json(&edits_key(entry.number, &entry.keys))
        .await?
        .unwrap_or_default();
    redact_again(&mut edits);
    let mut all = Vec::new();
    for key in entry.keys.iter().filter(|key| key.starts_with(prefix)) {
        if !walk.later.contains_key(key) {
            let stored = store.read(&KeyRange::key(key.as_bytes())).await?;
            walk.later.insert(
                key.clone(),
                stored.map(|found| found.first().map_or(0, |pair| pair.mod_revision)),
            );
        }
        let difference = walk.step(key, &edits, revision);
        lines.extend(
            difference
                .lines(key)
                .iter()
                .map(|line| format!("    {line}")),
        );
        all.push(match difference {
            Difference::Hidden => json!({"key": key, "hidden": true}),
            Difference::Current(edit) | Difference::Overwritten(edit) => {
                let is_overwritten = matches!(difference, Difference::Overwritten(_));
                json!({"key": key, "old": edit.shown.0, "new": edit.shown.1, "overwritten": is_overwritten})
            }
        });
    }
    Ok(all)
}

/// The change that undoes an entry.
pub(super) async fn reverse(
    store: &Store,
    number: u64,
    is_forced: bool,
) -> Result<Proposal, Failure> {
    let missing = || {
        Failure::new(format!("the log has no change {number}"))
            .hint(format!("`muster config log` lists the last {ENTRIES_MAX}"))
    };
    store.names(ENTRIES_PREFIX).await?;
    let entry: Entry = store.json(&entry_key(number)).await?.ok_or_else(missing)?;
    let key = edits_key(number, &entry.keys);
    let mut edits: Edits = store
        .json(&key)
        .await?
        .ok_or_else(|| Failure::new(format!("{key} is missing, or this user may not read it")))?;
    // A role that may write the log of one folder must not decide about other keys.
    edits.retain(|key, _| entry.keys.contains(key));
    let wanted = input::collect(
        edits
            .iter()
            .map(|(key, edit)| (key.clone(), edit.old.clone())),
    )
    .map_err(Failure::new)?;
    let proposal = store.propose(&wanted).await?;
    match proposal
        .edits
        .iter()
        .find(|(key, edit)| edit.old != edits[*key].new && !is_forced)
    {
        Some((key, _)) => Err(Failure::new(format!(
            "{key} has been changed again since change {number}"
        ))
        .hint(format!(
            "`muster config log {key}` shows how; --force overwrites it"
        ))),
        None => Ok(proposal),
    }
}

/// Drops the entries beyond the limit. One that this user may not delete is left to the next change.
pub(super) async fn trim(store: &Store, newest: u64) {
    let Some(oldest) = newest.checked_sub(ENTRIES_MAX) else {
        return;
    };
    let range = KeyRange {
        start: ENTRIES_PREFIX.into(),
        end: Some(entry_key(oldest + 1).into()),
    };
    for pair in store.read(&range).await.ok().flatten().unwrap_or_default() {
        let entry: Entry = serde_json::from_slice(&pair.value).unwrap_or_default();
        let _ = store
            .txn(
                ops::txn(
                    [],
                    [
                        ops::delete(&pair.key),
                        ops::delete(edits_key(entry.number, &entry.keys)),
                    ],
                    [],
                ),
                "",
            )
            .await;
    }
}
