//! Pure: the table of `muster hosts`, followed by the findings of `doctor` on the fleet.
//! `hosts.rs` has the facts that both are made from.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use catalog::fleet::Vote;

use super::hosts::{Fleet, NO_FLEET, Row};
use super::table::{Cell, Style, render_table};
use crate::doctor::fleet::{drain, quorum, versions};
use crate::doctor::relays;

impl Fleet {
    pub(crate) fn page(&self, now: i64, style: Style) -> String {
        match self.rows.is_empty() {
            true => NO_FLEET.to_owned(),
            false => self.table(|_| true, now, style),
        }
    }

    /// Only the hosts that keep the store's data, are drained or have a problem.
    pub(crate) fn short_page(&self, now: i64, style: Style) -> String {
        let matters = |row: &Row| {
            row.vote() != Vote::None
                || !self.answers(row)
                || self.problem(row).is_some()
                || row.drained.is_some()
        };
        self.table(matters, now, style)
    }

    fn table(&self, is_shown: impl Fn(&Row) -> bool, now: i64, style: Style) -> String {
        let shown = self.rows.iter().filter(|row| is_shown(row));
        let rows: Vec<Vec<Cell>> = shown.map(|row| self.cells(row, now)).collect();
        let mut head = vec![
            "HOST",
            "ADDRESS",
            "ROLE",
            "VOTE",
            "VERSION",
            "PARTS",
            "LAST CONTACT",
        ];
        if self.rows.iter().any(|row| self.problem(row).is_some()) {
            head.push("PROBLEM");
        }
        let mut text = render_table(&head, &rows, style);
        if !self.is_current {
            text.push_str("\nnote: this list may be out of date");
        }
        let rows = self.rows.iter();
        let drains = rows.filter_map(|row| Some(drain(&row.host.name, row.drained?)));
        let notes = drains.chain([quorum(self), versions(self)]);
        let notes = notes
            .chain(relays::faults(self))
            .chain(relays::missing(self));
        for note in notes.filter(|note| !note.advice.is_empty()) {
            // Writing to a string cannot fail.
            let _ = write!(text, "\nnote: {}\nhint: {}", note.detail, note.advice);
        }
        if !text.ends_with('\n') {
            text.push('\n');
        }
        text
    }

    /// The values that `--watch` compares between polls, by name.
    pub(crate) fn facts(&self) -> BTreeMap<String, String> {
        let fact = |row: &Row| {
            let (role, vote, program) = (row.role(), self.vote(row), row.program());
            let mut text = format!("{} {role} {vote} {program}", row.host.address);
            if !self.answers(row) {
                text.push_str(", silent");
            }
            text.extend(row.problem().map(|problem| format!(": {problem}")));
            (format!("host {}", row.host.name), text)
        };
        let mut facts: BTreeMap<String, String> = self.rows.iter().map(fact).collect();
        if !self.is_current {
            facts.insert("majority".to_owned(), quorum(self).detail);
        }
        facts
    }
}
