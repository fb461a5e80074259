//! Member statuses, and the findings derived from them.

use std::time::SystemTime;

use verdict::Severity;

use super::*;

pub(crate) fn examined(id: u64, version: &str) -> MemberProbe {
    let now = SystemTime::now();
    MemberProbe {
        name: format!("m{id}"),
        endpoint: format!("http://m{id}:2379"),
        id,
        learner: false,
        status: Ok(StatusResponse {
            version: version.to_owned(),
            leader: 1,
            raft_index: 5000,
            raft_applied_index: 5000,
            db_size: 10,
            db_size_quota: 100,
            ..StatusResponse::default()
        }),
        is_status_denied: false,
        read: Ok(Duration::from_millis(1)),
        metrics: Some(Page {
            text: "process_open_fds 10\nprocess_max_fds 65536\n".to_owned(),
            date: None,
            sent_at: now,
            received_at: now,
        }),
    }
}

fn three() -> Vec<MemberProbe> {
    (1..=3).map(|id| examined(id, "3.5.1")).collect()
}

fn state_of(all: &[MemberProbe], what: &str) -> Severity {
    let found = evaluate(all);
    let found = found.iter().filter(|one| one.check == what);
    found.map(|one| one.severity).max().unwrap()
}

#[test]
fn three_consistent_members_pass_all_checks() {
    let found = evaluate(&three());
    assert!(
        found.iter().all(|one| one.severity == Severity::Ok),
        "{found:?}"
    );
}

/// A change to three healthy members, which finding shows it, and how.
type Case = (fn(&mut Vec<MemberProbe>), &'static str, Severity);

#[test]
fn each_trouble_is_named() {
    fn status(one: &mut MemberProbe) -> &mut StatusResponse {
        one.status.as_mut().unwrap()
    }
    let cases: &[Case] = &[
        (
            |all| all[1].status = Err("gone".into()),
            "member",
            Severity::Error,
        ),
        (
            |all| all[1].status = Err("gone".into()),
            "quorum",
            Severity::Warning,
        ),
        (
            |all| all[1].read = Err("no leader".into()),
            "member",
            Severity::Error,
        ),
        (
            |all| status(&mut all[1]).errors = vec!["alarm".into()],
            "member",
            Severity::Error,
        ),
        (
            |all| status(&mut all[1]).raft_applied_index = 3999,
            "member",
            Severity::Warning,
        ),
        (
            |all| all[1].read = Ok(Duration::from_secs(1)),
            "member",
            Severity::Warning,
        ),
        (
            |all| status(&mut all[1]).leader = 2,
            "quorum",
            Severity::Warning,
        ),
        (|all| all.truncate(2), "quorum", Severity::Warning),
        (
            |all| all.iter_mut().for_each(|one| status(one).leader = 0),
            "quorum",
            Severity::Error,
        ),
        (
            |all| status(&mut all[2]).version = "3.6.0".into(),
            "version",
            Severity::Warning,
        ),
        (
            |all| status(&mut all[2]).version = "3.7.0".into(),
            "version",
            Severity::Error,
        ),
        (
            |all| status(&mut all[2]).version = "4.5.0".into(),
            "version",
            Severity::Error,
        ),
        (
            |all| status(&mut all[0]).db_size = 80,
            "quota",
            Severity::Warning,
        ),
        (
            |all| status(&mut all[0]).db_size = 95,
            "quota",
            Severity::Error,
        ),
        (
            |all| status(&mut all[0]).db_size_quota = 0,
            "quota",
            Severity::Skipped,
        ),
        (|all| all[0].metrics = None, "files", Severity::Skipped),
        (
            |all| {
                all[0].metrics.as_mut().unwrap().text =
                    "process_open_fds 10\nprocess_max_fds 1024\n".into();
            },
            "files",
            Severity::Warning,
        ),
    ];
    for (at, (change, what, state)) in cases.iter().enumerate() {
        let mut all = three();
        change(&mut all);
        assert_eq!(
            state_of(&all, what),
            *state,
            "case {at}: {:?}",
            evaluate(&all)
        );
    }
}

#[test]
fn a_learner_that_refuses_reads_is_not_a_fault() {
    let mut all = three();
    all.push(examined(4, "3.5.1"));
    all[3].learner = true;
    all[3].read = Err("rpc not supported for learner".into());
    assert_eq!(state_of(&all, "member"), Severity::Ok);
    assert_eq!(state_of(&all, "quorum"), Severity::Ok);
}

#[test]
fn the_quota_is_read_from_metrics_if_the_status_lacks_it() {
    let mut one = examined(1, "3.5.1");
    one.status.as_mut().unwrap().db_size_quota = 0;
    one.metrics.as_mut().unwrap().text = "etcd_server_quota_backend_bytes 2.147483648e+09\n".into();
    let found = quota(&one).unwrap();
    assert_eq!(found.severity, Severity::Ok);
    assert!(found.text.contains("of 2.0 GiB (0 %)"), "{found:?}");
}

#[test]
fn a_large_history_of_muster_s_store_names_the_flag() {
    for (metrics, history_mib, is_named) in [
        ("muster_source_info 1", 63, false),
        ("muster_source_info 1", 64, true),
        ("etcd_server_version 1", 64, false),
    ] {
        let mut member = examined(1, "3.5.1");
        metrics.clone_into(&mut member.metrics.as_mut().unwrap().text);
        let status = member.status.as_mut().unwrap();
        (status.db_size_in_use, status.db_size) = (100 << 20, (100 + history_mib) << 20);
        for found in [evaluate_alone(&member, true), evaluate(&[member])] {
            let text = format!("{found:?}");
            assert_eq!(
                text.contains("--auto-compaction-retention"),
                is_named,
                "{text}"
            );
        }
    }
}

#[test]
fn a_denied_status_is_skipped_and_the_reads_show_whether_there_is_a_leader() {
    let mut all = three();
    for member in &mut all {
        (member.status, member.is_status_denied) = (Err("permission denied".into()), true);
    }
    let states =
        |all: &[MemberProbe]| ["member", "quorum", "version"].map(|what| state_of(all, what));
    assert_eq!(
        states(&all),
        [Severity::Skipped, Severity::Ok, Severity::Skipped]
    );
    all[2].is_status_denied = false;
    assert_eq!(
        states(&all),
        [Severity::Error, Severity::Warning, Severity::Skipped]
    );
    for member in &mut all {
        member.read = Err("timed out".into());
    }
    assert_eq!(
        states(&all),
        [Severity::Error, Severity::Error, Severity::Skipped]
    );
}
