//! Snapshots there and back: of muster and of a real etcd, saved, looked at and restored by either's tools.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use end_to_end::cluster::Cluster;
use end_to_end::etcdctl::{Etcdctl, RELEASES};
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{programs, wait};
use serde_json::Value;
use tempfile::TempDir;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// The amount by which the revision is raised.
const BUMP: i64 = 1_000_000_000;

fn muster() -> StoreKind {
    StoreKind::Muster(MUSTER.into())
}

fn folder() -> TempDir {
    tempfile::tempdir().expect("temporary folder")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

/// A user who runs muster in place of an etcd must not find an empty store.
#[test]
fn an_etcd_data_folder_is_left_untouched_and_the_hinted_restore_works() {
    let mut etcd = Store::start(StoreKind::Etcd);
    let _ = etcd.client().run(&["put", "/a", "1"]);
    // Its file has everything once it was stopped in order.
    etcd.process().signal(Signal::TERM);
    let _ = etcd.process().wait_exit(wait::LONG);
    let mut store = Store::prepare(muster()).with_data(etcd.data());
    let refused = store.spawn();
    assert!(!refused.wait_exit(wait::LONG).success());
    let log = refused.tail();
    assert!(log.contains("contains etcd data"), "{log}");
    let (folder, file) = (folder(), etcd.data().join("member/snap/db"));
    assert!(log.contains(text(&file)), "{log}");
    let new = folder.path().join("new");
    let words = [&restore_into(&file, &new)[..], &["--skip-hash-check"]].concat();
    let _ = printed(utl(), &words);
    let mut store = Store::prepare(muster()).with_data(&new);
    store.restart();
    assert_eq!(store.client().run(&["get", "/a"]), "/a\n1\n");
}

/// The arguments that restore a file into a folder.
fn restore_into<'a>(file: &'a Path, data: &'a Path) -> [&'a str; 5] {
    ["snapshot", "restore", text(file), "--data-dir", text(data)]
}

fn run(mut command: Command, words: &[&str]) -> Output {
    command.args(words).output().expect("the program runs")
}

/// The output of a program that must succeed.
#[track_caller]
fn printed(command: Command, words: &[&str]) -> String {
    let output = run(command, words);
    let error_output = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words:?}: {error_output}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Our `etcdutl`.
fn utl() -> Command {
    let mut command = Command::new(MUSTER);
    command.env_clear().arg("utl");
    command
}

fn etcdutl() -> Command {
    Command::new(programs::etcd_3_5("etcdutl"))
}

/// `muster ctl` for a store.
fn ctl(store: &Store) -> Command {
    let mut command = Command::new(MUSTER);
    command
        .env_clear()
        .arg("ctl")
        .args(["--endpoints", &store.endpoint()]);
    command
}

/// Runs a client command and ignores its output.
#[track_caller]
fn run_ok(client: &Etcdctl, words: &[&str]) {
    let _ = client.run(words);
}

/// Keys with history, deletes, a large value, a lease and a compaction.
fn fill(client: &Etcdctl) {
    run_ok(client, &["put", "first", "1"]);
    run_ok(client, &["put", "first", "2"]);
    run_ok(client, &["put", "large", &"x".repeat(100_000)]);
    run_ok(client, &["del", "large"]);
    let granted = client.run(&["lease", "grant", "3600"]);
    let lease = granted.split(' ').nth(1).expect("the lease's id");
    run_ok(client, &["put", "leased", "3", "--lease", lease]);
    run_ok(client, &["compaction", "3"]);
    for number in 0..20 {
        run_ok(client, &["put", &format!("many/{number}"), "v"]);
    }
}

/// All pairs as stored, and the leases.
fn content(client: &Etcdctl) -> (Value, Value) {
    let json = |words: &[&str]| -> Value {
        let printed = client.run(words);
        serde_json::from_str(&printed).expect("JSON")
    };
    let kvs = json(&["get", "", "--prefix", "-w", "json"])["kvs"].take();
    assert!(kvs.as_array().is_some_and(|kvs| kvs.len() == 22), "{kvs}");
    let leases = json(&["lease", "list", "-w", "json"])["leases"].take();
    (kvs, leases)
}

fn revision(client: &Etcdctl) -> i64 {
    let answer: Value =
        serde_json::from_str(&client.run(&["get", "x", "-w", "json"])).expect("JSON");
    answer["header"]["revision"].as_i64().expect("a revision")
}

#[test]
fn etcd_runs_from_a_muster_snapshot() {
    let with_muster = Store::start(muster());
    fill(&with_muster.client());
    let dir = folder();
    let [by_etcd, by_muster] = ["theirs.db", "ours.db"].map(|name| dir.path().join(name));
    for release in RELEASES {
        let client = Etcdctl::new(release, &with_muster.endpoint());
        let saved = client.run(&["snapshot", "save", text(&by_etcd)]);
        assert_eq!(saved, format!("Snapshot saved at {}\n", by_etcd.display()));
    }
    let saved = run(ctl(&with_muster), &["snapshot", "save", text(&by_muster)]);
    assert_eq!(
        String::from_utf8_lossy(&saved.stderr),
        "",
        "quiet in a pipe"
    );
    let line = format!(
        "Snapshot saved at {}\nServer version 3.",
        by_muster.display()
    );
    let output = String::from_utf8_lossy(&saved.stdout).into_owned();
    assert!(output.starts_with(&line), "{output}");
    assert_eq!(std::fs::read(&by_etcd).ok(), std::fs::read(&by_muster).ok());
    // etcd's tool checks every page; muster's prints the same in every form.
    for format in ["simple", "fields", "json", "table"] {
        let words = ["snapshot", "status", text(&by_muster), "-w", format];
        let output = printed(utl(), &words);
        if programs::given_etcd("etcdutl").is_some() {
            assert_eq!(output, printed(etcdutl(), &words));
        } else if format == "json" {
            // Release 3.5 counts versions of keys, and has no version of the layout.
            let [with_muster, with_etcd]: [Value; 2] = [output, printed(etcdutl(), &words)]
                .map(|output| serde_json::from_str(&output).expect("JSON"));
            for name in ["hash", "revision", "totalSize"] {
                assert_eq!(with_muster[name], with_etcd[name], "{name}");
            }
        }
    }
    let data = dir.path().join("etcd");
    let restore = restore_into(&by_muster, &data);
    printed(etcdutl(), &restore);
    let mut with_etcd = Store::prepare(StoreKind::Etcd).with_data(&data);
    with_etcd.restart();
    assert_eq!(content(&with_etcd.client()), content(&with_muster.client()));
    assert_eq!(
        revision(&with_etcd.client()),
        revision(&with_muster.client())
    );
    let old = ["get", "first", "--rev", "4", "--print-value-only"];
    assert_eq!(with_etcd.client().run(&old), with_muster.client().run(&old));
    let gone = with_etcd.client().try_run(&["get", "first", "--rev", "2"]);
    assert!(gone.is_err_and(|reason| reason.contains("has been compacted")));
    run_ok(&with_etcd.client(), &["put", "first", "4"]);
}

#[test]
fn muster_runs_from_an_etcd_snapshot() {
    let with_etcd = Store::start(StoreKind::Etcd);
    fill(&with_etcd.client());
    let dir = folder();
    let file = dir.path().join("etcd.db");
    printed(ctl(&with_etcd), &["snapshot", "save", text(&file)]);
    let last = revision(&with_etcd.client());
    for (flags, raised, compacted) in [
        (&[][..], BUMP, true),
        (&["--bump-revision", "0"], 0, false),
        (&["--bump-revision=7", "--mark-compacted=false"], 7, false),
        (&["--bump-revision=0", "--mark-compacted"], 0, true),
    ] {
        let data = dir.path().join(format!("data{raised}{compacted}"));
        let restore = restore_into(&file, &data);
        printed(utl(), &[&restore, flags].concat());
        let mut with_muster = Store::prepare(muster()).with_data(&data);
        with_muster.restart();
        let client = with_muster.client();
        assert_eq!(content(&client), content(&with_etcd.client()));
        assert_eq!(revision(&client), last + raised);
        let old = client.try_run(&["get", "first", "--rev", "4"]);
        assert_eq!(old.is_err(), compacted, "{old:?}");
        run_ok(&client, &["put", "first", "4"]);
        assert_eq!(revision(&client), last + raised + 1);
        // As long as it had, or a little less.
        let lease = client.run(&["lease", "list"]);
        let lease = lease.lines().nth(1).expect("a lease");
        run_ok(&client, &["lease", "revoke", lease]);
        assert_eq!(client.value("leased"), Ok(None));
    }
}

#[test]
fn an_etcd_snapshot_keeps_its_content_through_export() {
    let etcd = Store::start(StoreKind::Etcd);
    fill(&etcd.client());
    let dir = folder();
    let [file, exported] = ["etcd.db", "exported.db"].map(|name| dir.path().join(name));
    run_ok(&etcd.client(), &["snapshot", "save", text(&file)]);
    let export = [
        "snapshot",
        "export",
        "--format",
        "etcd",
        text(&file),
        text(&exported),
    ];
    printed(utl(), &export);
    let hash = |file: &Path| printed(utl(), &["hashkv", text(file)]);
    assert_eq!(hash(&file), hash(&exported));
    printed(etcdutl(), &["snapshot", "status", text(&exported)]);
    let again = run(utl(), &export);
    assert_eq!(again.status.code(), Some(1), "nothing is overwritten");
    let data = dir.path().join("etcd");
    let restore = restore_into(&exported, &data);
    printed(etcdutl(), &restore);
    let mut back = Store::prepare(StoreKind::Etcd).with_data(&data);
    back.restart();
    assert_eq!(content(&back.client()), content(&etcd.client()));
}

/// That of the server that wrote the file. etcd 3.5 has none at the revision of the compaction itself, later ones do.
#[test]
fn the_checksum_of_a_snapshot_is_etcds() {
    let etcd = Store::start(StoreKind::Etcd);
    let client = etcd.client();
    fill(&client);
    let dir = folder();
    let file = dir.path().join("etcd.db");
    run_ok(&client, &["snapshot", "save", text(&file)]);
    let json = |printed: String| -> Value { serde_json::from_str(&printed).expect("JSON") };
    for rev in ["0", "4", "5", "6", "20"] {
        let output = json(client.run(&["endpoint", "hashkv", "--rev", rev, "-w", "json"]));
        let muster = printed(utl(), &["hashkv", text(&file), "--rev", rev, "-w", "json"]);
        let muster = json(muster);
        assert_eq!(
            muster["hash"], output[0]["HashKV"]["hash"],
            "revision {rev}"
        );
        assert_eq!(muster["compactRevision"], 3);
    }
    for (rev, expected) in [("2", "has 3 to"), ("1000", "has 3 to")] {
        let refused = run(utl(), &["hashkv", text(&file), "--rev", rev]);
        let error_output = String::from_utf8_lossy(&refused.stderr);
        assert!(
            !refused.status.success() && error_output.contains(expected),
            "{error_output}"
        );
    }
}

#[test]
fn users_and_roles_survive_import_and_export() {
    let with_etcd = Store::start(StoreKind::Etcd);
    let client = with_etcd.client();
    run_ok(&client, &["put", "open", "1"]);
    run_ok(&client, &["put", "closed", "1"]);
    run_ok(&client, &["user", "add", "root:secret"]);
    run_ok(&client, &["user", "grant-role", "root", "root"]);
    run_ok(&client, &["role", "add", "some"]);
    run_ok(
        &client,
        &["role", "grant-permission", "some", "readwrite", "open"],
    );
    run_ok(&client, &["user", "add", "one:password"]);
    run_ok(&client, &["user", "grant-role", "one", "some"]);
    run_ok(&client, &["auth", "enable"]);
    let dir = folder();
    let [file, exported] = ["etcd.db", "exported.db"].map(|name| dir.path().join(name));
    run_ok(
        &client,
        &["--user", "root:secret", "snapshot", "save", text(&file)],
    );
    printed(utl(), &["snapshot", "export", text(&file), text(&exported)]);
    let data = dir.path().join("etcd");
    let restore = restore_into(&exported, &data);
    printed(etcdutl(), &restore);
    let mut back = Store::prepare(StoreKind::Etcd).with_data(&data);
    back.restart();
    enable_auth(&back.client());
    let data = dir.path().join("ours");
    let restore = restore_into(&file, &data);
    printed(utl(), &restore);
    let mut with_muster = Store::prepare(muster()).with_data(&data);
    with_muster.restart();
    enable_auth(&with_muster.client());
    // A snapshot that muster saves has the same content again.
    let again = dir.path().join("again.db");
    let anonymous = with_muster
        .client()
        .try_run(&["snapshot", "save", text(&again)]);
    assert!(anonymous.is_err() && !again.exists());
    run_ok(
        &with_muster.client(),
        &["--user", "root:secret", "snapshot", "save", text(&again)],
    );
    let data = dir.path().join("third");
    let restore = restore_into(&again, &data);
    printed(etcdutl(), &restore);
    let mut third = Store::prepare(StoreKind::Etcd).with_data(&data);
    third.restart();
    enable_auth(&third.client());
}

/// A user has the permissions of its role, and an anonymous caller has none.
#[track_caller]
fn enable_auth(client: &Etcdctl) {
    let one = |words: &[&str]| client.try_run(&[&["--user", "one:password"], words].concat());
    let open = one(&["get", "open", "--print-value-only"]);
    assert_eq!(open, Ok("1\n".to_owned()));
    let closed = one(&["get", "closed"]);
    assert!(closed.is_err_and(|reason| reason.contains("permission denied")));
    assert!(client.try_run(&["get", "open"]).is_err());
    let role = client.run(&["--user", "root:secret", "role", "get", "some"]);
    assert!(role.contains("open"), "{role}");
}

#[test]
fn a_file_out_of_a_data_folder_of_etcd_is_restored() {
    let mut with_etcd = Store::start(StoreKind::Etcd);
    fill(&with_etcd.client());
    let expected = content(&with_etcd.client());
    with_etcd.process().signal(Signal::TERM);
    with_etcd.process().wait_exit(wait::LONG);
    let file = with_etcd.data().join("member/snap/db");
    let dir = folder();
    let data = dir.path().join("data");
    let restore = restore_into(&file, &data);
    let refused = run(utl(), &restore);
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        stderr.contains("snapshot missing hash but --skip-hash-check=false"),
        "{stderr}"
    );
    assert!(!data.exists());
    printed(utl(), &[&restore[..], &["--skip-hash-check"]].concat());
    let mut with_muster = Store::prepare(muster()).with_data(&data);
    with_muster.restart();
    assert_eq!(content(&with_muster.client()), expected);
}

/// As with etcd: written there from the first start or by a restore, found again after a `kill -9`, copied from there by
/// `backup`, and never taken for lost.
#[test]
fn a_log_may_have_a_folder_of_its_own() {
    let dir = folder();
    let of = |name: &str| dir.path().join(name);
    let with_log = |name: &str| format!("--wal-dir={}", text(&of(name)));
    let holds_log = |name: &str| {
        let files = std::fs::read_dir(of(name)).expect("a folder");
        let names = files.map(|file| file.expect("a file").file_name());
        names
            .into_iter()
            .any(|name| text(Path::new(&name)).ends_with(".wal"))
    };
    let mut with_muster = Store::prepare(muster())
        .with_data(&of("data"))
        .with_option(with_log("log"));
    with_muster.restart();
    fill(&with_muster.client());
    let expected = content(&with_muster.client());
    with_muster.kill();
    with_muster.restart();
    assert_eq!(content(&with_muster.client()), expected);
    assert!(holds_log("log") && !holds_log("data"));

    let file = of("saved.db");
    printed(ctl(&with_muster), &["snapshot", "save", text(&file)]);
    let data = of("restored");
    let restore = restore_into(&file, &data);
    let flags = [&*with_log("restored-log"), "--bump-revision=0"];
    printed(utl(), &[&restore[..], &flags].concat());
    let mut restored = Store::prepare(muster())
        .with_data(&data)
        .with_option(with_log("restored-log"));
    restored.restart();
    assert_eq!(content(&restored.client()), expected);

    with_muster.process().signal(Signal::TERM);
    with_muster.process().wait_exit(wait::LONG);
    let (data, copy) = (of("data"), of("copy"));
    let backup = [
        "backup",
        "--data-dir",
        text(&data),
        "--backup-dir",
        text(&copy),
    ];
    printed(utl(), &[&backup[..], &[&with_log("log")]].concat());
    let mut copied = Store::prepare(muster()).with_data(&copy);
    copied.restart();
    assert_eq!(content(&copied.client()), expected);

    let mut lost = Store::prepare(muster()).with_data(&data);
    let process = lost.spawn();
    assert!(!process.wait_exit(wait::LONG).success());
    let log = process.lines().join("\n");
    assert!(
        log.contains("every log file is missing") && log.contains("--wal-dir"),
        "{log}"
    );
}

#[test]
fn members_restored_from_one_file_are_one_cluster() {
    let store = Store::start(muster());
    fill(&store.client());
    let dir = folder();
    let file = dir.path().join("saved.db");
    run_ok(&store.client(), &["snapshot", "save", text(&file)]);
    let mut cluster = Cluster::prepare(Path::new(MUSTER), 3);
    for member in cluster.all() {
        let mut restore = utl();
        restore
            .args(["snapshot", "restore", text(&file)])
            .args(["--name", &format!("m{member}")])
            .args(["--initial-cluster", &cluster.initial_cluster()])
            .args(["--initial-advertise-peer-urls", &cluster.peer_url(member)])
            .arg("--data-dir")
            .arg(cluster.data(member));
        printed(restore, &[]);
    }
    cluster.start_all();
    let expected = content(&store.client());
    for member in cluster.all() {
        assert_eq!(content(&cluster.client(member)), expected);
    }
    run_ok(&cluster.client(0), &["put", "later", "1"]);
    let leader = cluster.leader_among(&cluster.all());
    cluster.kill(leader);
    let left = cluster.others(leader);
    wait::until("the other members to keep serving", wait::LONG, || {
        let client = cluster.client(left[0]);
        client.try_run(&["put", "later", "2"]).map(|_| ())
    });
    assert_eq!(
        cluster.client(left[1]).value("later"),
        Ok(Some("2".to_owned()))
    );
}

#[test]
fn an_invalid_restore_is_refused_before_any_change() {
    let store = Store::start(muster());
    fill(&store.client());
    let dir = folder();
    let path = |name: &str| dir.path().join(name);
    let file = path("saved.db");
    run_ok(&store.client(), &["snapshot", "save", text(&file)]);
    let bytes = std::fs::read(&file).expect("the snapshot");
    let mut tampered = bytes.clone();
    tampered[bytes.len() / 2] ^= 1;
    let files = [
        ("tampered", tampered),
        ("cut", bytes[..bytes.len() / 2].to_vec()),
        ("cut.short", bytes[..100].to_vec()),
        ("cut.digest", bytes[..bytes.len() - 1].to_vec()),
        ("empty", Vec::new()),
        ("other", b"#!/bin/sh\necho not a snapshot\n".repeat(100)),
    ];
    for (name, bytes) in &files {
        std::fs::write(path(name), bytes).expect("write a file");
    }
    let (vacant, occupied) = (path("vacant"), path("occupied"));
    std::fs::create_dir(&occupied).expect("a folder");
    std::fs::write(occupied.join("mine"), "").expect("a file");
    for (name, flags, wanted) in [
        (
            "saved.db",
            &["--name", "other"][..],
            "does not list a member other",
        ),
        ("saved.db", &["--bump-revision=-1"], "must not be negative"),
        (
            "saved.db",
            &["--initial-cluster", "default"],
            "--initial-cluster",
        ),
        (
            "saved.db",
            &["--initial-advertise-peer-urls", "http://b:1"],
            "http://b:1",
        ),
        ("tampered", &[], "expected sha256"),
        ("cut", &[], "truncated after"),
        ("cut.short", &[], "truncated after 100 bytes"),
        ("cut.digest", &[], "missing hash"),
        ("empty", &[], "the file is empty"),
        ("other", &[], "not a bbolt file"),
        ("absent", &[], "no such file or directory"),
    ] {
        let file = path(name);
        let restore = restore_into(&file, &vacant);
        let refused = run(utl(), &[&restore, flags].concat());
        let stderr = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success(), "{name}");
        assert!(
            stderr.starts_with("Error: ") && stderr.contains(wanted),
            "{name}: {stderr}"
        );
        assert!(!vacant.exists(), "{name} {flags:?}");
    }
    let restore = restore_into(&file, &occupied);
    let refused = run(utl(), &restore);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(stderr.contains("found \"mine\""), "{stderr}");
    let left = std::fs::read_dir(&occupied).expect("a folder").count();
    assert_eq!(left, 1);
}

/// Bytes in the files of a folder, its own and those below it; 0 when there is nothing but the lock file.
fn weight(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| entry.file_name() != "lock");
    let weights = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => weight(&entry.path()),
        // One more, so that an empty file counts.
        Ok(found) => found.len() + 1,
        // It has just been renamed.
        Err(_) => 0,
    });
    weights.sum()
}

/// The state that a killed restore has left.
#[derive(Debug, PartialEq, Eq)]
enum Left {
    Nothing,
    Half,
    All,
}

/// Starts a member on the leftover folder.
#[track_caller]
fn inspect_folder(dir: &Path, expected: &(Value, Value)) -> Left {
    if weight(dir) == 0 {
        return Left::Nothing;
    }
    let mut store = Store::prepare(muster()).with_data(dir);
    if dir.join("identity").exists() {
        store.restart();
        assert_eq!(content(&store.client()), *expected);
        return Left::All;
    }
    let before = weight(dir);
    let status = store.spawn().wait_exit(wait::LONG);
    let log = store.process().lines().join("\n");
    assert!(!status.success(), "{log}");
    for wanted in [
        "contains an interrupted restore",
        "restore again into the same folder",
    ] {
        assert!(log.contains(wanted), "{log}");
    }
    assert_eq!(weight(dir), before, "the refused folder was touched");
    Left::Half
}

#[test]
fn a_killed_restore_leaves_nothing_a_detectable_partial_or_all_data() {
    /// Kills spread over the bytes that a restore writes.
    const KILLS: u64 = 10;
    let store = Store::start(muster());
    fill(&store.client());
    // Large enough that writing it takes a while.
    for number in 0..8 {
        let key = format!("many/{number}");
        let mut put = store.client().command(&["put", &key]);
        let mut put = put
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("etcdctl runs");
        let mut stdin = put.stdin.take().expect("its stdin");
        std::io::Write::write_all(&mut stdin, &vec![b'v'; 1_000_000]).expect("write to stdin");
        drop(stdin);
        assert!(put.wait().expect("it ends").success());
    }
    let dir = folder();
    let file = dir.path().join("saved.db");
    run_ok(&store.client(), &["snapshot", "save", text(&file)]);
    let expected = content(&store.client());
    let restore = |into: &Path| {
        let mut command = utl();
        command.args(restore_into(&file, into));
        command
    };
    let whole = dir.path().join("whole");
    printed(restore(&whole), &[]);
    let bytes = weight(&whole);
    let mut half = None;
    for kill in 0..=KILLS {
        let into = dir.path().join(format!("killed.{kill}"));
        let name = format!("restore to be killed at {kill} of {KILLS}");
        let mut process = Process::spawn(name, &mut restore(&into));
        while weight(&into) < bytes * kill / KILLS && process.exited().is_none() {
            std::hint::spin_loop();
        }
        process.kill();
        if inspect_folder(&into, &expected) == Left::Half && half.is_none() {
            half = Some(into);
        } else if into.exists() {
            std::fs::remove_dir_all(&into).expect("remove the folder");
        }
    }
    let half = half.expect("a restore that was killed half-way");
    // The way out that was named.
    printed(restore(&half), &[]);
    assert_eq!(inspect_folder(&half, &expected), Left::All);
}

#[test]
fn an_interrupted_save_leaves_nothing() {
    let store = Store::start(muster());
    let client = store.client();
    for number in 0..40 {
        let mut put = client.command(&["put", &format!("key/{number}")]);
        let mut put = put
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("etcdctl runs");
        let mut stdin = put.stdin.take().expect("its stdin");
        std::io::Write::write_all(&mut stdin, &vec![b'v'; 1_000_000]).expect("write to stdin");
        drop(stdin);
        assert!(put.wait().expect("it ends").success());
    }
    let dir = folder();
    let file = dir.path().join("saved.db");
    let mut command = ctl(&store);
    command.args(["snapshot", "save", text(&file)]);
    let mut save = Process::spawn("snapshot save".to_owned(), &mut command);
    let names = || std::fs::read_dir(dir.path()).expect("the folder").count();
    wait::until("the transfer to begin", wait::LONG, || match names() {
        0 => Err("nothing there yet".to_owned()),
        _ => Ok(()),
    });
    save.signal(Signal::STOP);
    save.signal(Signal::INT);
    save.signal(Signal::CONT);
    let status = save.wait_exit(wait::LONG);
    let finished = status.success();
    assert_eq!(names(), usize::from(finished), "{status}");
    assert_eq!(file.exists(), finished);
}
