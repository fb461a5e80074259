//! What is wrong behind the user's own proxies: a proxy that has ended, and a service that a template names and that has no instance.

use std::collections::BTreeMap;

use catalog::agent::line;
use catalog::record::{Record, State};
use catalog::served::{ProxyFile, named_service};

use crate::{Finding, Kind, Severity, Verdict, listed, word};

pub(crate) const STOPPED_HINT: &str =
    "start the proxy; its file is current, and confd reloads it as soon as it runs";

impl Verdict<'_> {
    pub(crate) fn own_proxy_findings(&self) -> Vec<Finding> {
        let files = &self.keys.served.files;
        let mut readers = BTreeMap::<&str, Vec<&ProxyFile>>::new();
        for file in files {
            let prefixes = file.listing.drains.prefixes.iter();
            for service in prefixes.filter_map(|prefix| named_service(prefix, self.keys.registry()))
            {
                readers.entry(service).or_default().push(file);
            }
        }
        let mut records = BTreeMap::<&str, Vec<&Record>>::new();
        for record in &self.records {
            records.entry(&record.name).or_default().push(record);
        }
        let unserved = readers.iter().filter_map(|(service, files)| {
            self.without_instance(
                service,
                files,
                records.get(service).map_or(&[], Vec::as_slice),
            )
        });
        gone(files).chain(unserved).collect()
    }

    fn without_instance(
        &self,
        service: &str,
        files: &[&ProxyFile],
        records: &[&Record],
    ) -> Option<Finding> {
        let finding = Finding::of_service(Kind::Unserved, service);
        let name = &finding.service;
        if records.iter().any(|record| record.takes_traffic()) {
            let folder = format!("{}{service}/", self.keys.registry());
            let cut_off = files.iter().filter(|file| {
                file.listing.contents.as_ref().is_some_and(|contents| {
                    let unusable = contents
                        .unusable
                        .iter()
                        .filter(|key| key.starts_with(&folder));
                    unusable.count() >= records.len()
                })
            });
            let names: Vec<&String> = cut_off.map(|file| &file.name).collect();
            return (!names.is_empty()).then(|| Finding {
                text: format!("{} cannot reach any instance of {name}", listed(names)),
                hint: "they run on other hosts; in a fleet, add `reach: fleet` to the resource, and otherwise publish their port".to_owned(),
                ..finding.clone()
            });
        }
        let withheld = self
            .withheld
            .iter()
            .filter(|(_, withheld)| withheld.service == service);
        let mut states = (records.iter().map(|record| record.state))
            .chain(withheld.map(|(_, withheld)| withheld.state));
        // An operator has taken it out of traffic, or it is about to serve.
        let is_intended = states.any(|state| state != State::Down);
        Some(Finding {
            text: format!(
                "{name} has no instance that is up, so the proxy of {} cannot serve it",
                listed(files.iter().map(|file| &file.name))
            ),
            hint: format!(
                "`muster explain {}` shows why; if the service is no longer needed, remove it from the template",
                word(service)
            ),
            severity: if is_intended {
                Severity::Note
            } else {
                Severity::Warning
            },
            ..finding.clone()
        })
    }
}

/// One finding for each host and resource. The files of a `for_each` have one proxy, and a failed reload has a finding of its own.
fn gone(files: &[ProxyFile]) -> impl Iterator<Item = Finding> {
    let gone = files
        .iter()
        .filter(|file| file.listing.is_proxy_gone && file.error.is_none());
    let resources: std::collections::BTreeSet<String> = gone
        .map(|file| {
            file.name
                .splitn(3, '/')
                .take(2)
                .collect::<Vec<_>>()
                .join("/")
        })
        .collect();
    resources.into_iter().map(|name| Finding {
        text: format!("the proxy of {} no longer runs", line(&name)),
        hint: STOPPED_HINT.to_owned(),
        ..Finding::of(Kind::File, &name)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{Keys, judge};

    #[test]
    fn a_proxy_that_has_ended_and_a_named_service_without_an_instance_are_warnings() {
        for (listing, state, expected) in [
            (json!({"is_proxy": true}), Some("up"), None),
            (json!({"is_proxy": true}), Some("draining"), None),
            (
                json!({"is_proxy": true}),
                Some("down"),
                Some("web has no instance that is up"),
            ),
            (
                json!({"is_proxy": true}),
                None,
                Some("web has no instance that is up"),
            ),
            (json!({}), None, None),
            (
                json!({"is_proxy": true, "is_proxy_gone": true}),
                Some("up"),
                Some("the proxy of h1/site no longer runs"),
            ),
            (
                json!({"is_proxy": true, "contents": {"unusable": ["/services/web/a"]}}),
                Some("up"),
                Some("h1/site cannot reach any instance of web"),
            ),
        ] {
            let mut listing = listing;
            listing["prefixes"] = json!(["/services/web/"]);
            let status = json!({
                "agent": "confd", "version": 1, "node": "h1", "program": "", "since": "", "confdir": "", "revision": 1, "resources": [],
                "listings": {"site": listing},
            });
            let mut keys = Keys::default();
            keys.add(
                "/muster/status/confd/h1/etc",
                status.to_string().as_bytes(),
                1,
            );
            if let Some(state) = state {
                let (key, mut record) = crate::tests::record("web", "a", "shop");
                record["state"] = json!(state);
                keys.add(&key, record.to_string().as_bytes(), 1);
            }
            let findings = judge(&keys).findings;
            let warnings: Vec<_> = findings
                .iter()
                .filter(|finding| finding.is_warning())
                .collect();
            match expected {
                Some(start) => assert!(
                    matches!(warnings[..], [only] if only.text.starts_with(start)),
                    "{warnings:?}"
                ),
                None => assert!(warnings.is_empty(), "{warnings:?}"),
            }
        }
    }
}
