//! Faults of keys, disks, folders and links: the old file stays in force, the reason is in status and metrics, and it heals
//! automatically when the cause goes. One real confd for each cause.

use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::process::Signal;
use end_to_end::small_disk::SmallDisk;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, wait};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// A store, a folder with one resource, and its agent.
struct Fixture {
    store: Store,
    confdir: Confdir,
    dest: PathBuf,
    status: SocketAddr,
    agent: Agent,
}

impl Fixture {
    /// `/name` is shown by the file `dest`; `more` are further lines of the resource.
    fn new(dest: &Path, more: &str) -> Self {
        let store = Store::start(StoreKind::Muster(PathBuf::from(MUSTER)));
        let confdir = Confdir::new();
        let resource = format!(
            "src: out.tera\ndest: {}\nkeys: [/name]\nquiet_min: 0s\n{more}\n",
            dest.display()
        );
        confdir.write("conf.d/out.yaml", &resource);
        confdir.write("templates/out.tera", "{{ getv(key='/name') }}\n");
        let status = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let agent = Agent::confd(MUSTER, confdir.path(), &store.endpoint());
        let agent = agent.with(&["--listen", &status.to_string()]).started();
        Self {
            store,
            confdir,
            dest: dest.to_owned(),
            status,
            agent,
        }
    }

    fn put(&self, value: &str) {
        let client = self.store.client();
        assert_eq!(client.run(&["put", "--", "/name", value]), "OK\n");
    }

    #[track_caller]
    fn becomes(&self, text: &str) {
        wait::until("the file", wait::LONG, || {
            match std::fs::read_to_string(&self.dest) {
                Ok(found) if found == text => Ok(()),
                found => Err(format!("{:.200}", format!("{found:?}"))),
            }
        });
    }

    /// Waits until status and metrics give this reason; the file reads so all the same.
    #[track_caller]
    fn is_stale(&self, step: &str, why: &str, text: &str) {
        let page = |path| match http::get(self.status, path) {
            Ok(answer) => answer.body,
            Err(error) => error,
        };
        wait::until("the reason in the status", wait::LONG, || {
            match page("/status") {
                output if output.contains(why) && output.contains("hint") => Ok(()),
                output => Err(output),
            }
        });
        let metric = format!("confd_resource_stale_step{{resource=\"out\",step=\"{step}\"}} 1");
        let metrics = page("/metrics");
        assert!(metrics.contains(&metric), "{metrics}");
        self.becomes(text);
    }
}

fn folder() -> tempfile::TempDir {
    tempfile::tempdir().expect("a folder")
}

#[test]
fn a_non_utf8_value_fails_the_render_and_a_huge_one_is_rendered() {
    let home = folder();
    let fixture = Fixture::new(&home.path().join("out"), "");
    fixture.put("one");
    fixture.becomes("one\n");
    // Bytes that a shell argument cannot hold, sent over the JSON gateway: 0xff 0x00 0xfe.
    let body = r#"{"key": "L25hbWU=", "value": "/wD+"}"#;
    let address = fixture.store.endpoint();
    let address: SocketAddr = address
        .trim_start_matches("http://")
        .parse()
        .expect("an address");
    let request = format!(
        "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let answer = http::request(address, &request).expect("an answer");
    assert_eq!(answer.status, 200, "{}", answer.body);
    fixture.is_stale("render", "is not UTF-8 text", "one\n");
    // As much as a store takes in one request.
    let huge = "x".repeat(1 << 20);
    let file = home.path().join("value");
    std::fs::write(&file, &huge).expect("a file");
    let put = format!(
        "{} ctl --endpoints {} put /name < {}",
        MUSTER,
        fixture.store.endpoint(),
        file.display()
    );
    let status = Command::new("sh").args(["-c", &put]).status();
    assert!(status.expect("the command runs").success());
    fixture.becomes(&format!("{huge}\n"));
}

#[test]
fn a_full_disk_keeps_the_old_file() {
    let disk = SmallDisk::new(8);
    let fixture = Fixture::new(&disk.mount().join("out"), "");
    fixture.put("one");
    fixture.becomes("one\n");
    disk.fill();
    // More than the block that a small file may still have.
    let large = "two ".repeat(5000);
    fixture.put(&large);
    fixture.is_stale("stage", "the disk is full", "one\n");
    disk.empty();
    fixture.becomes(&format!("{large}\n"));
}

#[test]
fn a_link_that_leads_nowhere_and_a_folder_that_is_a_file() {
    let home = folder();
    let link = home.path().join("link");
    let target = home.path().join("there/target");
    symlink(&target, &link).expect("a link");
    let fixture = Fixture::new(&link, "");
    fixture.put("one");
    let status = || http::get(fixture.status, "/status").map(|answer| answer.body);
    wait::until("the reason", wait::LONG, || match status() {
        Ok(output) if output.contains("dangling symlink") => Ok(()),
        output => Err(format!("{output:?}")),
    });
    std::fs::create_dir(home.path().join("there")).expect("a folder");
    std::fs::write(&target, "").expect("a file");
    fixture.becomes("one\n");
    assert!(link.is_symlink(), "the link stays one");
    // The folder is gone, and a file has its name.
    std::fs::remove_dir_all(home.path().join("there")).expect("remove it");
    std::fs::write(home.path().join("there"), "").expect("a file");
    fixture.put("two");
    wait::until("the reason", wait::LONG, || match status() {
        Ok(output) if output.contains("\"step\": \"stage\"") => Ok(()),
        output => Err(format!("{output:?}")),
    });
    std::fs::remove_file(home.path().join("there")).expect("remove it");
    std::fs::create_dir(home.path().join("there")).expect("a folder");
    std::fs::write(&target, "").expect("a file");
    fixture.becomes("two\n");
}

#[test]
fn an_unknown_owner_fails_the_resource_until_it_is_corrected() {
    let home = folder();
    let fixture = Fixture::new(&home.path().join("out"), "");
    fixture.put("one");
    fixture.becomes("one\n");
    let resource = std::fs::read_to_string(fixture.confdir.path().join("conf.d/out.yaml"));
    let resource = resource.expect("a resource");
    fixture.confdir.write(
        "conf.d/out.yaml",
        &format!("{resource}owner: nobody-like-this\n"),
    );
    fixture.is_stale("stage", "nobody-like-this", "one\n");
    fixture.put("two");
    fixture
        .confdir
        .write("conf.d/out.yaml", &format!("{resource}mode: \"0600\"\n"));
    fixture.becomes("two\n");
    let mode = std::fs::metadata(&fixture.dest)
        .expect("a file")
        .permissions()
        .mode();
    assert_eq!(mode & 0o7777, 0o600);
}

/// A check that floods, forks and hangs is killed; the file is kept and the agent keeps running.
#[test]
fn a_check_that_floods_forks_and_hangs_is_killed() {
    let home = folder();
    let flag = home.path().join("calm");
    let check = format!(
        "test -e {} || {{ yes flood & yes more >&2 & sleep 100 & wait; }}",
        flag.display()
    );
    std::fs::write(&flag, "").expect("a file");
    let more = format!("check_cmd: \"{check}\"\ncheck_cmd_timeout: 500ms");
    let mut fixture = Fixture::new(&home.path().join("out"), &more);
    fixture.put("one");
    fixture.becomes("one\n");
    std::fs::remove_file(&flag).expect("remove it");
    fixture.put("two");
    fixture.is_stale("check", "was killed after 500ms", "one\n");
    let resident = fixture.agent.process().resident_kib();
    assert!(resident < 300 << 10, "{resident} KiB");
    std::fs::write(&flag, "").expect("a file");
    fixture.becomes("two\n");
}

/// A check that prints its input, and a template that fails on a value: neither reveals the password.
#[test]
fn fault_reports_contain_no_secrets() {
    let home = folder();
    let mut fixture = Fixture::new(
        &home.path().join("out"),
        "check_cmd: \"cat {{src}}; exit 1\"",
    );
    fixture.confdir.write(
        "templates/out.tera",
        "user nora {{ getv(key='/name/password') }}\n",
    );
    let client = fixture.store.client();
    assert_eq!(
        client.run(&["put", "--", "/name/password", "s3cret-word"]),
        "OK\n"
    );
    let status = fixture.status;
    let page = || http::get(status, "/status").map_or_else(|error| error, |answer| answer.body);
    wait::until("the fault", wait::LONG, || match page() {
        output if output.contains("check_cmd failed") && output.contains("user nora") => Ok(()),
        output => Err(output),
    });
    let template = "{{ getv(key='/name/password') | must_port }}\n";
    fixture.confdir.write("templates/out.tera", template);
    wait::until("the other fault", wait::LONG, || match page() {
        // The template before it stays in force.
        output if output.contains("is not a port") => Ok(()),
        output => Err(output),
    });
    let log = [page(), fixture.agent.process().lines().join("\n")].concat();
    assert!(
        log.contains("[redacted]") && !log.contains("s3cret"),
        "{log}"
    );
}

/// A store forgets the tokens it gave when they get old, and all of them when it restarts: the watch resumes where it was,
/// with a new one, and nothing is read twice.
#[test]
fn an_expired_token_is_replaced_without_a_gap_in_the_watch() {
    std::thread::scope(|scope| {
        for store_kind in [StoreKind::Muster(PathBuf::from(MUSTER)), StoreKind::Etcd] {
            scope.spawn(|| token_ends(store_kind));
        }
    });
}

#[test]
fn a_refused_login_does_not_show_a_password_in_the_user_name() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    for words in [
        &["put", "/name", "one"][..],
        &["user", "add", "root:s3cret"],
        &["user", "grant-role", "root", "root"],
        &["auth", "enable"],
    ] {
        assert!(!store.client().run(words).is_empty());
    }
    let confdir = Confdir::new();
    confdir.add("out", "/name", "{{ getv(key='/name') }}\n", "");
    let run = |words: &[&str]| {
        let words = [words, &["--user=root:s3cret"]].concat();
        let agent = Agent::confd_flags(MUSTER, confdir.path(), &store.endpoint(), &words);
        let output = agent.command().output().expect("confd runs");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.success(), stderr)
    };
    for mode in ["--onetime", "diff"] {
        let (is_done, stderr) = run(&[mode, "--password=other", "--startup-timeout=2s"]);
        assert!(!is_done, "{stderr}");
        assert!(!stderr.contains("s3cret"), "{stderr}");
    }
    let (is_done, stderr) = run(&["--onetime"]);
    assert!(is_done, "{stderr}");
    confdir.becomes("out", "one\n");
}

fn token_ends(store_kind: StoreKind) {
    let mut store = Store::prepare(store_kind).with_option("--auth-token-ttl=1");
    store.restart();
    let client = store.client();
    for words in [
        &["user", "add", "root:word"][..],
        &["user", "grant-role", "root", "root"],
        &["auth", "enable"],
    ] {
        assert!(!client.run(words).is_empty());
    }
    let put = |value: &str| {
        // On a busy machine, etcdctl's own token may end before its request.
        wait::until("a put", wait::LONG, || {
            client.try_run(&["--user", "root:word", "put", "--", "/name", value])
        });
    };
    put("one");
    let confdir = Confdir::new();
    confdir.add("out", "/name", "{{ getv(key='/name') }}\n", "");
    let status = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let listen = status.to_string();
    let flags = ["--username", "root:word", "--listen", &listen];
    let mut agent = Agent::confd(MUSTER, confdir.path(), &store.endpoint())
        .with(&flags)
        .started();
    confdir.becomes("out", "one\n");
    // Twice the token's TTL, during which it is not used.
    std::thread::sleep(std::time::Duration::from_secs(2));
    put("two");
    confdir.becomes("out", "two\n");
    let source = || {
        let body = http::get(status, "/status").expect("an answer").body;
        serde_json::from_str::<serde_json::Value>(&body).expect("JSON")["source"].take()
    };
    let before = source();
    assert_eq!(before["listings"], 1, "{before}");
    store.restart();
    put("three");
    confdir.becomes("out", "three\n");
    // The watch resumes. The listing that verifies the keys after an outage follows at a random time.
    let after = source();
    assert!(after["resumes"].as_u64() > Some(0), "{after}");
    for cause in ["first", "compacted", "other_cluster", "store_behind"] {
        let count = &after["listings_by_cause"][cause];
        assert_eq!(*count, u64::from(cause == "first"), "{after}");
    }
    agent.stop();
}

/// The new store has the same cluster id, and has reached confd's revision when confd connects.
#[test]
fn a_store_that_returns_empty_and_repeats_the_revisions_is_read_again() {
    for store_kind in [StoreKind::Muster(PathBuf::from(MUSTER)), StoreKind::Etcd] {
        let mut store = Store::start(store_kind);
        let put = |store: &Store, key| assert_eq!(store.client().run(&["put", key, "x"]), "OK\n");
        let confdir = Confdir::new();
        let template =
            "{% for pair in gets(pattern='/web/*') %}{{ pair.key | base }}{% endfor %}.\n";
        confdir.add("out", "/web/", template, "");
        let mut agent = Agent::confd(MUSTER, confdir.path(), &store.endpoint());
        let process = agent.start();
        put(&store, "/web/a");
        put(&store, "/web/b");
        confdir.becomes("out", "ab.\n");
        process.signal(Signal::STOP);
        store.kill();
        std::fs::remove_dir_all(store.data()).expect("the store's data");
        store.restart();
        put(&store, "/web/c");
        put(&store, "/web/b");
        process.signal(Signal::CONT);
        confdir.becomes("out", "bc.\n");
        agent.stop();
    }
}

/// confd is paused while more events occur than its connection buffers, and the store compacts them. Its watchers are cancelled,
/// and it reads everything again at one revision. This holds for every kind of store.
#[test]
fn a_watch_overtaken_by_a_compaction_reads_all_keys_again() {
    let muster = StoreKind::Muster(PathBuf::from(MUSTER));
    std::thread::scope(|scope| {
        for store_kind in [muster, StoreKind::Etcd, StoreKind::EtcdOfDistribution] {
            scope.spawn(|| left_behind(store_kind));
        }
    });
}

fn left_behind(store_kind: StoreKind) {
    /// More than a connection, and the responses that etcd keeps for a slow one, hold together.
    const CHANGES: usize = 400;
    let store = Store::start(store_kind);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = runtime.block_on(etcd_client::Client::connect([store.endpoint()], None));
    let mut client = client.expect("a connection").kv_client();
    let mut put = |key: &str, value: Vec<u8>| {
        let answer = runtime.block_on(client.put(key, value, None));
        let answer = answer.expect("a put");
        answer.header().expect("a header").revision()
    };
    put("/name", b"one".into());
    put("/large/gone", b"x".into());
    put("/large/0", b"x".into());
    let confdir = Confdir::new();
    let template = "{{ getv(key='/name') }}{% for pair in gets(pattern='/large/*') %} {{ pair.key | base }}{% endfor %}\n";
    confdir.add("out", "/name, /large/", template, "");
    let status = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let agent = Agent::confd(MUSTER, confdir.path(), &store.endpoint());
    let mut agent = agent.with(&["--listen", &status.to_string()]);
    let process = agent.start();
    confdir.becomes("out", "one 0 gone\n");
    process.signal(Signal::STOP);
    let etcdctl = store.client();
    assert_eq!(etcdctl.run(&["del", "/large/gone"]), "1\n");
    for number in 0..CHANGES {
        put(&format!("/large/{}", number % 3), vec![b'x'; 64 << 10]);
    }
    let revision = put("/name", b"two".into());
    let output = etcdctl.run(&["compaction", &revision.to_string()]);
    assert!(output.contains("compacted revision"), "{output}");
    process.signal(Signal::CONT);
    confdir.becomes("out", "two 0 1 2\n");
    // The file may be as expected before that: etcd 3.5.1 lets part of the changes through first.
    let read_again = "confd_source_listings_total{cause=\"compacted\"} 1\n";
    wait::until(
        "the keys to be read again",
        wait::LONG,
        || match http::get(status, "/metrics")?.body {
            output if output.contains(read_again) => Ok(()),
            output => Err(output),
        },
    );
    put("/name", b"three".into());
    confdir.becomes("out", "three 0 1 2\n");
    agent.stop();
}
