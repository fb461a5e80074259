//! `muster services --give-to`: gives a name that only an image gives to another project. `catalog::names` has the rule.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use catalog::merged::{project_in_words, unnamed_in};
use catalog::names::{self, Claim, Entries, Entry, Party};
use catalog::overrides::Target;
use catalog::record::Record;
use store_client::link::{Link, Retry};
use store_client::mirror::KeyRange;
use store_client::ops;
use store_ctl::failure::Failure;
use store_ctl::process::print_line;

use crate::printable;
use crate::single::poll;

/// Begins a target that is a container, as in `muster drain`. It is the only way to name the containers outside Compose.
const CONTAINER: &str = "container/";

pub(crate) async fn give(
    link: &Link,
    registry: &str,
    service: &str,
    target: &str,
) -> Result<ExitCode, Failure> {
    let project = match target.strip_prefix(CONTAINER) {
        Some(container) => {
            project_of(&records(link, registry, service).await?, service, container)?
        }
        None => target.to_owned(),
    };
    // A host may change its claims between the read and the write.
    poll(
        async || match decide(link, registry, service, &project).await {
            Ok(false) => Err(Failure::error(format!(
                "the claims to {} keep changing",
                printable(service)
            ))),
            other => Ok(other),
        },
    )
    .await??;
    let subject = project_in_words(&project);
    poll(async || {
        let records = records(link, registry, service).await?;
        let is_behind = |record: &&Record| {
            unnamed_in(record).is_some_and(|own| {
                if own == project {
                    record.wait().is_some()
                } else {
                    record.owns_name()
                }
            })
        };
        records.iter().find(is_behind).map_or(Ok(()), |record| {
            let text = format!(
                "{subject} owns {service} now, but the registrator on {} has not followed",
                record.node
            );
            Err(Failure::error(printable(&text))
                .hint(printable(&format!("`muster services {service}` shows why"))))
        })
    })
    .await?;
    print_line(printable(&format!("{subject} has the name {service} now")))?;
    Ok(ExitCode::SUCCESS)
}

/// Rewrites the claims of all hosts. Returns false if one has changed meanwhile.
async fn decide(
    link: &Link,
    registry: &str,
    service: &str,
    project: &str,
) -> Result<bool, Failure> {
    let all = ops::read(&KeyRange::prefix(names::PREFIX.as_bytes()));
    let (mut entries, mut revisions, mut writes) = (Entries::new(), BTreeMap::new(), Vec::new());
    for pair in link.range(Retry::Short, all).await?.kvs {
        let key = String::from_utf8_lossy(&pair.key).into_owned();
        if let Some((host, path)) = names::parse_key(&key) {
            if path.strip_prefix(registry) == Some(service) {
                entries.extend(Entry::from_json(&pair.value).map(|entry| (host.to_owned(), entry)));
                revisions.insert(key, pair.mod_revision);
            }
        } else if Target::from_key(&key)
            .is_some_and(|target| target.shared_service() == Some(service))
        {
            writes.push(ops::delete(&key));
        }
    }
    let mut claims = entries.values().flat_map(|entry| &entry.claims);
    let is_other = |claim: &Claim| claim.party() != Party::new(project, false);
    if let Some(label) =
        claims.find(|claim| claim.labelled && claim.has_container() && is_other(claim))
    {
        let text = format!(
            "{} has the name {service} by a label",
            project_in_words(&label.project)
        );
        let hint = "remove those containers, or change their label muster.name; the same label on both projects shares the service";
        return Err(Failure::error(printable(&text)).hint(hint));
    }
    if !names::give(&mut entries, project) {
        let claims = entries.values().flat_map(|entry| &entry.claims);
        let known = claims.map(|claim| {
            if claim.project.is_empty() {
                "container/NAME"
            } else {
                &claim.project
            }
        });
        let known: BTreeSet<&str> = known.collect();
        let hint = if known.is_empty() {
            "`muster services` lists the names. A name that comes from a label needs no owner"
                .to_owned()
        } else {
            format!("choose one of: {}", verdict::listed(known))
        };
        let text = format!(
            "{} has no claim to the name {service}",
            project_in_words(project)
        );
        return Err(Failure::error(printable(&text)).hint(printable(&hint)));
    }
    for (host, entry) in &entries {
        writes.push(ops::put(
            names::key(host, registry, service),
            entry.to_json(),
            0,
        ));
    }
    let unchanged = revisions
        .iter()
        .map(|(key, revision)| ops::modified_at(key, *revision));
    let write = ops::txn(unchanged.collect::<Vec<_>>(), writes, []);
    Ok(link.txn(Retry::Short, write).await?.succeeded)
}

async fn records(link: &Link, registry: &str, service: &str) -> Result<Vec<Record>, Failure> {
    let folder = KeyRange::prefix(format!("{registry}{service}/").as_bytes());
    let pairs = link.range(Retry::Short, ops::read(&folder)).await?.kvs;
    Ok(pairs
        .iter()
        .flat_map(|pair| Record::from_json(&pair.value))
        .collect())
}

fn project_of(records: &[Record], service: &str, name: &str) -> Result<String, Failure> {
    let mut containers = records
        .iter()
        .filter_map(|record| record.container.as_ref());
    let found = containers
        .find(|container| container.name == name)
        .ok_or_else(|| {
            Failure::error(printable(&format!(
                "no container {name} is registered as {service}"
            )))
            .hint(printable(&format!(
                "`muster services {service}` lists the containers"
            )))
        })?;
    Ok(found.project.clone().unwrap_or_default())
}
