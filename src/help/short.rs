//! Divides the help of the everyday commands. `-h` fits on a screen: the common flags, then the examples. `--help` has
//! every flag, with those of the store's connection under a heading of their own, and all the text of the declaration.

use clap::{Arg, Args as _, Command};
use store_ctl::flags::Globals;

/// Commands whose help is that of etcd's tools, or is arranged by `agents.rs`.
pub(super) const PARTS: [&str; 7] = [
    "store",
    "ctl",
    "utl",
    "gateway",
    "grpc-proxy",
    "registrator",
    "confd",
];

/// The flags in `-h`, for the commands that have too many. Other commands show all but the rare ones.
const COMMON_FLAGS: [(&str, &str); 8] = [
    ("up", "proxy acme join data-dir"),
    ("deploy", "file dry-run json yes build pull remove-orphans"),
    ("drain", "then wait for reason json"),
    ("undrain", "json"),
    ("doctor", "strict json endpoints"),
    ("explain", "connect json endpoints"),
    ("invite", "worker routes replace uses for quiet json"),
    ("dns", "listen allow forward domain endpoints"),
];

/// Rare in every command, like the flags of the connection.
const RARE_FLAGS: [&str; 2] = ["prefix", "layout"];

/// Arranges each everyday command of the program.
pub(crate) fn arranged(program: Command) -> Command {
    let connection = Globals::augment_args(Command::new("connection"));
    program.mut_subcommands(|command| {
        if PARTS.contains(&command.get_name()) {
            command
        } else {
            divided(command, &connection)
        }
    })
}

/// `connection` has the flags of `muster ctl`.
fn divided(command: Command, connection: &Command) -> Command {
    let name = command.get_name();
    let common = COMMON_FLAGS.iter().find(|(other, _)| *other == name);
    let command = command.mut_args(|flag| {
        let Some(long) = flag.get_long() else {
            return flag;
        };
        let is_same = |other: &Arg| other.get_long() == Some(long);
        let is_connection = connection.get_arguments().any(is_same);
        let is_common = match common {
            Some((_, names)) => names.split(' ').any(|name| name == long),
            None => long == "endpoints" || !(is_connection || RARE_FLAGS.contains(&long)),
        };
        if is_common {
            flag
        } else if is_connection && flag.get_help_heading().is_none() {
            flag.hide_short_help(true).help_heading("Connection")
        } else {
            flag.hide_short_help(true)
        }
    });
    examples_first(command).mut_subcommands(|action| divided(action, connection))
}

/// Keeps only the examples in `-h`, and puts them before the other paragraphs in `--help`.
fn examples_first(command: Command) -> Command {
    let Some(text) = command.get_after_help().map(ToString::to_string) else {
        return command;
    };
    let (examples, rest): (Vec<&str>, Vec<&str>) =
        (text.split("\n\n")).partition(|paragraph| paragraph.starts_with("Example"));
    if rest.is_empty() {
        return command;
    }
    let examples = examples.join("\n\n");
    let all = format!("{examples}\n\n{}", rest.join("\n\n"));
    command.after_help(examples).after_long_help(all)
}
