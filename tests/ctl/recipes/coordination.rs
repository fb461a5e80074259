//! Configuration that is followed, groups that are watched, tasks that report, and barriers.

use std::time::Duration;

use end_to_end::process::{Process, Signal};
use end_to_end::wait;
use serde_json::Value;

use super::{
    Fixture, LONG_TIMEOUT, LONG_TTL, NO_GRACE, SHORT_TTL, WHILE_HELD, assert_succeeds, lines,
    number, on_both,
};

#[test]
fn configuration_is_read_once_and_followed_through_compaction() {
    on_both(|fixture| {
        let first = fixture.run(&["publish", "/config/app", "one"]);
        let log = fixture.file("log");
        let script = "echo \"$MUSTER_EVENT $MUSTER_REVISION $(cat)\" >> \"$0\"";
        let words = [
            "subscribe",
            "/config/app",
            "--",
            "sh",
            "-c",
            script,
            log.to_str().unwrap(),
        ];
        let mut subscriber = fixture.spawn(&words);
        let becomes = |wanted: &str| {
            wait::until(
                &format!("the command to see {wanted:?}"),
                wait::LONG,
                || {
                    let lines = lines(&log);
                    let last = lines.last().is_some_and(|line| line == wanted);
                    last.then_some(()).ok_or(format!("{lines:?}"))
                },
            );
        };
        becomes(&format!("PUT {} one", first.trim()));
        let second = fixture.run(&["publish", "/config/app", "two", "--after", first.trim()]);
        becomes(&format!("PUT {} two", second.trim()));
        let (status, _, err) =
            fixture.outcome(&["publish", "/config/app", "lost", "--after", first.trim()]);
        assert_eq!(status, 1);
        assert!(
            err.starts_with(&format!(
                "Error: /config/app was last changed at revision {}\nhint: ",
                second.trim()
            )),
            "{err}"
        );
        // The events that it missed are compacted by the time it comes back.
        subscriber.signal(Signal::STOP);
        fixture.restart();
        let mut last = String::new();
        for value in ["three", "four"] {
            last = fixture.run(&["publish", "/config/app", value]);
        }
        fixture.run(&["compaction", "--physical", last.trim()]);
        subscriber.signal(Signal::CONT);
        becomes(&format!("PUT {} four", last.trim()));
        fixture.run(&["del", "/config/app"]);
        let gone = last.trim().parse::<i64>().unwrap() + 1;
        becomes(&format!("DELETE {gone} "));
        assert_eq!(lines(&log).len(), 4, "each once: {:?}", lines(&log));
        assert_succeeds(&mut subscriber);
    });
}

#[test]
fn a_monitor_reports_the_death_of_a_group_member() {
    on_both(|fixture| {
        let log = fixture.file("log");
        let script = "if [ $MUSTER_EVENT = left ]; then echo \"left $MUSTER_ID\" >> \"$0\"; fi";
        let words = [
            "monitor",
            "watch",
            "crew",
            "--",
            "sh",
            "-c",
            script,
            log.to_str().unwrap(),
        ];
        let mut watcher = fixture.spawn(&words);
        let join = |id: &str, ttl: &str| {
            fixture.spawn(&[
                "monitor", "join", "crew", id, "--ttl", ttl, NO_GRACE, "--", "sh", "-c", WHILE_HELD,
            ])
        };
        let (mut a, mut b) = (join("a", SHORT_TTL), join("b", LONG_TTL));
        let token = number(&mut a, "holding");
        number(&mut b, "holding");
        let alive = fixture.run(&["monitor", "list", "crew", "-w", "json"]);
        let alive: Value = serde_json::from_str(&alive).unwrap();
        assert_eq!(
            (
                &alive[0]["id"],
                &alive[0]["token"],
                alive.as_array().map(Vec::len)
            ),
            (&Value::from("a"), &Value::from(token), Some(2))
        );
        let (status, _, err) =
            fixture.outcome(&["monitor", "join", "crew", "a", "--try", "--", "true"]);
        assert!(
            status == 1 && err.starts_with("Error: already held by "),
            "{err}"
        );
        let mut joins = fixture.spawn(&["monitor", "watch", "crew", "--only", "joined"]);
        joins.wait_line("joined\tb", wait::LONG);
        watcher.wait_line("joined\ta", wait::LONG);
        a.kill();
        let becomes = |wanted: &[&str]| {
            wait::until(&format!("{wanted:?}"), wait::LONG, || {
                let lines = lines(&log);
                (lines == wanted).then_some(()).ok_or(format!("{lines:?}"))
            });
        };
        becomes(&["left a"]);
        // The next of that name is another one.
        let mut successor = join("a", "10");
        assert!(number(&mut successor, "holding") > token);
        fixture.restart();
        b.signal(Signal::TERM);
        becomes(&["left a", "left b"]);
        successor.kill();
        becomes(&["left a", "left b", "left a"]);
        assert!(
            joins
                .lines()
                .iter()
                .all(|line| line.starts_with("joined\t"))
        );
        assert_succeeds(&mut joins);
        assert_succeeds(&mut watcher);
    });
}

#[test]
fn a_task_reports_its_progress_and_liveness() {
    on_both(|fixture| {
        let watched = |fixture: &Fixture, task: &str| {
            let out = fixture.run(&["progress", "show", task]);
            let cells: Vec<String> = out.trim_end().split('\t').map(str::to_owned).collect();
            (cells[1].clone(), cells.get(3).cloned().unwrap_or_default())
        };
        assert_eq!(watched(fixture, "t").0, "waiting");
        let becomes = |fixture: &Fixture, stage: &str, progress: &str| {
            wait::until(&format!("{stage} {progress}"), wait::LONG, || {
                let seen = watched(fixture, "t");
                (seen == (stage.to_owned(), progress.to_owned()))
                    .then_some(())
                    .ok_or(format!("{seen:?}"))
            });
        };
        let script = format!(
            "echo 10%; echo 50%; {}",
            WHILE_HELD.replace("echo holding", ": ")
        );
        let words = [
            "progress", "run", "t", "--ttl", SHORT_TTL, NO_GRACE, "--", "sh", "-c", &script,
        ];
        let mut worker = fixture.spawn(&words);
        becomes(fixture, "running", "50%");
        let mut watcher = fixture.spawn(&["progress", "watch", "t"]);
        watcher.wait_line("t\trunning\t", wait::LONG);
        let (status, _, err) = fixture.outcome(&["progress", "run", "t", "--try", "--", "true"]);
        assert!(
            status == 1 && err.starts_with("Error: already held by "),
            "{err}"
        );
        worker.kill();
        becomes(fixture, "lost", "50%");
        watcher.wait_line("t\tlost\t", wait::LONG);
        // The next one takes over; the former's token is worth nothing.
        let script = format!(
            "{muster} ctl progress report t 99% && {muster} ctl progress report t 0% --token 1; exit 5",
            muster = super::MUSTER
        );
        let words = ["progress", "run", "t", "--", "sh", "-c", &script];
        let (status, _, err) = fixture.outcome(&words);
        assert_eq!(status, 5, "{err}");
        assert!(
            err.contains("Error: this worker no longer holds t\n"),
            "{err}"
        );
        becomes(fixture, "failed", "99%");
        fixture.run(&["progress", "run", "t", "--", "echo", "all"]);
        becomes(fixture, "done", "all");
        watcher.wait_line("t\tdone\t", wait::LONG);
        assert_succeeds(&mut watcher);
    });
}

#[test]
fn a_barrier_blocks_all_waiters_until_it_is_released() {
    on_both(|fixture| {
        // A barrier that does not exist blocks no waiter.
        fixture.run(&["barrier", "wait", "b"]);
        let words = [
            "barrier", "hold", "b", "--ttl", SHORT_TTL, NO_GRACE, "--", "sh", "-c", WHILE_HELD,
        ];
        for hold in [true, false] {
            let mut holder = hold.then(|| fixture.spawn(&words));
            match &mut holder {
                Some(holder) => {
                    number(holder, "holding");
                }
                None => {
                    fixture.run(&["barrier", "set", "b"]);
                }
            }
            let mut waiting: Vec<Process> = (0..2)
                .map(|_| fixture.spawn(&[LONG_TIMEOUT, "barrier", "wait", "b"]))
                .collect();
            if !hold {
                fixture.restart();
            }
            wait::stays("all wait", Duration::from_millis(200), || {
                let ended = waiting.iter_mut().any(|one| one.exited().is_some());
                if ended {
                    Err("one has passed".into())
                } else {
                    Ok(())
                }
            });
            match &mut holder {
                // A dead holder blocks waiters only until its lease expires.
                Some(holder) => holder.kill(),
                None => {
                    fixture.run(&["barrier", "release", "b"]);
                }
            }
            for one in &mut waiting {
                assert_eq!(one.wait_exit(wait::LONG).code(), Some(0));
            }
        }
    });
}

#[test]
fn double_barrier_participants_begin_and_end_together() {
    on_both(|fixture| {
        let log = fixture.file("log");
        let script = "echo in >> \"$0\"; sleep 0.$1; echo out >> \"$0\"";
        let enter = |nap: &str, ttl: &str| {
            let words = [
                "barrier",
                "enter",
                "d",
                "--count",
                "3",
                "--ttl",
                ttl,
                NO_GRACE,
                "--",
                "sh",
                "-c",
                script,
                log.to_str().unwrap(),
                nap,
            ];
            fixture.spawn(&words)
        };
        let there = |wanted: usize| {
            wait::until(&format!("{wanted} participants"), wait::LONG, || {
                let there = fixture.run(&["get", "--prefix", "/barriers/d/", "--keys-only"]);
                let found = there.matches("/participants/").count();
                (found == wanted).then_some(()).ok_or(there)
            });
        };
        let mut short_lived = enter("1", SHORT_TTL);
        there(1);
        short_lived.kill();
        there(0);
        // Twice: a finished round leaves nothing behind.
        for round in 1..=2 {
            let mut all = vec![enter("1", LONG_TTL), enter("4", LONG_TTL)];
            there(2);
            assert_eq!(lines(&log).len(), 6 * (round - 1), "two are not three");
            all.push(enter("1", LONG_TTL));
            for one in &mut all {
                assert_eq!(one.wait_exit(wait::LONG).code(), Some(0), "{}", one.tail());
                // None has ended before all commands have; their start times depend on the machine.
                let seen = lines(&log);
                assert_eq!(seen.len(), 6 * round, "{seen:?}");
            }
            assert_eq!(fixture.run(&["get", "--prefix", "/barriers/"]), "");
        }
    });
}

#[test]
fn an_interrupted_watch_waits_for_its_command_and_starts_no_other() {
    on_both(|fixture| {
        for key in ["/groups/crew/a", "/groups/crew/b"] {
            fixture.run(&["put", key, "x"]);
        }
        let script = format!("trap 'sleep 0.2; echo ended >> \"$0\"; exit' TERM; {WHILE_HELD}");
        for watch in [
            ["subscribe", "--prefix", "/groups/"],
            ["monitor", "watch", "crew"],
        ] {
            let log = fixture.file(watch[0]);
            let hook = ["--", "sh", "-c", &script, log.to_str().unwrap()];
            let mut watcher = fixture.spawn(&[&watch[..], &hook].concat());
            watcher.wait_line("holding", wait::LONG);
            assert_succeeds(&mut watcher);
            assert_eq!(lines(&log), ["ended"], "{watch:?}");
        }
    });
}
