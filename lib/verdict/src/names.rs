//! The containers that wait for a name or a route because another project with their image has it. Their records say why.

use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::line;
use catalog::merged::{Shared, project_in_words, unnamed_in, wait_in_words};
use catalog::record::{Record, WaitReason};
use catalog::route::lock;

use crate::services::name_of;
use crate::{Finding, Severity, Verdict, word};

/// The word under which `muster doctor` lists them.
const CHECK: &str = "services";
const KIND: &str = "name";

impl Finding {
    /// The note for a record that waits for its name. `project` is empty outside Compose.
    #[must_use]
    pub fn waiting(record: &Record, project: &str) -> Option<Self> {
        let (service, container) = (word(&record.name), word(name_of(record)));
        let (subject, target) = if project.is_empty() {
            (
                format!("the container {container}"),
                format!("container/{container}"),
            )
        } else {
            (
                format!("{} ({container})", project_in_words(project)),
                word(project),
            )
        };
        let give = |target: &str| format!("`muster services {service} --give-to {target}`");
        let wait = record.wait()?;
        let hint = match (wait.reason, wait.owner.as_deref()) {
            (WaitReason::Displaced, owner) => {
                let keep = owner.filter(|owner| !owner.is_empty());
                let keep = keep
                    .map(|owner| format!("; if the label is right, run {}", give(&word(owner))));
                format!(
                    "remove the container that has the label muster.name={service}, or give it another name{}",
                    keep.unwrap_or_default()
                )
            }
            _ if wait.labelled => format!(
                "to share the service, give it the label muster.name={service}; otherwise give it a name of its own with that label"
            ),
            _ => format!(
                "if it should have the name, run {}; otherwise give it a name of its own with the label muster.name",
                give(&target)
            ),
        };
        let text = format!("{subject} on {} {}", record.node, wait_in_words(record)?);
        Some(Self {
            service: line(&record.name),
            hint,
            ..Self::note(CHECK, line(&text)).about(KIND, format!("{service}/{target}"))
        })
    }
}

/// A finding for each project that waits for a name, and for each name that records without marks share. It is a warning if an owner
/// has lost the name, or if the name has no instance and `is_asked_for` holds for the waiting record.
pub(crate) fn of_records<'a>(
    records: impl Iterator<Item = &'a Record> + Clone,
    is_asked_for: impl Fn(&Record) -> bool,
) -> Vec<Finding> {
    let shared = Shared::of_records(records.clone());
    let mut waiting = BTreeMap::new();
    for record in records.clone().filter(|record| record.wait().is_some()) {
        let project = unnamed_in(record).unwrap_or_default();
        waiting.entry((&record.name, project)).or_insert(record);
    }
    let served = records.filter(|record| !waiting.is_empty() && !shared.is_ambiguous(record));
    let served: BTreeSet<&String> = served.map(|record| &record.name).collect();
    let findings = waiting
        .into_iter()
        .filter_map(|((service, project), record)| {
            let mut finding = Finding::waiting(record, project)?;
            let has_lost = matches!(
                record.wait()?.reason,
                WaitReason::Displaced | WaitReason::Former
            );
            if has_lost || (!served.contains(service) && is_asked_for(record)) {
                finding.severity = Severity::Warning;
            }
            Some(finding)
        });
    let unmarked = shared
        .messages()
        .into_iter()
        .map(|(service, text)| Finding {
            service: line(service),
            hint: "DNS and templates leave them out until then".to_owned(),
            ..Finding::note(CHECK, line(&text)).about(KIND, line(service))
        });
    findings.chain(unmarked).collect()
}

impl Verdict<'_> {
    pub(crate) fn name_findings(&self) -> Vec<Finding> {
        // muster does not see the queries of DNS clients. A container with a route has another use than its name.
        let is_asked_for = |record: &Record| {
            self.keys.named_by_templates.contains(&record.name)
                || self.graph.links_to(&record.name).next().is_some()
                || (self.keys.has_dns && record.routes.is_empty())
        };
        let mut findings = of_records(self.records.iter().copied(), is_asked_for);
        findings.extend(self.lost_routes());
        findings
    }

    /// A project that waits for the route of another project with its image may be the new half of a blue-green update.
    fn lost_routes(&self) -> BTreeSet<Finding> {
        let lost = self.records.iter().flat_map(|record| {
            let routes = record.routes.iter();
            routes
                .filter(|route| route.owned_by.as_ref() == Some(&record.name))
                .map(move |route| (record, route))
        });
        let findings = lost.filter_map(|(record, route)| {
            let (project, service) = (unnamed_in(record)?, word(&record.name));
            let text = format!(
                "{} waits for the route {route}: another project with its image has it, and keeps it for the hold after its last container stops",
                project_in_words(project)
            );
            let hint = format!(
                "to share the route, as in a blue-green update, give both the label muster.name={service}. To move it, stop the other project and run \
                 `muster ctl del '{}{}'`",
                self.keys.lock_prefix(), line(&lock::name(route)).replace('\'', "_")
            );
            Some(Finding {
                service: line(&record.name),
                ..Finding::warning("routes", line(&text), hint).about(KIND, line(&format!("{route}/{project}")))
            })
        });
        findings.collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{Keys, Severity, judge};

    fn record(project: &str, origin: &Value) -> (String, Value) {
        let (key, mut record) = crate::tests::record("db", project, project);
        record["container"]["image"] = json!("db:1");
        record["container"]["project"] = json!(project);
        record["routes"] = json!([]);
        record["origin"] = origin.clone();
        (key, record)
    }

    #[test]
    fn a_waiting_project_is_a_warning_if_it_was_the_owner_or_a_reader_has_no_instance() {
        use Severity::{Note, Warning};
        for (reason, has_owner, reader, expected) in [
            ("taken", true, "template", Note),
            ("taken", false, "", Note),
            ("taken", false, "template", Warning),
            ("held", false, "dns", Warning),
            ("undecided", false, "template", Warning),
            ("former", true, "", Warning),
            ("displaced", true, "", Warning),
        ] {
            let mut keys = Keys::default();
            let waiting = record(
                "staging",
                &json!({"waits": {"reason": reason, "owner": "prod"}}),
            );
            let owner = has_owner.then(|| record("prod", &json!({"owns_name": true})));
            for (key, record) in owner.into_iter().chain([waiting]) {
                keys.add(&key, record.to_string().as_bytes(), 1);
            }
            let confd = json!({
                "agent": "confd", "version": 1, "node": "h1", "program": "", "since": "", "confdir": "", "revision": 1, "resources": [],
                "listings": {"app": {"prefixes": ["/services/db/"]}},
            });
            let dns = json!({"agent": "dns", "version": 1, "node": "h1", "program": "", "since": "", "revision": 1, "domains": [], "services": 0});
            match reader {
                "template" => keys.add(
                    "/muster/status/confd/h1/etc",
                    confd.to_string().as_bytes(),
                    1,
                ),
                "dns" => keys.add_status("/muster/status/dns/h1/53", dns.to_string().as_bytes()),
                _ => {}
            }
            let findings = judge(&keys).findings;
            let [only] = &findings[..] else {
                panic!("{reason}: {findings:?}")
            };
            assert_eq!(only.severity, expected, "{reason} {reader}");
            let target = if reason == "displaced" {
                "prod"
            } else {
                "staging"
            };
            assert!(
                only.hint
                    .contains(&format!("`muster services db --give-to {target}`")),
                "{only:?}"
            );
        }
    }
}
