//! What the user sees of a change: lines as it goes, or one JSON object at its end.
//! Agents and the store supply the texts, so control characters are replaced.

use std::process::ExitCode;

use agent::Failure;
use registrator::node::printable;
use serde_json::{Value, json};

use super::decide::log::Edits;
use super::decide::rollout::Progress;

/// The exit status when the store has not answered the last transaction.
pub(super) const UNKNOWN: u8 = 3;

pub(super) enum Outcome {
    Unchanged,
    Checked,
    /// With the change's number, and the number of agents that have tried it.
    Written(u64, usize),
}

#[derive(Default)]
pub(super) struct Report {
    is_json: bool,
    difference: Vec<Value>,
    progress: Vec<Progress>,
    notes: Vec<String>,
}

impl Report {
    pub(super) fn new(is_json: bool) -> Self {
        Self {
            is_json,
            ..Self::default()
        }
    }

    pub(super) fn difference(&mut self, edits: &Edits) {
        for (key, edit) in edits {
            edit.lines(key).for_each(|line| self.say(&line));
            self.difference
                .push(json!({"key": key, "old": edit.shown.0, "new": edit.shown.1}));
        }
    }

    pub(super) fn progress(&mut self, line: Progress) {
        self.say(&format!(
            "{:10} {} ({}): {}",
            line.state, line.host, line.confdir, line.detail
        ));
        self.progress.push(line);
    }

    pub(super) fn note(&mut self, text: String) {
        self.say(&format!("note: {text}"));
        self.notes.push(text);
    }

    pub(super) fn note_once(&mut self, text: String) {
        if !self.notes.contains(&text) {
            self.note(text);
        }
    }

    pub(super) fn finish(self, result: Result<Outcome, Failure>) -> Result<ExitCode, Failure> {
        let (word, number) = match &result {
            Ok(Outcome::Unchanged) => ("unchanged", None),
            Ok(Outcome::Checked) => ("checked", None),
            Ok(Outcome::Written(number, _)) => ("written", Some(number)),
            Err(failure) => (
                if failure.status == UNKNOWN {
                    "unknown"
                } else {
                    "failed"
                },
                None,
            ),
        };
        if self.is_json {
            let error = result.as_ref().err().map(|failure| &failure.message);
            let all = json!({"result": word, "number": number, "error": error, "difference": self.difference, "progress": self.progress, "notes": self.notes});
            print(&all.to_string());
        }
        self.say(&match result.map_err(|failure| Failure {
            message: printable(&failure.message),
            ..failure
        })? {
            Outcome::Unchanged => "nothing to change: the keys are already as wanted".to_owned(),
            Outcome::Checked if self.progress.is_empty() => {
                "no agent reads these keys; nothing was written".to_owned()
            }
            Outcome::Checked => "the checks pass; nothing was written".to_owned(),
            Outcome::Written(number, 0) => {
                format!("change {number} is written; no agent has tried it")
            }
            Outcome::Written(number, _) => {
                format!("change {number} is written; `muster config rollback {number}` undoes it")
            }
        });
        Ok(ExitCode::SUCCESS)
    }

    fn say(&self, line: &str) {
        if !self.is_json {
            print(line);
        }
    }
}

/// A closed terminal must not end a change half way, so write errors are ignored.
pub(super) fn print(line: &str) {
    println!("{}", printable(line));
}
