//! `confd check-migration DIR`: renders an existing configuration directory with the current keys and prints a table
//! that compares the results with the files on disk. It runs no commands and changes nothing.

use std::collections::BTreeMap;

use confd_decide::agent::Fault;

use super::diff::{self, Outcome};
use crate::settings::config::Config;

/// Changed lines are truncated to this length.
const DISPLAY_CHARS_MAX: usize = 60;

/// Resource, file, result and reason.
type Row = [String; 4];

/// Prints the table. The exit code is the same as for `diff`.
pub(super) async fn run(config: &Config) -> Result<u8, Fault> {
    let warnings: BTreeMap<String, Vec<String>> =
        super::flatten_sets(super::compiled_resources(config)?)
            .into_iter()
            .filter_map(|(name, compiled)| Some((name, compiled.ok()?.resource.warnings.clone())))
            .collect();
    let found = diff::outcomes(config).await?;
    let settings = config.notes.iter();
    let mut rows: Vec<Row> = settings
        .map(|note| ["confd.toml", "", "ignored", note].map(str::to_owned))
        .collect();
    for (name, dest, outcome) in &found {
        let exists = dest.as_ref().is_some_and(|dest| dest.exists());
        let (result, reason) = columns(outcome, exists);
        let notes = warnings.get(name).into_iter().flatten().cloned();
        let reason: Vec<String> = reason.into_iter().chain(notes).collect();
        let dest = dest.as_ref().map(|dest| dest.display().to_string());
        rows.push([
            name.clone(),
            dest.unwrap_or_default(),
            result.to_owned(),
            reason.join("; "),
        ]);
    }
    let same = found
        .iter()
        .filter(|(_, _, outcome)| matches!(outcome, Outcome::Same));
    let end = format!(
        "{} of {} files stay as they are. Nothing was changed, no command was run.\n",
        same.count(),
        found.len()
    );
    super::print(&(table(&rows) + &end));
    Ok(diff::status(&found))
}

/// The result and reason columns for an outcome.
fn columns(outcome: &Outcome, exists: bool) -> (&'static str, Option<String>) {
    match outcome {
        Outcome::Same => ("same", None),
        Outcome::Changes { .. } if !exists => ("new", Some("there is no such file yet".to_owned())),
        Outcome::Changes { difference } => ("changes", Some(summary(difference))),
        Outcome::Waits { key } => ("stays", Some(format!("key {key} does not exist"))),
        Outcome::Fault { message, hint, .. } => {
            let hint = hint
                .as_ref()
                .map_or_else(String::new, |hint| format!(" ({hint})"));
            ("fails", Some(format!("{message}{hint}")))
        }
    }
}

/// Summarizes a diff: the first removed and added line with their counts. Other lines, such as mode changes, are
/// copied.
fn summary(difference: &str) -> String {
    let lines = || {
        let lines = difference.lines();
        lines.filter(|line| {
            !["---", "+++", "@@"]
                .iter()
                .any(|head| line.starts_with(head))
        })
    };
    let mut parts = Vec::new();
    for (sign, action) in [('-', "removed"), ('+', "added")] {
        let mut changed = lines().filter_map(|line| line.strip_prefix(sign));
        if let Some(first) = changed.next() {
            let first: String = first.trim().chars().take(DISPLAY_CHARS_MAX).collect();
            let extra = match changed.count() {
                0 => String::new(),
                extra => format!(" and {extra} more"),
            };
            parts.push(format!("{first:?}{extra} {action}"));
        }
    }
    let others = lines().filter(|line| !line.starts_with(['-', '+', ' ', '\\']));
    parts.extend(others.filter(|line| !line.is_empty()).map(str::to_owned));
    parts.join(", ")
}

fn table(rows: &[Row]) -> String {
    let head = ["resource", "file", "result", "why"].map(str::to_owned);
    agent::table::align(&[&[head], rows].concat()).join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_in_one_line() {
        for (difference, columns) in [
            (
                "--- /a\n+++ /a (rendered)\n@@ -1,2 +1,3 @@\n same\n-port 1\n+port 2\n+port 3\n",
                "\"port 1\" removed, \"port 2\" and 1 more added",
            ),
            ("mode 0600 -> 0644\n", "mode 0600 -> 0644"),
        ] {
            assert_eq!(summary(difference), columns);
        }
    }

    #[test]
    fn columns_are_as_wide_as_their_widest() {
        let rows = [
            ["a", "/etc/a", "same", ""],
            ["nginx", "/n", "changes", "why"],
        ];
        let rows = rows.map(|row| row.map(str::to_owned));
        let wanted = "resource  file    result   why\na         /etc/a  same\nnginx     /n      changes  why\n";
        assert_eq!(table(&rows), wanted);
    }
}
