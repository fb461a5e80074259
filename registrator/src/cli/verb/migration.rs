//! `registrator check-migration`: compares this node's keys, as written by the current registrator, with those that
//! this one would write. Prints a table and changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use registrator_catalog::record::same_apart_from_time;
use serde_json::json;

use super::inspector::{Inspector, override_store};
use super::show::print;
use super::{DONE, VerbResult, WOULD_CHANGE};
use crate::settings::config::{Config, Registry};

/// Longest piece of a value that is shown.
const SHOWN_CHARS_MAX: usize = 60;

type Held = BTreeMap<String, Vec<u8>>;

/// The planned change of one key, with the reason.
#[derive(Debug, PartialEq, Eq)]
struct Row {
    result: &'static str,
    key: String,
    why: String,
}

pub(super) async fn run(config: &Config, json: bool) -> VerbResult {
    let (mut wanted, mut held, mut left) = (BTreeMap::new(), Held::new(), Held::new());
    for config in config.per_engine() {
        let mut inspector = Inspector::new(&config).await?;
        inspector.read_overrides(&config).await?;
        let (decided, of_node) = inspector
            .decisions(&config, &inspector.containers().await?)
            .await;
        held.extend(of_node?);
        left.extend(of_others(&config, &inspector.rules.node).await?);
        wanted.extend(decided.into_iter().flat_map(|evaluation| evaluation.wanted));
    }
    let rows = rows(&wanted, &held, &left);
    let output: Vec<_> = rows
        .iter()
        .map(|row| json!({"result": row.result, "key": row.key, "why": row.why}))
        .collect();
    print(json, &output, &table(&rows));
    let changes = rows
        .iter()
        .any(|row| !matches!(row.result, "same" | "stays"));
    Ok(if changes { WOULD_CHANGE } else { DONE })
}

/// Reads all etcd keys with this node's ids, regardless of their writer. Other backends track ownership themselves.
async fn of_others(config: &Config, node: &str) -> Result<Held, String> {
    if config.registry != Registry::Etcd {
        return Ok(Held::new());
    }
    let mut found = Held::new();
    for layout in &config.rules.layouts {
        let all = override_store(config).await?.below(&layout.root()).await?;
        let of_node = |key: &str, value: &[u8]| {
            let read = layout.read(key, value);
            read.is_ok_and(|read| read.id.starts_with(&format!("{node}:")))
        };
        found.extend(all.into_iter().filter(|(key, value)| of_node(key, value)));
    }
    Ok(found)
}

fn rows(wanted: &BTreeMap<String, String>, held: &Held, left: &Held) -> Vec<Row> {
    let keys: BTreeSet<&String> = wanted
        .keys()
        .chain(held.keys())
        .chain(left.keys())
        .collect();
    let row = |key: &String| {
        let old = held.get(key).or_else(|| left.get(key));
        let (result, why) = match (wanted.get(key), old) {
            (Some(new), Some(old)) if same_apart_from_time(old, new.as_bytes()) => {
                ("same", String::new())
            }
            (Some(new), Some(old)) => {
                let old = String::from_utf8_lossy(old);
                ("changes", format!("{} becomes {}", short(&old), short(new)))
            }
            (Some(new), None) => ("new", short(new)),
            (None, _) if held.contains_key(key) => {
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
            why,
        }
    };
    keys.into_iter().map(row).collect()
}

fn short(text: &str) -> String {
    let short: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    match short.len() < text.len() {
        true => short + "…",
        false => short,
    }
}

fn table(rows: &[Row]) -> String {
    let widths = rows.iter().map(|row| row.key.chars().count());
    let width = widths.max().unwrap_or_default().max("key".len());
    let mut text = format!("result   {:<width$}  why\n", "key");
    for Row { result, key, why } in rows {
        let line = format!("{result:<8} {key:<width$}  {why}");
        text.push_str(line.trim_end());
        text.push('\n');
    }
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
    fn each_key_is_told_with_what_becomes_of_it() {
        let held = |pairs: &[(&str, &str)]| -> Held {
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
