//! [pure] What a change knows of one agent: its answer to the check, its instances, and how far it has come.
//! `rollout.rs` gives the agents their turns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::change::{Reply, Step};
use catalog::record::Record;

use super::observation::{AgentStatus, Observation};
use super::rollout::Progress;

#[derive(Debug, Default)]
pub(super) struct Agent {
    pub(super) status: AgentStatus,
    pub(super) state: State,
    pub(super) asked_at: Duration,
    /// Whether a line has said that the change waits for it.
    pub(super) is_named: bool,
    pub(super) reply: Reply,
    /// [`Reply::kind`] and the names of its services.
    pub(super) kind: (String, BTreeSet<String>),
    pub(super) instances: BTreeMap<String, Record>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Asked,
    Unaffected,
    /// It cannot try the values, or has gone.
    Skipped,
    Checked,
    Passed,
    Failed,
}

impl Agent {
    pub(super) fn progress(&self, state: &'static str, detail: &str) -> Progress {
        Progress {
            host: self.status.host.clone(),
            confdir: self.status.confdir.clone(),
            state,
            detail: detail.to_owned(),
        }
    }

    /// Names the program that reads its files, by the containers if they are known.
    pub(super) fn program(&self) -> String {
        let containers = self
            .instances
            .values()
            .filter_map(|record| record.container.as_ref());
        let names: BTreeSet<&String> = containers.map(|container| &container.name).collect();
        let AgentStatus { host, confdir, .. } = &self.status;
        if names.is_empty() {
            format!("the program that confd configures on {host} ({confdir})")
        } else {
            format!("{} on {host}", verdict::listed(names))
        }
    }

    /// Takes the answer to the check.
    pub(super) fn checked(&mut self, observation: &Observation) -> Progress {
        self.instances = observation.instances(&self.status, &self.reply.restarts);
        self.kind = (
            self.reply.kind.clone(),
            self.instances
                .values()
                .map(|record| record.name.clone())
                .collect(),
        );
        let (state, word, detail) = match (self.reply.files.join(", "), &self.reply.note) {
            (files, None) if files.is_empty() => (
                State::Unaffected,
                "unaffected",
                "no file changes".to_owned(),
            ),
            (files, Some(note)) if files.is_empty() => (State::Skipped, "skipped", note.clone()),
            (files, Some(note)) => (State::Checked, "checked", format!("{files}; not {note}")),
            (files, None) => (State::Checked, "checked", files),
        };
        self.state = state;
        self.progress(word, &detail)
    }

    /// Why it is not yet at the `goal` of its turn.
    pub(super) fn shortfall(
        &self,
        goal: Step,
        observation: Option<&Observation>,
    ) -> Option<String> {
        // An agent that has missed its whole turn has nothing to return from.
        let is_there =
            self.reply.step == goal || (goal, self.reply.step) == (Step::Returned, Step::Checked);
        if !is_there {
            let reason = self
                .reply
                .note
                .as_deref()
                .unwrap_or("its reload or verification has not ended");
            return Some(format!("{}: {reason}", self.reply.files.join(", ")));
        }
        let observation = observation?;
        self.instances
            .keys()
            .find(|key| !observation.is_up(key))
            .map(|key| format!("the instance {key} is not up"))
    }
}
