//! Parses command lines with etcdctl's rules (in the crate `syntax`), including the environment variables of the flags.
//! Abbreviated commands resolve as they do in etcdctl.

use std::ffi::{OsStr, OsString};

use clap::builder::Resettable;
use clap::{Command, Parser};

/// The commands of the extension.
const RECIPES: [&str; 8] = [
    "service",
    "balance",
    "queue",
    "publish",
    "subscribe",
    "monitor",
    "progress",
    "barrier",
];

/// Treats empty environment variables as unset. Compose files produce them with `${X:-}`.
#[must_use]
pub fn without_empty_variables(program: Command) -> Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    program.mut_args(|arg| match arg.get_env().is_some_and(is_empty) {
        true => arg.env(Resettable::<clap::builder::OsStr>::Reset),
        false => arg,
    })
}

/// Parses the arguments after the program name. A request for help is also returned as an error.
pub fn read<P: Parser>(args: impl IntoIterator<Item = OsString>) -> Result<P, clap::Error> {
    let args: Vec<OsString> = args.into_iter().collect();
    let program = store_utl::as_typed(without_empty_variables(P::command()), "muster ctl");
    match short_help_of_recipe(&args, &program) {
        Some(help) => Err(help),
        None => syntax::flags::read(args, program, &extra_commands()),
    }
}

/// A recipe's `-h` leaves the global flags to `--help`. For etcdctl's commands, the two flags mean the same.
fn short_help_of_recipe(args: &[OsString], program: &Command) -> Option<clap::Error> {
    args.iter().find(|word| *word == "-h")?;
    let mut words = syntax::flags::normalize(args.to_vec(), program, &extra_commands()).ok()?;
    let is_recipe = RECIPES.contains(&words.first()?.to_str()?);
    // After `--`, the flag belongs to the command that the recipe runs.
    if !is_recipe || words.pop()? != "--help" || words.contains(&"--".into()) {
        return None;
    }
    let program = program.clone().no_binary_name(true).mut_args(|flag| {
        let is_rare = flag.get_id() != "endpoints";
        flag.hide_short_help(is_rare)
    });
    words.push("-h".into());
    program.try_get_matches_from(words).err()
}

/// Commands that current etcdctl lacks. An abbreviation never resolves to one of these if it matches an etcdctl
/// command.
pub fn extra_commands() -> Vec<&'static str> {
    // etcdctl's command families have no `help` subcommand.
    let more = ["status", "restore", "help"];
    RECIPES.into_iter().chain(more).collect()
}
