//! What the file and the images tell about the containers before they exist: the faults in their labels, their records, and
//! the order of their later updates.

use std::collections::{BTreeMap, BTreeSet};

use agent::Failure;
use catalog::agent::FrontEnd;
use catalog::record::Record;
use registrator::node::Linted;
use registrator::rules::container::Port;

use crate::deploy::access::context::Context;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::plan::labels;
use crate::deploy::decide::plan::order::{Order, Subject, expected_containers};
use crate::deploy::decide::plan::steps::{Action, Step};

use crate::deploy::access::store::Registry;
use crate::deploy::terminal::say;

#[derive(Default)]
pub(crate) struct Lint<'a> {
    /// Empty in a dry run without a running muster.
    pub(crate) front_ends: Vec<FrontEnd>,
    /// The records that each service's containers will get.
    pub(crate) records: BTreeMap<String, Vec<Record>>,
    linted: BTreeMap<&'a str, Linted>,
    /// The project's containers once every service runs.
    containers: Vec<Container>,
    /// The services whose image a dry run has not got.
    without_image: BTreeSet<&'a str>,
}

impl<'a> Lint<'a> {
    pub(crate) async fn new(
        context: &Context<'_>,
        subjects: &[Subject<'a>],
        present: &[Container],
        registry: Option<&Registry>,
    ) -> Result<Self, Failure> {
        let (project, mut lint) = (context.project, Self::default());
        let (mut planned, mut replaced) = (Vec::new(), Vec::new());
        for one in subjects {
            let image = context.engine().image(&project.image(one.name)).await;
            // A name that the engine rejects is an obstacle already.
            let image = image.ok().flatten().unwrap_or_default();
            lint.without_image
                .extend(image.is_null().then_some(one.name));
            if !one.containers_of(one.name).any(Container::is_running) {
                lint.containers
                    .extend(expected_containers(project, one.name, &image));
            }
            replaced.extend(one.containers_of(one.name).map(Container::id));
            planned.push(labels::planned(project, one.name, image));
        }
        lint.containers.extend_from_slice(present);
        let names = subjects.iter().map(|one| one.name);
        lint.linted = names.zip(context.node.lint(&planned, &replaced)).collect();
        for mut planned in planned {
            // Only a container with a port gets a name, and most images declare one.
            if lint.without_image.contains(planned.service.as_str())
                && planned.exposed.is_empty()
                && planned.published.is_empty()
            {
                planned.exposed.extend(Port::parse("80"));
            }
            let records = context.node.records_of(&planned);
            lint.records.insert(planned.service, records);
        }
        if let Some(registry) = registry {
            lint.front_ends = registry.front_ends(&context.node).await?;
        }
        Ok(lint)
    }

    pub(crate) fn refusal(&self, context: &Context<'_>, step: &Step) -> Option<Failure> {
        let service = &context.project.services[&step.name];
        // Without a proxy, another proxy may read the labels itself.
        let has_other_way = self.front_ends.is_empty()
            || service.has_host_network()
            || service.host_ports().next().is_some();
        labels::refusal(step, &self.linted[step.name.as_str()], has_other_way)
    }

    /// Only a dry run prints the remarks, since no change to the file may end them. Each is `printed` once.
    pub(crate) fn print_findings(
        &self,
        context: &Context<'_>,
        step: &Step,
        printed: &mut BTreeSet<String>,
    ) {
        let name = step.name.as_str();
        let shared = labels::shared_route(context.project, name, &self.linted)
            .filter(|_| step.action == Action::Start);
        for fault in self.linted[name].faults.iter().chain(&shared) {
            say(name, &format!("warning: {fault}"));
        }
        if context.args.dry_run {
            for remark in &self.linted[name].remarks {
                let sharing = self
                    .linted
                    .iter()
                    .filter(|(_, linted)| linted.remarks.contains(remark));
                let others: Vec<_> = sharing
                    .map(|(other, _)| *other)
                    .filter(|other| *other != name)
                    .collect();
                let also = if others.is_empty() {
                    String::new()
                } else {
                    format!(" (also for {})", others.join(", "))
                };
                if printed.insert(remark.clone()) {
                    say(name, &format!("note: {remark}{also}"));
                }
            }
        }
    }

    /// How a later update of a service would go.
    pub(crate) fn outlook(&self, context: &Context<'_>, name: &str) -> String {
        let subject = context.subject(name, &self.containers);
        let is_open = self.without_image.contains(name)
            && context.project.services[name]
                .update_config("order")
                .is_none()
            && matches!(subject.order(), Ok(Order::StartFirst));
        let caveat = if is_open {
            ", unless its image declares a further volume"
        } else {
            ""
        };
        subject.outlook(context.args.yes) + caveat
    }
}
