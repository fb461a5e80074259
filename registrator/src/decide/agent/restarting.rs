//! The instances of a container that has exited and waits for its restart. It has no address and so no record, but the
//! agent's status names it, so that other hosts can say why its routes fail.

use std::net::{Ipv4Addr, SocketAddr};

use catalog::agent::Withheld;
use catalog::record::{Record, State};

use super::compact_evaluation::{CompactEvaluation, CompactOutcome};
use super::damping::Damping;
use super::tracked::{Halted, Tracked};
use crate::rules::container::{Container, Run};
use crate::rules::desired::{Rules, evaluate};

/// Lets the rules make a record for a container without an address (RFC 5737). It is never published.
const PLACEHOLDER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// Adds the instances to the new evaluation of a container that waits for its restart, or has just exited and may do so.
pub(super) fn note(
    mut next: CompactEvaluation,
    tracked: &Tracked,
    container: Option<&Container>,
    rules: &Rules,
) -> CompactEvaluation {
    let may_restart = tracked.halted == Some(Halted::Exited) || tracked.is_restarting();
    if let Some(container) = container.filter(|_| may_restart) {
        next.withheld = withheld(tracked, container, rules);
    }
    next
}

/// The instances of its last evaluation, or else those that its labels ask for.
fn withheld(tracked: &Tracked, container: &Container, rules: &Rules) -> Box<[Withheld]> {
    let mut all = instances(&tracked.evaluation);
    if all.is_empty() && container.run == Run::Restarting {
        all = never_seen_running(container, rules);
    }
    let reason = match tracked.damping.is_suppressed() {
        true => Damping::reason(),
        false => "it has exited and waits for its restart".to_owned(),
    };
    for one in &mut all {
        one.state = State::Down;
        one.reason.clone_from(&reason);
    }
    all.into()
}

/// Those of an evaluation, registered or withheld.
pub(super) fn instances(last: &CompactEvaluation) -> Vec<Withheld> {
    let records = last.verdicts.iter().filter_map(|one| match &one.outcome {
        CompactOutcome::Registered(registered) => Record::from_json(&registered.record).ok(),
        CompactOutcome::Skipped(_) => None,
    });
    let mut all = Vec::from_iter(records.map(|record| Withheld::new(&record, State::Down, "")));
    all.extend_from_slice(&last.withheld);
    all
}

/// A run can be shorter than an inspection. Ports that are registered only where they are published stay unknown.
pub(super) fn never_seen_running(container: &Container, rules: &Rules) -> Vec<Withheld> {
    let evaluation = evaluate(&as_running(container), rules, State::Up, "");
    let mut all = evaluation
        .withhold(State::Down, String::new().into())
        .withheld;
    for one in all.iter_mut().filter(|one| one.address.ip() == PLACEHOLDER) {
        one.address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, one.address.port()));
    }
    all
}

/// The container as if it ran, with a placeholder for each missing address.
pub(super) fn as_running(container: &Container) -> Container {
    let mut running = container.clone();
    running.run = Run::Running;
    for network in &mut running.networks {
        network.v4.get_or_insert(PLACEHOLDER);
    }
    running
}
