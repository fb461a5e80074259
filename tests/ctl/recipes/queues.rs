//! Queues: every item is worked on once by one of several consumers, comes back when its consumer dies, and waits for the
//! condition of its queue.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use end_to_end::process::{Process, Signal};
use end_to_end::wait;

use super::{
    Fixture, LONG_TIMEOUT, LONG_TTL, NO_GRACE, SHORT_TTL, WHILE_HELD, assert_succeeds,
    handles_signals, lines, number, on_both,
};

fn push(fixture: &Fixture, queue: &str, values: impl IntoIterator<Item = String>) {
    for value in values {
        fixture.run(&["queue", "push", queue, &value]);
    }
}

#[test]
fn each_item_goes_to_one_consumer_in_order() {
    on_both(|fixture| {
        let log = fixture.file("log");
        let script = "read item; echo \"$item $MUSTER_FENCING_TOKEN\" >> \"$0\"";
        let words = [
            LONG_TIMEOUT,
            "queue",
            "work",
            "jobs",
            "--ttl",
            LONG_TTL,
            "--",
            "sh",
            "-c",
            script,
            log.to_str().unwrap(),
        ];
        let mut consumers: Vec<Process> = (0..3).map(|_| fixture.spawn(&words)).collect();
        push(fixture, "jobs", (0..10).map(|number| number.to_string()));
        fixture.restart();
        push(fixture, "jobs", (10..20).map(|number| number.to_string()));
        wait::until("all items to be worked on", wait::LONG, || {
            let left = fixture.run(&["queue", "list", "jobs"]);
            let done = lines(&log).len();
            (left.is_empty() && done >= 20).then_some(()).ok_or(left)
        });
        // One consumer may have done it all while another is still connecting.
        consumers.iter().for_each(handles_signals);
        consumers.iter_mut().for_each(assert_succeeds);
        let worked = lines(&log);
        let items: BTreeSet<&str> = worked
            .iter()
            .filter_map(|line| line.split_once(' '))
            .map(|(item, _)| item)
            .collect();
        let tokens: BTreeSet<&str> = worked
            .iter()
            .filter_map(|line| line.split_once(' '))
            .map(|(_, token)| token)
            .collect();
        // No consumer died, so each item was processed once.
        assert_eq!(
            (worked.len(), items.len(), tokens.len()),
            (20, 20, 20),
            "{worked:?}"
        );
        // One consumer alone keeps the order.
        push(fixture, "one", (0..10).map(|number| format!("{number:02}")));
        let words = ["queue", "work", "one", "--until-empty", "--", "cat"];
        let order = fixture.run(&words);
        assert_eq!(order, "00010203040506070809");
    });
}

#[test]
fn an_item_comes_back_when_its_consumer_dies() {
    on_both(|fixture| {
        push(fixture, "q", ["first".to_owned(), "second".to_owned()]);
        let words = [
            "queue", "pop", "q", "--ttl", SHORT_TTL, NO_GRACE, "--", "sh", "-c", WHILE_HELD,
        ];
        let mut short_lived = fixture.spawn(&words);
        let token = number(&mut short_lived, "holding");
        let list = fixture.run(&["queue", "list", "q"]);
        let (first, second) = (list.lines().next().unwrap(), list.lines().last().unwrap());
        assert!(
            !first.ends_with("\tfree") && second.ends_with("\tfree"),
            "{list}"
        );
        // A failed command returns its item to the queue.
        let (status, out, _) =
            fixture.outcome(&["queue", "pop", "q", "--", "sh", "-c", "cat; exit 9"]);
        assert_eq!((status, out.as_str()), (9, "second"));
        short_lived.kill();
        let mut successor = fixture.spawn(&words);
        wait::until("the first to be free", wait::LONG, || {
            let list = fixture.run(&["queue", "list", "q"]);
            (list.lines().filter(|line| line.ends_with("\tfree")).count() == 1)
                .then_some(())
                .ok_or(list)
        });
        let _ = number(&mut successor, "holding");
        successor.kill();
        wait::until("both to be free", wait::LONG, || {
            let list = fixture.run(&["queue", "list", "q"]);
            (list.matches("\tfree").count() == 2)
                .then_some(())
                .ok_or(list)
        });
        let next = fixture.run(&[
            "queue",
            "pop",
            "q",
            "--",
            "sh",
            "-c",
            "cat; echo \" $MUSTER_FENCING_TOKEN\"",
        ]);
        let (item, next) = next.trim().split_once(' ').unwrap();
        assert_eq!(item, "first");
        assert!(next.parse::<i64>().unwrap() > token);
        // At most once: gone with the one that took it.
        let words = [
            "queue",
            "pop",
            "q",
            "--at-most-once",
            "--",
            "sh",
            "-c",
            WHILE_HELD,
        ];
        let mut short_lived = fixture.spawn(&words);
        short_lived.wait_line("holding", wait::LONG);
        short_lived.kill();
        assert_eq!(fixture.run(&["queue", "list", "q"]), "");
        let (status, _, err) = fixture.outcome(&["queue", "pop", "q", "--no-wait"]);
        assert_eq!(
            (status, err.as_str()),
            (1, "Error: no item is available in queue q\n")
        );
    });
}

#[test]
fn a_consumer_that_loses_its_claim_is_signalled_and_cannot_confirm() {
    on_both(|fixture| {
        push(fixture, "q", ["it".to_owned()]);
        let script = "trap 'echo told; exit 0' TERM; echo working; while :; do sleep 0.05; done";
        let words = ["queue", "pop", "q", "--ttl", "30", "--", "sh", "-c", script];
        let mut consumer = fixture.spawn(&words);
        consumer.wait_line("working", wait::LONG);
        fixture.end_leases();
        consumer.wait_line("told", wait::LONG);
        assert_eq!(consumer.wait_exit(wait::LONG).code(), Some(1));
        assert_eq!(fixture.run(&["queue", "pop", "q"]), "it\n");
        assert_eq!(fixture.run(&["queue", "list", "q"]), "");
    });
}

#[test]
fn a_queue_starts_when_its_condition_is_met() {
    on_both(|fixture| {
        for (queue, condition, before, last) in [
            (
                "count",
                "count=3",
                &["a", "b"][..],
                &["push", "count", "c"][..],
            ),
            (
                "item",
                "item=go",
                &["a", "b", "c"],
                &["push", "item", "d", "--item", "go"],
            ),
            ("told", "told", &["a"], &["start", "told"]),
        ] {
            fixture.run(&["queue", "condition", queue, condition]);
            push(fixture, queue, before.iter().map(ToString::to_string));
            assert_eq!(
                fixture.run(&["queue", "condition", queue]),
                format!("{condition}\twaiting\n")
            );
            let mut consumer = fixture.spawn(&["queue", "pop", queue]);
            let (status, ..) = fixture.outcome(&["queue", "pop", queue, "--no-wait"]);
            assert_eq!(status, 1, "{queue}");
            wait::stays("nothing is taken", Duration::from_millis(150), || {
                let lines = consumer.lines();
                lines.is_empty().then_some(()).ok_or(format!("{lines:?}"))
            });
            fixture.run(&[&["queue"], last].concat());
            consumer.wait_line("a", wait::LONG);
            assert_eq!(consumer.wait_exit(wait::LONG).code(), Some(0));
            // It stays begun with fewer items.
            assert_eq!(
                fixture.run(&["queue", "condition", queue]),
                format!("{condition}\tstarted\n")
            );
            let left = before.len() + usize::from(queue != "told") - 1;
            for _ in 0..left {
                fixture.run(&["queue", "pop", queue, "--no-wait"]);
            }
            assert_eq!(fixture.run(&["queue", "list", queue]), "");
        }
        let (status, _, err) = fixture.outcome(&["queue", "condition", "q", "count=0"]);
        assert_eq!(
            (status, err.as_str()),
            (
                128,
                "Error: condition count=\"0\" is not a number above 0\n"
            )
        );
    });
}

#[test]
fn values_are_bytes_and_names_are_checked() {
    on_both(|fixture| {
        let mut push = fixture
            .ctl(&["queue", "push", "raw"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        push.stdin.take().unwrap().write_all(b"a\0\xff\n").unwrap();
        let key = push.wait_with_output().unwrap().stdout;
        let key = String::from_utf8(key).unwrap();
        let digits = key.trim().strip_prefix("/queues/raw/items/").unwrap();
        assert!(
            digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit()),
            "{key}"
        );
        let popped = fixture.ctl(&["queue", "pop", "raw"]).output().unwrap();
        assert_eq!(popped.stdout, b"a\0\xff\n\n");
        let (status, _, err) = fixture.outcome(&["queue", "push", "a/b", "x"]);
        assert_eq!(status, 1);
        assert!(
            err.starts_with(
                "Error: invalid argument \"a/b\" for <QUEUE>: name \"a/b\" contains a slash"
            ),
            "{err}"
        );
        // A consumer that waits ends on a signal.
        let mut waiting = fixture.spawn(&["queue", "work", "raw", "--", "cat"]);
        wait::until("its lease", wait::LONG, || {
            let leases = fixture.run(&["lease", "list"]);
            (leases.lines().count() > 1).then_some(()).ok_or(leases)
        });
        // The store lists the lease before the consumer has the response.
        handles_signals(&waiting);
        waiting.signal(Signal::INT);
        assert_eq!(waiting.wait_exit(wait::LONG).code(), Some(0));
    });
}
