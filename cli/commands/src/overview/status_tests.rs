//! Golden pages of `muster status`.

use super::*;

fn cluster_status() -> ClusterStatus {
    let reported = |applied| MemberStatus {
        version: "3.7.0".into(),
        size: 3 << 20,
        quota: 2 << 30,
        applied,
        errors: vec![],
    };
    let member = |id, name: &str, reported| Member {
        id,
        name: name.into(),
        endpoint: format!("http://{name}:2379"),
        learner: false,
        reported,
    };
    ClusterStatus {
        cluster: 0xc1,
        revision: 812,
        term: 4,
        leader: 0xa1,
        has_unknown_leader: false,
        compacted: Ok(100),
        members: vec![
            member(0xa1, "n1", Ok(reported(900))),
            member(0xa2, "n2", Ok(reported(897))),
            member(0xa3, "n3", Err("connection refused".into())),
        ],
        certificates: Vec::new(),
        fleet: None,
        alarms: Ok(vec![]),
        leases: Ok(Leases {
            count: 12,
            queried: 12,
            expiring: vec![Lease {
                id: 0x70,
                left: 4,
                granted: 30,
                keys: 2,
                key: "/services/web/a".into(),
            }],
        }),
    }
}

#[test]
fn a_page_of_the_store() {
    assert_eq!(
        cluster_status().page(0, Style::default()),
        "\
cluster  c1, 2 of 3 members answer, leader n1, term 4
history  revision 812, kept from 101 on (712 revisions)
size     3.0 MiB of 2.0 GiB (0 %)
alarms   none
leases   12, 1 near their end

MEMBER  ID  ROLE      VERSION  SIZE     APPLIED  BEHIND  ENDPOINT        ERROR
n1      a1  leader    3.7.0    3.0 MiB  900      0       http://n1:2379
n2      a2  follower  3.7.0    3.0 MiB  897      3       http://n2:2379
n3      a3  away                                         http://n3:2379  connection refused

LEASE  LEFT  OF   KEYS  FIRST KEY
70     4s    30s  2     /services/web/a
"
    );
    assert!(!cluster_status().is_healthy());
}

#[test]
fn unavailable_values_are_shown_as_not_known() {
    let mut cluster_status = cluster_status();
    cluster_status.members.truncate(1);
    cluster_status.leases = Err("etcdserver: permission denied".into());
    cluster_status.compacted = Err("not known".into());
    assert!(cluster_status.is_healthy());
    cluster_status.alarms = Ok(vec![("NOSPACE".into(), 0xa1)]);
    cluster_status.leader = 0;
    let page = cluster_status.page(0, Style { colours: true });
    for line in [
        "cluster  \x1b[31mc1, 1 of 1 members answer, NO LEADER, term 4\x1b[0m",
        "history  revision 812, kept since: not known",
        "alarms   \x1b[31mNOSPACE on n1\x1b[0m",
        "leases   \x1b[33mnot known: etcdserver: permission denied\x1b[0m",
    ] {
        assert!(page.lines().any(|have| have == line), "{line}\n{page}");
    }
    assert!(!cluster_status.is_healthy());
}

#[test]
fn the_status_is_rendered_as_json_and_as_changes() {
    let before = cluster_status();
    let json = before.json(0);
    assert_eq!(
        (
            &json["healthy"],
            &json["leader"],
            &json["members"][2]["error"]
        ),
        (&json!(false), &json!("n1"), &json!("connection refused"))
    );
    assert_eq!(json["leases"]["expiring"][0]["left_seconds"], 4);
    let mut after = before.clone();
    after.leader = 0xa2;
    after.revision += 1;
    after.leases = Ok(Leases::default());
    let actual: Vec<String> = changed_facts(&before.facts(), &after.facts())
        .into_iter()
        .map(|(what, was, is)| format!("{what}: {was:?} -> {is:?}"))
        .collect();
    assert_eq!(
        actual,
        [
            r#"lease 70: Some("near its end (/services/web/a)") -> None"#,
            r#"member n1: Some("leader 3.7.0") -> Some("follower 3.7.0")"#,
            r#"member n2: Some("follower 3.7.0") -> Some("leader 3.7.0")"#,
        ]
    );
}

#[test]
fn members_that_deny_their_status_are_healthy_while_a_leader_confirms_reads() {
    let mut status = cluster_status();
    for member in &mut status.members {
        member.reported = Ok(MemberStatus::default());
    }
    (status.leader, status.has_unknown_leader) = (0, true);
    status.alarms = Err("permission denied".into());
    let page = status.page(0, Style::default());
    assert!(status.is_healthy(), "{page}");
    assert!(
        page.contains("3 of 3 members answer, a leader that"),
        "{page}"
    );
    assert!(page.contains("n1      a1  voter"), "{page}");
    status.has_unknown_leader = false;
    assert!(!status.is_healthy());
}
