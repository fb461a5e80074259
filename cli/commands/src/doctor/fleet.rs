//! Pure: the findings on a fleet's hosts, ports, voters and versions. `hosts`, `status` and `upgrade` show them too.

use std::collections::BTreeMap;

use catalog::fleet::{Role, Vote};
use catalog::record::State;
use store_client::majority::Port;

use super::clock::evaluate_skew;
use super::finding::{Finding, Severity};
use super::members::release;
use crate::overview::hosts::{Fleet, Row, names};
use crate::overview::table::{age, format_seconds};

/// The election after a leader's death renews all leases, also its own.
const ELECTION_SECONDS: i64 = 5;

/// One finding for each host with a problem, or one for all.
pub(crate) fn host_findings(fleet: &Fleet, now: i64) -> Vec<Finding> {
    let rows = fleet.rows.iter();
    let mut found: Vec<Finding> = rows.filter_map(|row| host(fleet, row, now)).collect();
    found.extend(super::relays::faults(fleet));
    if found.is_empty() {
        let (answering, _) = fleet.hosts_text();
        let detail = format!("{answering}, and their ports are open from here");
        found.push(Finding::ok("host", detail));
    }
    found
}

fn host(fleet: &Fleet, row: &Row, now: i64) -> Option<Finding> {
    let (name, port) = (&row.host.name, row.host.port);
    let subject = format!("{name} at {}", row.host.address);
    if fleet.answers(row) {
        let detail = format!("{subject}: {}", row.problem()?);
        let advice = match row.port {
            None | Some(Port::Open) => format!("`muster up` on {name} shows more"),
            // Its port may fail because of the reported problem, such as a wrong address.
            Some(_) if row.reported().is_some() => format!(
                "mend what {name} reports first; then see whether its TCP port {port} is open to the other hosts"
            ),
            Some(_) => format!("open TCP port {port} of {name} to the other hosts"),
        };
        return Some(Finding::warning("host", detail, advice).about("host", name));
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
        return Some(Finding::error("host", detail, advice).about("host", name));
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
    Some(Finding::error("host", detail, advice).about("host", name))
}

/// A drain outlives a reboot, so it is easily forgotten.
pub(crate) fn drain(node: &str, state: State) -> Finding {
    Finding::warning(
        "drain",
        format!("the containers of {node} get no traffic: an override sets them to {state}"),
        format!("`muster undrain node/{node}` ends that"),
    )
    .about("drain", node)
}

/// One finding for each host whose clock differs from the leader's.
pub(super) fn clocks(fleet: &Fleet) -> impl Iterator<Item = Finding> {
    let answering = fleet.rows.iter().filter(|row| fleet.answers(row));
    let found = answering.filter_map(|row| {
        let ahead = row.status.as_ref()?.clock_ahead_seconds;
        let leader = names(fleet, |row| row.vote() == Vote::Leader);
        let subject = format!("compared with {leader}, {}", row.host.name);
        Some(
            evaluate_skew(
                &subject,
                Some(f64::from(i32::try_from(ahead).unwrap_or(i32::MAX))),
            )
            .about("clock", &row.host.name),
        )
    });
    found.filter(|finding| finding.state != Severity::Ok)
}

/// A host that answers and has the store's data, if possible a voter.
fn survivor(fleet: &Fleet, is_wanted: impl Fn(&Row) -> bool) -> &str {
    let has_data = |row: &&Row| row.vote() != Vote::None && fleet.answers(row) && is_wanted(row);
    let best = (fleet.rows.iter().filter(has_data)).min_by_key(|row| !row.is_voter());
    best.map_or("a host with a copy", |row| &row.host.name)
}

/// Whether there is a majority, and whether it survives a failure.
pub(crate) fn quorum(fleet: &Fleet) -> Finding {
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
        return Finding::warning(CHECK, detail, advice).about("no-failover", "");
    }
    Finding::ok(CHECK, detail)
}

pub(crate) fn versions(fleet: &Fleet) -> Finding {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::hosts::tests::{NOW, fleet, status, three};

    #[test]
    fn each_state_of_a_host_and_its_port_has_its_own_advice() {
        use Port::{Closed, Open, Silent};
        use Severity::{Error, Ok, Warning};
        for (is_heard, port, state, detail, advice) in [
            (true, Open, Ok, "3 of 3 answer", ""),
            (
                true,
                Silent,
                Warning,
                "port 4380 does not answer",
                "open TCP port 4380 of h2",
            ),
            (
                true,
                Closed,
                Error,
                "h2 at 10.0.0.2 is silent",
                "start `muster up` on h2",
            ),
            (
                false,
                Open,
                Error,
                "for 5m; from the leader: timed out",
                "see `muster up` on h2, and if that works, open TCP port 4380",
            ),
            (
                false,
                Silent,
                Error,
                "port 4380 does not answer",
                "hosts remove h2",
            ),
        ] {
            let mut fleet = three();
            fleet.rows[1].port = Some(port);
            if !is_heard {
                let status = fleet.rows[1].status.as_mut().unwrap();
                status.silent_since = Some("2026-11-20T04:45:00Z".into());
                status.problem = Some("timed out".into());
            }
            let [found] = &host_findings(&fleet, NOW)[..] else {
                panic!("not one finding for {detail}");
            };
            assert_eq!(found.state, state, "{found}");
            assert!(found.detail.contains(detail), "{found}");
            assert!(found.advice.contains(advice), "{found}");
        }
    }

    #[test]
    fn two_hosts_have_no_failover_and_the_copy_recovers() {
        let mut two = fleet(&[("member", status("leader")), ("member", status("copy"))]);
        let found = quorum(&two);
        assert!(
            found
                .detail
                .starts_with("no automatic failover: without h1")
        );
        assert!(found.advice.contains("`muster recover` on h2"), "{found}");
        two.is_current = false;
        two.rows[0].port = Some(Port::Closed);
        two.rows[1].port = Some(Port::Open);
        let found = quorum(&two);
        assert_eq!(
            found.detail,
            "no majority: 0 of 1 voters answer, 1 is needed"
        );
        assert!(
            found
                .advice
                .ends_with("it is lost for good, run `muster recover` on h2")
        );
        let alone = fleet(&[("member", status("leader"))]);
        assert_eq!(quorum(&alone).state, Severity::Ok);
    }

    #[test]
    fn voters_that_all_answer_without_a_leader_are_not_told_to_recover() {
        let mut fleet = three();
        assert_eq!(quorum(&fleet).state, Severity::Ok);
        fleet.rows[2].port = Some(Port::Closed);
        assert!(quorum(&fleet).advice.contains("bring back h3"));
        fleet.is_current = false;
        for row in &mut fleet.rows {
            row.port = Some(Port::Open);
        }
        let found = quorum(&fleet);
        assert!(found.detail.ends_with("but there is no leader"), "{found}");
        assert!(!found.advice.contains("recover"), "{found}");
    }

    #[test]
    fn mixed_versions_name_their_hosts() {
        for (program, state, detail) in [
            ("0.2.0", Severity::Ok, "all hosts: 0.2.0"),
            (
                "0.3.1",
                Severity::Warning,
                "mixed versions: 0.2.0 on h1 and h3; 0.3.1 on h2",
            ),
            (
                "0.10.0",
                Severity::Error,
                "mixed versions: 0.2.0 on h1 and h3; 0.10.0 on h2",
            ),
        ] {
            let mut fleet = three();
            fleet.rows[1].status.as_mut().unwrap().program = program.into();
            let found = versions(&fleet);
            assert_eq!((found.state, found.detail.as_str()), (state, detail));
        }
    }
}
