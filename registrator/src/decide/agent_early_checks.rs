//! The runs of a container's `HEALTHCHECK` before the engine's first.

use super::*;

const STARTING: &str = "found a health=starting interval=300000";

/// Returns the effects of the last line.
fn run(transcript: &mut Transcript, lines: &[&str]) -> String {
    let effects = lines.iter().map(|line| transcript.run(line));
    effects.collect::<Vec<_>>().pop().unwrap()
}

fn started(found: &str) -> Transcript {
    let mut transcript = Transcript::new();
    run(
        &mut transcript,
        &["leased granted", "engine-up", "listed a", found],
    );
    transcript
}

/// The times of the checks within an hour, for a container whose check has this `result` until `ready_ms`.
fn checks(found: &str, result: &str, ready_ms: u64) -> Vec<u64> {
    let (mut transcript, mut times) = (started(found), Vec::new());
    while transcript
        .agent
        .next_deadline()
        .is_some_and(|at_ms| at_ms < 3_600_000)
    {
        if transcript.run("wait").contains("check early") {
            times.push(transcript.now_ms);
            let is_ready = transcript.now_ms >= ready_ms;
            let effects = transcript.run(&format!(
                "early a {}",
                if is_ready { "passed" } else { result }
            ));
            assert_eq!(effects.contains("put /s/web"), is_ready, "{effects}");
        }
    }
    times
}

#[test]
fn a_container_is_registered_soon_after_it_is_ready_and_a_broken_one_is_checked_ever_less() {
    for (result, ready_ms, delay_ms_max) in [
        ("closed", 0, 0),
        ("closed", 2_100, 250),
        ("failed", 2_100, 1_000),
        ("failed", 60_000, 3_000),
    ] {
        let times = checks(STARTING, result, ready_ms);
        assert!(
            times.last().unwrap() - ready_ms <= delay_ms_max,
            "{times:?}"
        );
    }
    let times = checks(STARTING, "failed", u64::MAX);
    assert!(times.len() < 130, "{times:?}");
}

#[test]
fn no_check_runs_that_could_not_register_a_container_sooner() {
    for more in [
        "interval=1000",
        "health=unhealthy",
        "noport",
        "label=muster.gate=off",
        "label=SERVICE_IGNORE=1",
        "paused",
    ] {
        assert_eq!(
            checks(&format!("{STARTING} {more}"), "failed", u64::MAX),
            [0; 0],
            "{more}"
        );
    }
}

#[test]
fn the_engines_result_replaces_a_pass() {
    let mut transcript = started(STARTING);
    let lines = [
        "wait",
        "early a passed",
        "committed",
        "event a health",
        "found a health=unhealthy",
    ];
    assert!(run(&mut transcript, &lines).contains("delete /s/web"));
}

#[test]
fn a_result_belongs_to_one_run() {
    let again = format!("{STARTING} started=5");
    let mut transcript = started(STARTING);
    let lines = [
        "wait",
        "early a passed",
        "committed",
        "at 5",
        "event a start",
    ];
    assert!(run(&mut transcript, &lines).contains("delete /s/web"));
    assert!(!run(&mut transcript, &["committed", &again]).contains("put"));
    assert!(run(&mut transcript, &["wait", "early a passed"]).contains("put /s/web"));

    // The check of the first run ends during the second, of whose start no event has told.
    let mut transcript = started(STARTING);
    let lines = [
        "wait",
        "at 5",
        "event a update",
        &again,
        "wait",
        "early a passed",
    ];
    assert_eq!(run(&mut transcript, &lines), "");
    assert!(transcript.run("early a passed").contains("put /s/web"));
}

#[test]
fn after_a_refusal_the_container_waits_and_the_status_names_the_interval() {
    assert_eq!(checks(STARTING, "403", u64::MAX), [0]);
    let mut transcript = started(STARTING);
    run(&mut transcript, &["wait", "early a 403"]);
    assert_eq!(
        transcript.agent.status().withheld[0].reason,
        "its health check has not passed yet; the engine runs it every 5m0s, and has not run it earlier for muster (403); \
         the label muster.gate.timeout limits this wait"
    );
}

#[test]
fn a_restarted_agent_keeps_a_record_until_its_own_first_result() {
    let leased = "leased adopted /s/web/n:a:80=10.0.0.97:80@5";
    for lines in [
        [leased, "engine-up", "listed a", STARTING],
        ["engine-up", "listed a", STARTING, leased],
    ] {
        for (result, is_deleted) in [("early a passed", false), ("early a failed", true)] {
            let mut transcript = Transcript::new();
            let effects = lines.map(|line| transcript.run(line)).concat();
            assert!(!effects.contains("commit"), "{effects}");
            let effects = run(&mut transcript, &["wait", result]);
            assert_eq!(effects.contains("delete /s/web"), is_deleted, "{effects}");
        }
    }
}
