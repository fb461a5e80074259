//! `muster reference`: everything that is taken and told, a line each, made from the declarations and tables that the program
//! itself works with. What an earlier version had is kept in `tests/reference/`, and has to be taken for ever.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction};
use store_utl::Exit;

use crate::failure::{Failure, STATUSES};
use crate::manual::{self, OWN, SHORT};
use crate::name::NAMES;

/// What the parts take that no declaration of clap's has, beside flags: variables that are read by themselves, and the
/// command that reads them.
const VARIABLES: [(&str, &str); 10] = [
    ("muster", "MUSTER_LOG_FORMAT"),
    ("muster", "MUSTER_LOG_LEVEL"),
    ("muster", "ETCD_LOG_LEVEL"),
    ("muster", "NO_COLOR"),
    ("muster ctl", "ETCDCTL_API"),
    ("muster registrator", "ETCDCTL_ENDPOINTS"),
    ("muster registrator", "ETCDCTL_USER"),
    ("muster registrator", "ETCDCTL_PASSWORD"),
    ("muster confd", "CONSUL_HTTP_TOKEN"),
    ("muster confd", "VAULT_TOKEN"),
];

/// The command whose flags are variables and keys of its file as well.
const STORE: &str = "muster store";

/// Flags that every command takes, see `logging.rs`.
const EVERYWHERE: [&str; 3] = ["--log-level=debug", "--log-format=json", "--log-file=x"];

/// Values to try for a flag whose type does not say which there are.
const EXAMPLES: [&str; 10] = [
    "1",
    "true",
    "10s",
    "http://127.0.0.1:1",
    "127.0.0.1:1",
    "/path",
    "3.7.0",
    "10.0.0.5",
    "10.0.0.5:80",
    "a=b",
];

/// `muster reference`
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Each line has a kind and an entry. Flags, labels and keys stand with a value that they take. `…` before a flag: the commands
below take it as well. Several flags on a line are spellings of one.

Examples:
  muster reference                        all of it
  muster reference label                  the labels that the registrator reads
  muster reference flag 'muster ctl get'  what begins so
Kinds: name, command, flag, variable, route, label, key, function, filter, test, metric, status.")]
pub(crate) struct Reference {
    /// Only entries of this kind
    kind: Option<String>,
    /// Only those that begin with this text
    #[arg(value_name = "TEXT")]
    begin: Option<String>,
}

impl Reference {
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
        let mut text = String::new();
        for (kind, entry) in entries() {
            let is_asked = self.kind.as_ref().is_none_or(|wanted| kind == wanted)
                && self
                    .begin
                    .as_ref()
                    .is_none_or(|begin| entry.starts_with(begin));
            if is_asked {
                text.push_str(&format!("{kind} {entry}\n"));
            }
        }
        if text.is_empty() {
            return Err(Failure::new("there is no such entry")
                .hint("`muster reference --help` lists the kinds"));
        }
        manual::printed(text.as_bytes())
    }
}

/// Every entry, by kind and then in the order of its source.
fn entries() -> Vec<(&'static str, String)> {
    let mut all: Vec<(&'static str, String)> = Vec::new();
    for (name, part) in NAMES {
        all.push(("name", format!("{name} = muster {part}")));
    }
    for (verb, _) in SHORT {
        all.push(("name", format!("muster {verb} = muster registrator {verb}")));
    }
    for flag in EVERYWHERE {
        all.push(("flag", format!("muster … {flag}")));
    }
    if let Some(tree) = manual::called(OWN) {
        declared(tree, OWN, &mut all);
    }
    // The same program for the keys of version 2.
    declared(
        store_ctl::declared_v2(),
        "ETCDCTL_API=2 muster ctl",
        &mut all,
    );
    for (command, name) in VARIABLES {
        all.push(("variable", format!("{command} {name}")));
    }
    all.extend(store_server::lifecycle::reference::entries());
    all.extend(store_proxy::entries());
    all.extend(registrator::cli::reference::entries());
    all.extend(confd::cli::reference::entries());
    all.extend(dns::reference::entries());
    for (status, _) in STATUSES {
        all.push(("status", format!("muster {status}")));
    }
    for exit in Exit::ALL {
        for (part, meaning) in ["ctl", "utl", "ctl with ETCDCTL_API=2"]
            .iter()
            .zip(exit.meanings())
        {
            if !meaning.is_empty() {
                all.push(("status", format!("muster {part} {}", exit.status())));
            }
        }
    }
    in_order(all)
}

/// Kinds together, each entry once.
fn in_order(all: Vec<(&'static str, String)>) -> Vec<(&'static str, String)> {
    const KINDS: [&str; 12] = [
        "name", "command", "flag", "variable", "route", "label", "key", "function", "filter",
        "test", "metric", "status",
    ];
    let mut by_kind: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for (kind, entry) in all {
        let at = KINDS.iter().position(|known| *known == kind);
        let entries = by_kind.entry(at.unwrap_or(KINDS.len() - 1)).or_default();
        if !entries.contains(&entry) {
            entries.push(entry);
        }
    }
    let all = by_kind.into_iter().flat_map(|(at, entries)| {
        let named = move |entry| (KINDS[at], entry);
        entries.into_iter().map(named)
    });
    all.collect()
}

/// What a tree of commands takes.
fn declared(mut tree: clap::Command, name: &str, all: &mut Vec<(&'static str, String)>) {
    // Flags of all commands stand at each of them from now on.
    tree.build();
    let mut waiting = vec![(&tree, name.to_owned(), Vec::new())];
    while let Some((command, path, above)) = waiting.pop() {
        if path != OWN {
            all.push(("command", path.clone()));
        }
        let is_known = |arg: &&Arg| above.contains(arg.get_id());
        let asks = |arg: &&Arg| {
            matches!(
                arg.get_action(),
                ArgAction::Help | ArgAction::HelpShort | ArgAction::HelpLong | ArgAction::Version
            )
        };
        for arg in command
            .get_arguments()
            .filter(|arg| !is_known(arg) && !asks(arg))
        {
            let place = match arg.is_global_set() {
                true => format!("{path} …"),
                false => path.clone(),
            };
            let spellings = flags(command, arg);
            if !spellings.is_empty() {
                all.push(("flag", format!("{place} {}", spellings.join(" "))));
            }
            if let Some(variable) = arg.get_env() {
                all.push((
                    "variable",
                    format!("{place} {}", variable.to_string_lossy()),
                ));
            }
            // The store reads a variable and a key of its file for each setting.
            let setting = arg
                .get_long()
                .filter(|name| !["version", "print-config"].contains(name));
            if let (Some(long), STORE) = (setting, path.as_str()) {
                let variable = long.to_uppercase().replace('-', "_");
                all.push(("variable", format!("{path} ETCD_{variable}")));
                let value = example(command, arg, long).unwrap_or_default();
                all.push(("key", format!("store.yaml {{\"{long}\":\"{value}\"}}")));
            }
        }
        let globals = command.get_arguments().filter(|arg| arg.is_global_set());
        let globals: Vec<clap::Id> = globals.map(|arg| arg.get_id().clone()).collect();
        let is_told = |part: &&clap::Command| {
            let name = part.get_name();
            name != "help" && !(path == OWN && SHORT.iter().any(|(verb, _)| *verb == name))
        };
        let parts: Vec<&clap::Command> = command.get_subcommands().filter(is_told).collect();
        // The last one that is put there is the next one that is taken.
        for part in parts.into_iter().rev() {
            for word in std::iter::once(part.get_name()).chain(part.get_all_aliases()) {
                waiting.push((part, format!("{path} {word}"), globals.clone()));
            }
        }
    }
}

/// Every way to write a flag, with a value that it takes.
fn flags(command: &clap::Command, arg: &Arg) -> Vec<String> {
    let longs = arg
        .get_long()
        .into_iter()
        .chain(arg.get_all_aliases().into_iter().flatten());
    let shorts = arg
        .get_short()
        .into_iter()
        .chain(arg.get_all_short_aliases().into_iter().flatten());
    let names = longs
        .map(|name| format!("--{name}"))
        .chain(shorts.map(|name| format!("-{name}")));
    let names: Vec<String> = names.collect();
    if !arg.get_action().takes_values() {
        return names;
    }
    let Some(long) = arg.get_long() else {
        return names.into_iter().map(|name| name + "=1").collect();
    };
    let value = example(command, arg, long).unwrap_or_default();
    let may_stand_alone = arg
        .get_num_args()
        .is_some_and(|count| count.min_values() == 0);
    let alone = may_stand_alone.then(|| names.clone()).into_iter().flatten();
    let with_value = names.iter().map(|name| format!("{name}={value}"));
    alone.chain(with_value).collect()
}

/// A value that a flag takes: one of those it names, what it calls its value, or the first that does.
fn example(command: &clap::Command, arg: &Arg, long: &str) -> Option<String> {
    // Settings of etcd that the store has not: their default is taken, and so is nothing.
    if arg.get_help_heading() == Some("Accepted") {
        return None;
    }
    // They are read before the command line, see `logging.rs`.
    if let Some(value) = EVERYWHERE
        .iter()
        .find_map(|flag| flag.strip_prefix(&format!("--{long}=")))
    {
        return Some(value.to_owned());
    }
    let known = arg.get_possible_values().into_iter();
    let known = known.map(|value| value.get_name().to_owned());
    let called = arg.get_value_names().and_then(|names| names.first());
    let called = called.filter(|name| name.bytes().all(|byte| byte.is_ascii_uppercase()));
    let others = EXAMPLES.iter().map(|value| (*value).to_owned());
    let mut all = known.chain(called.map(ToString::to_string)).chain(others);
    all.find(|value| {
        let words = ["muster", &format!("--{long}={value}"), "--help"];
        let read = command.clone().try_get_matches_from(words);
        read.is_err_and(|end| end.kind() == ErrorKind::DisplayHelp)
    })
}
