//! Completions and manual pages as shells and readers take them: bash completes the existing commands, and groff prints no warning
//! for any page.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use end_to_end::process::Process;
use end_to_end::{port, programs, wait};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

fn muster(words: &[&str]) -> Output {
    let mut command = Command::new(MUSTER);
    command.env_clear().args(words);
    command.output().expect("muster runs")
}

/// bash's completions for the last of these words of a command line.
fn offered(name: &str, words: &[&str]) -> Vec<String> {
    let script = muster(&["completions", "bash", "--name", name]);
    assert!(script.status.success(), "{script:?}");
    let words = [&[name], words].concat();
    let asked = format!(
        "\ncomplete -p {name} >/dev/null || exit 1\nfunction=$(complete -p {name} | sed 's/.*-F \\([^ ]*\\).*/\\1/')\n\
         COMP_WORDS=({})\nCOMP_CWORD={}\n$function {name} \"${{COMP_WORDS[-1]}}\" \"${{COMP_WORDS[-2]}}\"\n\
         printf '%s\\n' \"${{COMPREPLY[@]}}\"\n",
        words
            .iter()
            .map(|word| format!("'{word}'"))
            .collect::<Vec<_>>()
            .join(" "),
        words.len() - 1,
    );
    // From a file, for bash reads a pipe byte by byte.
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(&[script.stdout.as_slice(), asked.as_bytes()].concat())
        .expect("written");
    let output = Command::new("bash")
        .args(["--noprofile", "--norc"])
        .arg(file.path())
        .output()
        .expect("bash runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.lines().map(str::to_owned).collect()
}

#[test]
fn bash_completes_commands_and_flags_of_every_name() {
    for (name, words, wanted) in [
        ("muster", &["serv"][..], "services"),
        ("muster", &["dr"], "drain"),
        ("muster", &["ctl", "snapshot", "s"], "save"),
        ("muster", &["ctl", "get", "--pre"], "--prefix"),
        ("muster", &["store", "--data"], "--data-dir"),
        ("muster", &["store", "--wal"], "--wal-dir"),
        ("muster", &["agents", "--wa"], "--watch"),
        ("etcdctl", &["get", "--key"], "--keys-only"),
        ("etcdctl", &["get", "--end"], "--endpoints"),
        ("etcdutl", &["snapshot", "re"], "restore"),
        ("etcd", &["--initial-cluster-s"], "--initial-cluster-state"),
        ("registrator", &["--lay"], "--layout"),
        ("confd", &["--one"], "--onetime"),
    ] {
        let offered = offered(name, words);
        assert!(
            offered.iter().any(|word| word == wanted),
            "{name} {words:?}: {offered:?}"
        );
    }
}

#[test]
fn the_help_names_a_tool_as_it_was_typed() {
    use std::os::unix::process::CommandExt as _;
    for (name, words, usage) in [
        ("muster", &["ctl", "get"][..], "Usage: muster ctl get "),
        ("muster", &["utl", "hashkv"], "Usage: muster utl hashkv "),
        ("/usr/bin/etcdctl", &["get"], "Usage: etcdctl get "),
        ("etcdutl", &["hashkv"], "Usage: etcdutl hashkv "),
    ] {
        let mut command = Command::new(MUSTER);
        let output = command.arg0(name).args(words).arg("--help").output();
        let help = String::from_utf8(output.expect("muster runs").stdout).expect("text");
        assert!(help.contains(usage), "{help}");
    }
}

#[test]
fn the_commands_of_other_images_run_or_name_their_replacement() {
    for (line, status, expected) in [
        ("/usr/local/bin/etcd --version", 0, "etcd Version: "),
        ("-name a -print-config", 0, "name: \"a\""),
        ("-ttl soon etcd://127.0.0.1:1", 2, "ttl"),
        ("-log-level=err -template /a:/b:c", 2, "reload_cmd: \"c\""),
        ("confd -config a.hcl", 2, "docs/migrate/from-confd.md"),
        ("agent -server", 2, "from-registrator.md#replace-consul"),
        ("-notify-sighup a -watch b c", 2, "from-confd.md#docker-gen"),
        ("-watch -notify-sighup a b c", 2, "from-confd.md#docker-gen"),
        ("env --help", 0, "--confdir"),
        ("-nosuch", 2, "begin the container's command with"),
    ] {
        let mut command = Command::new(MUSTER);
        command.env("MUSTER_IN_IMAGE", "1").args(line.split(' '));
        let output = command.output().expect("muster runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert!(text.contains(expected), "{line}: {text}");
        assert_eq!(output.status.code(), Some(status), "{line}: {text}");
    }
}

#[test]
fn the_image_refuses_a_store_that_would_lose_its_password() {
    let folder = tempfile::tempdir().expect("a folder");
    // The invalid URL ends a store that gets past the check.
    let assert_start = |expected: &str| {
        let mut command = Command::new(MUSTER);
        command.args(["etcd", "--listen-client-urls=invalid", "--data-dir"]);
        command.arg(folder.path()).env("MUSTER_IN_IMAGE", "1");
        command.env("ETCD_ROOT_PASSWORD_FILE", "/run/secrets/root");
        let text = String::from_utf8(command.output().expect("muster runs").stderr).expect("text");
        assert!(
            text.starts_with(&format!("{expected}: ETCD_ROOT_PASSWORD_FILE")),
            "{text}"
        );
        assert_eq!(
            text.contains("listen-client-urls"),
            expected == "warning",
            "{text}"
        );
    };
    let change_store = |lines: &[&str]| {
        let [client, peer] =
            [port::free(), port::free()].map(|port| format!("http://127.0.0.1:{port}"));
        let mut command = Command::new(MUSTER);
        command.args([
            "store",
            "--listen-client-urls",
            &client,
            "--listen-peer-urls",
            &peer,
        ]);
        let mut store = Process::spawn("store", command.arg("--data-dir").arg(folder.path()));
        store.wait_line("ready to serve", wait::LONG);
        for line in lines {
            let line = format!("ctl --endpoints {client} {line}");
            let output = muster(&line.split(' ').collect::<Vec<_>>());
            assert!(output.status.success(), "{output:?}");
        }
    };
    assert_start("error");
    change_store(&["user add root:secret"]);
    assert_start("error");
    change_store(&["auth enable"]);
    assert_start("warning");
}

#[test]
fn etcdctl_s_own_command_for_completions_is_there() {
    for (words, name) in [
        (["ctl", "completion", "bash"], "etcdctl"),
        (["utl", "completion", "zsh"], "etcdutl"),
    ] {
        let output = muster(&words);
        let wanted = muster(&["completions", words[2], "--name", name]);
        assert!(
            output.status.success() && !output.stdout.is_empty(),
            "{output:?}"
        );
        assert_eq!(output.stdout, wanted.stdout);
    }
}

#[test]
fn completions_exist_for_other_shells_and_unknown_names_get_a_hint() {
    for shell in ["zsh", "fish", "elvish", "powershell"] {
        let output = muster(&["completions", shell]);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(
            output.status.success() && text.contains("grpc-proxy"),
            "{shell}"
        );
    }
    let output = muster(&["completions", "bash", "--name", "zookeeper"]);
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(
        String::from_utf8_lossy(&output.stderr),
        "error: unknown program name zookeeper\n\
         hint: known: muster, etcd, etcdctl, etcdutl, registrator, confd\n"
    );
    let output = muster(&["man", "ctl", "git"]);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
}

#[test]
fn groff_prints_no_warning_for_any_page() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let out = folder.path().display().to_string();
    let written = muster(&["man", "--out", &out]);
    assert!(written.status.success(), "{written:?}");
    let mut pages: Vec<_> = std::fs::read_dir(folder.path())
        .expect("the folder is there")
        .flatten()
        .map(|entry| entry.path())
        .collect();
    pages.sort();
    let names: Vec<String> = pages
        .iter()
        .filter_map(|page| Some(page.file_name()?.to_str()?.to_owned()))
        .collect();
    for name in [
        "muster.1",
        "muster-ctl-member-add.1",
        "muster-services.1",
        "etcd.1",
        "etcd-gateway-start.1",
        "etcdctl-make-mirror.1",
        "etcdutl-snapshot-restore.1",
        "registrator.1",
        "confd.1",
    ] {
        assert!(names.iter().any(|have| have == name), "{name}: {names:?}");
    }
    let output = Command::new(programs::system("groff"))
        .args(["-man", "-ww", "-Kutf8", "-Tutf8", "-z"])
        .args(&pages)
        .output()
        .expect("groff runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    // The page on standard output is the one in the folder.
    let page = muster(&["man", "etcdctl", "get"]).stdout;
    let file = std::fs::read(folder.path().join("etcdctl-get.1")).expect("the file exists");
    assert_eq!(page, file);
    let gone = muster(&["man", "--out", "/nowhere/at/all"]);
    assert_eq!(gone.status.code(), Some(1), "{gone:?}");
}

/// As docs/reference/cli.md has it: `muster man ctl get | man -l -`.
#[test]
fn man_shows_a_page() {
    let page = muster(&["man", "ctl", "get"]).stdout;
    let mut man = Command::new(programs::system("man"))
        .args(["--local-file", "--warnings", "-"])
        .env("MANPAGER", "cat")
        .env("MANWIDTH", "80")
        .env("LC_ALL", "C.UTF-8")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("man starts");
    let mut stdin = man.stdin.take().expect("a pipe");
    stdin.write_all(&page).expect("man reads");
    drop(stdin);
    let output = man.wait_with_output().expect("man ends");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    let text = String::from_utf8_lossy(&output.stdout);
    for part in ["SYNOPSIS", "--prefix", "Get a key or a range of keys"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn an_agent_s_help_is_short_and_has_an_example() {
    let help = |line: &str| {
        let output = muster(&Vec::from_iter(line.split(' ')));
        String::from_utf8(output.stdout).expect("text")
    };
    for (line, shown, hidden, lines_max) in [
        ("confd -h", "\nFiles:\n", "--splay", 65),
        ("registrator -h", "\nAddresses:\n", "--takeover", 80),
        ("confd render --help", "--explain", "--exec", 40),
        ("confd --confdir a rollback -h", "--to ", "--explain", 20),
        ("confd init -h", "./confd", "--endpoints", 20),
    ] {
        let text = help(line);
        assert!(
            text.contains(shown) && text.contains("\nExample") && !text.contains(hidden),
            "{text}"
        );
        assert!(text.lines().count() <= lines_max, "{text}");
    }
    for (line, rare) in [
        ("confd --help", "--splay"),
        ("registrator --help", "--takeover"),
    ] {
        let text = help(line);
        // A flag without a heading would come before `--help`.
        assert!(
            text.contains(rare) && text.contains("\nOptions:\n  -h, --help"),
            "{text}"
        );
    }
}
