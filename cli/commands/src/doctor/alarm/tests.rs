//! Runs of the watch, and the messages that they give.

use verdict::Finding;

use super::*;
use crate::doctor::finding::{to_json, to_text};

/// `|` separates the runs. A finding is `KIND` or `KIND/SUBJECT`, with `!` for an error. Its text is the run's number.
fn messages(saved: &str, pause_seconds: u64, runs: &str) -> Vec<String> {
    let (mut saved, mut all) = (saved.to_owned(), Vec::new());
    for (number, run) in (0..).zip(runs.split('|')) {
        let found = run.split_whitespace().map(|word| {
            let name = word.trim_end_matches('!');
            let (kind, subject) = name.split_once('/').unwrap_or((name, ""));
            let state = if name == word {
                Severity::Warning
            } else {
                Severity::Error
            };
            Reported {
                subject: subject.to_owned(),
                ..Reported::new(kind, state, &format!("{subject}#{number}"))
            }
        });
        let mut alarm = Alarm::parse(&saved);
        if let Some(message) = alarm.look(number * pause_seconds, found.collect(), 45) {
            let text = format!(
                "{number} {}: {}",
                words(message.verdict).1,
                message.lines.join(", ")
            );
            all.push(Vec::from_iter(text.split_whitespace()).join(" "));
            alarm = message.next;
        }
        saved = serde_json::to_string(&alarm).unwrap();
    }
    all
}

#[test]
fn a_lasting_problem_is_told_once_and_so_is_its_end() {
    const DEAD: &str = "1 warning: WARN route a#1";
    let rows: [(&str, &[&str]); 10] = [
        (
            "route/a | route/a | host/h route/b | host/h route/b | host/h | host/h",
            &[
                DEAD,
                "3 warning: WARN host h#3, WARN route b#3, still route a",
                "5 warning: ended route b, still host h, still route a",
            ],
        ),
        ("route/a | | route/a | route/b | store! |", &[]),
        (
            "route/a | route/a | | route/a | route/a | | |",
            &[DEAD, "6 ok: ended route a"],
        ),
        (
            "route/a | route/a | route/a route/b | route/a route/b | route/b | route/b",
            &[
                DEAD,
                "3 warning: WARN route b#3, still route a",
                "5 warning: ended route a, still route b",
            ],
        ),
        (
            "disk | disk | disk! | disk | disk! | disk disk!",
            &["1 warning: WARN disk #1", "5 wrong: WRONG disk #5"],
        ),
        (
            "route/a | route/a | | call/h | call/h",
            &[DEAD, "4 warning: WARN call h#4, ended route a"],
        ),
        (
            "route/a | route/a | store! | store! | route/a | route/a",
            &[
                DEAD,
                "3 wrong: WRONG store #3, still route a",
                "5 warning: ended store #3, still route a",
            ],
        ),
        (
            "route/a | route/a | engine | engine",
            &[DEAD, "3 warning: WARN engine #3, still route a"],
        ),
        (
            "route/a | route/a | doctor! | doctor!",
            &[DEAD, "3 wrong: WRONG doctor #3, still route a"],
        ),
        (
            "route/a load | route/a load | load | load",
            &[DEAD, "3 ok: ended route a"],
        ),
    ];
    for (runs, expected) in rows {
        assert_eq!(messages("", 60, runs), expected, "{runs}");
    }
}

#[test]
fn overload_is_told_only_after_a_quarter_of_an_hour_without_a_break() {
    let builds = ("load|".repeat(15) + "|").repeat(4);
    assert_eq!(messages("", 60, &builds), [""; 0]);
    let lasting = "load|".repeat(16) + "|||load";
    assert_eq!(messages("", 60, &lasting), ["15 warning: WARN load #15"]);
}

#[test]
fn a_frequent_schedule_waits_as_long_and_a_rare_one_does_not_wait() {
    assert_eq!(
        messages("", 10, &"disk|".repeat(7)),
        ["5 warning: WARN disk #5"]
    );
    assert_eq!(
        messages("", 3600, "|disk load|"),
        ["1 warning: WARN disk #1", "2 ok: ended disk #1"]
    );
}

#[test]
fn routes_that_die_together_give_one_short_message() {
    let dead =
        |count| Vec::from_iter((0..count).map(|number| format!("route/{number:03}"))).join(" ");
    assert_eq!(
        messages("", 60, &[70, 200, 200, 90, 0, 0].map(dead).join("|")),
        [
            "1 warning: WARN route 000#1, WARN route 001#1, WARN route 002#1, WARN route and 197 more",
            "4 ok: ended route 000, ended route 001, ended route 002, ended route and 197 more"
        ]
    );
}

#[test]
fn a_few_more_problems_are_named() {
    let dead = "container/a container/b container/c container/d container/e";
    let sent = messages("", 60, &[dead, dead].join("|"));
    assert!(
        sent[0].ends_with("WARN container and 2 more (d, e)"),
        "{sent:?}"
    );
}

#[test]
fn a_warning_of_the_previous_version_gets_its_end() {
    let warned = "WARN   version      mixed versions\nwarning\n";
    assert_eq!(messages(warned, 60, "version||"), ["1 ok:"]);
    for saved in ["ok\n", "{\"told\":"] {
        assert_eq!(messages(saved, 60, "||"), [""; 0]);
    }
}

#[test]
fn the_stored_format_is_read_and_written_unchanged() {
    let saved = r#"{"told":{"route a":{"what":"routes","kind":"route","subject":"a","state":"warning","detail":"down","advice":"","seen_without":[]}},"differs_since":{},"owes_verdict":false,"looked_at":60}"#;
    assert_eq!(serde_json::to_string(&Alarm::parse(saved)).unwrap(), saved);
}

#[test]
fn a_new_problem_looks_as_in_doctor() {
    let wrong = Finding::error("quota", "full", "delete keys").about("quota", "h1");
    let found = [&Finding::ok("a", ""), &Finding::skipped("b", ""), &wrong];
    let found = found.map(|one| serde_json::from_value(to_json(one)).unwrap());
    let message = Alarm::default().look(0, found.into(), 0).unwrap();
    assert_eq!(message.lines.join("\n") + "\n", to_text(&[wrong]));
}
