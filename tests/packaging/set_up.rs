//! The scripts behind `make demo` and `make test`, on machines that lack something.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Command;

use end_to_end::programs;

/// Runs a script as a user who has no programs but basic tools and these stubs. Returns its success and output.
fn run(line: &str, stubs: &[(&str, &str)]) -> (bool, String) {
    let folder = tempfile::tempdir().unwrap();
    for tool in ["bash", "dirname", "mktemp", "rm", "sed", "tail", "timeout"] {
        symlink(programs::system(tool), folder.path().join(tool)).unwrap();
    }
    for (name, text) in [("cargo", ""), ("id", "echo 1000")].iter().chain(stubs) {
        let file = folder.path().join(name);
        fs::write(&file, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let mut shell = Command::new("/bin/sh");
    shell
        .env_clear()
        .envs([("PATH", folder.path()), ("HOME", folder.path())]);
    shell.current_dir(programs::source().join("dev/scripts"));
    let output = shell
        .args(["-c", &format!("{line} 2>&1")])
        .output()
        .unwrap();
    (
        output.status.success(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[test]
fn a_failed_installation_names_its_cause_and_what_is_missing() {
    let assert_refusal = |stubs: &[(&str, &str)], cause: &str| {
        let (is_success, output) = run("./deps.sh build", stubs);
        assert!(!is_success, "{output}");
        for part in [
            &format!("error: {cause}"),
            "(Debian: gcc libc6-dev)",
            "\nhint: ",
        ] {
            assert!(output.contains(part), "no `{part}` in {output}");
        }
    };
    assert_refusal(&[], "apt-get not found");
    assert_refusal(&[("apt-get", "")], "installing needs root");
    for (message, cause) in [
        ("E: Failed to fetch gcc.deb", "apt-get cannot reach"),
        ("No space left on device", "the disk is too full"),
        ("E: dpkg was interrupted", "an earlier installation"),
        (
            "E: Packages need to be removed but remove is disabled.",
            "the packages conflict",
        ),
    ] {
        let sudo = format!("[ $1 = -n ] || {{ echo '{message}'; exit 100; }}");
        assert_refusal(&[("apt-get", ""), ("sudo", &sudo)], cause);
    }
}

#[test]
fn a_command_under_sudo_is_not_told_to_install_rust() {
    let (is_success, output) = run("rm $PATH/cargo; SUDO_USER=ann ./deps.sh build", &[]);
    assert!(!is_success && output.contains("without sudo"), "{output}");
}

#[test]
fn nothing_follows_an_installation_that_outlasts_an_interrupt() {
    let sudo = "[ $1 = -n ] || kill -INT $PPID";
    let line = "/usr/bin/env --default-signal=INT ./deps.sh build 2>&1; echo status $?";
    let (_, output) = run(line, &[("apt-get", ""), ("sudo", sudo)]);
    assert!(
        output.ends_with("libprotobuf-dev\nstatus 130\n"),
        "{output}"
    );
}

#[test]
fn a_missing_engine_stops_only_ci_and_the_targets_that_need_one() {
    for (line, expected, text) in [
        (
            "./deps.sh docker-if-possible",
            true,
            "going on without a Docker engine",
        ),
        (
            "./deps.sh docker",
            false,
            "error: no Docker engine can run here",
        ),
        ("./why-no-engine.sh", true, "Docker is not installed"),
        ("CI=true ./why-no-engine.sh", false, "error: CI is set"),
        (
            "CI=true ./deps.sh docker-if-possible",
            false,
            "error: CI is set",
        ),
    ] {
        let (is_success, output) = run(line, &[]);
        assert!(
            is_success == expected && output.contains(text),
            "{line}: {output}"
        );
    }
}

#[test]
fn dockers_own_packages_get_no_rival() {
    let rival = "(Debian: docker-compose)";
    let list = |stubs| run("./deps.sh --check compose", stubs).1;
    assert!(list(&[]).contains(rival));
    let beside = list(&[("dpkg-query", "echo ' installed '")]);
    assert!(
        beside.contains("Compose 2") && !beside.contains(rival),
        "{beside}"
    );
}
