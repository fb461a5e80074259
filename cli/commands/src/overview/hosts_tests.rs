//! Golden pages of `muster hosts`.

use catalog::fleet::Port;

use super::*;
use crate::overview::hosts_page::{facts, page, short_page};
use crate::overview::table::Style;

/// 2026-11-20T04:50:00Z.
pub(crate) const NOW: i64 = 1_795_150_200_000_000_000;

/// Hosts h1, h2, …, each with its role and the JSON of its status.
pub(crate) fn fleet(hosts: &[(&str, Value)]) -> Fleet {
    let mut pairs = vec![(format!("{HOSTS_PREFIX}damaged"), "{".to_owned())];
    for (number, (role, status)) in (1..).zip(hosts) {
        let host = json!({
            "version": 1, "id": format!("{number:032}"), "name": format!("h{number}"), "role": role,
            "address": format!("10.0.0.{number}"), "port": 4380, "certificate": "",
            "joined_at": "2026-11-20T04:00:00Z",
        });
        pairs.push((format!("{HOSTS_PREFIX}h{number}"), host.to_string()));
        pairs.push((format!("{STATUS_PREFIX}h{number}"), status.to_string()));
    }
    let pairs = pairs.iter();
    Fleet {
        rows: rows(pairs.map(|(key, value)| (key.as_bytes(), value.as_bytes()))),
        revision: 7,
        is_current: true,
    }
}

pub(crate) fn status(vote: &str) -> Value {
    json!({ "program": "0.2.0", "parts": ["registrator", "proxy"], "vote": vote })
}

pub(crate) fn three() -> Fleet {
    fleet(&["leader", "voter", "voter"].map(|vote| ("member", status(vote))))
}

#[test]
fn a_healthy_fleet_is_a_table_without_notes() {
    assert_eq!(
        page(&three(), NOW, Style::default()),
        "\
HOST  ADDRESS   ROLE    VOTE    VERSION  PARTS              LAST CONTACT
h1    10.0.0.1  member  leader  0.2.0    registrator,proxy  now
h2    10.0.0.2  member  voter   0.2.0    registrator,proxy  now
h3    10.0.0.3  member  voter   0.2.0    registrator,proxy  now
"
    );
    assert_eq!(page(&fleet(&[]), NOW, Style::default()), NO_FLEET);
    assert_eq!(json(&fleet(&[]), NOW), json!([]));
}

#[test]
fn silent_and_joining_hosts_are_marked_and_their_texts_are_made_printable() {
    let silent = json!({
        "program": "0.2.0", "silent_since": "2026-11-20T04:45:00Z", "problem": "timed\u{1b}[2J\nout",
    });
    let fleet = fleet(&[
        ("member", status("leader")),
        ("worker", silent),
        ("worker", Value::Null),
    ]);
    let page = page(&fleet, NOW, Style::default());
    assert_eq!(
        page.split("\n\n").next().unwrap(),
        "\
HOST  ADDRESS   ROLE    VOTE    VERSION  PARTS              LAST CONTACT  PROBLEM
h1    10.0.0.1  member  leader  0.2.0    registrator,proxy  now
h2    10.0.0.2  worker  none    0.2.0                       5m ago        timed?[2J out
h3    10.0.0.3  worker  none                                joining"
    );
    assert!(!short_page(&fleet, NOW, Style::default()).contains("h3"));
    assert_eq!(fleet.hosts_text(), "2 of 3 answer; silent: h2");
    let json = &json(&fleet, NOW)[1];
    assert_eq!(
        (&json["state"], &json["silent_seconds"], &json["role"]),
        (&json!("silent"), &json!(300), &json!("worker"))
    );
    assert_eq!(
        facts(&fleet)["host h2"],
        "10.0.0.2 worker none 0.2.0, silent: timed?[2J out"
    );
}

#[test]
fn without_a_majority_the_probes_count_and_nobody_is_the_leader() {
    let mut fleet = three();
    fleet.is_current = false;
    for (row, state) in fleet
        .rows
        .iter_mut()
        .zip([Port::Closed, Port::Silent, Port::Open])
    {
        row.port = Some(state);
    }
    assert_eq!(
        page(&fleet, NOW, Style::default()),
        "\
HOST  ADDRESS   ROLE    VOTE   VERSION  PARTS              LAST CONTACT  PROBLEM
h1    10.0.0.1  member  voter  0.2.0    registrator,proxy  unknown       from here, port 4380 is closed
h2    10.0.0.2  member  voter  0.2.0    registrator,proxy  unknown       from here, port 4380 does not answer
h3    10.0.0.3  member  voter  0.2.0    registrator,proxy  now

note: this list may be out of date
note: no majority: 1 of 3 voters answer, 2 are needed
hint: start muster on h1 and h2, or open port 4380 to them; if they are lost for good, run `muster recover` on h3
"
    );
    assert_eq!(json(&fleet, NOW)[0]["current"], false);
}
