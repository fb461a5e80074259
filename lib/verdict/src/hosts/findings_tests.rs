//! Fleets in each state, and their findings.

use catalog::fleet::Host;
use serde_json::json;

use super::*;
use crate::Severity;

/// 2026-11-20T04:50:00Z.
const NOW: i64 = 1_795_150_200_000_000_000;

/// Members h1, h2, …, each with its vote.
fn fleet(votes: &[&str]) -> Fleet {
    let row = |(number, vote): (u8, &&str)| {
        let host = json!({
            "version": 1, "id": format!("{number:032}"), "name": format!("h{number}"), "role": "member",
            "address": format!("10.0.0.{number}"), "port": 4380, "certificate": "", "joined_at": "",
        });
        Row {
            host: Host::from_json(host.to_string().as_bytes()).unwrap(),
            status: serde_json::from_value(json!({"program": "0.2.0", "vote": vote})).unwrap(),
            port: None,
            drained: None,
            lease_seconds: None,
        }
    };
    Fleet {
        rows: (1..).zip(votes).map(row).collect(),
        revision: 7,
        is_current: true,
    }
}

fn three() -> Fleet {
    fleet(&["leader", "voter", "voter"])
}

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
        assert_eq!(found.severity, state, "{found:?}");
        assert!(found.text.contains(detail), "{found:?}");
        assert!(found.hint.contains(advice), "{found:?}");
    }
}

#[test]
fn two_hosts_have_no_failover_and_the_copy_recovers() {
    let mut two = fleet(&["leader", "copy"]);
    let found = quorum(&two);
    assert!(found.text.starts_with("no automatic failover: without h1"));
    assert!(!found.is_warning());
    assert!(found.hint.contains("`muster recover` on h2"), "{found:?}");
    two.is_current = false;
    two.rows[0].port = Some(Port::Closed);
    two.rows[1].port = Some(Port::Open);
    let found = quorum(&two);
    assert_eq!(found.text, "no majority: 0 of 1 voters answer, 1 is needed");
    assert!(
        found
            .hint
            .ends_with("it is lost for good, run `muster recover` on h2")
    );
    let alone = fleet(&["leader"]);
    assert_eq!(quorum(&alone).severity, Severity::Ok);
}

#[test]
fn voters_that_all_answer_without_a_leader_are_not_told_to_recover() {
    let mut fleet = three();
    assert_eq!(quorum(&fleet).severity, Severity::Ok);
    fleet.rows[2].port = Some(Port::Closed);
    assert!(quorum(&fleet).hint.contains("bring back h3"));
    fleet.is_current = false;
    for row in &mut fleet.rows {
        row.port = Some(Port::Open);
    }
    let found = quorum(&fleet);
    assert!(found.text.ends_with("but there is no leader"), "{found:?}");
    assert!(!found.hint.contains("recover"), "{found:?}");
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
        assert_eq!((found.severity, found.text.as_str()), (state, detail));
    }
}

#[test]
fn a_port_that_is_blocked_in_one_direction_is_named_with_both_hosts() {
    let mut fleet = three();
    let lines = |fleet: &Fleet| {
        let found = relay_errors(fleet).into_iter();
        Vec::from_iter(found.map(|one| format!("{}; {}", one.text, one.hint)))
    };
    assert_eq!(lines(&fleet), [""; 0]);
    fleet.rows[1].status.as_mut().unwrap().unreached = [("h3".into(), "timed out".into())].into();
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
