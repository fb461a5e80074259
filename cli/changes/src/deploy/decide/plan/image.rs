//! [pure] Whether the image of a service is pulled or built.

use serde_json::Value;

use crate::deploy::decide::project::Service;

/// Ends the name of a holder, and is the tag of an old image that has lost its own.
pub(crate) const SUFFIX: &str = "before-deploy";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Pull {
    Always,
    Missing,
    Never,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fetch {
    Nothing,
    Build,
    Pull,
    /// Builds it if the pull fails, as Compose does.
    PullOrBuild,
    /// Pulls unless the image here was built or loaded on this host. A registry may have a stranger's image of that name.
    PullUnlessLocal,
}

/// What decides how a service gets its image.
pub(crate) struct ImageFacts<'a> {
    pub(crate) service: &'a Service,
    pub(crate) is_present: bool,
    /// Whether any service of the project builds that image.
    pub(crate) is_built: bool,
    /// Whether an update would have downtime that the file does not ask for, or could upgrade a volume's data.
    pub(crate) is_database: bool,
    /// `--pull`.
    pub(crate) pull: Option<Pull>,
    /// `--build`.
    pub(crate) build: bool,
}

impl ImageFacts<'_> {
    pub(crate) fn fetch(&self) -> Fetch {
        let (policy, can_build) = (
            self.service.pull_policy.as_str(),
            self.service.build.is_some(),
        );
        if can_build && (self.build || (policy == "build" && self.pull.is_none())) {
            return Fetch::Build;
        }
        let chosen = self.pull.or(match policy {
            "always" => Some(Pull::Always),
            "never" | "build" => Some(Pull::Never),
            "missing" | "if_not_present" => Some(Pull::Missing),
            "" if self.is_database => Some(Pull::Missing),
            _ if self.is_built => Some(Pull::Missing),
            _ => None,
        });
        let may_pull = self.service.image.is_some() && chosen != Some(Pull::Never);
        match (self.is_present, chosen) {
            (true, Some(Pull::Always)) if may_pull => Fetch::Pull,
            (true, None) if may_pull => Fetch::PullUnlessLocal,
            (true, _) => Fetch::Nothing,
            (false, _) => match (may_pull, can_build) {
                (true, true) => Fetch::PullOrBuild,
                (true, false) => Fetch::Pull,
                (false, true) => Fetch::Build,
                (false, false) => Fetch::Nothing,
            },
        }
    }
}

/// Whether two images, as the engine describes them, give the same containers.
pub(crate) fn has_same_content(one: &Value, other: &Value) -> bool {
    one["RootFS"].is_object()
        && ["RootFS", "Config", "Architecture"]
            .iter()
            .all(|key| one[key] == other[key])
}

/// Is equal for images that differ only in Compose's labels, as those that it builds for two services from one folder do.
pub(crate) fn fingerprint(image: &Value) -> String {
    let mut config = image["Config"].as_object().cloned().unwrap_or_default();
    let mut labels = config
        .remove("Labels")
        .and_then(|labels| labels.as_object().cloned())
        .unwrap_or_default();
    labels.retain(|name, _| !name.starts_with("com.docker.compose."));
    // The classic builder notes the parent image here.
    config.remove("Image");
    serde_json::json!([image["RootFS"], config, labels]).to_string()
}

/// An image's name as its repository and its tag. A digest is left out.
pub(crate) fn split_tag(image: &str) -> (&str, &str) {
    let name = image.split('@').next().unwrap_or(image);
    let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    tagged.unwrap_or((name, "latest"))
}

/// Whether the name begins with a registry's host. Other names belong to Docker Hub, or to no registry at all.
pub(crate) fn names_registry(image: &str) -> bool {
    let first = image.split_once('/').map(|(first, _)| first);
    first.is_some_and(|first| first.contains(['.', ':']))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Fetch::{Build, Nothing, PullOrBuild, PullUnlessLocal};
    use super::*;

    #[test]
    fn images_from_one_folder_are_the_same_for_all_services() {
        let image = |service, version| {
            let labels = json!({"com.docker.compose.service": service});
            fingerprint(
                &json!({"Id": service, "RootFS": {"Layers": ["a"]}, "Config": {"Labels": labels, "Env": [version]}}),
            )
        };
        assert_eq!(image("web", "V=2"), image("worker", "V=2"));
        assert_ne!(image("web", "V=2"), image("web", "V=3"));
    }

    #[test]
    fn a_registrys_port_is_not_a_tag() {
        for (image, parts, has_registry) in [
            ("app", ("app", "latest"), false),
            ("team/app:2@sha256:1", ("team/app", "2"), false),
            ("r:5000/app", ("r:5000/app", "latest"), true),
            ("r.test/app:2", ("r.test/app", "2"), true),
        ] {
            assert_eq!(
                (split_tag(image), names_registry(image)),
                (parts, has_registry)
            );
        }
    }

    #[test]
    fn a_database_or_an_image_that_was_built_here_is_pulled_only_on_request() {
        let pull = Fetch::Pull;
        for (service, flags, expected) in [
            (json!({"image": "a"}), "", [pull, PullUnlessLocal]),
            (json!({"image": "a"}), "always", [pull, pull]),
            (json!({"image": "a"}), "database", [pull, Nothing]),
            (
                json!({"image": "a", "pull_policy": "always"}),
                "database",
                [pull, pull],
            ),
            (
                json!({"image": "a", "pull_policy": "always"}),
                "never",
                [Nothing, Nothing],
            ),
            (
                json!({"image": "a", "pull_policy": "missing"}),
                "build",
                [pull, Nothing],
            ),
            (
                json!({"image": "a", "build": {}}),
                "",
                [PullOrBuild, Nothing],
            ),
            (json!({"image": "a", "build": {}}), "build", [Build, Build]),
            (json!({"build": {}}), "always", [Build, Nothing]),
            (
                json!({"build": {}, "pull_policy": "build"}),
                "",
                [Build, Build],
            ),
        ] {
            let parsed: Service = serde_json::from_value(service.clone()).unwrap();
            let found = [false, true].map(|is_present| {
                let facts = ImageFacts {
                    service: &parsed,
                    is_present,
                    is_built: parsed.build.is_some(),
                    is_database: flags == "database",
                    pull: clap::ValueEnum::from_str(flags, false).ok(),
                    build: flags == "build",
                };
                facts.fetch()
            });
            assert_eq!(found, expected, "{service} {flags}");
        }
    }
}
