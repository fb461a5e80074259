//! Which records the name of a service means to a reader. Unrelated containers meet in one service if they run the same image and no
//! label names them. Their registrators then mark each record: its project owns the name, or waits (`names.rs`).
//!
//! A record has no mark if version 0.8 has written it, or if its registrator cannot read the claims. [`Shared`] decides for those.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::{Origin, Record, WaitReason};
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

/// The containers of a project, as the subject of a sentence. `project` is empty outside Compose.
#[must_use]
pub fn project_in_words(project: &str) -> String {
    if project.is_empty() {
        "a container outside Compose".to_owned()
    } else {
        format!("the Compose project {project}")
    }
}

/// Why a record does not get the name of its service, as the rest of a sentence that begins with its container or project.
#[must_use]
pub fn wait_in_words(record: &Record) -> Option<String> {
    let (wait, name) = (record.wait()?, &record.name);
    let owner = project_in_words(wait.owner.as_deref().unwrap_or_default());
    let why = match wait.reason {
        WaitReason::Taken if wait.labelled => format!("{owner} has it by a label"),
        WaitReason::Taken => format!("{owner} has it, as long as one of its containers exists"),
        WaitReason::Held => format!(
            "it is held for {owner} until {}",
            wait.until.as_deref().unwrap_or("the hold ends")
        ),
        WaitReason::Displaced => format!("{owner} has taken it with a label"),
        WaitReason::Former => format!("it was the owner, but {owner} took the name in its absence"),
        WaitReason::Undecided => "another project has used it too".to_owned(),
    };
    Some(format!(
        "waits for the name {name}, so templates and DNS leave it out: {why}"
    ))
}

/// A container in a service.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    pub service: &'a str,
    /// Empty outside Compose.
    pub project: &'a str,
    /// Whether only its image names the service.
    pub is_unnamed: bool,
    /// Has its marks.
    pub origin: Option<&'a Origin>,
}

impl<'a> Member<'a> {
    /// `None` for a static service.
    #[must_use]
    pub fn of(record: &'a Record) -> Option<Self> {
        let project = record.container.as_ref()?.project.as_deref();
        Some(Self {
            service: &record.name,
            project: project.unwrap_or_default(),
            is_unnamed: unnamed_in(record).is_some(),
            origin: record.origin.as_ref(),
        })
    }

    #[must_use]
    pub fn waits(&self) -> bool {
        self.origin.is_some_and(|origin| origin.waits.is_some())
    }

    fn owns_name(&self) -> bool {
        self.origin.is_some_and(|origin| origin.owns_name)
    }

    fn has_shared(&self) -> bool {
        self.origin.is_some_and(|origin| origin.shared)
    }
}

/// What decides for the unlabelled members without a mark. Beside a marked owner, only those of its project count. Otherwise several
/// Compose projects exclude each other, and one project excludes the containers outside Compose.
#[derive(Debug, Default)]
pub struct Shared<'a> {
    /// The services that several Compose projects share or have shared, each with its projects.
    services: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// All services with a member of a project.
    in_compose: BTreeSet<&'a str>,
    /// The projects of the members that own their name, by service.
    owners: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

impl<'a> Shared<'a> {
    pub fn new(members: impl Iterator<Item = Member<'a>>) -> Self {
        let mut shared = Self::default();
        let (mut unmarked, mut stored) = (BTreeSet::new(), BTreeSet::new());
        for member in members.filter(|member| !member.waits() || member.has_shared()) {
            let Member {
                service, project, ..
            } = member;
            if member.owns_name() {
                shared.owners.entry(service).or_default().insert(project);
            }
            if !project.is_empty() {
                shared.services.entry(service).or_default().insert(project);
                unmarked.extend((member.is_unnamed && !member.waits()).then_some(service));
                stored.extend(member.has_shared().then_some(service));
            }
        }
        shared.in_compose = shared.services.keys().copied().collect();
        shared.services.retain(|service, projects| {
            (projects.len() > 1 || stored.contains(service))
                && unmarked.contains(service)
                && !shared.owners.contains_key(service)
        });
        shared
    }

    pub fn of_records(records: impl Iterator<Item = &'a Record>) -> Self {
        Self::new(records.filter_map(Member::of))
    }

    /// Whether the name of its service does not say that this record is meant: it is of another project, or is another port.
    #[must_use]
    pub fn is_ambiguous(&self, record: &Record) -> bool {
        record.is_secondary() || Member::of(record).is_some_and(|member| self.leaves_out(&member))
    }

    /// Whether the member may be of another project than the name of its service means.
    #[must_use]
    pub fn leaves_out(&self, member: &Member<'_>) -> bool {
        let is_foreign = match self.owners.get(member.service) {
            Some(projects) => !projects.contains(member.project),
            None if member.project.is_empty() => self.in_compose.contains(member.service),
            None => self.services.contains_key(member.service),
        };
        member.waits() || (member.is_unnamed && is_foreign)
    }

    /// A message for each service whose members without a mark exclude each other.
    #[must_use]
    pub fn messages(&self) -> BTreeMap<&'a str, String> {
        let messages = self.services.iter().map(|(service, projects)| {
            let projects: Vec<&str> = projects.iter().copied().collect();
            let text = match projects[..] {
                [project] => format!(
                    "the Compose project {project} has shared the service {service}, which is named after its image, with \
                     another project; give the intended containers the label muster.name"
                ),
                _ => format!(
                    "the Compose projects {} share the service {service}, which is named after their image; \
                     separate them with the label muster.name",
                    projects.join(", ")
                ),
            };
            (*service, text)
        });
        messages.collect()
    }

    /// The messages with their effect on the readers of native records.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let messages = self.messages().into_values();
        messages
            .map(|text| format!("{text}. Until then, DNS and templates leave them out"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Wait;
    use crate::record::tests::example;

    /// `PROJECT[:MARK]`, with `-` for a container outside Compose.
    fn record(text: &str) -> Record {
        let (project, mark) = text.split_once(':').unwrap_or((text, ""));
        let mut record = example();
        "redis".clone_into(&mut record.name);
        let container = record.container.as_mut().unwrap();
        container.image = "library/redis:7".into();
        container.project = (project != "-").then(|| project.into());
        let wait = Wait {
            reason: WaitReason::Taken,
            owner: None,
            labelled: false,
            until: None,
            project: None,
        };
        record.origin = Some(Origin {
            named: mark == "label",
            shared: mark.contains("shared"),
            owns_name: mark == "owns",
            waits: mark.contains("waits").then(|| wait.into()),
            ..Origin::default()
        });
        record
    }

    fn served(records: &[Record]) -> String {
        let shared = Shared::of_records(records.iter());
        let flag = |record| {
            if shared.is_ambiguous(record) {
                '-'
            } else {
                '+'
            }
        };
        records.iter().map(flag).collect()
    }

    #[test]
    fn a_mark_decides_and_records_without_one_never_displace_an_owner() {
        for (members, expected, has_note) in [
            ("prod:owns staging:waits", "+-", false),
            ("staging:waits", "-", false),
            ("-:owns staging:waits", "+-", false),
            ("prod:owns staging prod:shared -", "+-+-", false),
            ("-:owns staging", "+-", false),
            ("prod staging:waits", "+-", false),
            ("- staging:waits", "+-", false),
            ("prod:label prod:owns blue:label", "+++", false),
            ("prod staging", "--", true),
            ("prod:shared", "-", true),
            ("prod staging:waits,shared", "--", true),
            ("prod - -", "+--", false),
            ("- -", "++", false),
            ("-:label prod", "++", false),
        ] {
            let records: Vec<Record> = members.split(' ').map(record).collect();
            assert_eq!(served(&records), expected, "{members}");
            let notes = Shared::of_records(records.iter()).notes();
            assert_eq!(notes.len(), usize::from(has_note), "{members}");
        }
    }

    #[test]
    fn a_reader_that_knows_no_marks_keeps_the_owner_beside_a_waiting_record() {
        let without_marks = |text| {
            let (record, json) = (record(text), record(text).to_json());
            assert_eq!(Record::from_json(json.as_bytes()).unwrap(), record);
            let json = json
                .replace("\"waits\"", "\"a\"")
                .replace("\"owns_name\"", "\"b\"");
            Record::from_json(json.as_bytes()).unwrap()
        };
        for members in [
            ["prod:owns", "staging:waits"],
            ["-:owns", "staging:waits"],
            ["prod:owns", "-:waits"],
        ] {
            assert_eq!(served(&members.map(without_marks)), "+-", "{members:?}");
        }
        assert_eq!(served(&[without_marks("staging:waits")]), "-");
    }
}
