//! Walks the whole command tree, and checks what lets a user guess a command. A new command is checked without being listed.

use std::ffi::OsString;

use clap::Command;
use clap::error::ErrorKind;

use super::short::PARTS;

/// The lines of a screen, at 100 columns.
const SCREEN_LINES: usize = 30;

/// Commands that report nothing: they run until they are stopped, print a file, or ask for a confirmation.
const WITHOUT_JSON: [&str; 9] = [
    "up",
    "dns",
    "ui",
    "link",
    "pause",
    "recover",
    "completions",
    "man",
    "reference",
];

/// Commands without a flag or an argument.
const WITHOUT_EXAMPLE: [&str; 1] = ["pause"];

/// Terms that users do not know. A flag's name may contain one.
const COINED_WORDS: [&str; 12] = [
    "mend",
    "doubt",
    " gap",
    "way back",
    "go back",
    "verdict",
    "judge",
    "the board",
    "the web page",
    "front end",
    "login service",
    "address list",
];

/// Each everyday command, with the words that select it.
fn commands() -> Vec<(String, Command)> {
    let program = crate::declaration(&[]);
    let is_everyday =
        |command: &&Command| !command.is_hide_set() && !PARTS.contains(&command.get_name());
    let mut all: Vec<(String, Command)> = (program.get_subcommands().filter(is_everyday))
        .map(|command| (command.get_name().to_owned(), command.clone()))
        .collect();
    let mut next = 0;
    while let Some((path, command)) = all.get(next).cloned() {
        let actions = command.get_subcommands();
        all.extend(actions.map(|action| (format!("{path} {}", action.get_name()), action.clone())));
        next += 1;
    }
    all
}

/// What the program prints instead of running this command line.
fn output(line: &str) -> clap::Error {
    let words = std::iter::once("muster").chain(line.split_whitespace());
    let args = crate::name::expand_args(words.map(OsString::from).collect());
    let program = crate::declaration(&args).term_width(100);
    crate::parse(program, args).expect_err(line)
}

fn help(line: &str) -> String {
    let output = output(line);
    assert_eq!(output.kind(), ErrorKind::DisplayHelp, "{line}: {output}");
    output.to_string()
}

#[test]
fn every_command_follows_the_conventions() {
    let all = commands();
    assert!(all.len() > 50, "{}", all.len());
    let mut errors = Vec::new();
    for (path, command) in &all {
        let mut check = |holds: bool, rule: &str| {
            if !holds {
                errors.push(format!("muster {path}: {rule}"));
            }
        };
        let (short, long) = (help(&format!("{path} -h")), help(&format!("{path} --help")));
        let lines = short.lines().count();
        check(
            lines <= SCREEN_LINES,
            &format!("-h has {lines} lines; list its common flags in short.rs"),
        );
        let example = short.split_once("\nExample").map_or("", |(_, rest)| rest);
        check(
            example.contains("muster") || WITHOUT_EXAMPLE.contains(&path.as_str()),
            "-h needs an example",
        );
        check(!short.contains("--cacert <"), "-h shows etcdctl's flags");
        let flags = command.get_arguments().filter(|flag| !flag.is_hide_set());
        for name in flags.filter_map(clap::Arg::get_long) {
            let flag = format!("--{name}");
            check(long.contains(&flag), &format!("--help lacks {flag}"));
        }
        check(
            long.contains("--json")
                || command.is_subcommand_required_set()
                || WITHOUT_JSON.contains(&path.as_str()),
            "a command that reports something takes --json",
        );
        let actions = ["list", "ls", "remove", "rm"];
        check(
            !command.has_subcommands()
                || (actions.iter()).all(|action| command.find_subcommand(action).is_some()),
            "a command that manages things has list, ls, remove and rm",
        );
        let text = long.split_whitespace().collect::<Vec<_>>().join(" ");
        for word in COINED_WORDS {
            check(!text.contains(word), &format!("its help says {word:?}"));
        }
    }
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
fn the_program_s_short_help_fits_on_a_screen_and_names_every_command() {
    let short = help("-h");
    assert!(short.lines().count() <= SCREEN_LINES, "{short}");
    let words: Vec<&str> = short.split([' ', ',', '\n']).collect();
    for (name, _) in super::commands(&crate::declaration(&[])) {
        assert!(words.contains(&name.as_str()), "{name}\n{short}");
    }
}

#[test]
fn the_short_help_of_service_register_fits_on_a_screen() {
    let help = |flag: &str| {
        let words = ["service", "register", flag].map(OsString::from);
        let output = store_ctl::cmdline::read::<cli::ctl::Cli>(words);
        output.map(drop).expect_err(flag).to_string()
    };
    let (short, long) = (help("-h"), help("--help"));
    let rows = short.lines().map(|line| line.len().div_ceil(100).max(1));
    assert!(rows.sum::<usize>() <= SCREEN_LINES, "{short}");
    for text in ["--check-http", "--retry", "--endpoints", "Examples:"] {
        assert!(short.contains(text), "{text}\n{short}");
    }
    for flag in ["--priority", "--prefix", "--password-file", "--cacert"] {
        assert!(
            !short.contains(flag) && long.contains(flag),
            "{flag}\n{long}"
        );
    }
}

#[test]
fn a_recipe_passes_help_flags_on_to_its_command() {
    let line = "service register web --port 1 -- ./web -h --help";
    let words = line.split(' ').map(OsString::from);
    assert!(store_ctl::cmdline::read::<cli::ctl::Cli>(words).is_ok());
}

#[test]
fn a_mistyped_word_gets_the_nearest_one() {
    for (line, nearest) in [
        ("rotues", "'routes'"),
        ("drian web", "'drain'"),
        ("certs exprot", "'export'"),
        ("grant lsit", "'list'"),
        ("hosts remvoe h2", "'remove'"),
        ("invite lsit", "'list'"),
        ("config rollbakc 1", "'rollback'"),
        ("routes --wacth", "'--watch'"),
        ("routes --format json", "'--json'"),
        ("hosts ls --format={{.Name}}", "'--json'"),
        ("config ls --format json", "'--json'"),
    ] {
        let output = output(line);
        assert_eq!(output.exit_code(), 2, "{line}");
        assert!(output.to_string().contains(nearest), "{line}: {output}");
    }
}
