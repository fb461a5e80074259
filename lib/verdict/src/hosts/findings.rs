//! The findings on a fleet's hosts, ports, relays, voters and versions.

use std::collections::BTreeMap;

use catalog::fleet::{Port, Role, Vote};
use catalog::record::State;
use catalog::timestamp::{age, format_seconds};

use super::{Fleet, Row, names};
use crate::{Finding, Kind};

/// The election after a leader's death renews all leases, also its own.
const ELECTION_SECONDS: i64 = 5;

/// One finding for each host with a problem, or one for all.
#[must_use]
pub fn host_findings(fleet: &Fleet, now: i64) -> Vec<Finding> {
    let rows = fleet.rows.iter();
    let mut found: Vec<Finding> = rows.filter_map(|row| host(fleet, row, now)).collect();
    found.extend(relay_errors(fleet));
    if found.is_empty() {
        let answering = fleet.hosts_text();
        let detail = format!("{answering}, and their ports are open from here");
        found.push(Finding::ok("host", detail));
    }
    found
}

/// `now` is in nanoseconds since 1970.
#[must_use]
pub fn host(fleet: &Fleet, row: &Row, now: i64) -> Option<Finding> {
    let (name, port) = (&row.host.name, row.host.port);
    let subject = format!("{name} at {}", row.host.address);
    if fleet.answers(row) {
        let detail = format!("{subject}: {}", row.problem()?);
        let advice = match row.port {
            None | Some(Port::Open) => format!("`muster up` on {name} shows more"),
            // Its port may fail because of the reported problem, such as a wrong address.
            Some(_) if row.reported().is_some() => format!(
                "fix what {name} reports first; then see whether its TCP port {port} is open to the other hosts"
            ),
            Some(_) => format!("open TCP port {port} of {name} to the other hosts"),
        };
        return Some(Finding::warning("host", detail, advice).about(Kind::Host, name));
    }
    let mut detail = format!("{subject} is silent");
    let silence = row.silent_since().and_then(|since| age(since, now));
    if silence
        .zip(row.lease_seconds)
        .is_some_and(|(silent, ttl)| silent > ttl + ELECTION_SECONDS)
    {
        let leader = names(fleet, |row| row.vote() == Vote::Leader);
        let detail =
            format!("{subject} still renews its lease, but does not answer the leader {leader}");
        let advice = format!("open TCP port {port} from {leader} to {name}");
        return Some(Finding::error("host", detail, advice).about(Kind::Host, name));
    }
    if let Some(seconds) = silence {
        detail = format!("{detail} for {}", format_seconds(seconds));
    }
    detail.extend(
        row.reported()
            .map(|text| format!("; from the leader: {text}")),
    );
    detail.extend(row.port_problem().map(|text| format!("; {text}")));
    let mut advice = match row.port {
        Some(Port::Open) => format!(
            "this host reaches its port: see `muster up` on {name}, and if that works, open TCP port {port} between \
             all hosts"
        ),
        Some(Port::Closed) => format!("start `muster up` on {name}"),
        _ => format!("switch it on, or open its TCP port {port} to the other hosts"),
    };
    if fleet.is_current {
        advice = format!("{advice}; if it is gone for good, run `muster hosts remove {name}`");
    }
    Some(Finding::error("host", detail, advice).about(Kind::Host, name))
}

/// A drain outlives a reboot, so it is easily forgotten.
#[must_use]
pub fn drain(node: &str, state: State) -> Finding {
    Finding {
        text: format!("the containers of {node} get no traffic: an override sets them to {state}"),
        hint: format!("`muster undrain node/{node}` ends that"),
        ..Finding::of(Kind::Drain, node)
    }
}

/// A host that answers and has the store's data, if possible a voter.
fn survivor(fleet: &Fleet, is_wanted: impl Fn(&Row) -> bool) -> &str {
    let has_data = |row: &&Row| row.vote() != Vote::None && fleet.answers(row) && is_wanted(row);
    let best = (fleet.rows.iter().filter(has_data)).min_by_key(|row| !row.is_voter());
    best.map_or("a host with a copy", |row| &row.host.name)
}

/// Whether there is a majority, and whether it survives a failure.
#[must_use]
pub fn quorum(fleet: &Fleet) -> Finding {
    const CHECK: &str = "quorum";
    let (answering, voters) = fleet.voters();
    let needed = voters / 2 + 1;
    let verb = if needed == 1 { "is" } else { "are" };
    let detail = format!("{}, {needed} {verb} needed", fleet.voters_text());
    let silent = names(fleet, |row| row.is_voter() && !fleet.answers(row));
    let port = fleet.rows.first().map_or(0, |row| row.host.port);
    if !fleet.is_current && answering >= needed {
        let advice = match voters {
            // It needs no other host for its election.
            1 => format!(
                "if this lasts, see `muster up` on {}; if that host has lost its store, run `muster recover` on {}",
                names(fleet, Row::is_voter),
                survivor(fleet, |row| !row.is_voter()),
            ),
            _ => format!(
                "an election takes seconds; if this lasts, open TCP port {port} between the voters in both directions, \
                 and see `muster up` on each"
            ),
        };
        return Finding::error(CHECK, format!("{detail}, but there is no leader"), advice)
            .about("no-leader", "");
    }
    if !fleet.is_current {
        let survivor = survivor(fleet, |_| true);
        let (object, subject) = match voters - answering {
            1 => ("it", "it is"),
            _ => ("them", "they are"),
        };
        let advice = format!(
            "start muster on {silent}, or open port {port} to {object}; if {subject} lost for good, run \
             `muster recover` on {survivor}"
        );
        return Finding::error(CHECK, format!("no majority: {detail}"), advice)
            .about("no-leader", "");
    }
    if answering <= needed && !silent.is_empty() {
        let advice =
            format!("one more failure stops all changes: bring back {silent}, or add a member");
        return Finding::warning(CHECK, detail, advice);
    }
    let members = fleet
        .rows
        .iter()
        .filter(|row| row.host.role == Role::Member);
    if voters < 3 && fleet.rows.len() > 1 && members.count() < 3 {
        let detail = format!(
            "no automatic failover: without {}, traffic goes on, but no change applies",
            names(fleet, Row::is_voter)
        );
        let mut advice = "three members survive the loss of any one: `muster invite`".to_owned();
        if let Some(copy) = fleet.rows.iter().find(|row| row.vote() == Vote::Learner) {
            let name = &copy.host.name;
            advice =
                format!("{advice}. Until then, run `muster recover` on {name} after such a loss");
        }
        return Finding {
            hint: advice,
            ..Finding::note(CHECK, detail)
        }
        .about("no-failover", "");
    }
    Finding::ok(CHECK, detail)
}

#[must_use]
pub fn versions(fleet: &Fleet) -> Finding {
    const CHECK: &str = "version";
    let known = fleet.rows.iter().filter(|row| !row.program().is_empty());
    let all: BTreeMap<_, _> = known
        .map(|row| ((release(row.program()), row.program()), row.program()))
        .collect();
    let (Some(((first, program), _)), Some(((last, _), _))) =
        (all.first_key_value(), all.last_key_value())
    else {
        return Finding::skipped(CHECK, "no host has reported its version");
    };
    if all.len() == 1 {
        return Finding::ok(CHECK, format!("all hosts: {program}"));
    }
    let hosts = |program: &&str| {
        format!(
            "{program} on {}",
            names(fleet, |row| row.program() == *program)
        )
    };
    let list: Vec<String> = all.values().map(hosts).collect();
    let detail = format!("mixed versions: {}", list.join("; "));
    if first.0 != last.0 || last.1 - first.1 > 1 {
        let advice = "hosts may be at most one minor version apart: upgrade the oldest";
        Finding::error(CHECK, detail, advice)
    } else {
        Finding::warning(CHECK, detail, "finish the upgrade, one host at a time")
    }
}

/// One finding for each relay that does not run, and for each host that a relay needs and does not reach. A silent host has
/// a finding of its own.
#[must_use]
pub fn relay_errors(fleet: &Fleet) -> Vec<Finding> {
    let answering = fleet.rows.iter().filter(|row| fleet.answers(row));
    let reports = answering.filter_map(|row| Some((&row.host, row.status.as_ref()?)));
    let mut found = Vec::new();
    for (host, status) in reports.clone() {
        let (name, port) = (&host.name, host.port);
        if let Some(fault) = &status.relay_fault {
            let detail = format!("the relay of {name} does not run: {fault}");
            let advice =
                format!("no request passes to or from {name}; `muster up` there shows more");
            found.push(Finding::error("relay", detail, advice).about("relay", name));
            continue;
        }
        for (from, status) in reports.clone() {
            let (from, at) = (&from.name, host.socket());
            found.extend(status.unreached.get(name).map(|reason| {
                let detail = format!("the relay of {from} does not reach {name} at {at}: {reason}");
                let advice = format!("open TCP port {port} from {from} to {name}; if it is open, see `muster up` there");
                Finding::error("relay", detail, advice).about("relay", format!("{from} to {name}"))
            }));
        }
    }
    found
}

/// Major and minor.
#[must_use]
pub fn release(version: &str) -> (u64, u64) {
    let mut numbers = version.split('.').map(|part| part.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

#[cfg(test)]
#[path = "findings_tests.rs"]
mod tests;
