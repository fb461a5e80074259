//! The way back from a stop-first update, in which Compose removes the old containers.
//!
//! A spare is a container that never runs. Its labels describe an old container and how the service did before the update.
//! It keeps that container's image and volumes from being pruned. It outlasts a killed run, and the secrets in the description
//! never leave the engine.
//!
//! Compose cannot do this: it keeps no container beside one with the same `container_name`, and the earlier file is
//! gone.

use std::time::{Duration, UNIX_EPOCH};

use agent::Failure;
use catalog::timestamp::parse_nanos;
use serde_json::json;
use syntax::percent::component;

use crate::deploy::decide::container::{Container, repository};
use crate::deploy::decide::sight::Sight;
use crate::deploy::engine::Engine;

const SERVICE_LABEL: &str = "muster-deploy.spare-of";
const ORIGINAL_LABEL: &str = "muster-deploy.original";
const BASELINE_LABEL: &str = "muster-deploy.baseline";
/// Ends the name of a spare, and is the tag of an old image that has lost its own.
const SUFFIX: &str = "before-deploy";
/// Is added to a spare's name once the new version has failed. Labels cannot be changed.
const RESTORING: &str = "-restoring";
/// On a restored container, the id of its original.
const COPY_LABEL: &str = "muster-deploy.copy-of";
/// After an hour, the version that a killed run left counts as accepted: its data may no longer suit the one before.
const AGE_MAX: Duration = Duration::from_secs(3600);

pub(crate) struct Spares {
    /// `project/service`.
    service: String,
    spares: Vec<Container>,
}

impl Spares {
    pub(crate) async fn find(
        engine: Engine<'_>,
        project: &str,
        service: &str,
    ) -> Result<Self, Failure> {
        let mut found = Self {
            service: format!("{project}/{service}"),
            spares: Vec::new(),
        };
        found.read(engine).await?;
        Ok(found)
    }

    async fn read(&mut self, engine: Engine<'_>) -> Result<(), Failure> {
        self.spares = engine
            .labelled(&[format!("{SERVICE_LABEL}={}", self.service)])
            .await?;
        Ok(())
    }

    pub(crate) fn originals(&self) -> Vec<Container> {
        let original =
            |spare: &Container| serde_json::from_str(spare.labels().get(ORIGINAL_LABEL)?).ok();
        self.spares
            .iter()
            .filter_map(original)
            .map(Container)
            .collect()
    }

    /// The service before the update. A new look would show the unproven version, whose errors would then excuse themselves.
    pub(crate) fn baseline(&self) -> Sight {
        let read =
            |spare: &Container| serde_json::from_str(spare.labels().get(BASELINE_LABEL)?).ok();
        self.spares.iter().find_map(read).unwrap_or_default()
    }

    /// Whether a recent run has replaced or stopped the originals, and has not come to a verdict.
    pub(crate) fn are_needed(&self, present: &[Container]) -> bool {
        let runs = |original: &Container| {
            present
                .iter()
                .any(|one| one.id() == original.id() && one.is_running())
        };
        !present.is_empty() && self.are_recent() && !self.originals().iter().all(runs)
    }

    /// Whether a recent run has given the new version up, and has not finished restoring the originals.
    pub(crate) fn are_restoring(&self) -> bool {
        self.are_recent() && self.spares.iter().any(is_restoring)
    }

    fn are_recent(&self) -> bool {
        let is_recent = |spare: &Container| {
            let created = parse_nanos(spare.text("/Created"))
                .unwrap_or(0)
                .unsigned_abs();
            (UNIX_EPOCH + Duration::from_nanos(created))
                .elapsed()
                .unwrap_or_default()
                < AGE_MAX
        };
        self.spares.iter().all(is_recent)
    }

    pub(crate) async fn make(
        &mut self,
        engine: Engine<'_>,
        originals: &[Container],
        before: &Sight,
    ) -> Result<(), Failure> {
        for one in originals {
            // An image that Compose has built names its project.
            let labels = json!({SERVICE_LABEL: self.service, ORIGINAL_LABEL: one.0.to_string(), "muster.enable": "false",
                BASELINE_LABEL: json!(before).to_string(), "com.docker.compose.project": ""});
            let body = json!({"Image": one.text("/Image"), "Entrypoint": ["/never-runs"], "Labels": labels,
                "HostConfig": {"NetworkMode": "none", "VolumesFrom": [one.id()]}});
            engine
                .post(
                    &format!("/containers/create?name={}-{SUFFIX}", one.name()),
                    Some(&body),
                )
                .await?;
        }
        self.read(engine).await
    }

    /// Records that the new version has failed, so that no later run tries it again.
    pub(crate) async fn mark_restoring(&self, engine: Engine<'_>) -> Result<(), Failure> {
        for spare in self.spares.iter().filter(|one| !is_restoring(one)) {
            let (id, name) = (spare.id(), spare.name());
            let path = format!("/containers/{id}/rename?name={name}{RESTORING}");
            engine.post(&path, None).await?;
        }
        Ok(())
    }

    /// Puts the originals in the place of the present containers, without starting them.
    pub(crate) async fn restore(
        &self,
        engine: Engine<'_>,
        present: Vec<Container>,
    ) -> Result<(), Failure> {
        let originals = self.originals();
        let (left, new): (Vec<_>, Vec<_>) = present
            .into_iter()
            .partition(|one| originals.iter().any(|original| stands_for(one, original)));
        engine.remove(&new).await?;
        let is_missing = |original: &&Container| !left.iter().any(|one| stands_for(one, original));
        for one in originals.iter().filter(is_missing) {
            let (mut body, networks) = one.copy(&image_name(engine, one).await?);
            body["Labels"][COPY_LABEL] = one.id().into();
            engine
                .post(
                    &format!("/containers/create?name={}", component(one.name())),
                    Some(&body),
                )
                .await?;
            for (network, body) in networks {
                engine
                    .post(
                        &format!("/networks/{}/connect", component(&network)),
                        Some(&body),
                    )
                    .await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn discard(&mut self, engine: Engine<'_>) -> Result<(), Failure> {
        engine.remove(&std::mem::take(&mut self.spares)).await
    }
}

fn is_restoring(spare: &Container) -> bool {
    spare.name().ends_with(RESTORING)
}

/// Whether it is the original, or a copy that a killed run has started. One that never ran may lack some networks.
fn stands_for(container: &Container, original: &Container) -> bool {
    let is_copy = container
        .labels()
        .get(COPY_LABEL)
        .is_some_and(|id| id == original.id());
    container.id() == original.id() || (is_copy && container.is_running())
}

/// A name for the container's image, whose tag may have moved. Its id would not do: a service is named after its image.
async fn image_name(engine: Engine<'_>, container: &Container) -> Result<String, Failure> {
    let (name, id) = (container.text("/Config/Image"), container.text("/Image"));
    if engine.image(name).await?.1 == id {
        return Ok(name.to_owned());
    }
    let repository = repository(name);
    engine
        .post(
            &format!(
                "/images/{id}/tag?repo={}&tag={SUFFIX}",
                component(repository)
            ),
            None,
        )
        .await?;
    Ok(format!("{repository}:{SUFFIX}"))
}
