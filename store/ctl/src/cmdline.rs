//! Parses command lines with etcdctl's rules (in the crate `syntax`), including the environment variables of the flags.
//! Abbreviated commands resolve as they do in etcdctl.

use std::ffi::{OsStr, OsString};

use clap::builder::Resettable;
use clap::{Command, Parser};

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
    let program = store_utl::as_typed(without_empty_variables(P::command()), "muster ctl");
    syntax::flags::read(args, program, &extra_commands())
}

/// Commands that current etcdctl lacks. An abbreviation never resolves to one of these if it matches an etcdctl
/// command.
pub fn extra_commands() -> Vec<&'static str> {
    let recipes = [
        "service",
        "balance",
        "queue",
        "publish",
        "subscribe",
        "monitor",
        "progress",
        "barrier",
    ];
    // etcdctl's command families have no `help` subcommand.
    let more = ["status", "restore", "help"];
    recipes.into_iter().chain(more).collect()
}
