//! Which forward auth services belong to a container's own Compose project. A service that the project has had stays its own for
//! as long as the asking container exists, so another project's container of that name never answers in its place.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::expected::OwnLogins;

use super::Agent;
use super::inspection::Change;
use crate::rules::container::Container;
use crate::rules::desired::Evaluation;

/// Both by the id of the asking container, and without empty entries.
#[derive(Debug, Default)]
pub(super) struct Logins {
    /// Shared with the agent's status.
    pub(super) own: Arc<OwnLogins>,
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
                let id = container.id.as_str();
                if known.contains(&host) {
                    if self.own.get(id).is_none_or(|own| !own.contains(&host)) {
                        Arc::make_mut(&mut self.own)
                            .entry(id.to_owned())
                            .or_default()
                            .insert(host);
                    }
                } else if let Some(project) = project {
                    let (all, login) = (
                        self.foreign.entry(id.into()).or_default(),
                        (project.clone(), host),
                    );
                    if !all.contains(&login) {
                        all.push(login);
                    }
                }
            }
        }
    }

    /// Adds the services that the engine no longer lists for the project of an inspected container.
    pub(super) fn complete(&self, container: &mut Container) {
        let services = &mut container.setup.project_services;
        services.extend(self.own.get(&container.id).into_iter().flatten().cloned());
        services.sort();
        services.dedup();
    }

    pub(super) fn removed(&mut self, id: &str) {
        if self.own.contains_key(id) {
            Arc::make_mut(&mut self.own).remove(id);
        }
        self.foreign.remove(id);
    }
}

impl Agent {
    /// Takes in what an earlier agent has saved.
    pub(super) fn recall_logins(&mut self, saved: OwnLogins) {
        for (id, logins) in saved {
            self.queue_inspection(&id, Change::Content);
            Arc::make_mut(&mut self.logins.own)
                .entry(id)
                .or_default()
                .extend(logins);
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
