//! Finds Compose projects that share a service by accident:
//! they run the same image, and no label names the service.

use std::collections::{BTreeMap, BTreeSet};

use catalog::merged::{Member, Shared};

use crate::rules::desired::{DEFAULT_NAME, Outcome, Rules, Verdict};

/// The service and Compose project of a port that has its default name.
pub(crate) fn unnamed(verdict: &Verdict) -> Option<(&str, &str)> {
    let Outcome::Registered(record) = &verdict.outcome else {
        return None;
    };
    let project = record.container.as_ref()?.project.as_deref()?;
    (verdict.reasons.first()? == DEFAULT_NAME).then_some((&record.name, project))
}

/// A message for each service that occurs with several projects. The items are as from [`unnamed`].
pub(crate) fn merged<'a>(
    unnamed: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<&'a str, String> {
    let members = unnamed.map(|(service, project)| Member {
        service,
        project,
        is_unnamed: true,
        has_shared: false,
    });
    Shared::new(members).messages()
}

/// The services that this host does not yet know to be shared. The items are as from [`unnamed`].
pub(crate) fn unshared<'a>(
    unnamed: impl Iterator<Item = (&'a str, &'a str)>,
    rules: &Rules,
) -> BTreeSet<String> {
    let in_compose = unnamed.filter(|(_, project)| !project.is_empty());
    let services: BTreeSet<&str> = in_compose.map(|(service, _)| service).collect();
    let unshared = services
        .into_iter()
        .filter(|service| !rules.overrides.is_shared(&rules.node, service));
    unshared.map(str::to_owned).collect()
}
