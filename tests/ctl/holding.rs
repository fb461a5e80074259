//! Long-running commands: locks, elections, watches from stdin.

use std::process::{Command, Stdio};

use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

use super::{Client, FORMATS, ended, muster_ctl, official_ctl, outcome};

/// Keys end in a lease, which no two have in common; so do revisions.
fn plain(lines: &[String]) -> Vec<String> {
    // An id has sixteen digits; leading zeros are not shown.
    let number =
        |word: &str| word.len() > 11 && word.chars().all(|digit| digit.is_ascii_hexdigit());
    let word = |word: &str| {
        if number(word.trim_end_matches('"')) {
            "<id>".to_owned()
        } else {
            word.to_owned()
        }
    };
    lines
        .iter()
        .filter(|line| !line.contains("evision"))
        .map(|line| line.split_inclusive(['/', '"', ' ']).map(word).collect())
        .collect()
}

#[test]
fn a_lock_is_held_while_a_command_runs() {
    let store = Store::start(StoreKind::Etcd);
    for (words, input) in [
        (&["lock", "a", "true"][..], ""),
        (&["lock", "a", "--", "sh", "-c", "exit 7"], ""),
        (&["lock", "a", "nosuchprogram"], ""),
        (&["lock", "--ttl", "30", "a", "echo", "under"], ""),
        (
            &[
                "lock",
                "a",
                "--",
                "sh",
                "-c",
                "echo $ETCD_LOCK_KEY | cut -c1-2; test $ETCD_LOCK_REV -gt 1",
            ],
            "",
        ),
    ] {
        let output = [muster_ctl as Client, official_ctl].map(|client| {
            let mut command = client(&store, words);
            command.env("PATH", "/usr/bin:/bin");
            outcome(command, input)
        });
        assert_eq!(output[0], output[1], "{words:?}");
    }
    let nothing = outcome(muster_ctl(&store, &["get", "--prefix", "a"]), "");
    assert_eq!(nothing.1, b"", "the lock is released");
}

#[test]
fn a_lock_has_one_holder() {
    let store = Store::start(StoreKind::Etcd);
    let clients = [muster_ctl as Client, official_ctl];
    for first in clients {
        for second in clients {
            let mut holder = Process::spawn("holder", &mut first(&store, &["lock", "one"]));
            holder.wait_line("one/", wait::LONG);
            let words = ["--command-timeout=60s", "lock", "one"];
            let mut waiter = Process::spawn("waiter", &mut second(&store, &words));
            wait::until("two in the queue", wait::LONG, || {
                let queue = outcome(
                    muster_ctl(
                        &store,
                        &["get", "--prefix", "one/", "--count-only", "-w", "fields"],
                    ),
                    "",
                );
                let text = String::from_utf8_lossy(&queue.1).into_owned();
                if text.contains("\"Count\" : 2") {
                    Ok(())
                } else {
                    Err(text)
                }
            });
            assert_eq!(waiter.lines(), Vec::<String>::new());
            holder.signal(Signal::INT);
            assert_eq!(holder.wait_exit(wait::LONG).code(), Some(0));
            waiter.wait_line("one/", wait::LONG);
            waiter.signal(Signal::INT);
            assert_eq!(waiter.wait_exit(wait::LONG).code(), Some(0));
        }
    }
}

#[test]
fn a_command_ends_with_the_lock_it_ran_under() {
    let store = Store::start(StoreKind::Etcd);
    let script = "trap 'echo told; exit 3' TERM; echo running; while :; do sleep 0.05; done";
    let words = ["lock", "--ttl", "30", "l", "--", "sh", "-c", script];
    let mut holder = Process::spawn("holder", &mut muster_ctl(&store, &words));
    holder.wait_line("running", wait::LONG);
    let leases = outcome(muster_ctl(&store, &["lease", "list"]), "").1;
    let lease = String::from_utf8(leases)
        .unwrap()
        .lines()
        .last()
        .unwrap()
        .to_owned();
    assert_eq!(
        outcome(muster_ctl(&store, &["lease", "revoke", &lease]), "").0,
        0
    );
    holder.wait_line("told", wait::LONG);
    holder.wait_line("Error: session expired", wait::LONG);
    assert_eq!(holder.wait_exit(wait::LONG).code(), Some(1));
}

#[test]
fn an_election_is_held_and_watched() {
    let store = Store::start(StoreKind::Etcd);
    for format in FORMATS {
        if ["protobuf", "table"].contains(&format) {
            continue;
        }
        let seen = [muster_ctl as Client, official_ctl].map(|client| {
            let mut leader = Process::spawn(
                "leader",
                &mut client(&store, &["-w", format, "elect", "e", "me"]),
            );
            let shown = wait::until("a leader", wait::LONG, || {
                let lines = leader.lines();
                // One line, two, or twelve.
                let whole = lines.last().is_some_and(|line| {
                    line == "me" || line.contains("\"count\"") || line.contains("Count\" : 1")
                });
                if whole {
                    Ok(lines)
                } else {
                    Err(format!("{lines:?}"))
                }
            });
            let listener = Process::spawn(
                "listener",
                &mut client(&store, &["-w", format, "elect", "-l", "e"]),
            );
            let received = wait::until("the leader's proclamation", wait::LONG, || {
                let lines = listener.lines();
                if lines.len() >= shown.len() {
                    Ok(lines)
                } else {
                    Err(format!("{lines:?}"))
                }
            });
            leader.signal(Signal::INT);
            assert_eq!(leader.wait_exit(wait::LONG).code(), Some(0));
            if format == "json" {
                // Nothing but numbers that differ.
                (Vec::new(), Vec::new())
            } else {
                (plain(&shown), plain(&received))
            }
        });
        assert_eq!(seen[0], seen[1], "{format}");
    }
}

#[test]
fn watches_come_from_stdin_too() {
    let store = Store::start(StoreKind::Etcd);
    for (key, value) in [("w1", "v1"), ("w2", "v2")] {
        assert_eq!(outcome(muster_ctl(&store, &["put", key, value]), "").0, 0);
    }
    let errors = "bogus\n\nput x\nwatch\nwatch a b --prefix\n";
    let outcome_of = |client: Client, input: &str, variables: &[(&str, &str)], lines: usize| {
        let mut command = client(&store, &["watch", "-i"]);
        command
            .envs(variables.iter().copied())
            .env("PATH", "/usr/bin:/bin");
        // Whole output of the shell that feeds it slowly enough for an answer.
        let file = tempfile::NamedTempFile::new().unwrap();
        let shell = slowly(&command, input)
            .stdin(Stdio::piped())
            .stdout(file.reopen().unwrap())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let out = || std::fs::read_to_string(file.path()).unwrap();
        // At the end of stdin the client exits, even if events are outstanding.
        wait::until("all events", wait::LONG, || {
            let out = out();
            (out.lines().count() >= lines).then_some(()).ok_or(out)
        });
        let (status, _, err) = ended(shell);
        (status, out(), err)
    };
    for (input, variables, lines) in [
        (errors, &[][..], 0),
        ("watch w1 --rev 1\n", &[], 3),
        (
            "watch w --prefix --rev 1 -- printenv ETCD_WATCH_REVISION ETCD_WATCH_EVENT_TYPE ETCD_WATCH_KEY ETCD_WATCH_VALUE\n",
            &[],
            14,
        ),
        ("watch --rev 1\n", &[("ETCDCTL_WATCH_KEY", "w1")], 3),
        (
            "watch --rev 1\n",
            &[
                ("ETCDCTL_WATCH_KEY", "w1"),
                ("ETCDCTL_WATCH_RANGE_END", "w3"),
            ],
            6,
        ),
    ] {
        let muster = outcome_of(muster_ctl, input, variables, lines);
        assert_eq!(
            muster,
            outcome_of(official_ctl, input, variables, lines),
            "{input:?}"
        );
        assert_eq!(muster.0, 3, "{input:?}");
    }
}

/// The command with these lines on stdin, which ends with the shell's own, after two seconds at the earliest.
fn slowly(command: &Command, input: &str) -> Command {
    let mut shell = Command::new("sh");
    shell
        .env_clear()
        .args([
            "-c",
            "input=$1; shift; { printf '%s' \"$input\"; sleep 2; cat; } | \"$@\"",
            "sh",
            input,
        ])
        .arg(command.get_program())
        .args(command.get_args());
    for (name, value) in command.get_envs() {
        if let Some(value) = value {
            shell.env(name, value);
        }
    }
    shell
}

#[test]
fn an_endless_line_on_standard_input_is_refused() {
    let store = Store::start(StoreKind::Muster(env!("CARGO_BIN_EXE_muster").into()));
    for words in [&["txn"][..], &["watch", "--interactive"]] {
        let endless = std::fs::File::open("/dev/zero").expect("a device");
        let output = muster_ctl(&store, words).stdin(endless).output();
        let output = output.expect("it runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(3), "{error}");
        assert!(
            error.contains("larger than the limit of 128 MiB"),
            "{error}"
        );
    }
}

#[test]
fn a_killed_holder_takes_its_command_and_that_commands_children_with_it() {
    let store = Store::start(StoreKind::Muster(env!("CARGO_BIN_EXE_muster").into()));
    let hold = |name: &str, end: &str| {
        // `timeout` has a process group of its own.
        let script =
            format!("/usr/bin/timeout 100 /bin/sleep 100 >/dev/null 2>&1 & echo writer $!; {end}");
        let words = ["lock", name, "--", "/bin/sh", "-c", &script];
        let mut holder = Process::spawn("holder", &mut muster_ctl(&store, &words));
        let line = holder.wait_line("writer ", wait::LONG);
        let pid: u32 = line["writer ".len()..].parse().expect("a process id");
        (holder, pid)
    };
    let runs = |pid: u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
        stat.is_ok_and(|stat| !stat.contains(") Z "))
    };
    let (mut finished, left) = hold("a", "true");
    assert!(finished.wait_exit(wait::LONG).success());
    // The guard races with the holder's exit.
    for round in 0..40 {
        let (mut killed, writer) = hold(&round.to_string(), "wait");
        // The guard starts right after the command.
        wait::until("the guard", wait::LONG, || {
            let tasks = std::fs::read_dir(format!("/proc/{}/task", killed.pid())).expect("threads");
            let children = tasks
                .flatten()
                .flat_map(|task| std::fs::read_to_string(task.path().join("children")));
            let children: String = children.collect();
            (children.split_whitespace().count() == 2)
                .then_some(())
                .ok_or(children)
        });
        killed.kill();
        wait::until("the writer's end", wait::LONG / 2, || {
            (!runs(writer)).then_some(()).ok_or_else(String::new)
        });
    }
    assert!(runs(left), "a command that ends keeps its background job");
    let group = rustix::process::Pid::from_raw(left.cast_signed()).expect("a process id");
    rustix::process::kill_process_group(group, Signal::KILL).expect("its group");
}
