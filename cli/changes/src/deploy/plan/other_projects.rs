//! Reads what other projects have under the names of this one, and adds the outcome to the plan.
//! `decide/plan/names.rs` has the rules.

use std::collections::BTreeMap;

use agent::Failure;
use catalog::overrides::{self, Overrides};
use catalog::record::Record;

use crate::deploy::access::context::Context;
use crate::deploy::access::store::Registry;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::plan::labels;
use crate::deploy::decide::plan::names::{Meeting, Names};
use crate::deploy::decide::plan::steps::{Action, Step};
use crate::deploy::terminal::say;
use crate::store::patiently;

/// Without the store's keys, it says so, and the result has no other project.
pub(super) async fn read(
    context: &Context<'_>,
    planned: BTreeMap<String, Vec<Record>>,
    containers: &[Container],
    registry: Option<&Registry>,
) -> Names {
    let (node, project) = (&context.node, &context.project.name);
    let keys = async || -> Result<_, Failure> {
        let registry =
            registry.ok_or_else(|| Failure::new("this host's muster does not answer"))?;
        Ok((
            registry.below(&node.registry).await?,
            registry.below(overrides::PREFIX).await?,
        ))
    };
    let keys = if context.args.dry_run {
        Box::pin(keys()).await
    } else {
        patiently(keys).await
    };
    let (records, overrides) = keys.unwrap_or_else(|failure| {
        let text =
            "warning: it is not known whether other projects use the names of these services";
        say(project, &format!("{text}: {}", failure.message));
        Default::default()
    });
    let mut overrides = Overrides::read(overrides.iter().map(|(key, value)| (&**key, &**value)));
    let started = containers.iter().filter(|container| container.has_run());
    Names {
        project: project.clone(),
        planned,
        present: started
            .flat_map(|container| node.records_of(&labels::present(project, container)))
            .collect(),
        stored: records
            .values()
            .flat_map(|json| Record::from_json(json))
            .collect(),
        claims: overrides.take_claims(&node.registry),
        overrides,
        now_ms: agent::clock::unix_millis(),
    }
}

/// Refuses a step that meets another project, unless the user accepts that.
pub(super) fn check(context: &Context<'_>, names: &Names, step: &Step) -> Result<(), Failure> {
    match meetings(names, step).first() {
        Some(meeting) if !context.args.share_names => Err(meeting.refusal(&step.name)),
        _ => Ok(()),
    }
}

/// Prints what a step means for other projects. Returns the keys and values that keep the user's consent.
pub(super) fn announce(context: &Context<'_>, names: &Names, step: &Step) -> Vec<(String, String)> {
    let meetings = meetings(names, step);
    for meeting in &meetings {
        say(&step.name, &format!("it will {meeting}"));
    }
    // Nothing looks a job up by its name.
    if !matches!(step.action, Action::Run | Action::Await | Action::Remove) {
        for note in names.notes(&step.name) {
            say(&step.name, &format!("note: {note}"));
        }
    }
    let acceptance = |meeting: &Meeting| meeting.acceptance(context.node.name(), &names.project);
    meetings.iter().map(acceptance).collect()
}

fn meetings(names: &Names, step: &Step) -> Vec<Meeting> {
    match step.action {
        Action::Start | Action::Run | Action::Update(_) | Action::Follow => {
            names.meetings(&step.name)
        }
        Action::Keep | Action::Await | Action::Restart | Action::Remove => Vec::new(),
    }
}
