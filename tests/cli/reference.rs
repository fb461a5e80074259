//! This version accepts everything that the last release did. `tests/cli/reference/085dc9f.txt` is that release's output of
//! `muster reference`, without the entries that were removed on purpose. The binary is shown every entry: commands with their
//! flags here, files, labels and templates in `reference/files.rs`, routes and metrics in `reference/servers.rs`.

mod files;
mod servers;

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Output};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// The last release's entries of one kind.
fn kept(kind: &str) -> Vec<String> {
    let lines = include_str!("reference/085dc9f.txt").lines();
    let entries: BTreeSet<&str> = lines
        .filter_map(|line| line.strip_prefix(kind)?.strip_prefix(' '))
        .collect();
    assert!(!entries.is_empty(), "no {kind} was kept");
    entries.into_iter().map(str::to_owned).collect()
}

/// Runs the program in a folder where a file called FILE is empty: examples of flags name it.
fn run(name: &str, words: &[&str], variables: &[(&str, &str)]) -> Output {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("FILE"), "").expect("written");
    run_in(folder.path(), name, words, variables)
}

fn run_in(folder: &Path, name: &str, words: &[&str], variables: &[(&str, &str)]) -> Output {
    let mut command = Command::new(MUSTER);
    command.arg0(name).args(words).current_dir(folder);
    command.env_clear().envs(variables.iter().copied());
    command.output().expect("muster runs")
}

/// Whether a command, as it is typed, is taken with these flags: its help is shown, which is the last thing read.
fn is_taken(command: &str, flags: &[&str]) -> bool {
    let words: Vec<&str> = command.split(' ').collect();
    let set = words.iter().take_while(|word| word.contains('='));
    let variables: Vec<(&str, &str)> = set.filter_map(|word| word.split_once('=')).collect();
    let (name, words) = words[variables.len()..].split_first().expect("a name");
    let words = [words, flags, &["--help"]].concat();
    run(name, &words, &variables).status.success()
}

/// The flags of a command with those of all commands above it, each with its spellings.
fn flags_of<'k>(flags: &'k [String], command: &str) -> Vec<Vec<&'k str>> {
    let own = flags.iter().filter_map(|entry| {
        let at = entry.find(" -")?;
        let (place, spellings) = entry.split_at(at);
        let is_here = match place.strip_suffix(" …") {
            Some(above) => command == above || command.starts_with(&format!("{above} ")),
            None => command == place,
        };
        is_here.then(|| spellings.trim_start().split(' ').collect())
    });
    own.collect()
}

/// The flags that a command does not take. Some exclude each other, so those that are refused together are tried apart.
fn refused<'f>(command: &str, flags: &[&'f str]) -> Vec<&'f str> {
    if is_taken(command, flags) {
        return Vec::new();
    }
    match flags.len() {
        0 => vec!["(at all)"],
        1 => flags.to_vec(),
        all => {
            let (first, second) = flags.split_at(all / 2);
            [refused(command, first), refused(command, second)].concat()
        }
    }
}

#[test]
fn commands_take_their_flags() {
    let flags = kept("flag");
    let mut faults = Vec::new();
    for command in kept("command") {
        let own = flags_of(&flags, &command);
        let rounds = own.iter().map(Vec::len).max().unwrap_or(1);
        for round in 0..rounds {
            let spellings = own.iter().filter_map(|flag| flag.get(round).copied());
            let refused = refused(&command, &spellings.collect::<Vec<_>>());
            faults.extend(refused.iter().map(|flag| format!("{command} {flag}")));
        }
    }
    assert!(faults.is_empty(), "not taken any more: {faults:#?}");
    let flags = ["--prefix", "--no-such-flag", "--keys-only"];
    assert_eq!(refused("muster ctl get", &flags), ["--no-such-flag"]);
    assert_eq!(refused("muster no-such-command", &[]), ["(at all)"]);
}

#[test]
fn program_names_accept_the_commands_of_their_part() {
    let commands = kept("command");
    let mut faults = Vec::new();
    for entry in kept("name") {
        let (name, part) = entry.split_once(" = ").expect("a name and its command");
        for command in &commands {
            let Some(rest) = command.strip_prefix(part) else {
                continue;
            };
            if (rest.is_empty() || rest.starts_with(' '))
                && !is_taken(&format!("{name}{rest}"), &[])
            {
                faults.push(format!("{name}{rest}"));
            }
        }
    }
    assert!(faults.is_empty(), "not taken any more: {faults:#?}");
}

/// Variables are read by the declarations that `muster reference` prints; those of the store are seen at work.
#[test]
fn variables_and_exit_statuses_are_unchanged() {
    let output = run("muster", &["reference"], &[]);
    assert!(output.status.success(), "{output:?}");
    let now = String::from_utf8(output.stdout).expect("text");
    let now: BTreeSet<&str> = now.lines().collect();
    let of_version_2 = |entry: &String| entry.starts_with("ETCDCTL_API=2");
    for kind in ["variable", "status"] {
        let kept = kept(kind).into_iter().filter(|entry| !of_version_2(entry));
        let lines = kept.map(|entry| format!("{kind} {entry}"));
        let missing: Vec<String> = lines.filter(|line| !now.contains(line.as_str())).collect();
        assert!(missing.is_empty(), "{missing:#?}");
    }

    let settings = files::settings_of("store.yaml");
    let variables: Vec<(String, String)> = settings
        .iter()
        .filter_map(|(name, value)| Some((name, value.as_str().filter(|text| !text.is_empty())?)))
        .map(|(name, value)| {
            let variable = format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
            (variable, value.to_owned())
        })
        .collect();
    assert!(variables.len() > 80, "{variables:?}");
    let set: Vec<(&str, &str)> = variables
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    let output = run("muster", &["store", "--print-config"], &set);
    let shown = String::from_utf8_lossy(&output.stdout);
    let is_shown = |name: &str| {
        shown
            .lines()
            .any(|line| line.ends_with(&format!("# {name}")))
    };
    let unread: Vec<&str> = set
        .iter()
        .map(|(name, _)| *name)
        .filter(|name| !is_shown(name))
        .collect();
    assert!(unread.is_empty(), "{unread:?}: {output:?}");
}
