//! `muster ctl` prints the same bytes as the official 3.7 client (and as the 3.5 client, unless `MUSTER_TEST_ETCD` names another):
//! the same commands go to two fresh stores of one kind, once through each client, and once more through both to one store where
//! ids must be equal as well.

mod etcdctl;
mod holding;
mod mirror;
mod recipes;
mod retries;
mod signals;
mod statuses;
mod terminal;
mod users;

use std::process::{Child, Command, Stdio};

use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::process::Process;
use end_to_end::programs;
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

/// Exit status, stdout, and stderr as far as it is the client's word (its log lines are not).
type Outcome = (i32, Vec<u8>, String);

fn outcome(mut command: Command, input: &str) -> Outcome {
    use std::io::Write as _;
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the client starts");
    // A client that fails early does not read all of it.
    let _ = child
        .stdin
        .take()
        .map(|mut stdin| stdin.write_all(input.as_bytes()));
    ended(child)
}

/// Closes its stdin and waits for its end.
fn ended(child: Child) -> Outcome {
    let output = child.wait_with_output().expect("the client ends");
    let err = String::from_utf8_lossy(&output.stderr);
    let err = err
        .lines()
        .filter(|line| line.starts_with("Error:"))
        .collect::<Vec<_>>()
        .join("\n");
    (output.status.code().unwrap_or(-1), output.stdout, err)
}

fn official_ctl(store: &Store, words: &[&str]) -> Command {
    Etcdctl::new(Release::V3_5, &store.endpoint()).command(words)
}

fn muster_ctl(store: &Store, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_muster"));
    command
        .env_clear()
        .arg("ctl")
        .args(["--endpoints", &store.endpoint()])
        .args(words);
    command
}

/// Whether release 3.5 prints it otherwise than 3.7: more columns, borders of tables, ids and revisions of `fields`.
fn has_changed(words: &[&str]) -> bool {
    let has = |word: &str| words.contains(&word);
    has("table")
        || has("defrag")
        || has("add")
        || (has("endpoint") && (has("status") || has("hashkv")))
        || (has("fields") && (has("member") || has("role") || has("--hex")))
        || (has("member") && has("--hex"))
        || (has("get") && (has("root") || has("--detail")))
}

/// Whether there is a client to compare it with.
fn is_comparable(words: &[&str]) -> bool {
    programs::given_etcd("etcdctl").is_some() || !has_changed(words)
}

/// Runs each command through both clients against the same store. Only for read-only commands.
#[track_caller]
fn same(store: &Store, steps: &[(&[&str], &str)]) {
    for (words, input) in steps.iter().filter(|(words, _)| is_comparable(words)) {
        let (muster, etcd) = (
            outcome(muster_ctl(store, words), input),
            outcome(official_ctl(store, words), input),
        );
        assert!(
            muster == etcd,
            "{words:?}\nours   {} {:?} {}\ntheirs {} {:?} {}",
            muster.0,
            String::from_utf8_lossy(&muster.1),
            muster.2,
            etcd.0,
            String::from_utf8_lossy(&etcd.1),
            etcd.2
        );
    }
}

/// Either client.
type Client = fn(&Store, &[&str]) -> Command;

fn filled() -> (Store, String) {
    let store = Store::start(StoreKind::Etcd);
    for (key, value) in [
        ("a", "1"),
        ("a", "2"),
        ("b/1", "line\nbreak \"q\""),
        ("b/2", "<é&>"),
    ] {
        let put = outcome(muster_ctl(&store, &["put", key, value]), "");
        assert_eq!(put, (0, b"OK\n".to_vec(), String::new()));
    }
    let put = outcome(muster_ctl(&store, &["put", "typed"]), "from\r\nstdin\n");
    assert_eq!(put.0, 0, "{}", put.2);
    let granted = outcome(muster_ctl(&store, &["lease", "grant", "1000"]), "");
    let granted = String::from_utf8_lossy(&granted.1).into_owned();
    let lease = granted
        .split(' ')
        .nth(1)
        .expect("lease ID granted …")
        .to_owned();
    let put = outcome(
        muster_ctl(&store, &["put", "--lease", &lease, "l", "v"]),
        "",
    );
    assert_eq!(put.0, 0, "{}", put.2);
    (store, lease)
}

const FORMATS: [&str; 5] = ["simple", "fields", "json", "protobuf", "table"];

#[test]
fn reads_are_the_same_in_every_format() {
    let (store, lease) = filled();
    let reads: &[&[&str]] = &[
        &["get", "a"],
        &["get", "a", "--hex"],
        &["get", "nothing"],
        &["get", "--prefix", ""],
        &["get", "--prefix", "b/", "--limit", "1"],
        &["get", "--from-key", "b"],
        &["get", "a", "--rev", "2"],
        &["get", "a", "--count-only"],
        &["get", "--prefix", "", "--keys-only"],
        &[
            "get",
            "--prefix",
            "",
            "--sort-by",
            "modify",
            "--order",
            "descend",
        ],
        &["lease", "list"],
        &["lease", "timetolive", "77"],
        &["lease", "keep-alive", "--once", &lease],
        &["member", "list"],
        &["member", "list", "--hex"],
        &["endpoint", "status"],
        &["endpoint", "hashkv"],
        &["alarm", "list"],
    ];
    for format in FORMATS {
        for read in reads {
            same(&store, &[(&[read, &["-w", format][..]].concat(), "")]);
        }
        let txn = "version(\"a\") > \"0\"\nvalue(\"a\") = \"2\"\n\nget a\nget --prefix \"b/\"\n\nget b\n\n";
        same(&store, &[(&["txn", "-w", format], txn)]);
    }
    same(
        &store,
        &[
            (&["txn", "-i"], "\nget a\n\n\n"),
            (&["get", "a", "--print-value-only"], ""),
        ],
    );
}

#[test]
fn writes_have_the_same_effect_and_output_as_in_etcdctl() {
    let steps: &[(&[&str], &str)] = &[
        (&["put", "--prev-kv", "a", "3"], ""),
        (&["put", "--ignore-value", "a"], ""),
        (&["txn"], "\nput a 4 --prev-kv\ndel \"b/1\" --prev-kv\n\n\n"),
        (&["del", "--prev-kv", "--prefix", "b/"], ""),
        (&["del", "--from-key", "l"], ""),
        (&["compaction", "3"], ""),
        (&["compaction", "3"], ""),
        (&["get", "a", "--rev", "2"], ""),
        (&["get", "--prefix", ""], ""),
        (&["alarm", "disarm"], ""),
    ];
    let (first, _) = filled();
    let (second, _) = filled();
    for (words, input) in steps {
        let muster = outcome(muster_ctl(&first, words), input);
        let etcd = outcome(official_ctl(&second, words), input);
        assert_eq!(muster, etcd, "{words:?}");
    }
}

#[test]
fn wrong_arguments_end_the_same_way() {
    let (store, _) = filled();
    let steps: &[(&[&str], &str)] = &[
        (&["get"], ""),
        (&["get", "a", "b", "--prefix"], ""),
        (&["get", "--prefix", "--from-key", "a"], ""),
        (&["get", "a", "--consistency", "z"], ""),
        (&["get", "a", "--order", "Z"], ""),
        (&["get", "a", "--sort-by", "Q"], ""),
        (&["get", "a", "-w", "yaml"], ""),
        (&["put"], ""),
        (&["put", "a", "b", "--lease", "zz"], ""),
        (&["put", "a", "b", "--lease", "5"], ""),
        (&["put", "", "x"], ""),
        (&["del", "a", "b", "c"], ""),
        (&["compaction", "x"], ""),
        (&["lease", "grant", "x"], ""),
        (&["lease", "revoke", "zz"], ""),
        (&["lease", "revoke", "77"], ""),
        (&["lease", "keep-alive", "--once", "77"], ""),
        (&["alarm", "list", "x"], ""),
        (&["txn"], "\nbogus a\n\n\n"),
        (&["txn"], "foo\n\n\n\n"),
        (&["txn"], "foo(\"a\") = \"3\"\n\n\n\n"),
        (&["txn"], "\nput a 1\n"),
    ];
    same(&store, steps);
}

#[test]
fn members_are_changed_with_the_same_words() {
    let store = Store::start(StoreKind::Etcd);
    // The id of the member added last, which replaces both ids.
    let learner = || {
        let list = outcome(official_ctl(&store, &["member", "list"]), "").1;
        let list = String::from_utf8(list).unwrap();
        let line = list.lines().find(|line| line.contains("unstarted"));
        line.map(|line| line.split(',').next().unwrap().to_owned())
    };
    let list = String::from_utf8(outcome(official_ctl(&store, &["member", "list"]), "").1).unwrap();
    let list: Vec<&str> = list.split(", ").collect();
    // In this release, an updated learner is no longer a learner.
    let (first, stays) = (list[0].to_owned(), format!("--peer-urls={}", list[3]));
    // etcd's raft drops a change of members, and lets its client wait, while it has not noted the one before as applied;
    // behind a write it has.
    let change = |client: Client, words: &[&str]| {
        assert_eq!(
            outcome(muster_ctl(&store, &["put", "settled", ""]), "").0,
            0
        );
        outcome(client(&store, words), "")
    };
    for (number, format) in FORMATS.into_iter().enumerate() {
        let output = [
            (muster_ctl as Client, 2 * number),
            (official_ctl, 2 * number + 1),
        ]
        .map(|(client, port)| {
            // An id is made of URLs and the second, and comes but once.
            let place = format!("http://127.0.0.1:{}", 100 + port);
            let url = format!("--peer-urls={place}");
            let mut output = vec![change(
                client,
                &["-w", format, "member", "add", "new", &url, "--learner"],
            )];
            let id = learner().unwrap();
            for words in [
                &["-w", format, "member", "promote", &id][..],
                &["-w", format, "member", "remove", &id],
                &["-w", format, "member", "update", &first, &stays],
            ] {
                output.push(change(client, words));
            }
            assert_eq!(learner(), None);
            let decimal = u64::from_str_radix(&id, 16).unwrap().to_string();
            output
                .into_iter()
                .map(|(status, out, err)| {
                    let text = String::from_utf8_lossy(&out).replace(&place, "<url>");
                    let text = text.replace(&format!("{id:>16}"), "<id>");
                    // Release 3.5 does not print it.
                    let text = text.replace(" as learner", "");
                    // The bytes of an id differ in number too, and members are ordered by it.
                    let text = match format {
                        "protobuf" => String::new(),
                        _ => text.replace(&decimal, "<id>"),
                    };
                    let mut pieces: Vec<_> = text.split([',', '"', '[', ']', '{', '}']).collect();
                    pieces.sort_unstable();
                    (status, pieces.join(" "), err)
                })
                .collect::<Vec<_>>()
        });
        assert_eq!(output[0], output[1], "{format}");
    }
    same(
        &store,
        &[
            (&["member", "add"], ""),
            (&["member", "add", "a", "b"], ""),
            (&["member", "add", "a", "http://x"], ""),
            (&["member", "add", "a"], ""),
            (&["member", "remove"], ""),
            (&["member", "remove", "x"], ""),
            (&["member", "remove", "1", "2"], ""),
            (&["member", "update", "1"], ""),
            (&["member", "update", "x", "--peer-urls=http://a:1"], ""),
            (&["member", "promote"], ""),
        ],
    );
    // These reach etcd's log before they are refused.
    for words in [
        &["member", "remove", "1"][..],
        &["member", "update", "1", "--peer-urls=http://a:1"],
    ] {
        assert_eq!(
            change(muster_ctl, words),
            change(official_ctl, words),
            "{words:?}"
        );
    }
}

#[test]
fn a_watch_shows_the_same_events() {
    let (store, _) = filled();
    let deleted = outcome(muster_ctl(&store, &["del", "b/1"]), "");
    assert_eq!(deleted.0, 0, "{}", deleted.2);
    // The deletion is the last event there is, and its output has this many lines.
    let seen = |command: &mut Command, last: usize| {
        let watch = Process::spawn("watch".to_owned(), command);
        wait::until("all events", wait::LONG, || {
            let lines = watch.lines();
            let deletion = lines.iter().position(|line| line.contains("DELETE"));
            if deletion.is_some_and(|at| lines.len() >= at + last) {
                Ok(lines)
            } else {
                Err(format!("{lines:?}"))
            }
        })
    };
    let words = ["watch", "--prefix", "", "--rev", "2", "--prev-kv"];
    for (format, last) in [("simple", 6), ("fields", 13)] {
        let words = [&words[..], &["-w", format]].concat();
        let muster = seen(&mut muster_ctl(&store, &words), last);
        let etcd = seen(&mut official_ctl(&store, &words), last);
        assert_eq!(muster, etcd, "{format}");
    }
    same(
        &store,
        &[
            (&["watch"], ""),
            (&["watch", "a", "b", "--prefix"], ""),
            (&["watch", "a", "-w", "table", "--rev", "2"], ""),
        ],
    );
}

#[test]
fn keys_are_chosen_by_revision_and_answers_come_in_pieces() {
    let store = Store::start(StoreKind::Muster(env!("CARGO_BIN_EXE_muster").into()));
    let run = |words: &[&str]| {
        let (status, out, err) = outcome(muster_ctl(&store, words), "");
        assert_eq!((status, err.as_str()), (0, ""), "{words:?}");
        String::from_utf8_lossy(&out).into_owned()
    };
    // Revisions 2 to 5: `a` is created at 2 and changed at 5.
    for (key, value) in [("a", "1"), ("b", "2"), ("c", "3"), ("a", "4")] {
        run(&["put", key, value]);
    }
    for (words, keys) in [
        (&["--min-create-rev=3"][..], "b\n\nc\n\n"),
        (&["--max-create-rev=3"], "a\n\nb\n\n"),
        (&["--min-mod-rev=4"], "a\n\nc\n\n"),
        (&["--max-mod-rev=3"], "b\n\n"),
        (&["--min-create-rev=3", "--max-mod-rev=3"], "b\n\n"),
    ] {
        let all = [&["get", "", "--prefix", "--keys-only"], words].concat();
        assert_eq!(run(&all), keys, "{words:?}");
    }
    for format in ["simple", "json", "protobuf"] {
        let get = ["-w", format, "get", "", "--prefix"];
        let pieces = [&get[..], &["--stream"]].concat();
        assert_eq!(run(&pieces), run(&get), "{format}");
    }
}

/// Features added after 3.5: bounds on messages, and the global flags shown.
#[test]
fn messages_are_bounded_and_flags_shown() {
    let store = Store::start(StoreKind::Muster(env!("CARGO_BIN_EXE_muster").into()));
    let large = "x".repeat(5000);
    let put = |more: &[&str]| {
        outcome(
            muster_ctl(&store, &[&["put", "k", &large], more].concat()),
            "",
        )
    };
    assert_eq!(put(&["--max-request-bytes", "6000"]).0, 0);
    let refused = put(&["--max-request-bytes", "4000"]);
    assert_eq!(refused.0, 1, "{refused:?}");
    assert!(refused.2.contains("larger than max (5"), "{refused:?}");
    let get = |more: &[&str]| outcome(muster_ctl(&store, &[&["get", "k"], more].concat()), "");
    assert_eq!(get(&["--max-recv-bytes", "6000"]).0, 0);
    let refused = get(&["--max-recv-bytes", "4000"]);
    assert_eq!(refused.0, 1, "{refused:?}");
    assert!(refused.2.contains("too large"), "{refused:?}");
    let shown = outcome(muster_ctl(&store, &["options"]), "");
    let text = String::from_utf8(shown.1).expect("text");
    assert_eq!(shown.0, 0);
    for part in [
        "can be passed to any command",
        "--endpoints",
        "--max-recv-bytes",
    ] {
        assert!(text.contains(part), "{text}");
    }
}
