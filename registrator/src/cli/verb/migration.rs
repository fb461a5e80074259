//! `registrator check-migration`: compares this node's keys, as written by the current registrator, with those that
//! this one would write. Prints a table and changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use catalog::record::eq_ignoring_time;
use serde_json::json;

use super::inspector::{Inspector, override_store};
use super::show::print;
use super::{EXIT_SUCCESS, EXIT_WOULD_CHANGE, VerbResult};
use crate::settings::config::{Config, Registry};

/// Longest piece of a value that is shown.
const DISPLAY_CHARS_MAX: usize = 60;

type StoredKeys = BTreeMap<String, Vec<u8>>;

/// The planned change of one key, with the reason.
#[derive(Debug, PartialEq, Eq)]
struct Row {
    result: &'static str,
    key: String,
    reason: String,
}

pub(super) async fn run(config: &Config, json: bool) -> VerbResult {
    let (mut wanted, mut stored, mut leftovers) =
        (BTreeMap::new(), StoredKeys::new(), StoredKeys::new());
    for config in config.per_engine() {
        let mut inspector = Inspector::new(&config).await?;
        inspector.read_overrides(&config).await?;
        let containers = inspector.containers().await?;
        inspector.share(&containers);
        let (decided, on_node) = inspector.decisions(&config, &containers).await;
        stored.extend(on_node?);
        leftovers.extend(read_node_keys(&config, &inspector.rules.node).await?);
        wanted.extend(decided.into_iter().flat_map(|evaluation| evaluation.wanted));
    }
    let rows = rows(&wanted, &stored, &leftovers);
    let output: Vec<_> = rows
        .iter()
        .map(|row| json!({"result": row.result, "key": row.key, "why": row.reason}))
        .collect();
    print(json, &output, &table(&rows));
    let changes = rows
        .iter()
        .any(|row| !matches!(row.result, "same" | "stays"));
    Ok(if changes {
        EXIT_WOULD_CHANGE
    } else {
        EXIT_SUCCESS
    })
}

/// Reads all etcd keys with this node's ids, regardless of their writer. Other backends track ownership themselves.
async fn read_node_keys(config: &Config, node: &str) -> Result<StoredKeys, String> {
    if config.registry != Registry::Etcd {
        return Ok(StoredKeys::new());
    }
    let mut found = StoredKeys::new();
    for layout in &config.rules.layouts {
        let all = override_store(config)
            .await?
            .read_prefix(&layout.root())
            .await?;
        let on_node = |key: &str, value: &[u8]| {
            let read = layout.read(key, value);
            read.is_ok_and(|read| read.id.starts_with(&format!("{node}:")))
        };
        found.extend(all.into_iter().filter(|(key, value)| on_node(key, value)));
    }
    Ok(found)
}

fn rows(
    wanted: &BTreeMap<String, String>,
    stored: &StoredKeys,
    leftovers: &StoredKeys,
) -> Vec<Row> {
    let keys: BTreeSet<&String> = wanted
        .keys()
        .chain(stored.keys())
        .chain(leftovers.keys())
        .collect();
    let row = |key: &String| {
        let old = stored.get(key).or_else(|| leftovers.get(key));
        let (result, reason) = match (wanted.get(key), old) {
            (Some(new), Some(old)) if eq_ignoring_time(old, new.as_bytes()) => {
                ("same", String::new())
            }
            (Some(new), Some(old)) => {
                let old = String::from_utf8_lossy(old);
                ("changes", format!("{} becomes {}", truncate(&old), truncate(new)))
            }
            (Some(new), None) => ("new", truncate(new)),
            (None, _) if stored.contains_key(key) => {
                ("removed", "no running container has this key".to_owned())
            }
            (None, _) => (
                "stays",
                "another program wrote it, and no running container has this key; -cleanup removes it"
                    .to_owned(),
            ),
        };
        Row {
            result,
            key: key.clone(),
            reason,
        }
    };
    keys.into_iter().map(row).collect()
}

fn truncate(text: &str) -> String {
    let short: String = text.chars().take(DISPLAY_CHARS_MAX).collect();
    match short.len() < text.len() {
        true => short + "…",
        false => short,
    }
}

fn table(rows: &[Row]) -> String {
    let head = ["result ", "key", "why"].map(str::to_owned);
    let cells = rows
        .iter()
        .map(|row| [row.result.to_string(), row.key.clone(), row.reason.clone()]);
    let cells: Vec<_> = std::iter::once(head).chain(cells).collect();
    let text = agent::table::align(&cells).join("\n") + "\n";
    let same = rows.iter().filter(|row| row.result == "same").count();
    text + &format!(
        "{same} of {} keys are the same. Nothing was changed.\n",
        rows.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_listed_with_its_migration_outcome() {
        let held = |pairs: &[(&str, &str)]| -> StoredKeys {
            let pairs = pairs.iter();
            pairs
                .map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec()))
                .collect()
        };
        let wanted = [("/a", "1"), ("/b", "2"), ("/c", "3")];
        let wanted = wanted.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let rows = rows(
            &BTreeMap::from(wanted),
            &held(&[("/a", "1"), ("/gone", "x")]),
            &held(&[("/b", "1"), ("/old", "x")]),
        );
        let shown: Vec<_> = rows
            .iter()
            .map(|row| format!("{} {}", row.key, row.result))
            .collect();
        assert_eq!(
            shown,
            [
                "/a same",
                "/b changes",
                "/c new",
                "/gone removed",
                "/old stays"
            ]
        );
        let table = table(&rows);
        assert!(table.contains("changes  /b     1 becomes 2\n"), "{table}");
        assert!(table.ends_with("1 of 5 keys are the same. Nothing was changed.\n"));
    }
}
