//! The protections that a proxy would bypass if it took an instance from a list of servers, or for a fixed route.
//!
//! All records of one address on a host lead to the same server, so their routes count together. The instances of one route share
//! its protections, as in `table.rs`. A lost claim, a closed route and a record that waits for its name affect no other address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::merged::unnamed_in;
use crate::record::Record;
use crate::route::fixed::protected_paths;
use crate::route::{Protection, Route};

/// What keeps the instances at one address out of a proxy's list of servers.
#[derive(Debug, PartialEq, Eq)]
pub struct Bypass {
    /// The path prefixes that only protected routes lead to. Never empty.
    pub paths: BTreeSet<String>,
    /// Whether none of them comes from a route that is served with its protection.
    pub is_isolated: bool,
    /// Whether the service also has an instance without such paths.
    pub is_part: bool,
    /// Names the container, and its route or label.
    pub cause: String,
}

/// A route with the record that has it.
type Claim<'a> = (&'a Record, &'a Route);
type MatchKey<'a> = (&'a str, &'a str, bool);

/// For each route, the protected routes that take its requests or some of them, by Compose project and route.
type Shared<'a> = BTreeMap<MatchKey<'a>, BTreeMap<(Option<&'a str>, MatchKey<'a>), Claim<'a>>>;

/// The result for each of the records of one service.
#[must_use]
pub fn of_service(records: &[&Record]) -> Vec<Option<Arc<Bypass>>> {
    let has_protection = |record: &&Record| {
        record.marked_paths().next().is_some() || record.routes.iter().any(is_protected)
    };
    if !records.iter().any(has_protection) {
        return vec![None; records.len()];
    }
    let address = |record: &Record| (record.address, record.port, record.proto);
    let mut addresses = BTreeMap::<_, Vec<&Record>>::new();
    for &record in records {
        let key = (&record.node, address(record));
        addresses.entry(key).or_default().push(record);
    }
    let shared = shared_protections(addresses.values());
    let mut found = BTreeMap::new();
    let mut is_part = false;
    for (key, records) in &addresses {
        let bypass = of_address(records, &shared);
        let is_meant = |record: &&Record| record.wait().is_none() && !record.is_secondary();
        is_part |= bypass.is_none() && records.iter().any(is_meant);
        found.extend(bypass.map(|bypass| (*key, bypass)));
    }
    let found: BTreeMap<_, _> = (found.into_iter())
        .map(|(key, bypass)| (key, Arc::new(Bypass { is_part, ..bypass })))
        .collect();
    let keys = records.iter().map(|record| (&record.node, address(record)));
    keys.map(|key| found.get(&key).cloned()).collect()
}

fn is_protected(route: &Route) -> bool {
    route.options.access.is_protected() || !route.options.closed_parts.is_empty()
}

fn is_restricted(route: &Route) -> bool {
    route.options.access.is_protected() && !route.options.access.is_closed()
}

/// The routes that these records have in common with the other instances of their service.
fn claims<'a>(records: &[&'a Record]) -> Vec<Claim<'a>> {
    let mut claims = Vec::new();
    for &record in records.iter().filter(|record| record.wait().is_none()) {
        let kept = (record.routes.iter()).filter(|route| route.owned_by.is_none());
        claims.extend(kept.map(|route| (record, route)));
    }
    claims
}

fn shared_protections<'a, 'b>(addresses: impl Iterator<Item = &'b Vec<&'a Record>>) -> Shared<'a>
where
    'a: 'b,
{
    let mut shared = Shared::new();
    for records in addresses {
        let claims = claims(records);
        for &(record, protected) in claims.iter().filter(|(_, route)| is_restricted(route)) {
            for &(_, route) in &claims {
                if route.matches(&protected.host, &protected.path) {
                    let key = (unnamed_in(record), protected.match_key());
                    let known = shared.entry(route.match_key()).or_default();
                    known.entry(key).or_insert((record, protected));
                }
            }
        }
    }
    shared
}

fn of_address<'a>(records: &[&'a Record], shared: &Shared<'a>) -> Option<Bypass> {
    let mut served = BTreeMap::new();
    for (record, route) in claims(records) {
        let others = shared.get(&route.match_key()).into_iter().flatten();
        for (&(project, key), &claim) in others {
            // Projects that only have their image in common share no route.
            let projects = project.zip(unnamed_in(record));
            if projects.is_none_or(|(other, own)| other == own) {
                served.insert(key, claim);
            }
        }
    }
    let mut all: Vec<Claim<'a>> = Vec::new();
    for &record in records {
        let is_replaced = |route: &Route| {
            !route.options.access.is_protected() && served.contains_key(&route.match_key())
        };
        let own = record.routes.iter().filter(|route| !is_replaced(route));
        all.extend(own.map(|route| (record, route)));
    }
    all.extend(served.values());
    let routes: Vec<&Route> = all.iter().map(|&(_, route)| route).collect();
    let mut paths = protected_paths(&routes);
    let cause = if paths.is_empty() {
        let marked = |record: &&&Record| record.marked_paths().next().is_some();
        describe_mark(records.iter().find(marked)?)
    } else {
        let is_cause = |&&(_, route): &&Claim<'a>| is_protected(route);
        describe_route(*all.iter().find(is_cause)?)
    };
    paths.extend(records.iter().flat_map(|&record| record.marked_paths()));
    Some(Bypass {
        paths: paths.into_iter().map(str::to_owned).collect(),
        is_isolated: served.is_empty(),
        is_part: false,
        cause,
    })
}

fn name(record: &Record) -> &str {
    let container = record.container.as_ref();
    container.map_or(&record.id, |container| &container.name)
}

fn describe_mark(record: &Record) -> String {
    let name = name(record);
    if (record.origin.as_ref()).is_some_and(|origin| origin.protected) {
        format!(
            "{name} has a protection's label but no route; `muster explain {name}` names the label"
        )
    } else {
        format!("{name} has a protected route to the same port")
    }
}

fn describe_route((record, route): Claim<'_>) -> String {
    let (name, access) = (name(record), &route.options.access);
    let part = (route.options.closed_parts.first()).filter(|_| !access.is_protected());
    let route = part.unwrap_or(route);
    if let Some(reason) = route.closed_reason() {
        return format!("the route {route} of {name} is closed: {reason}");
    }
    let label = |protection: &Protection| match protection {
        Protection::Allowlist(_) => "muster.route.allow",
        Protection::Password(_) => "muster.route.auth",
        Protection::Login(_) => "muster.route.forward-auth",
    };
    let labels: Vec<_> = access.protections().iter().map(label).collect();
    let labels = labels.join(" and ");
    format!("the route {route} of {name} has {labels}, or another proxy's label for that")
}

#[cfg(test)]
mod tests;
