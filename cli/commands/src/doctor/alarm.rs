//! Pure: decides what the watch tells. A problem is told once it has lasted, and so is its end or a new severity. Its kind
//! and subject identify it, never its text. `watch.rs` keeps the state between runs, and sends the message.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use verdict::Severity;

use super::finding::{LOAD, and_more, words};
use crate::overview::table::printable;

/// Overload must last this many times as long as other problems: by default 15 minutes, which outlasts a build.
const LOAD_FACTOR: u64 = 20;
/// A schedule with longer pauses does not wait for a second run, which could delay a message by a day.
const PAUSE_SECONDS_MAX: u64 = 9 * 60;
/// For each check. `muster doctor` has the rest.
const SHOWN_MAX: usize = 3;
const DETAIL_CHARS_MAX: usize = 500;
/// The kind of a run without a report.
pub(super) const NO_REPORT: &str = "doctor";

/// A finding, as `muster doctor --json` prints it and the alert timer stores it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Reported {
    what: String,
    kind: String,
    subject: String,
    /// `doctor` prints it as `severity`, and the stored format has `state`.
    #[serde(alias = "severity")]
    state: Severity,
    detail: String,
    advice: String,
    /// The hosts that had an outage when it was found. They cannot hide it.
    #[serde(default)]
    seen_without: BTreeSet<String>,
}

/// What the watch knows between two runs. The keys are a problem's kind and subject, and times are Unix seconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Alarm {
    /// The problems that the operator knows of.
    told: BTreeMap<String, Reported>,
    /// Since when every run has differed from `told`.
    differs_since: BTreeMap<String, u64>,
    /// Version 0.4 has told of a problem, and no message has followed.
    owes_verdict: bool,
    /// The last run since the boot.
    pub(super) looked_at: Option<u64>,
}

pub(super) struct Message {
    /// The worst of the problems that have been told and not ended.
    pub(super) verdict: Severity,
    pub(super) lines: Vec<String>,
    /// The state once the message is sent.
    pub(super) next: Alarm,
}

impl Reported {
    pub(super) fn new(kind: &str, state: Severity, detail: &str) -> Self {
        Self {
            what: kind.to_owned(),
            kind: kind.to_owned(),
            subject: String::new(),
            state,
            detail: detail.to_owned(),
            advice: String::new(),
            seen_without: BTreeSet::new(),
        }
    }

    /// Whether a host cannot report its containers.
    fn is_outage(&self) -> bool {
        ["engine", "host"].contains(&self.kind.as_str())
    }

    /// Whether this keeps `doctor` from seeing the other problem, whose absence then proves nothing.
    fn hides(&self, other: &Self) -> bool {
        match self.kind.as_str() {
            NO_REPORT => true,
            "store" | "no-leader" => !["disk", "backup", NO_REPORT].contains(&other.what.as_str()),
            _ => {
                self.is_outage()
                    && ["route", "container", "label", "call", "published-port"]
                        .contains(&other.kind.as_str())
                    && !other.seen_without.contains(&self.subject)
            }
        }
    }
}

impl Alarm {
    /// Version 0.4 saved the verdict and its findings as lines of text.
    pub(super) fn parse(saved: &str) -> Self {
        serde_json::from_str(saved).unwrap_or_else(|_| Self {
            owes_verdict: saved
                .lines()
                .any(|line| ["warning", "wrong"].contains(&line)),
            ..Self::default()
        })
    }

    /// Takes in the findings of a run. A change must last for `seconds`.
    pub(super) fn look(&mut self, now: u64, found: Vec<Reported>, seconds: u64) -> Option<Message> {
        let found = worst_by_key(found);
        let is_rare = (self.looked_at.replace(now))
            .is_some_and(|last| now.abs_diff(last) > PAUSE_SECONDS_MAX);
        let changes = self.changes(&found);
        self.differs_since
            .retain(|key, _| changes.contains_key(key));
        // By kind, so that routes which fail within the same minute share a message.
        let group = |key: &String, one: &Reported| {
            let name = if one.kind == LOAD { key } else { &one.kind };
            (name.clone(), found.contains_key(key))
        };
        let mut due = BTreeSet::new();
        for (key, one) in &changes {
            let age = now.abs_diff(*self.differs_since.entry(key.clone()).or_insert(now));
            let has_lasted = match one.kind == LOAD {
                true => age >= seconds.saturating_mul(LOAD_FACTOR),
                false => age >= seconds || is_rare,
            };
            due.extend(has_lasted.then(|| group(key, one)));
        }
        let (mut next, mut new, mut ended) = (self.clone(), Vec::new(), Vec::new());
        let mut remaining = self.told.clone();
        for (key, one) in changes
            .iter()
            .filter(|(key, one)| due.contains(&group(key, one)))
        {
            next.differs_since.remove(key);
            remaining.remove(key);
            if found.contains_key(key) {
                next.told.insert(key.clone(), one.clone());
                new.push(one);
            } else {
                next.told.remove(key);
                ended.push(one);
            }
        }
        let verdict = next.told.values().map(|one| one.state).max();
        // One problem may turn into another, and no "ok" belongs between them.
        let is_early = verdict.is_none() && found.values().any(|one| one.kind != LOAD);
        let has_news = std::mem::take(&mut next.owes_verdict) || !due.is_empty();
        (has_news && !is_early).then(|| Message {
            verdict: verdict.unwrap_or(Severity::Ok),
            lines: [
                lines(new, None),
                lines(ended, Some("ended")),
                lines(remaining.values().collect(), Some("still")),
            ]
            .concat(),
            next,
        })
    }

    /// The problems that are new, have another severity, or have ended.
    fn changes(&self, found: &BTreeMap<String, Reported>) -> BTreeMap<String, Reported> {
        let new = (found.iter()).filter(|(key, one)| {
            self.told
                .get(*key)
                .is_none_or(|told| told.state != one.state)
        });
        let ended = (self.told.iter()).filter(|(key, told)| {
            !found.contains_key(*key) && !found.values().any(|one| one.hides(told))
        });
        new.chain(ended)
            .map(|(key, one)| (key.clone(), one.clone()))
            .collect()
    }
}

/// Of equally severe findings, the first stays: `doctor` puts a cause before its effects.
fn worst_by_key(mut found: Vec<Reported>) -> BTreeMap<String, Reported> {
    found.retain(|one| one.state >= Severity::Warning);
    found.sort_by_key(|one| std::cmp::Reverse(one.state));
    let mut worst = BTreeMap::new();
    let outages = found.iter().filter(|one| one.is_outage());
    let outages = BTreeSet::from_iter(outages.map(|one| one.subject.clone()));
    for mut one in found {
        one.seen_without.clone_from(&outages);
        worst
            .entry(format!("{} {}", one.kind, one.subject))
            .or_insert(one);
    }
    worst
}

/// New problems look as in `doctor`. Those with a `label` have been told before, so their subject is enough.
fn lines(mut problems: Vec<&Reported>, label: Option<&str>) -> Vec<String> {
    problems.sort_by_key(|one| (std::cmp::Reverse(one.state), &one.what));
    let mut lines = Vec::new();
    for same in problems.chunk_by(|one, other| (one.state, &one.what) == (other.state, &other.what))
    {
        let head = format!(
            "{:<6} {:<12}",
            label.unwrap_or(words(same[0].state).0),
            same[0].what
        );
        for one in same.iter().take(SHOWN_MAX) {
            let is_brief = label.is_some() && !one.subject.is_empty();
            let text = printable(if is_brief { &one.subject } else { &one.detail });
            lines.push(format!("{head} {text:.DETAIL_CHARS_MAX$}"));
            if label.is_none() && !one.advice.is_empty() {
                lines.push(format!("{:<19} → {}", "", printable(&one.advice)));
            }
        }
        if same.len() > SHOWN_MAX {
            let rest = same[SHOWN_MAX..].iter();
            let subjects: Vec<&str> = rest.map(|reported| &*reported.subject).collect();
            lines.push(format!("{head} {}", and_more(&subjects)));
        }
    }
    lines
}

#[cfg(test)]
mod tests;
