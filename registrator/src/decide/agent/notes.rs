//! Log lines about the agent's decisions.
//! A warning or skip reason is logged only when it first appears.

use super::decided::{CompactEvaluation, CompactOutcome};
use super::effect::{Effect, Level, Note};
use crate::rules::desired::SkipReason;

/// Logs the warnings and skip reasons that are in `after` but not in `before`.
pub(super) fn log_changes(
    name: &str,
    before: &CompactEvaluation,
    after: &CompactEvaluation,
    effects: &mut Vec<Effect>,
) {
    // For a registered container, the deregistration logs the same reason.
    let known =
        |why: &&SkipReason| before.skipped.as_ref() == Some(*why) || !before.wanted.is_empty();
    if let Some(why) = after.skipped.as_ref().filter(|why| !known(why)) {
        note(
            effects,
            level_of(why),
            name,
            format!("not registered: {why}"),
        );
    }
    for warning in &after.warnings {
        if !before.warnings.contains(warning) {
            note(effects, Level::Warn, name, warning.clone());
        }
    }
    for ruling in after
        .verdicts
        .iter()
        .filter(|ruling| !before.verdicts.contains(ruling))
    {
        if let CompactOutcome::Skipped(why) = &ruling.outcome {
            let text = format!("port {}: skipped, {why}", ruling.port);
            note(effects, level_of(why), name, text);
        }
        let logged = |warning| {
            let mut of_port = before
                .verdicts
                .iter()
                .filter(|known| known.port == ruling.port);
            of_port.any(|known| known.warnings.contains(warning))
        };
        for warning in ruling.warnings.iter().filter(|warning| !logged(warning)) {
            note(
                effects,
                Level::Warn,
                name,
                format!("port {}: {warning}", ruling.port),
            );
        }
    }
}

fn level_of(why: &SkipReason) -> Level {
    if why.is_fault() {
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
