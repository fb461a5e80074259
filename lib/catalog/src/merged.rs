//! Finds services in which unrelated containers have met by accident: they run the same image in different Compose
//! projects, and no label names their service.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::Record;
use crate::route::lock::Owner;

/// The Compose project of a record whose service is named after its image. It is empty for a container outside Compose.
#[must_use]
pub fn unnamed_in(record: &Record) -> Option<&str> {
    let container = record.container.as_ref()?;
    (may_have_image_name(record) && !record.is_named())
        .then(|| container.project.as_deref().unwrap_or_default())
}

/// Who claims the routes of a record.
#[must_use]
pub fn claimant(record: &Record) -> Owner {
    Owner {
        service: record.name.clone(),
        project: unnamed_in(record).map(str::to_owned),
    }
}

/// Whether the service is called like the record's image, with or without the port.
#[must_use]
pub fn has_image_name(record: &Record) -> bool {
    before_image(record) == Some("")
}

/// The same with or without a prefix.
#[must_use]
pub fn may_have_image_name(record: &Record) -> bool {
    before_image(record).is_some_and(|rest| rest.is_empty() || rest.ends_with('-'))
}

/// The start of a service's name that ends with its image's. The registrator may add a prefix and the port.
fn before_image(record: &Record) -> Option<&str> {
    let container = record.container.as_ref()?;
    let image = container.image.split('@').next().unwrap_or_default();
    let image = image.rsplit('/').next().unwrap_or_default();
    let image = image.split(':').next().unwrap_or_default();
    let name = record.name.strip_suffix(&format!("-{}", container.port));
    name.and_then(|name| name.strip_suffix(image))
        .or_else(|| record.name.strip_suffix(image))
}

/// A message for each service that occurs with several projects. The items are services with their [`unnamed_in`].
pub fn messages<'a>(
    unnamed: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<&'a str, String> {
    let mut services: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (service, project) in unnamed {
        services.entry(service).or_default().insert(project);
    }
    services.retain(|_, projects| projects.len() > 1);
    let messages = services.into_iter().map(|(service, mut projects)| {
        let others = match projects.remove("") {
            true => " and containers outside Compose",
            false => "",
        };
        let plural = if projects.len() > 1 { "s" } else { "" };
        let projects = Vec::from_iter(projects).join(", ");
        let text = format!(
            "the Compose project{plural} {projects}{others} share the service {service}, which is named after their image; \
             separate them with the label muster.name"
        );
        (service, text)
    });
    messages.collect()
}

/// The messages for a registry.
pub fn of_records<'a>(records: impl Iterator<Item = &'a Record>) -> Vec<String> {
    let unnamed = records.filter_map(|record| Some((record.name.as_str(), unnamed_in(record)?)));
    messages(unnamed).into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::example;

    #[test]
    fn only_a_service_with_the_name_of_its_image_is_reported() {
        let record = |name: &str, project: Option<&str>| {
            let mut record = example();
            name.clone_into(&mut record.name);
            let container = record.container.as_mut().unwrap();
            (container.image, container.project) =
                ("library/redis:7".into(), project.map(Into::into));
            record
        };
        for (name, other, expected) in [
            (
                "redis",
                Some("staging"),
                Some("projects shop, staging share the service redis,"),
            ),
            (
                "redis",
                None,
                Some("project shop and containers outside Compose share"),
            ),
            ("redis", Some("shop"), None),
            ("cache", Some("staging"), None),
        ] {
            let found = of_records([record(name, Some("shop")), record(name, other)].iter());
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            assert!(
                expected.is_none_or(|text| found[0].contains(text)),
                "{found:?}"
            );
        }
    }
}
