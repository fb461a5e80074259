//! Asks the engine which services a container's Compose project has. A stopped container has no record, but its name must not
//! lead forward auth to another project.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use syntax::percent;

use super::Engine;
use crate::rules::container::{Container, Run};

const PROJECT: &str = "com.docker.compose.project";
const SERVICE: &str = "com.docker.compose.service";
/// Parts of the names of the labels that can give a route forward auth.
const LABELS: [&str; 4] = ["forward-auth", ".policy", "traefik.", "caddy"];

/// Not `bollard`'s type, for the reason at [`super::wire::ListEntry`].
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    labels: Option<BTreeMap<String, String>>,
}

impl Engine {
    /// See [`crate::rules::setup::Setup::project_services`].
    pub(super) async fn project_services(
        &self,
        container: &Container,
    ) -> Result<Vec<String>, String> {
        let mut keys = container.labels.keys().map(|key| key.to_ascii_lowercase());
        let may_ask = container.run == Run::Running
            && keys.any(|key| LABELS.iter().any(|part| key.contains(part)));
        let Some(project) = container.labels.get(PROJECT).filter(|_| may_ask) else {
            return Ok(Vec::new());
        };
        let filters = serde_json::json!({"label": [format!("{PROJECT}={project}")]});
        let filters = percent::component(&filters.to_string());
        let path = format!("/containers/json?all=true&filters={filters}");
        let response = self.call(async |client| client.json::<Vec<Entry>>(&path).await);
        let entries = response.await.map_err(|failure| failure.reason)?;
        let names = entries
            .into_iter()
            .filter_map(|entry| entry.labels?.remove(SERVICE));
        let names = names.chain(container.labels.get(SERVICE).cloned());
        let names: BTreeSet<String> = names.map(|name| name.to_ascii_lowercase()).collect();
        Ok(names.into_iter().collect())
    }
}
