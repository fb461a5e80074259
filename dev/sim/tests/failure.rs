//! The output of a run that violates an invariant: seed, step, invariant, and a line that reproduces it.

use std::process::{Command, Output};

/// A bug that is found by its first seed.
const BROKEN: [&str; 4] = ["--seed", "1", "--bug", "ReadFromFollower"];

fn simulate(args: &[&str]) -> Output {
    let mut program = Command::new(env!("CARGO_BIN_EXE_simulate"));
    program.args(args).output().expect("simulate starts")
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn a_failure_reports_seed_step_promise_and_replay_command() {
    let first = simulate(&BROKEN);
    let actual = printed(&first);
    assert_eq!(first.status.code(), Some(1), "{actual}");
    let mut lines = actual.lines();
    let first_line = lines.next().expect("the line with the violation");
    let words = first_line.strip_prefix("seed 1 violated an invariant at step ");
    let (step, rest) = words
        .and_then(|words| words.split_once(", after "))
        .expect(first_line);
    assert!(
        step.parse::<u64>().is_ok_and(|step| step > 0),
        "{first_line}"
    );
    assert!(
        rest.contains(" s: linearizable reads: read "),
        "{first_line}"
    );
    let replay = lines
        .next()
        .and_then(|line| line.strip_prefix("  replay: simulate "));
    let replay = replay.expect("the replay command");
    assert_eq!(replay, "--seed 1 --bug ReadFromFollower --trace");

    let args: Vec<&str> = replay.split(' ').collect();
    let again = simulate(&args);
    assert_eq!(again.status.code(), Some(1));
    assert_eq!(printed(&again).lines().next(), Some(first_line));
    let trace = String::from_utf8_lossy(&again.stderr);
    assert!(trace.contains("member 1 starts"), "nothing is traced");
}

#[test]
fn a_passing_run_reports_its_speed() {
    let output = simulate(&["--seeds", "2", "--threads", "1"]);
    let actual = printed(&output);
    assert!(output.status.success(), "{actual}");
    assert!(actual.contains("2 runs, 0 broken; "), "{actual}");
    let rate = actual
        .split(" events, ")
        .nth(1)
        .and_then(|it| it.split(' ').next());
    let rate = rate.and_then(|rate| rate.parse::<u64>().ok());
    assert!(rate.is_some_and(|rate| rate > 0), "{actual}");
    assert!(actual.contains(" per second and thread"), "{actual}");
}

#[test]
fn invalid_arguments_are_refused() {
    let unknown = simulate(&["--seed", "1", "--bug", "Nonsense"]);
    assert_eq!(unknown.status.code(), Some(2));
    let stderr = String::from_utf8_lossy(&unknown.stderr);
    assert!(stderr.contains("unknown bug Nonsense"), "{stderr}");
    assert!(
        stderr.contains("hint: the known bugs are [AckBeforeDurable"),
        "{stderr}"
    );
    assert!(
        !simulate(&["--seed", "1", "--minutes", "1"])
            .status
            .success()
    );
}
