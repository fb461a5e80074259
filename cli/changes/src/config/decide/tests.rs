//! The turns of the agents, and the reading of files.

use std::time::Duration;

use catalog::change::{Reader, Reply, Step};

use super::observation::{AgentStatus, Observation};
use super::rollout::{Pace, Rollout};
use super::{input, log};

/// Runs a change on agents that obey within a second, one for each letter, which is its kind. An agent in `fatal` fails at
/// its turn, and one with a capital was failing before. Returns each number of agents that had the values, and the error.
fn turns(kinds: &str, fatal: &[usize]) -> (Vec<usize>, Option<String>) {
    let pace = Pace {
        watch: Duration::from_secs(5),
        timeout: Duration::from_secs(60),
        is_dry_run: false,
    };
    let (mut rollout, mut observation, mut counts) =
        (Rollout::new(7, pace), Observation::default(), Vec::new());
    let reply = |kind: char| Reply {
        change: 7,
        files: vec!["f".into()],
        kind: kind.to_lowercase().to_string(),
        was_failing: kind.is_uppercase(),
        ..Reply::default()
    };
    let mut replies = Vec::from_iter(kinds.chars().map(reply));
    for second in 0..1_000 {
        for (number, reply) in replies.iter_mut().enumerate() {
            let run = format!("h{number}");
            match (rollout.order.apply.contains_key(&run), reply.step) {
                (true, _) if fatal.contains(&number) => {
                    (reply.step, reply.error) = (Step::Returned, Some("f: exited".into()));
                }
                (true, _) => reply.step = Step::Applied,
                (false, Step::Applied) => reply.step = Step::Returned,
                (false, _) => {}
            }
            let reader = Some(Reader {
                reply: Some(reply.clone()),
                ..Reader::default()
            });
            observation.agents.insert(
                run.clone(),
                AgentStatus {
                    host: run,
                    reader,
                    ..AgentStatus::default()
                },
            );
        }
        let verdict = rollout.step(Duration::from_secs(second), &observation);
        counts.push(rollout.order.apply.len());
        counts.dedup();
        if let Some(verdict) = verdict {
            return (counts, verdict.err().map(|failure| failure.message));
        }
    }
    panic!("no verdict: {rollout:?}");
}

#[test]
fn groups_grow_up_to_a_third_and_the_first_of_each_kind_goes_alone() {
    assert_eq!(turns("", &[]), (vec![0], None));
    assert_eq!(turns("aaa", &[]), (vec![1, 2, 3], None));
    assert_eq!(
        turns(&"a".repeat(100), &[]),
        (vec![1, 3, 9, 27, 60, 93, 100], None)
    );
    assert_eq!(turns("aaaaaabbbbbb", &[]).0[..3], [1, 2, 4]);
}

#[test]
fn a_failure_takes_the_earlier_groups_back_in_turn() {
    assert_eq!(
        turns("aaa", &[0]),
        (vec![1, 0], Some("h0: f: exited".into()))
    );
    // The failed agent has returned by itself.
    assert_eq!(
        turns("aaaa", &[3]),
        (vec![1, 2, 3, 4, 2, 1, 0], Some("h3: f: exited".into()))
    );
}

#[test]
fn a_copy_that_was_failing_goes_last_and_stops_only_an_unproven_change() {
    assert_eq!(turns("Aaa", &[0]), (vec![1, 2, 3, 2], None));
    assert_eq!(turns("AA", &[0]).1, Some("h0: f: exited".into()));
    assert_eq!(turns("AA", &[]).1, None);
}

fn read(name: &str, bytes: impl Into<Vec<u8>>) -> String {
    match input::file("/p", name, bytes.into()) {
        Ok(file) => Vec::from_iter(
            file.wanted
                .iter()
                .map(|(key, value)| format!("{key}={}", value.as_deref().unwrap())),
        )
        .join(" "),
        Err(failure) => failure.message,
    }
}

#[test]
fn values_stay_as_written_however_the_file_was_saved() {
    for (name, text) in [
        ("a.yaml", "# note\na: 1.10\n\nb: 010\nc:\n  d: no\n"),
        (
            "A.JSON",
            "{\n\t\"a\": 1.10, \"b\": \"010\", \"c\": {\"d\": \"no\"}}",
        ),
        (
            ".env",
            "# note\nexport a=1.10\n\n b = '010' # ten\nc/d=no  # never\n",
        ),
    ] {
        let wide = Vec::from_iter(
            format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes),
        );
        for bytes in [
            text.into(),
            format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes(),
            wide,
        ] {
            assert_eq!(
                read(name, bytes.clone()),
                "/p/a=1.10 /p/b=010 /p/c/d=no",
                "{name}"
            );
            assert_eq!(read("-", bytes), "/p/a=1.10 /p/b=010 /p/c/d=no", "{name}");
        }
    }
    assert_eq!(
        read("a.json", r#"{"a": true, "b": [1e3]}"#),
        "/p/a=true /p/b/0=1e3"
    );
    assert_eq!(
        read(".env", "a=\"x\\\"\ny\"\nb=$c#d"),
        "/p/a=x\"\ny /p/b=$c#d"
    );
}

#[test]
fn a_doubtful_file_is_refused() {
    for (name, text, reason) in [
        ("a.yaml", "", "it has no setting"),
        ("a.yaml", "a: 1\nb:", "b has no value"),
        ("a.yaml", "a/b: 1\na: {b: 2}", "is given twice"),
        ("a.yaml", "a: !vault x", "a has a tag"),
        ("a.yaml", "a=1", "expected names with values"),
        ("a.json", "{\"a\": \"1", "line 1"),
        ("a.env", "a=1\nb", "line 2 is not NAME=value"),
        ("a.env", "a=\"1", "does not end with its quote"),
        ("a.env", "a=1\na=2", "is given twice"),
    ] {
        assert!(read(name, text).contains(reason), "{}", read(name, text));
    }
}

#[test]
fn values_are_logged_below_the_folder_that_their_keys_share() {
    let key = |keys: [&str; 2]| log::edits_key(4, &keys.map(String::from));
    assert_eq!(
        key(["/shop/a/b", "/shop/ab"]),
        "/muster-config/log/shop/@0000000004"
    );
    assert_eq!(
        key(["/shop/a", "/shops/a"]),
        "/muster-config/log/@0000000004"
    );
}
