//! Log lines about the agent's decisions.
//! A warning or skip reason is logged only when it first appears.

use std::collections::BTreeSet;

use super::compact_evaluation::{CompactEvaluation, CompactOutcome};
use super::effect::{Effect, Level, Note};
use super::tracked::Tracked;
use crate::rules::advice::{self, Isolation, Surroundings};
use crate::rules::container::{Container, Run};
use crate::rules::desired::{Evaluation, Rules, SkipReason};

/// Logs the warnings of `rules/advice.rs`: those about a container once for each, and those about the agent once in all.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    pub(super) isolation: Option<Isolation>,
    /// The logged warnings about the agent. Only a new address of its container adds to the few that exist.
    logged: BTreeSet<String>,
}

impl Warnings {
    pub(super) fn log(
        &mut self,
        tracked: &mut Tracked,
        (container, rules, evaluation): (&Container, &Rules, &Evaluation),
        effects: &mut Vec<Effect>,
    ) {
        if container.run != Run::Running {
            return;
        }
        let surroundings = Surroundings {
            isolation: self.isolation,
            ..Surroundings::default()
        };
        let found = advice::warnings(container, rules, evaluation, surroundings);
        for warning in &found {
            let is_new = if warning.is_about_agent {
                self.logged.insert(warning.text.clone())
            } else {
                !tracked.advice.contains(&warning.text)
            };
            if is_new {
                note(effects, Level::Warn, &tracked.name, warning.text.clone());
            }
        }
        tracked.advice = found.into_iter().map(|warning| warning.text).collect();
    }
}

/// Logs the warnings and skip reasons that are in `after` but not in `before`.
pub(super) fn log_changes(
    name: &str,
    before: &CompactEvaluation,
    after: &CompactEvaluation,
    effects: &mut Vec<Effect>,
) {
    // For a registered container, the deregistration logs the same reason.
    let known = |reason: &&SkipReason| {
        before.skipped.as_ref() == Some(*reason) || !before.wanted.is_empty()
    };
    if let Some(reason) = after.skipped.as_ref().filter(|reason| !known(reason)) {
        note(
            effects,
            level_of(reason),
            name,
            format!("not registered: {reason}"),
        );
    }
    for warning in &after.warnings {
        if !before.warnings.contains(warning) {
            note(effects, Level::Warn, name, warning.clone());
        }
    }
    for verdict in after
        .verdicts
        .iter()
        .filter(|verdict| !before.verdicts.contains(verdict))
    {
        if let CompactOutcome::Skipped(reason) = &verdict.outcome {
            let text = format!("port {}: skipped, {reason}", verdict.port);
            note(effects, level_of(reason), name, text);
        }
        let logged = |warning| {
            let mut port_verdicts = before
                .verdicts
                .iter()
                .filter(|known| known.port == verdict.port);
            port_verdicts.any(|known| known.warnings.contains(warning))
        };
        for warning in verdict.warnings.iter().filter(|warning| !logged(warning)) {
            note(
                effects,
                Level::Warn,
                name,
                format!("port {}: {warning}", verdict.port),
            );
        }
    }
}

fn level_of(reason: &SkipReason) -> Level {
    if reason.is_fault() {
        Level::Warn
    } else {
        Level::Info
    }
}

pub(super) fn note(effects: &mut Vec<Effect>, level: Level, subject: &str, text: String) {
    effects.push(Effect::Note(Note {
        level,
        subject: subject.to_owned(),
        text,
    }));
}

#[cfg(test)]
mod tests {
    use catalog::layout::{Kind, Layout};

    use super::*;
    use crate::decide::agent::tests::web;
    use crate::decide::agent::{Action, Agent, Event, Input, Inspected, Now, Settings};
    use crate::rules::container::Port;

    /// Performs the inspections that an input causes, and returns the warnings that are logged.
    fn logged(agent: &mut Agent, input: Input) -> Vec<String> {
        let mut effects = Vec::new();
        agent.step(Now::default(), input, &mut effects);
        let follow = |effect| match effect {
            Effect::Inspect { token, id } => {
                let mut container = web(&id, 0);
                container.exposed.insert(Port::parse("9090").unwrap());
                container.labels.insert("muster.name".into(), "web".into());
                let result = Inspected::Found(Box::new(container));
                logged(agent, Input::Inspected { token, id, result })
            }
            Effect::Note(note) if note.level == Level::Warn => {
                vec![format!("{}: {}", note.subject, note.text)]
            }
            _ => Vec::new(),
        };
        effects.into_iter().flat_map(follow).collect()
    }

    #[test]
    fn a_guess_is_logged_once_and_is_not_an_error_of_the_agent() {
        let mut rules = Rules::new("n", vec![Layout::new(Kind::Native, "s")]);
        rules.internal = true;
        let settings = Settings {
            resync_ms: 60_000,
            seed: 1,
        };
        let mut agent = Agent::new(rules, settings);
        let event = |id: &str, action| {
            Input::Event(Event {
                exit_status: None,
                time_nanos: 0,
                id: id.to_owned(),
                action,
            })
        };
        let inputs = [
            Input::EngineUp,
            event("a", Action::Start),
            event("b", Action::Start),
            event("a", Action::Update),
            Input::Isolation(Isolation::Rootless),
            event("b", Action::Update),
        ];
        let lines = inputs.map(|input| logged(&mut agent, input)).concat();
        let starts = [
            "a: the service web stands for its port 80",
            "b: the service web stands",
            "a: the engine is rootless",
        ];
        assert_eq!(lines.len(), starts.len(), "{lines:#?}");
        for (line, start) in lines.iter().zip(starts) {
            assert!(line.starts_with(start), "{line}");
        }
        assert_eq!(agent.explain("b").unwrap().warnings.len(), 2);
        let faults = agent.status().faults;
        assert!(
            faults.iter().all(|fault| fault.subject == "store"),
            "{faults:?}"
        );
    }
}
