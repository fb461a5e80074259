//! Finds Compose projects that share a service by accident:
//! they run the same image, and no label names the service.

use std::collections::{BTreeMap, BTreeSet};

use crate::rules::desired::{DEFAULT_NAME, Outcome, Verdict};

/// The service and Compose project of a port that has its default name.
pub(crate) fn unnamed(verdict: &Verdict) -> Option<(&str, &str)> {
    let Outcome::Registered(record) = &verdict.outcome else {
        return None;
    };
    let project = record.container.as_ref()?.project.as_deref()?;
    (verdict.reasons.first()? == DEFAULT_NAME).then_some((&record.name, project))
}

/// A message for each service that occurs with several projects.
pub(crate) fn merged<'a>(
    unnamed: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<&'a str, String> {
    let mut services: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (service, project) in unnamed {
        services.entry(service).or_default().insert(project);
    }
    services.retain(|_, projects| projects.len() > 1);
    let messages = services.into_iter().map(|(service, projects)| {
        let projects = Vec::from_iter(projects).join(", ");
        let text = format!(
            "the Compose projects {projects} share the service {service}, which is named after their image; \
             separate them with the label muster.name"
        );
        (service, text)
    });
    messages.collect()
}
