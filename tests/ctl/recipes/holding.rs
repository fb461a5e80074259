//! Locks and elections: one holds, the others wait, and a holder that loses its lock stops.

use std::path::Path;
use std::time::{Duration, Instant};

use end_to_end::cluster::Cluster;
use end_to_end::process::{Process, Signal};
use end_to_end::wait;

use super::{
    Fixture, LONG_TTL, MUSTER, NO_GRACE, SHORT_TTL, WHILE_HELD, assert_succeeds, ctl_at, lines,
    number, on_both,
};

/// Both kinds of lock.
const KINDS: [&[&str]; 2] = [&["lock"], &["lock", "--exclusive"]];

fn lock(fixture: &Fixture, kind: &[&str], ttl: &str, more: &[&str]) -> Process {
    let mut words = kind.to_vec();
    words.extend(["--ttl", ttl, NO_GRACE]);
    words.extend(more);
    fixture.spawn(&words)
}

#[test]
fn a_lock_runs_one_command_at_a_time() {
    on_both(|fixture| {
        for (round, kind) in KINDS.iter().enumerate() {
            let log = fixture.file(&format!("log{round}"));
            let script = "echo in $MUSTER_FENCING_TOKEN >> \"$0\"; sleep 0.02; echo out >> \"$0\"";
            let more = ["critical", "--", "sh", "-c", script, log.to_str().unwrap()];
            let mut all: Vec<Process> = (0..5)
                .map(|_| lock(fixture, kind, LONG_TTL, &more))
                .collect();
            for one in &mut all {
                assert_eq!(one.wait_exit(wait::LONG).code(), Some(0));
            }
            let lines = lines(&log);
            assert_eq!(lines.len(), 10);
            let mut last = 0;
            for pair in lines.chunks(2) {
                let token: i64 = pair[0].trim_start_matches("in ").parse().unwrap();
                assert!(token > last && pair[1] == "out", "{lines:?}");
                last = token;
            }
        }
    });
}

#[test]
fn a_lock_outlives_its_holder_by_its_lease_only() {
    on_both(|fixture| {
        for kind in KINDS {
            let more = ["mortal", "--", "sh", "-c", WHILE_HELD];
            let mut holder = lock(fixture, kind, SHORT_TTL, &more);
            let first = number(&mut holder, "holding");
            let mut waiter = lock(fixture, kind, LONG_TTL, &more);
            let mut refused = lock(fixture, kind, LONG_TTL, &["--try", "mortal", "true"]);
            assert_eq!(refused.wait_exit(wait::LONG).code(), Some(1));
            assert!(refused.lines()[0].starts_with("Error: already held by "));
            holder.kill();
            let second = number(&mut waiter, "holding");
            assert!(second > first, "{second} fences off {first}");
            waiter.kill();
        }
    });
}

#[test]
fn a_lock_is_held_through_a_restart() {
    on_both(|fixture| {
        for kind in KINDS {
            let words = ["--ttl", "20", "lasting", "--", "sh", "-c", WHILE_HELD];
            let mut holder = fixture.spawn(&[kind, &words[..]].concat());
            number(&mut holder, "holding");
            let mut waiter =
                fixture.spawn(&[kind, &["--ttl", "20", "lasting", "echo", "mine"]].concat());
            wait::until("two leases", wait::LONG, || {
                let leases = fixture.run(&["lease", "list"]);
                (leases.lines().count() > 2).then_some(()).ok_or(leases)
            });
            fixture.restart();
            assert_eq!(holder.exited(), None);
            assert_eq!(waiter.lines(), Vec::<String>::new());
            holder.signal(Signal::TERM);
            holder.wait_exit(wait::LONG);
            waiter.wait_line("mine", wait::LONG);
            assert_eq!(waiter.wait_exit(wait::LONG).code(), Some(0));
        }
    });
}

#[test]
fn a_command_that_loses_its_lock_is_signalled_then_killed() {
    on_both(|fixture| {
        // Both at once, so that the grace period passes only once. It must outlast a stall of the command.
        let holders = KINDS.map(|kind| {
            // The command logs the signal and continues.
            let script = "trap 'echo told' TERM; echo holding; while :; do sleep 0.05; done";
            let words = [
                "--ttl", "30", "--grace", "4s", "lost", "--", "sh", "-c", script,
            ];
            let mut holder = fixture.spawn(&[kind, &words[..]].concat());
            holder.wait_line("holding", wait::LONG);
            holder
        });
        fixture.end_leases();
        for mut holder in holders {
            holder.wait_line("told", wait::LONG);
            holder.wait_line("Error: session expired", wait::LONG);
            assert_eq!(holder.wait_exit(wait::LONG).code(), Some(1));
        }
    });
}

#[test]
fn a_command_ends_before_its_lease_does() {
    on_both(|fixture| {
        let script =
            "trap '' TERM; echo holding; while :; do date +%s.%N > \"$0\"; sleep 0.02; done";
        let file = fixture.file("alive");
        let words = [
            "lock",
            "--ttl",
            "3",
            "alone",
            "--",
            "sh",
            "-c",
            script,
            file.to_str().unwrap(),
        ];
        let mut holder = fixture.spawn(&words);
        holder.wait_line("holding", wait::LONG);
        fixture.store.kill();
        // At most a whole lease from the last renewal on, however the command reacts.
        let cut = Instant::now();
        let status = holder.wait_exit(wait::LONG);
        assert_eq!(status.code(), Some(1), "{}", holder.tail());
        assert!(
            cut.elapsed() < Duration::from_secs(6),
            "{:?}",
            cut.elapsed()
        );
        assert!(file_stops_changing(&file), "its command has ended");
    });
}

fn file_stops_changing(path: &Path) -> bool {
    let before = lines(path);
    wait::stays("no further write", Duration::from_millis(200), || {
        let now = lines(path);
        (now == before).then_some(()).ok_or(format!("{now:?}"))
    });
    true
}

#[test]
fn a_leader_leads_until_it_resigns_or_dies() {
    on_both(|fixture| {
        let campaign = |name: &str, ttl: &str| {
            let script = format!("echo {name} leads; {WHILE_HELD}");
            fixture.spawn(&[
                "elect", "--ttl", ttl, NO_GRACE, "job", name, "--", "sh", "-c", &script,
            ])
        };
        let mut observer = fixture.spawn(&["elect", "-l", "job"]);
        let mut first = campaign("first", LONG_TTL);
        let token = number(&mut first, "holding");
        let mut second = campaign("second", SHORT_TTL);
        observer.wait_line("first", wait::LONG);
        wait::until("two in line", wait::LONG, || {
            let line = fixture.run(&["get", "--prefix", "job/"]);
            line.contains("second").then_some(()).ok_or(line)
        });
        assert_eq!(second.lines(), Vec::<String>::new());
        assert_eq!(fixture.run(&["elect", "--resign", "job"]), "first\n");
        let next = number(&mut second, "holding");
        assert!(next > token);
        observer.wait_line("second", wait::LONG);
        first.wait_line("Error: session expired", wait::LONG);
        assert_eq!(first.wait_exit(wait::LONG).code(), Some(1));
        let mut third = campaign("third", SHORT_TTL);
        second.kill();
        number(&mut third, "holding");
        third.kill();
        fixture.becomes(&["get", "--prefix", "job/"], "");
        let (status, _, err) = fixture.outcome(&["elect", "--resign", "job"]);
        assert_eq!(
            (status, err.as_str()),
            (1, "Error: election job has no leader\n")
        );
    });
}

#[test]
fn a_lock_is_held_while_there_is_no_leader() {
    let mut cluster = Cluster::start(Path::new(MUSTER), 3);
    let endpoints: Vec<String> = cluster
        .all()
        .iter()
        .map(|&member| cluster.address(member).to_string())
        .collect();
    let words = ["lock", "--ttl", "30", "l", "--", "sh", "-c", WHILE_HELD];
    let mut holder = Process::spawn("holder", &mut ctl_at(&endpoints.join(","), &words));
    number(&mut holder, "holding");
    let mut waiter = Process::spawn(
        "waiter",
        &mut ctl_at(
            &endpoints.join(","),
            &["lock", "--ttl", "30", "l", "echo", "mine"],
        ),
    );
    wait::until("two in line", wait::LONG, || {
        let keys = cluster.client(2).keys("l/")?;
        (keys.len() == 2).then_some(()).ok_or(format!("{keys:?}"))
    });
    // The one they talk to, and the majority with it.
    cluster.kill(0);
    cluster.kill(1);
    wait::until("no leader", wait::LONG, || match cluster.status(2) {
        Ok(status) if status.leader == 0 => Ok(()),
        seen => Err(format!("{seen:?}")),
    });
    cluster.restart(1);
    let _ = cluster.leader_among(&[1, 2]);
    assert_eq!(holder.exited(), None, "{}", holder.tail());
    assert_eq!(waiter.lines(), Vec::<String>::new());
    holder.signal(Signal::TERM);
    waiter.wait_line("mine", wait::LONG);
    assert_eq!(waiter.wait_exit(wait::LONG).code(), Some(0));
}

#[test]
fn a_plain_lock_prints_its_key_and_fencing_token() {
    on_both(|fixture| {
        let mut holder = fixture.spawn(&["lock", "--exclusive", "said"]);
        let lines = wait::until("key and token", wait::LONG, || {
            let lines = holder.lines();
            (lines.len() == 2)
                .then_some(lines.clone())
                .ok_or(format!("{lines:?}"))
        });
        let found = fixture.run(&["get", "said", "-w", "fields"]);
        assert_eq!(lines[0], "said");
        assert!(
            found.contains(&format!("\"CreateRevision\" : {}\n", lines[1])),
            "{found}"
        );
        assert_succeeds(&mut holder);
        assert_eq!(fixture.run(&["get", "said"]), "");
    });
}

#[test]
fn a_failed_try_names_the_holder_and_not_a_waiter() {
    on_both(|fixture| {
        for key in ["busy/holder", "busy/a-waiter"] {
            fixture.run(&["put", key, ""]);
        }
        let (_, _, err) = fixture.outcome(&["lock", "--try", "busy", "true"]);
        assert!(
            err.starts_with("Error: already held by busy/holder\n"),
            "{err}"
        );
    });
}
