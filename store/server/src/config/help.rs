//! The help text in etcd's format, used when the program runs as `etcd`. Each flag has its default in quotes and its
//! description below. Scripts parse flags and defaults from this text.

use std::fmt::Write as _;

use clap::{Arg, CommandFactory as _};

use super::args::Args;
use super::ignored_flags::{IGNORED, IgnoredFlag};

const USAGE: &str = "Usage:

  etcd [flags]
    Start a store that speaks the etcd protocol.

  etcd --version
    Show the compatible etcd version.

  etcd -h | --help
    Show this help.

  etcd --config-file
    Path to a configuration file. Flags and environment variables override it.

  etcd --print-config
    Show every setting with its value and source.

Every flag can also be set in the environment: ETCD_ and the name in capitals.
";

/// Flags that are described in `USAGE` instead of the list.
const IN_USAGE: [&str; 4] = ["config-file", "help", "print-config", "version"];

/// Displayed defaults of flags whose default is computed.
const COMPUTED_DEFAULTS: [(&str, &str); 6] = [
    ("cors", "*"),
    ("host-whitelist", "*"),
    ("data-dir", "${name}.etcd"),
    ("listen-peer-urls", "http://localhost:2380"),
    ("initial-cluster", "default=http://localhost:2380"),
    ("advertise-client-urls", "http://localhost:2379"),
];

pub(crate) fn as_etcd() -> String {
    let command = Args::command();
    let mut text = USAGE.to_owned();
    let mut headings: Vec<&str> = Vec::new();
    for heading in command.get_arguments().filter_map(Arg::get_help_heading) {
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }
    for heading in headings {
        let flags = command.get_arguments();
        let flags = flags.filter(|arg| arg.get_help_heading() == Some(heading));
        // Writing to a string does not fail, here and below.
        let _ = writeln!(text, "\n{heading}:");
        for flag in flags {
            if let Some(name) = flag.get_long().filter(|name| !IN_USAGE.contains(name)) {
                let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
                entry(&mut text, name, &default(name, flag), &help);
            }
        }
    }
    for (heading, no_effect, help) in [
        (
            "Accepted",
            true,
            "Accepted for compatibility; has no effect.",
        ),
        (
            "Refused with any other value",
            false,
            "Not supported by this version.",
        ),
    ] {
        let _ = writeln!(text, "\n{heading}:");
        for IgnoredFlag { name, default, .. } in IGNORED
            .iter()
            .filter(|ignored| ignored.no_effect == no_effect)
        {
            entry(&mut text, name, default, help);
        }
    }
    text
}

fn default(name: &str, flag: &Arg) -> String {
    if let Some((_, computed)) = COMPUTED_DEFAULTS.iter().find(|(flag, _)| *flag == name) {
        return (*computed).to_owned();
    }
    let values = flag.get_default_values().iter();
    let values: Vec<_> = values.map(|value| value.to_string_lossy()).collect();
    values.join(",")
}

fn entry(text: &mut String, name: &str, default: &str, help: &str) {
    let _ = writeln!(text, "  --{name} '{default}'");
    for line in help.lines() {
        let _ = writeln!(text, "    {line}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_flag_once() {
        let text = as_etcd();
        let command = Args::command();
        let flags = command.get_arguments().filter_map(Arg::get_long);
        let flags = flags.filter(|name| !IN_USAGE.contains(name));
        for name in flags.chain(IGNORED.iter().map(|ignored| ignored.name)) {
            let entries = text.matches(&format!("\n  --{name} '")).count();
            assert_eq!(entries, 1, "{name}");
        }
        assert!(text.contains("\n  --name 'default'\n    Human-readable name of this member"));
    }
}
