//! `muster doctor` against real stores, muster and etcd: its findings, their wording, and its exit status.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Command, Output};

use end_to_end::agents::Agent;
use end_to_end::authority::{Authority, Holder};
use end_to_end::confdir::Confdir;
use end_to_end::fake_engine::FakeEngine;
use end_to_end::small_disk::SmallDisk;
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;
use serde_json::Value;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

fn doctor(endpoint: &str, words: &[&str]) -> Output {
    let mut command = Command::new(MUSTER);
    command
        .env_clear()
        .arg("doctor")
        .args(["--endpoints", endpoint])
        .args(words);
    command.output().expect("muster runs")
}

fn findings(output: &Output) -> Vec<Value> {
    let text = String::from_utf8_lossy(&output.stdout);
    let list: Value = serde_json::from_str(&text).unwrap_or_else(|cause| panic!("{cause}: {text}"));
    list.as_array().expect("a list").clone()
}

#[track_caller]
fn about<'f>(found: &'f [Value], what: &str) -> &'f Value {
    let mut all = found.iter().filter(|one| one["what"] == what);
    all.next()
        .unwrap_or_else(|| panic!("nothing about {what}: {found:?}"))
}

/// Holds that the member answers. How fast its disk is, which is a warning of its own, is this machine's affair.
#[track_caller]
fn answers(found: &[Value]) {
    let member = about(found, "member");
    let detail = member["detail"].to_string();
    assert_ne!(member["severity"], "wrong", "{found:?}");
    assert!(detail.contains("a read takes"), "{found:?}");
}

/// The state of the worst finding, as an exit status.
fn status_of(found: &[Value]) -> i32 {
    if found.iter().any(|finding| finding["severity"] == "wrong") {
        3
    } else {
        i32::from(found.iter().any(|finding| finding["severity"] == "warning"))
    }
}

#[test]
fn doctor_checks_both_muster_and_etcd() {
    for store_kind in [StoreKind::Muster(MUSTER.into()), StoreKind::Etcd] {
        let store = Store::start(store_kind);
        let client = store.client();
        for (key, value) in [
            ("/big/one", "x".repeat(5000)),
            ("/often/one", "y".to_owned()),
        ] {
            let _ = client.run(&["put", key, &value]);
        }
        for version in 0..20 {
            let _ = client.run(&["put", "/often/one", &version.to_string()]);
        }
        let data = store.data().display().to_string();
        let output = doctor(&store.endpoint(), &["--data-dir", &data, "--json"]);
        let found = findings(&output);
        assert_eq!(output.status.code(), Some(status_of(&found)), "{found:?}");
        answers(&found);
        for what in ["quorum", "version", "quota"] {
            assert_eq!(about(&found, what)["severity"], "ok", "{found:?}");
        }
        let clocks = found.iter().filter(|one| one["what"] == "clock");
        let clocks: Vec<String> = clocks.map(|one| one["detail"].to_string()).collect();
        assert!(
            clocks.iter().any(|text| text.contains("has the same time")),
            "{clocks:?}"
        );
        let disk = about(&found, "disk")["detail"].to_string();
        assert!(
            disk.contains("syncs in") && disk.contains("99th percentile"),
            "{disk}"
        );
        assert!(
            about(&found, "files")["detail"]
                .to_string()
                .contains("open, limit"),
            "{found:?}"
        );
        let prefixes = found.iter().filter(|one| one["what"] == "prefixes");
        let prefixes: Vec<&str> = prefixes.filter_map(|one| one["detail"].as_str()).collect();
        assert!(
            prefixes[0].contains("by bytes: /big/one 4.9 KiB in 1 key"),
            "{prefixes:?}"
        );
        assert!(
            prefixes[1].starts_with("by versions: /often/one 21 versions in 1 key"),
            "{prefixes:?}"
        );
        let left = std::fs::read_dir(store.data()).expect("the folder is there");
        let left: Vec<_> = left.flatten().map(|entry| entry.file_name()).collect();
        assert!(
            left.iter()
                .all(|name| !name.to_string_lossy().starts_with('.')),
            "{left:?}"
        );
    }
}

#[test]
fn an_unreachable_store_and_an_unknown_flag_are_errors() {
    let store = Store::prepare(StoreKind::Muster(MUSTER.into()));
    let output = doctor(&store.endpoint(), &["--command-timeout=1s"]);
    assert_eq!(output.status.code(), Some(3));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(text.contains("WRONG  store"), "{text}");
    assert!(text.contains("-      disk         not measured"), "{text}");
    assert!(
        text.contains("→ start muster with `sudo systemctl start muster`"),
        "{text}"
    );
    assert_eq!(doctor("x", &["--no-such-flag"]).status.code(), Some(2));
    let help = doctor("x", &["--help"]);
    assert_eq!(help.status.code(), Some(0));
    assert!(String::from_utf8_lossy(&help.stdout).contains("3  at least one check failed"));
}

#[test]
fn an_expiring_certificate_is_reported_from_file_and_handshake() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut authority = Authority::new(folder.path(), "ca");
    let soon = Holder {
        days: 10,
        ..Holder::default()
    };
    let pair = authority.issue("server", soon);
    let store = Store::prepare(StoreKind::Muster(MUSTER.into()));
    let url = format!("https://127.0.0.1:{}", store.port());
    let certificate = pair.certificate.display().to_string();
    let mut store = store
        .with_option(format!("--listen-client-urls={url}"))
        .with_option(format!("--advertise-client-urls={url}"))
        .with_option(format!("--cert-file={certificate}"))
        .with_option(format!("--key-file={}", pair.key.display()));
    store.restart();
    let trusted = folder.path().join("ca.pem").display().to_string();
    let flags = ["--cacert", &trusted, "--cert-file", &certificate, "--json"];
    let found = findings(&doctor(&url, &flags));
    answers(&found);
    let mut seen = Vec::new();
    for one in found.iter().filter(|one| one["what"] == "certificate") {
        seen.push((one["severity"].to_string(), one["detail"].to_string()));
    }
    for (state, name) in [
        (
            "warning",
            format!("of the store {certificate} expires in 9 days"),
        ),
        ("warning", format!("presented at {url} expires in 9 days")),
        (
            "ok",
            format!("authorities of this client {trusted} is valid"),
        ),
    ] {
        let holds = |(is, text): &(String, String)| is.contains(state) && text.contains(&name);
        assert!(seen.iter().any(holds), "{state} {name}: {seen:?}");
    }
}

fn upgrade(endpoint: &str, words: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(MUSTER);
    command
        .env_clear()
        .args(["upgrade", "--endpoints", endpoint]);
    let output = command.args(words).output().expect("muster runs");
    let printed = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&printed).into(),
    )
}

#[test]
fn upgrade_check_queries_the_members() {
    let own = env!("CARGO_PKG_VERSION");
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    // One voter alone: it can, but nothing is served meanwhile.
    let (status, output) = upgrade(&store.endpoint(), &["--check"]);
    assert_eq!(status, Some(1), "{output}");
    assert!(output.contains(&format!("{own} to {own}")), "{output}");
    assert!(
        output.contains("WARN   majority     1 of 1 voters"),
        "{output}"
    );
    let (status, output) = upgrade(&store.endpoint(), &["--check", "--to", "9.0.0"]);
    assert_eq!(status, Some(3), "{output}");
    assert!(output.contains("one minor version at a time"), "{output}");
    let etcd = Store::start(StoreKind::Etcd);
    let (status, output) = upgrade(&etcd.endpoint(), &["--check", "--json"]);
    assert_eq!(status, Some(3), "{output}");
    assert!(output.contains("cannot share a cluster"), "{output}");
    for words in [&[][..], &["--check", "--to", "soon"]] {
        assert_eq!(upgrade(&store.endpoint(), words).0, Some(2), "{words:?}");
    }
}

/// muster without root's capabilities: file modes apply to it even if it owns the file.
fn without_privileges() -> Command {
    if !rustix::process::geteuid().is_root() {
        return Command::new(MUSTER);
    }
    let mut command = Command::new("setpriv");
    command.args(["--bounding-set=-all", "--inh-caps=-all", "--", MUSTER]);
    command
}

#[test]
fn common_problems_of_the_local_machine_are_found() {
    use std::os::unix::fs::PermissionsExt;
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("its address").port();
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o500)).expect("its mode");
    let (data, socket) = (folder.path().display(), folder.path().join("none.sock"));
    let all = [
        "--endpoints=http://127.0.0.1:1".to_owned(),
        "--command-timeout=1s".to_owned(),
        "--json".to_owned(),
        format!("--docker-host=unix://{}", socket.display()),
        // An address of the block for documentation (RFC 3849): no machine's own.
        format!("--listen-client-urls=http://127.0.0.1:{port},http://[2001:db8::1]:2379"),
    ];
    let mut found = Vec::new();
    let mut bound = without_privileges();
    bound.arg("doctor").arg(format!("--data-dir={data}"));
    let mut free = Command::new(MUSTER);
    for command in [&mut bound, free.arg("doctor")] {
        let output = command.args(&all).output().expect("muster runs");
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        found.extend(findings(&output));
    }
    for (what, detail, advice) in [
        ("disk", "it belongs to user", "chown"),
        ("engine", "No such file", "start the engine"),
        ("address", "already by", "choose another port"),
        ("address", "cannot listen on", "no IPv6"),
    ] {
        let printed = |one: &&Value| {
            let mentions =
                |key: &str, text: &str| one[key].as_str().is_some_and(|had| had.contains(text));
            one["what"] == what
                && one["severity"] == "wrong"
                && mentions("detail", detail)
                && mentions("advice", advice)
        };
        assert!(
            found.iter().any(|one| printed(&one)),
            "{what} {detail}: {found:?}"
        );
    }
}

/// The findings for one check, on a machine without a store.
#[track_caller]
fn found_here(command: &mut Command, what: &str, flags: &[String]) -> Value {
    let output = command
        .args(["doctor", "--endpoints=http://127.0.0.1:1"])
        .args(["--command-timeout=1s", "--json"])
        .args(flags)
        .output()
        .expect("muster runs");
    about(&findings(&output), what).clone()
}

#[track_caller]
fn assert_finding(found: &Value, severity: &str, detail: &str, advice: &str) {
    let text = |key: &str| found[key].as_str().unwrap_or_default().to_owned();
    assert!(
        text("severity") == severity
            && text("detail").contains(detail)
            && text("advice").contains(advice),
        "{found}"
    );
}

#[test]
fn a_read_only_disk_is_found() {
    let disk = SmallDisk::new(8);
    disk.forbid_writing();
    let flags = [format!("--data-dir={}", disk.mount().display())];
    let found = found_here(&mut Command::new(MUSTER), "disk", &flags);
    assert_finding(
        &found,
        "wrong",
        "Read-only file system",
        "mount it read-write",
    );
}

#[test]
fn an_old_engine_and_an_inaccessible_socket_are_found() {
    let engine = FakeEngine::start();
    let host = format!("--docker-host={}", engine.address());
    let look = |command: &mut Command| found_here(command, "engine", std::slice::from_ref(&host));
    assert_finding(&look(&mut Command::new(MUSTER)), "ok", "version 29", "");
    engine.report_old_version();
    let found = look(&mut Command::new(MUSTER));
    assert_finding(
        &found,
        "warning",
        "version 17.03.2-ce",
        "upgrade the engine",
    );
    let socket = engine.address().replace("unix://", "");
    let no_access = std::os::unix::fs::PermissionsExt::from_mode(0o000);
    std::fs::set_permissions(socket, no_access).expect("its mode");
    let found = look(&mut without_privileges());
    assert_finding(&found, "wrong", "Permission denied", "add this user to it");
}

/// A way to a store whose clock seems to be half an hour off.
fn through_another_time(port: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let own = listener.local_addr().expect("its address").port();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(store) = TcpStream::connect(("127.0.0.1", port)) else {
                continue;
            };
            let again = |stream: &TcpStream| stream.try_clone().expect("the same stream");
            let (mut asking, mut asked) = (again(&client), again(&store));
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut asking, &mut asked);
                let _ = asked.shutdown(Shutdown::Write);
            });
            std::thread::spawn(move || misdated(store, client));
        }
    });
    own
}

/// Forwards the responses, with other minutes in each `Date` (`… 07:06:19 GMT`).
fn misdated(mut from: TcpStream, mut to: TcpStream) {
    let mut bytes = [0; 16 * 1024];
    while let Ok(read @ 1..) = from.read(&mut bytes) {
        let ends: Vec<usize> = (6..read)
            .filter(|&at| bytes[at..read].starts_with(b"GMT\r\n"))
            .collect();
        for end in ends {
            let tens = &mut bytes[end - 6];
            *tens = b'0' + (*tens - b'0' + 3) % 6;
        }
        if to.write_all(&bytes[..read]).is_err() {
            return;
        }
    }
    let _ = to.shutdown(Shutdown::Write);
}

#[test]
fn a_clock_that_is_off_is_found() {
    let store = Store::prepare(StoreKind::Muster(MUSTER.into()));
    let url = format!("http://127.0.0.1:{}", through_another_time(store.port()));
    // Each member is queried at its advertised address.
    let mut store = store.with_option(format!("--advertise-client-urls={url}"));
    store.restart();
    let found = findings(&doctor(&url, &["--json"]));
    let clocks: Vec<&Value> = found.iter().filter(|one| one["what"] == "clock").collect();
    let off = clocks.iter().find(|finding| finding["severity"] == "wrong");
    let off = off.unwrap_or_else(|| panic!("{found:?}"));
    assert_finding(off, "wrong", " s ", "synchronize the clocks");
}

/// The line `build NAME` of `muster version`.
fn own_build() -> String {
    let output = Command::new(MUSTER).arg("version").output();
    let stdout = String::from_utf8(output.expect("muster runs").stdout).expect("text");
    let first = format!("muster {}\netcd ", env!("CARGO_PKG_VERSION"));
    assert!(stdout.starts_with(&first), "{stdout}");
    let build = stdout.lines().find_map(|line| line.strip_prefix("build "));
    build.unwrap_or_else(|| panic!("{stdout}")).to_owned()
}

#[test]
fn version_and_upgrade_check_name_the_build() {
    let build = own_build();
    assert_eq!(build.len(), 12, "{build}");
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let (_, output) = upgrade(&store.endpoint(), &["--check"]);
    let line = format!("{build}, the same as this program");
    assert!(output.contains(&line), "{output}");
}

#[test]
fn doctor_names_a_template_that_does_not_load() {
    let (store, folder) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    folder.add_raw("good", "/a/", "text", "");
    folder.add_raw("bad", "/a/", "{% unknown %}", "");
    let _confd = Agent::confd(MUSTER, folder.path(), &store.endpoint())
        .with(&["--status-name", "h1"])
        .started();
    let found = wait::until("the finding", wait::LONG, || {
        let mut found = findings(&doctor(&store.endpoint(), &["--json"]));
        found.retain(|one| one["what"] == "agents");
        (!found.is_empty()).then_some(found).ok_or_else(String::new)
    });
    let detail = found[0]["detail"].as_str().unwrap();
    assert!(
        found.len() == 1
            && detail.starts_with("confd on h1: bad fails to load: ")
            && found[0]["severity"] == "note"
            && found[0]["ok"] == true,
        "{found:?}"
    );
    let mut strict = findings(&doctor(&store.endpoint(), &["--json", "--strict"]));
    strict.retain(|one| one["what"] == "agents");
    assert_eq!(strict[0]["severity"], "warning", "{strict:?}");
}
