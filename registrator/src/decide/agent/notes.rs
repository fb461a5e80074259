//! Log lines about the agent's decisions.
//! A warning or skip reason is logged only when it first appears.

use super::compact_evaluation::{CompactEvaluation, CompactOutcome};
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
