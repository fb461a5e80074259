//! Pure: the findings on the way between a fleet's hosts. `hosts` shows them too.

use catalog::fleet::{Vote, hop};

use super::finding::Finding;
use super::fleet::names;
use crate::overview::hosts::{Fleet, Row};

/// One finding for each relay that does not run, and for each host that a relay needs and does not reach. A silent host has
/// a finding of its own.
pub(crate) fn faults(fleet: &Fleet) -> Vec<Finding> {
    let answering = fleet.rows.iter().filter(|row| fleet.answers(row));
    let reports = answering.filter_map(|row| Some((&row.host, row.status.as_ref()?)));
    let mut found = Vec::new();
    for (host, status) in reports.clone() {
        let (name, port) = (&host.name, host.port);
        if let Some(fault) = &status.relay_fault {
            let detail = format!("the relay of {name} does not run: {fault}");
            let advice =
                format!("no request passes to or from {name}; `muster up` there shows more");
            found.push(Finding::error("relay", detail, advice));
            continue;
        }
        for (from, status) in reports.clone() {
            let (from, at) = (&from.name, host.socket());
            found.extend(status.unreached.get(name).map(|reason| {
                let detail = format!("the relay of {from} does not reach {name} at {at}: {reason}");
                let advice = format!("open TCP port {port} from {from} to {name}");
                Finding::error("relay", detail, advice)
            }));
        }
    }
    found
}

/// Names the hosts for which the fleet keeps the hop of version 0.2; see [`hop`].
pub(crate) fn hop(fleet: &Fleet) -> Option<Finding> {
    const CHECK: &str = "version";
    const EFFECT: &str = "so the proxies keep the slower way between hosts, on two more ports";
    let hosts = || fleet.rows.iter().map(|row| &row.host);
    let is_earlier_leader = |row: &Row| row.vote() == Vote::Leader && !row.host.relay;
    let leader = names(fleet, is_earlier_leader);
    if !leader.is_empty() {
        let detail = format!("the leader {leader} has no relay, {EFFECT}");
        let advice =
            format!("upgrade {leader}; until then, other hosts' upgrades are not recorded");
        return Some(Finding::warning(CHECK, detail, advice));
    }
    if hop::has_earlier(hosts()) {
        let earlier = names(fleet, |row| !row.host.relay);
        let detail = format!("no relay is known on {earlier}, {EFFECT}");
        let advice = format!("upgrade or remove {earlier}");
        return Some(Finding::warning(CHECK, detail, advice));
    }
    hop::is_open(hosts()).then(|| {
        let users = names(fleet, |row| row.host.uses_hop);
        let detail = format!("the proxy on {users} may still send requests the way of version 0.2");
        Finding {
            advice: "its ports close when the earlier workers there have ended, within an hour"
                .into(),
            ..Finding::ok(CHECK, detail)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::hosts::tests::three;

    #[test]
    fn a_port_that_is_blocked_in_one_direction_is_named_with_both_hosts() {
        let mut fleet = three();
        let lines = |fleet: &Fleet| {
            let found = faults(fleet).into_iter();
            Vec::from_iter(found.map(|one| format!("{}; {}", one.detail, one.advice)))
        };
        assert_eq!(lines(&fleet), [""; 0]);
        fleet.rows[1].status.as_mut().unwrap().unreached =
            [("h3".into(), "timed out".into())].into();
        assert_eq!(
            lines(&fleet),
            [
                "the relay of h2 does not reach h3 at 10.0.0.3:4380: timed out; open TCP port 4380 from h2 to h3"
            ]
        );
        fleet.rows[2].status.as_mut().unwrap().relay_fault = Some("it ended".into());
        assert_eq!(
            lines(&fleet),
            [
                "the relay of h3 does not run: it ended; no request passes to or from h3; `muster up` there shows more"
            ]
        );
        fleet.rows[2].status.as_mut().unwrap().silent_since = Some(String::new());
        assert_eq!(lines(&fleet), [""; 0]);
    }

    #[test]
    fn the_hosts_that_keep_the_hop_open_are_named() {
        let mut fleet = three();
        assert_eq!(hop(&fleet), None);
        let detail = |fleet: &Fleet| hop(fleet).unwrap().detail;
        fleet.rows[1].host.uses_hop = true;
        assert!(detail(&fleet).starts_with("the proxy on h2 may still"));
        (fleet.rows[1].host.relay, fleet.rows[2].host.relay) = (false, false);
        assert!(detail(&fleet).starts_with("no relay is known on h2 and h3,"));
        fleet.rows[0].host.relay = false;
        assert!(detail(&fleet).starts_with("the leader h1 has no relay,"));
    }
}
