//! Pure: the findings on the way between a fleet's hosts. `hosts` shows them too.

use super::finding::Finding;
use crate::overview::hosts::{Fleet, names};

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

/// Names the hosts whose entry version 0.2 wrote last. This version shares no way for requests with it.
pub(crate) fn missing(fleet: &Fleet) -> Option<Finding> {
    let hosts = names(fleet, |row| !row.host.relay);
    if hosts.is_empty() {
        return None;
    }
    let detail = format!(
        "no relay is known on {hosts}, as in version 0.2, so requests between the hosts reach only published ports"
    );
    Some(
        Finding::error(
            "version",
            detail,
            format!("upgrade {hosts} to 0.3.0 first, or remove them"),
        )
        .about("no-relay", ""),
    )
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
                "the relay of h2 does not reach h3 at 10.0.0.3:4380: timed out; open TCP port 4380 from h2 to h3; if it is open, see `muster up` there"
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
    fn the_hosts_without_a_relay_are_named() {
        let mut fleet = three();
        assert_eq!(missing(&fleet), None);
        (fleet.rows[1].host.relay, fleet.rows[2].host.relay) = (false, false);
        assert_eq!(
            missing(&fleet).unwrap().advice,
            "upgrade h2 and h3 to 0.3.0 first, or remove them"
        );
    }
}
