//! `muster reference`: lists the public interface, one item per line, from the declarations and tables that the program
//! uses. `tests/cli/reference/` keeps the list of the last release, whose items must stay supported.

use std::collections::BTreeMap;
use std::process::ExitCode;

use agent::Failure;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction};
use store_utl::Exit;

use crate::failure::STATUSES;
use crate::manual::{self, PROGRAM_NAME, SHORTCUTS};
use crate::name::ALIASES;

/// Environment variables that are read outside clap, with the command that reads each.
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

/// The command whose flags are also environment variables and configuration file keys.
const STORE: &str = "muster store";

/// Flags that every command takes, see the crate `logging`.
const LOG_FLAGS: [&str; 3] = ["--log-level=debug", "--log-format=json", "--log-file=x"];

/// Candidate values for flags that do not list their possible values.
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
Each line has a kind and an entry. Flags, labels and keys are shown with a valid value.
`…` before a flag means that subcommands accept it too. Several flags on one line are aliases.

Examples:
  muster reference                        all entries
  muster reference label                  the labels that the registrator reads
  muster reference flag 'muster ctl get'  entries with this prefix

Kinds: name, command, flag, variable, route, label, key, function, filter, test, metric, status.")]
pub(crate) struct Reference {
    /// Only entries of this kind
    kind: Option<String>,
    /// Only entries that begin with this text
    #[arg(value_name = "TEXT")]
    begin: Option<String>,
}

impl Reference {
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
        let mut text = String::new();
        for (kind, entry) in entries() {
            let is_requested = self.kind.as_ref().is_none_or(|wanted| kind == wanted)
                && self
                    .begin
                    .as_ref()
                    .is_none_or(|begin| entry.starts_with(begin));
            if is_requested {
                text.push_str(&format!("{kind} {entry}\n"));
            }
        }
        if text.is_empty() {
            return Err(Failure::new("there is no such entry")
                .hint("`muster reference --help` lists the kinds"));
        }
        manual::print_output(text.as_bytes())
    }
}

/// Every entry, by kind and then in the order of its source.
fn entries() -> Vec<(&'static str, String)> {
    let mut all: Vec<(&'static str, String)> = Vec::new();
    for (name, part) in ALIASES {
        all.push(("name", format!("{name} = muster {part}")));
    }
    for (verb, _) in SHORTCUTS {
        all.push(("name", format!("muster {verb} = muster registrator {verb}")));
    }
    for flag in LOG_FLAGS {
        all.push(("flag", format!("muster … {flag}")));
    }
    if let Some(tree) = manual::command_tree(PROGRAM_NAME) {
        add_command_tree(tree, PROGRAM_NAME, &mut all);
    }
    // `ctl` has a different command tree for the v2 API.
    add_command_tree(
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
    all.extend(proxy::traffic::METRICS.map(|name| ("metric", format!("confd {name}"))));
    all.extend(
        up::metrics::names()
            .iter()
            .map(|name| ("metric", format!("up {name}"))),
    );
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
    group_by_kind(all)
}

/// Groups the entries by kind and removes duplicates.
fn group_by_kind(all: Vec<(&'static str, String)>) -> Vec<(&'static str, String)> {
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

/// Adds the commands, flags and variables of a command tree.
fn add_command_tree(mut tree: clap::Command, name: &str, all: &mut Vec<(&'static str, String)>) {
    // Propagates global flags to every subcommand.
    tree.build();
    let mut waiting = vec![(&tree, name.to_owned(), Vec::new())];
    while let Some((command, path, inherited)) = waiting.pop() {
        if path != PROGRAM_NAME {
            all.push(("command", path.clone()));
        }
        let is_known = |arg: &&Arg| inherited.contains(arg.get_id());
        let is_builtin_flag = |arg: &&Arg| {
            matches!(
                arg.get_action(),
                ArgAction::Help | ArgAction::HelpShort | ArgAction::HelpLong | ArgAction::Version
            )
        };
        for arg in command
            .get_arguments()
            .filter(|arg| !is_known(arg) && !is_builtin_flag(arg))
        {
            let target = match arg.is_global_set() {
                true => format!("{path} …"),
                false => path.clone(),
            };
            let spellings = flags(command, arg);
            if !spellings.is_empty() {
                all.push(("flag", format!("{target} {}", spellings.join(" "))));
            }
            for variable in variables(arg) {
                all.push(("variable", format!("{target} {variable}")));
            }
            // Each store flag is also an environment variable and a configuration file key.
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
        let is_listed = |part: &&clap::Command| {
            let name = part.get_name();
            name != "help"
                && !(path == PROGRAM_NAME && SHORTCUTS.iter().any(|(verb, _)| *verb == name))
        };
        let parts: Vec<&clap::Command> = command.get_subcommands().filter(is_listed).collect();
        // `waiting` is a stack, so push in reverse.
        for part in parts.into_iter().rev() {
            for word in std::iter::once(part.get_name()).chain(part.get_all_aliases()) {
                waiting.push((part, format!("{path} {word}"), globals.clone()));
            }
        }
    }
}

/// A flag's own variable, and the shared ones that its help names as `$MUSTER_…`.
fn variables(arg: &Arg) -> Vec<String> {
    let own = arg
        .get_env()
        .map(|name| name.to_string_lossy().into_owned());
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let words = help.split([' ', ',', ']']);
    let shared = words.filter_map(|word| {
        word.strip_prefix('$')
            .filter(|name| name.starts_with("MUSTER_"))
    });
    own.into_iter().chain(shared.map(str::to_owned)).collect()
}

/// Every spelling of a flag, with a valid value.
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
    let bare = may_stand_alone.then(|| names.clone()).into_iter().flatten();
    let with_value = names.iter().map(|name| format!("{name}={value}"));
    bare.chain(with_value).collect()
}

/// The first value that the flag accepts, out of its possible values, its value name and [`EXAMPLES`].
fn example(command: &clap::Command, arg: &Arg, long: &str) -> Option<String> {
    // etcd flags that the store does not implement accept their default or an empty value.
    if arg.get_help_heading() == Some("Accepted") {
        return None;
    }
    // Log flags are parsed before clap runs, see the crate `logging`.
    if let Some(value) = LOG_FLAGS
        .iter()
        .find_map(|flag| flag.strip_prefix(&format!("--{long}=")))
    {
        return Some(value.to_owned());
    }
    let known = arg.get_possible_values().into_iter();
    let known = known.map(|value| value.get_name().to_owned());
    let value_name = arg.get_value_names().and_then(|names| names.first());
    let value_name = value_name.filter(|name| name.bytes().all(|byte| byte.is_ascii_uppercase()));
    let others = EXAMPLES.iter().map(|value| (*value).to_owned());
    let mut all = known
        .chain(value_name.map(ToString::to_string))
        .chain(others);
    all.find(|value| {
        let args = ["muster", &format!("--{long}={value}"), "--help"];
        let read = command.clone().try_get_matches_from(args);
        read.is_err_and(|end| end.kind() == ErrorKind::DisplayHelp)
    })
}
