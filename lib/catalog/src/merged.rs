//! Finds services in which unrelated containers have met by accident: they run the same image in different Compose
//! projects, and no label names their service.
//!
//! Records vanish with their containers, so they alone would hand the name to staging when production stops. Each registrator
//! therefore stores that it has seen the name shared, and from then on marks its own records of that name.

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

/// A container in a service.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    pub service: &'a str,
    /// Empty outside Compose.
    pub project: &'a str,
    /// Whether only its image names the service.
    pub is_unnamed: bool,
    /// See [`crate::record::Origin::shared`].
    pub has_shared: bool,
}

impl<'a> Member<'a> {
    /// `None` for a static service.
    #[must_use]
    pub fn of(record: &'a Record) -> Option<Self> {
        Some(Self {
            service: &record.name,
            project: record
                .container
                .as_ref()?
                .project
                .as_deref()
                .unwrap_or_default(),
            is_unnamed: unnamed_in(record).is_some(),
            has_shared: record.origin.as_ref().is_some_and(|origin| origin.shared),
        })
    }
}

/// The services that several Compose projects share or have shared, although a member has not chosen the name. A reader that goes
/// by that name leaves such members out. A container outside Compose is no project, because it may be a client such as
/// `docker run postgres psql`. Beside a project, it is left out unless a label names it.
#[derive(Debug)]
pub struct Shared<'a> {
    /// Each with its projects.
    services: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// All services with a member of a project.
    in_compose: BTreeSet<&'a str>,
}

impl<'a> Shared<'a> {
    pub fn new(members: impl Iterator<Item = Member<'a>>) -> Self {
        let (mut services, mut unnamed) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeSet::new());
        let mut marked = BTreeSet::new();
        for member in members.filter(|member| !member.project.is_empty()) {
            services
                .entry(member.service)
                .or_default()
                .insert(member.project);
            unnamed.extend(member.is_unnamed.then_some(member.service));
            marked.extend(member.has_shared.then_some(member.service));
        }
        let in_compose = services.keys().copied().collect();
        services.retain(|service, projects| {
            (projects.len() > 1 || marked.contains(service)) && unnamed.contains(service)
        });
        Self {
            services,
            in_compose,
        }
    }

    pub fn of_records(records: impl Iterator<Item = &'a Record>) -> Self {
        Self::new(records.filter_map(Member::of))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Whether the name of its service does not say that this record is meant: it may be of another project, or is another port.
    #[must_use]
    pub fn is_ambiguous(&self, record: &Record) -> bool {
        record.is_secondary() || Member::of(record).is_some_and(|member| self.leaves_out(&member))
    }

    /// Whether the member may be of another project than the name of its service means.
    #[must_use]
    pub fn leaves_out(&self, member: &Member<'_>) -> bool {
        let is_stray = member.project.is_empty() && self.in_compose.contains(member.service);
        member.is_unnamed && (is_stray || self.services.contains_key(member.service))
    }

    /// A message for each service.
    #[must_use]
    pub fn messages(self) -> BTreeMap<&'a str, String> {
        let messages = self.services.into_iter().map(|(service, projects)| {
            let is_alone = projects.len() == 1;
            let projects = Vec::from_iter(projects).join(", ");
            let text = if is_alone {
                format!(
                    "the Compose project {projects} has shared the service {service}, which is named after its image, with \
                     another project; give the intended containers the label muster.name"
                )
            } else {
                format!(
                "the Compose projects {projects} share the service {service}, which is named after their image; \
                 separate them with the label muster.name"
            )
            };
            (service, text)
        });
        messages.collect()
    }

    /// The messages with their effect on the readers of native records.
    #[must_use]
    pub fn notes(self) -> Vec<String> {
        let messages = self.messages().into_values();
        messages
            .map(|text| format!("{text}. Until then, DNS and templates leave them out"))
            .collect()
    }
}

/// The notes for a registry.
pub fn of_records<'a>(records: impl Iterator<Item = &'a Record>) -> Vec<String> {
    Shared::of_records(records).notes()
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
        let (project, stray) = (record("redis", Some("shop")), record("redis", None));
        let beside = Shared::of_records([&project, &stray].into_iter());
        assert!(beside.is_ambiguous(&stray) && !beside.is_ambiguous(&project));
        assert!(!Shared::of_records([&stray, &stray].into_iter()).is_ambiguous(&stray));
        for (name, other, expected) in [
            (
                "redis",
                Some("staging"),
                Some("projects shop, staging share the service redis,"),
            ),
            ("redis", None, None),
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
