//! The facts about a container that the report on calls needs. They are kept unpacked, because each status reads them all.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use catalog::grant::service::Service;

use crate::rules::container::{Container, NetworkMode};
use crate::rules::scheme;

#[derive(Clone, Debug)]
pub(super) struct Profile {
    /// The Compose project and service.
    pub(super) compose: Option<(Box<str>, Box<str>)>,
    /// Its name and id.
    pub(super) image: (Box<str>, Box<str>),
    /// Hashes of its networks' names, and of the id of the container whose network it has.
    pub(super) networks: Box<[u64]>,
    /// Its grants, and the service if it is a link. `None` if it has neither.
    pub(super) calls: Option<Box<(Vec<String>, Option<Service>)>>,
    /// The label `muster.single`.
    pub(super) single: Option<bool>,
    pub(super) is_further_replica: bool,
    /// Whether it was disconnected from all its networks.
    pub(super) is_detached: bool,
    pub(super) has_volume: bool,
}

impl Profile {
    pub(super) fn new(container: &Container) -> Self {
        let label = |name: &str| {
            container
                .labels
                .get(name)
                .map(|value| Box::from(value.as_str()))
        };
        let owner = match &container.network_mode {
            NetworkMode::Container(owner) => owner,
            _ => &container.id,
        };
        let names = container
            .networks
            .iter()
            .map(|one| &one.name)
            .chain([owner]);
        let hash = |name: &String| {
            let mut hasher = DefaultHasher::new();
            name.hash(&mut hasher);
            hasher.finish()
        };
        let setup = &container.setup;
        let is_caller = setup.link.is_some() || !setup.grants.is_empty();
        Self {
            compose: label("com.docker.compose.project").zip(label("com.docker.compose.service")),
            image: (
                container.image.as_str().into(),
                setup.image_id.as_str().into(),
            ),
            networks: names.map(hash).collect(),
            calls: is_caller.then(|| Box::new((setup.grants.clone(), setup.link.clone()))),
            single: scheme::single(&container.labels),
            is_further_replica: container.is_further_replica(),
            is_detached: container.network_mode == NetworkMode::Own
                && container.networks.is_empty(),
            has_volume: setup.has_volume,
        }
    }

    pub(super) fn project(&self) -> Option<&str> {
        self.compose.as_ref().map(|(project, _)| &**project)
    }

    pub(super) fn link(&self) -> Option<&Service> {
        self.calls.as_ref()?.1.as_ref()
    }
}
