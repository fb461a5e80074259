//! Pure: the table of `muster hosts`, followed by the findings of `doctor` on the fleet.
//! `hosts.rs` has the cells of the table.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use catalog::fleet::Vote;
use verdict::hosts::findings::{drain, quorum, relay_errors, versions};
use verdict::hosts::{Fleet, Row};

use super::hosts::{NO_FLEET, cells, role, vote};
use super::table::{Cell, Style, render_table};

pub(crate) fn page(fleet: &Fleet, now: i64, style: Style) -> String {
    match fleet.rows.is_empty() {
        true => NO_FLEET.to_owned(),
        false => table(fleet, |_| true, now, style),
    }
}

/// Only the hosts that keep the store's data, are drained or have a problem.
pub(crate) fn short_page(fleet: &Fleet, now: i64, style: Style) -> String {
    let matters = |row: &Row| {
        row.vote() != Vote::None
            || !fleet.answers(row)
            || fleet.problem(row).is_some()
            || row.drained.is_some()
    };
    table(fleet, matters, now, style)
}

fn table(fleet: &Fleet, is_shown: impl Fn(&Row) -> bool, now: i64, style: Style) -> String {
    let shown = fleet.rows.iter().filter(|row| is_shown(row));
    let rows: Vec<Vec<Cell>> = shown.map(|row| cells(fleet, row, now)).collect();
    let mut head = vec![
        "HOST",
        "ADDRESS",
        "ROLE",
        "VOTE",
        "VERSION",
        "PARTS",
        "LAST CONTACT",
    ];
    if fleet.rows.iter().any(|row| fleet.problem(row).is_some()) {
        head.push("PROBLEM");
    }
    let mut text = render_table(&head, &rows, style);
    if !fleet.is_current {
        text.push_str("\nnote: this list may be out of date");
    }
    let rows = fleet.rows.iter();
    let drains = rows.filter_map(|row| Some(drain(&row.host.name, row.drained?)));
    let notes = drains.chain([quorum(fleet), versions(fleet)]);
    let notes = notes.chain(relay_errors(fleet));
    for note in notes.filter(|note| !note.hint.is_empty()) {
        // Writing to a string cannot fail.
        let _ = write!(text, "\nnote: {}\nhint: {}", note.text, note.hint);
    }
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

/// The values that `--watch` compares between polls, by name.
pub(crate) fn facts(fleet: &Fleet) -> BTreeMap<String, String> {
    let fact = |row: &Row| {
        let (role, vote, program) = (role(row), vote(fleet, row), row.program());
        let mut text = format!("{} {role} {vote} {program}", row.host.address);
        if !fleet.answers(row) {
            text.push_str(", silent");
        }
        text.extend(row.problem().map(|problem| format!(": {problem}")));
        (format!("host {}", row.host.name), text)
    };
    let mut facts: BTreeMap<String, String> = fleet.rows.iter().map(fact).collect();
    if !fleet.is_current {
        facts.insert("majority".to_owned(), quorum(fleet).text);
    }
    facts
}
