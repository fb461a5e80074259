//! The modes of files with secrets, and their diffs.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::process::Command;

use end_to_end::confdir::Confdir;
use end_to_end::wait;

use super::{Fixture, MUSTER, muster};

fn mode(confdir: &Confdir, name: &str) -> u32 {
    let file = std::fs::metadata(confdir.output(name)).expect("a rendered file");
    file.permissions().mode() & 0o777
}

/// Returns the exit status and all output.
fn run(
    program: impl AsRef<std::ffi::OsStr>,
    arguments: &str,
    confdir: &Confdir,
) -> (Option<i32>, String) {
    let mut command = Command::new(program);
    command
        .args(arguments.split(' '))
        .arg("--confdir")
        .arg(confdir.path());
    command.arg("--state-dir").arg(confdir.path().join("state"));
    let output = command
        .env("DB_PASSWORD", "hunter22")
        .env("DB_HOST", "db")
        .output()
        .expect("muster runs");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

#[test]
fn a_file_is_closed_to_other_users_while_its_render_reads_a_secret() {
    let fixture = Fixture::new(muster());
    let confdir = &fixture.confdir;
    for (key, value) in [
        ("/app/name", "shop"),
        ("/app/stripe_key", "hunter22"),
        ("/app/url", "db://ann:hunter22@db"),
        ("/services/token-api/h1:a:80", "10.0.0.1:80"),
    ] {
        fixture.put(key, value);
    }
    let (name, key) = (
        "{{ getv(key='/app/name') }}",
        "{{ getv(key='/app/stripe_key') }}",
    );
    let folder = std::fs::metadata(confdir.path()).expect("a folder");
    let group = format!("gid: {}", folder.gid());
    let cases = [
        ("harmless", name, "", 0o644),
        ("by-name", key, "", 0o600),
        (
            "by-value",
            "{{ getv(key='/app/url') | b64_encode }}",
            "",
            0o600,
        ),
        (
            "by-pattern",
            "{{ getvs(pattern='/app/*_key') | first }}",
            "",
            0o600,
        ),
        (
            "addresses",
            "{{ getvs(pattern='/services/*/*') | first }}",
            "",
            0o644,
        ),
        (
            "of-vars",
            "{{ vars.db.password }}",
            "vars: {db: {password: x}}",
            0o600,
        ),
        ("literal", "db://ann:x@db", "", 0o600),
        ("explicit", key, "mode: \"0644\"", 0o644),
        ("grouped", key, group.as_str(), 0o640),
    ];
    for (resource, template, settings, _) in cases {
        confdir.add(
            resource,
            "/app, /services",
            &format!("{template}\n"),
            settings,
        );
    }
    let _agent = fixture.agent().started();
    for (resource, .., expected) in cases {
        wait::until("the file", wait::LONG, || {
            confdir.rendered(resource).ok_or(resource.to_owned())
        });
        assert_eq!(mode(confdir, resource), expected, "{resource}");
    }
    for (value, expected) in [("db://ann:hunter22@db", 0o600), ("shop", 0o644)] {
        fixture.put("/app/name", value);
        confdir.becomes("harmless", &format!("{value}\n"));
        assert_eq!(mode(confdir, "harmless"), expected);
    }
}

#[test]
fn an_open_file_with_a_secret_is_closed_except_under_the_name_confd() {
    let confdir = Confdir::new();
    confdir.add("secret", "/db", "{{ env(name='DB_PASSWORD') }}\n", "");
    confdir.add(
        "host",
        "/db",
        "{{ env(name='DB_HOST') }} {{ getv(key='/db/host') }}\n",
        "",
    );
    let original = confdir.path().join("confd");
    std::os::unix::fs::symlink(MUSTER, &original).expect("a link");
    let (code, text) = run(&original, "--onetime --backend env", &confdir);
    assert_eq!((code, mode(&confdir, "secret")), (Some(0), 0o644), "{text}");

    let (code, text) = run(MUSTER, "confd diff --backend env", &confdir);
    let change = format!(
        "mode 0644 -> 0600 for {}\n",
        confdir.output("secret").display()
    );
    assert_eq!((code, text), (Some(2), change));
    let (code, text) = run(MUSTER, "confd --onetime --backend env", &confdir);
    assert!(
        code == Some(0) && text.contains("so its mode is now 0600"),
        "{text}"
    );
    assert_eq!(
        [mode(&confdir, "secret"), mode(&confdir, "host")],
        [0o600, 0o644]
    );

    // A mode that keeps others out was chosen by somebody.
    let shared = std::fs::Permissions::from_mode(0o640);
    std::fs::set_permissions(confdir.output("secret"), shared).expect("a mode");
    let (code, text) = run(MUSTER, "confd --onetime --backend env", &confdir);
    assert_eq!((code, mode(&confdir, "secret")), (Some(0), 0o640), "{text}");

    confdir.add(
        "secret",
        "/db",
        "new {{ env(name='DB_PASSWORD') }}\n",
        "check_cmd: cat {{src}}; false",
    );
    let (code, text) = run(MUSTER, "confd --onetime --backend env", &confdir);
    assert!(
        code == Some(1) && text.contains("new [redacted]") && !text.contains("hunter22"),
        "{text}"
    );
}

#[test]
fn a_later_process_restores_a_recorded_mode_and_no_other() {
    let confdir = Confdir::new();
    let names = ["recorded", "changed", "unrecorded"];
    let chmod = |name: &str, mode| {
        let mode = std::fs::Permissions::from_mode(mode);
        std::fs::set_permissions(confdir.output(name), mode).expect("a mode");
    };
    let render = |variable: &str| {
        for name in names {
            let template = format!("{{{{ env(name='{variable}') }}}}\n");
            confdir.add(name, "/db", &template, "");
        }
        let (_, difference) = run(MUSTER, "confd diff --json --backend env", &confdir);
        let (code, text) = run(MUSTER, "confd --onetime --backend env", &confdir);
        assert_eq!(code, Some(0), "{text}");
        (names.map(|name| mode(&confdir, name)), difference)
    };
    render("DB_HOST");
    chmod("recorded", 0o664);
    chmod("unrecorded", 0o600);
    assert_eq!(render("DB_PASSWORD").0, [0o600; 3]);
    chmod("changed", 0o640);
    let (modes, difference) = render("DB_HOST");
    assert_eq!(modes, [0o664, 0o640, 0o600]);
    assert_eq!(difference.matches("mode 0").count(), 1, "{difference}");
    assert!(difference.contains("mode 0600 -> 0664 for"), "{difference}");
}

#[test]
fn a_diff_hides_the_secrets_in_a_records_metadata_and_tags() {
    let fixture = Fixture::new(muster());
    let record = serde_json::json!({"version": 1, "id": "a", "instance": "a", "name": "web", "node": "n",
        "address": "127.0.0.1", "addresses": [{"address": "127.0.0.1", "family": "ipv4"}], "port": 80, "proto": "tcp",
        "port_name": "80", "weight": 100, "priority": 10, "state": "up", "tags": ["password=hunter2-in-tag"],
        "meta": {"db_password": "hunter2-in-meta", "zone": "north"}, "updated_at": ""});
    fixture.put("/services/web/a", &record.to_string());
    let template = "{% for instance in services() %}{{ instance.meta.zone }} {{ instance.meta.db_password }} \
        {{ instance.tags[0] | replace(from='password=', to='') }}{% endfor %}";
    fixture.confdir.add("app", "/services", template, "");
    let arguments = format!("confd diff --endpoints {}", fixture.store.endpoint());
    let (_, printed) = run(MUSTER, &arguments, &fixture.confdir);
    assert!(
        printed.contains("+north [redacted] [redacted]"),
        "{printed}"
    );
}
