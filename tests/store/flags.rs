//! Started as `etcd`, the store knows every flag the official etcd has, with the same default or for a reason, and prints version
//! and help in etcd's shape.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Output};

use end_to_end::programs;

/// Spelling of flags that were new once.
const EXPERIMENTAL: &str = "experimental-";

/// Defaults that differ from etcd 3.5: the flag, etcd's default, muster's, and the reason.
const OTHER_DEFAULTS: &[(&str, &str, &str, &str)] = &[
    ("snapshot-count", "100000", "10000", "as etcd 3.6 and later"),
    ("max-snapshots", "5", "2", "each holds the whole state"),
    (
        "auto-compaction-retention",
        "0",
        "",
        "history is bounded by default",
    ),
    (
        "corrupt-check-time",
        "0s",
        "10m",
        "comparing costs little here",
    ),
    (
        "enable-v2",
        "false",
        "true",
        "the keys of version 2 are a view on those of version 3",
    ),
];

/// Defaults of flags without effect are not printed, and etcd's defaults for them do not matter.
const NO_EFFECT: &str = "Accepted for compatibility; has no effect.";

/// A flag of a help in etcd's shape.
#[derive(Debug)]
struct Flag {
    default: String,
    description: String,
}

/// The flags of a help in etcd's shape, by name.
fn flags(help: &str) -> BTreeMap<String, Flag> {
    let mut flags = BTreeMap::<String, Flag>::new();
    let mut last = None;
    for line in help.lines() {
        if let Some(flag) = line.strip_prefix("  --") {
            let (name, default) = flag.split_once(' ').unwrap_or((flag, ""));
            let known = flags.insert(
                name.to_owned(),
                Flag {
                    default: default.trim_matches('\'').to_owned(),
                    description: String::new(),
                },
            );
            assert!(known.is_none(), "{name} is listed twice");
            last = Some(name);
        } else if let Some(flag) = last.and_then(|name| flags.get_mut(name)) {
            flag.description.push_str(line.trim());
        }
    }
    flags
}

/// Runs a program and returns its output.
fn run(program: &Path, words: &[String]) -> Output {
    let ran = Command::new(program).env_clear().args(words).output();
    ran.unwrap_or_else(|error| panic!("{}: {error}", program.display()))
}

fn stdout(program: &Path, word: &str) -> String {
    let output = run(program, &[word.to_owned()]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// muster under the name of etcd.
fn as_etcd(folder: &Path) -> std::path::PathBuf {
    let link = folder.join("etcd");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_muster"), &link).expect("link");
    link
}

#[test]
fn every_flag_of_etcd_is_known_with_its_default() {
    let folder = tempfile::tempdir().unwrap();
    let etcd = programs::etcd_3_5("etcd");
    let with_muster = as_etcd(folder.path());
    let with_etcd = flags(&stdout(&etcd, "--help"));
    let known = flags(&stdout(&with_muster, "--help"));
    assert!(with_etcd.len() > 80, "{}", with_etcd.len());
    let mut wrong = Vec::new();
    for (name, flag) in &with_etcd {
        let stable = name.strip_prefix(EXPERIMENTAL).unwrap_or(name);
        let Some(with_muster) = known.get(stable) else {
            wrong.push(format!("--{name} is missing"));
            continue;
        };
        let other = OTHER_DEFAULTS.iter().find(|(flag, ..)| *flag == stable);
        let wanted = match other {
            _ if with_muster.description == NO_EFFECT => continue,
            Some((_, with_etcd, with_muster, _)) if *with_etcd == flag.default => with_muster,
            _ => flag.default.as_str(),
        };
        if with_muster.default != wanted {
            wrong.push(format!(
                "--{name} '{}', not '{wanted}'",
                with_muster.default
            ));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    // All flags at once, as in a script that spells out the defaults.
    let mut words: Vec<String> = vec!["--print-config".to_owned()];
    let given = with_etcd
        .iter()
        .map(|(name, flag)| format!("--{name}={}", flag.default));
    words.extend(given);
    let output = run(&with_muster, &words);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn version_output_has_etcd_s_format() {
    let folder = tempfile::tempdir().unwrap();
    let muster = stdout(&as_etcd(folder.path()), "--version");
    let etcd = stdout(&programs::etcd_3_5("etcd"), "--version");
    let names = |text: &str| -> Vec<String> {
        let lines = text.lines().filter_map(|line| line.split_once(": "));
        lines.map(|(name, _)| name.to_owned()).collect()
    };
    assert_eq!(names(&muster), names(&etcd));
    let first = muster.lines().next().unwrap();
    let release = first.strip_prefix("etcd Version: ").unwrap();
    // Client and file tool are of the same release.
    for part in ["ctl", "utl"] {
        let words = [part.to_owned(), "version".to_owned()];
        let description = run(Path::new(env!("CARGO_BIN_EXE_muster")), &words).stdout;
        let description = String::from_utf8(description).unwrap();
        assert!(
            description.starts_with(&format!("etcd{part} version: {release}\nAPI version: 3.")),
            "{description}"
        );
    }
}

/// `… | head`: the reader closes the pipe early.
#[test]
fn a_closed_stdout_pipe_is_not_an_error() {
    for words in [
        &["store", "--print-config"][..],
        &["store", "--help"],
        &["store", "--version"],
        &["version"],
        &["man"],
        &["ctl", "--help"],
        &["utl", "version"],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let ended = Command::new(env!("CARGO_BIN_EXE_muster"))
            .env_clear()
            .args(words)
            .stdout(writer)
            .output()
            .unwrap();
        let description = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(description, "", "{words:?}");
        assert!(ended.status.success(), "{words:?}: {}", ended.status);
    }
}

#[test]
fn the_log_file_flag_adds_an_output_to_the_store() {
    let output = Command::new(env!("CARGO_BIN_EXE_muster"))
        .env_clear()
        .args(["store", "--log-file", "store.log", "--print-config"])
        .output()
        .unwrap();
    let shown = String::from_utf8_lossy(&output.stdout);
    let line = "log-outputs: \"stderr,store.log\"";
    assert!(shown.contains(line), "{output:?}");
}
