//! Which forward auth services belong to a container's own Compose project. A service that the project has had stays its own for
//! as long as the asking container exists, so another project's container of that name never answers in its place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Agent;
use super::inspection::Change;
use crate::rules::container::Container;
use crate::rules::desired::Evaluation;

/// Both by the id of the asking container, and without empty entries.
#[derive(Debug, Default)]
pub(super) struct Logins {
    /// See [`catalog::record::Origin::own_logins`].
    own: BTreeMap<Arc<str>, BTreeSet<String>>,
    /// The services that its project lacks, each as the project and the service.
    foreign: BTreeMap<Arc<str>, Vec<(String, String)>>,
}

impl Logins {
    /// Takes in the evaluation of a running container.
    pub(super) fn evaluated(&mut self, container: &Container, evaluation: &Evaluation) {
        let known = &container.setup.project_services;
        for record in evaluation.records().filter(|_| !known.is_empty()) {
            let project = record
                .container
                .as_ref()
                .and_then(|own| own.project.as_ref());
            for host in record.login_hosts().map(str::to_owned) {
                let id = container.id.as_str().into();
                if known.contains(&host) {
                    self.own.entry(id).or_default().insert(host);
                } else if let Some(project) = project {
                    let (all, login) =
                        (self.foreign.entry(id).or_default(), (project.clone(), host));
                    if !all.contains(&login) {
                        all.push(login);
                    }
                }
            }
        }
    }

    pub(super) fn of(&self, id: &str) -> BTreeSet<String> {
        self.own.get(id).cloned().unwrap_or_default()
    }

    /// Adds the services that the engine no longer lists for the project of an inspected container.
    pub(super) fn complete(&self, container: &mut Container) {
        let services = &mut container.setup.project_services;
        services.extend(self.of(&container.id));
        services.sort();
        services.dedup();
    }

    pub(super) fn removed(&mut self, id: &str) {
        self.own.remove(id);
        self.foreign.remove(id);
    }
}

impl Agent {
    /// Takes in what an earlier agent has saved.
    pub(super) fn recall_logins(&mut self, saved: Vec<(String, BTreeSet<String>)>) {
        for (id, logins) in saved {
            self.queue_inspection(&id, Change::Content);
            self.logins.own.entry(id.into()).or_default().extend(logins);
        }
    }

    /// Inspects the containers again that ask this one for forward auth, and were inspected before it was created.
    pub(super) fn reinspect_askers(&mut self, container: &Container) {
        let label = |name| container.labels.get(&format!("com.docker.compose.{name}"));
        let Some((project, service)) = label("project").zip(label("service")) else {
            return;
        };
        let own = (project.clone(), service.to_ascii_lowercase());
        let askers = self
            .logins
            .foreign
            .extract_if(.., |_, logins| logins.contains(&own));
        let ids: Vec<Arc<str>> = askers.map(|(id, _)| id).collect();
        for id in ids {
            self.queue_inspection(&id, Change::Content);
        }
    }
}
