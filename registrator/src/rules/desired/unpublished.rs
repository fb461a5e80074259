//! Adds the ports that are not published to an evaluation, for the relay, the DNS server and templates. The records
//! of published ports stay exactly as they are, and only the native layout gets the others.
//!
//! A single evaluation would rename services with several ports. The added records are marked, and only readers that
//! use the relay or ask by name show them. Other clients of the store know no mark, so `demand.rs` limits the containers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use catalog::record::{Proto, Record};
use catalog::route::{Route, lock};

use super::entries::{layouts, write};
use super::{Evaluation, Outcome, Rules, Verdict};
use crate::rules::container::Container;
use crate::rules::scheme::{self, Scheme};

/// `inside` is the evaluation of the same container at its own address.
pub(super) fn add(
    published: &mut Evaluation,
    inside: Evaluation,
    container: &Container,
    rules: &Rules,
) {
    let scheme = Scheme::new(&container.labels);
    let Some(layouts) = layouts(rules, &scheme, &mut Vec::new()).only_native() else {
        return;
    };
    let decided = published.verdicts.iter().filter(|one| has_address(one));
    let decided = BTreeSet::from_iter(decided.map(|one| one.port));
    let (mut names, mut routes) = (BTreeSet::new(), BTreeSet::new());
    let records = published.verdicts.iter().filter_map(record);
    let withheld = published
        .withheld
        .iter()
        .map(|one| (&one.service, &one.routes));
    for (name, own) in records.map(|one| (&one.name, &one.routes)).chain(withheld) {
        names.insert(name.clone());
        routes.extend(own.iter().map(lock::name));
    }
    let is_new = |route: &Route| !routes.contains(&lock::name(route));
    if !is_asked_for(&inside, container, rules, is_new) {
        return;
    }
    let mut added = Vec::new();
    for mut verdict in inside.verdicts {
        let port = verdict.port;
        if decided.contains(&port) || port.proto != Proto::Tcp {
            continue;
        }
        if let Some(found) = record(&verdict) {
            // The clients of a published service expect its port.
            if names.contains(&found.name) {
                continue;
            }
            let mut found = found.clone();
            found.routes.retain(is_new);
            found.origin.get_or_insert_default().unpublished = true;
            let Ok((keys, _)) = write(&found, &Default::default(), &layouts, &mut published.wanted)
            else {
                continue;
            };
            verdict.keys = keys;
            verdict.reasons.push(
                "not published: only the built-in proxies, resources with `reach: fleet`, and templates and DNS queries that name it on this host get it"
                    .to_owned(),
            );
            verdict.outcome = Outcome::Registered(Arc::new(found));
        } else if !has_address(&verdict) {
            continue;
        }
        added.push(verdict);
    }
    if added.is_empty() {
        return;
    }
    let is_added = |address: SocketAddr| added.iter().any(|one| one.port.number == address.port());
    let checks = inside
        .checks
        .into_iter()
        .filter(|one| is_added(one.address));
    published.checks.extend(checks);
    published.has_refused_script |= inside.has_refused_script;
    let withheld = inside
        .withheld
        .into_iter()
        .filter(|one| is_added(one.address));
    published.withheld.extend(withheld);
    let reserved = inside
        .reserved
        .into_iter()
        .filter(|one| !routes.contains(&one.lock));
    published.reserved.extend(reserved);
    published.single_names.extend(inside.single_names);
    // The first evaluation blames the labels of these ports.
    (published.warnings, published.unsupported) = (inside.warnings, inside.unsupported);
    (published.skipped, published.unrouted) = (None, inside.unrouted);
    published.references.join(inside.references);
    published
        .verdicts
        .retain(|old| added.iter().all(|new| new.port != old.port));
    published.verdicts.append(&mut added);
    published.verdicts.sort_by_key(|verdict| verdict.port);
}

/// Whether the container wants a route that its published ports lack, or the demand names it. The result of a check must
/// not change this, because only a container that is asked for has its checks run.
fn is_asked_for(
    inside: &Evaluation,
    container: &Container,
    rules: &Rules,
    is_new: impl Fn(&Route) -> bool,
) -> bool {
    let records = inside.verdicts.iter().filter_map(record);
    let records = records.map(|one| (&one.name, &one.routes));
    let withheld = inside.withheld.iter();
    let mut all = records.chain(withheld.map(|one| (&one.service, &one.routes)));
    rules.unpublished.as_ref().is_some_and(|demand| {
        // An invalid label hides the name and the routes, and must keep the stored record.
        let is_invalid =
            |one: &Verdict| matches!(&one.outcome, Outcome::Skipped(why) if why.is_invalid());
        let is_labelled = if demand.is_local {
            // A template must find such a service at its first render.
            container.labels.contains_key("muster.name")
        } else {
            // The first copy must become the holder, also before a grant names the service.
            inside.unrouted.is_some() || scheme::single(&container.labels) == Some(true)
        };
        let may_have_record = !demand.is_local || demand.all || !demand.names.is_empty();
        is_labelled
            || container
                .labels
                .keys()
                .any(|label| label.ends_with(catalog::prometheus::PATH))
            || (may_have_record && inside.verdicts.iter().any(is_invalid))
            || all.any(|(name, routes)| {
                (!demand.is_local && routes.iter().any(&is_new)) || demand.covers(container, name)
            })
    })
}

fn record(verdict: &Verdict) -> Option<&Record> {
    match &verdict.outcome {
        Outcome::Registered(record) => Some(record),
        Outcome::Skipped(_) => None,
    }
}

/// Whether a port has an address, or may have one. Only such a port has reasons, also while a check keeps it out.
fn has_address(verdict: &Verdict) -> bool {
    !verdict.reasons.is_empty()
        || matches!(&verdict.outcome, Outcome::Skipped(why) if why.is_invalid())
}
