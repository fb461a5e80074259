//! Parses command lines like Go's cobra and pflag, which etcd's tools use: flags may come before or after their
//! command, the last repeated flag wins, `--switch=false` is valid, values may start with a dash, and commands may be
//! abbreviated. [`normalize`] rewrites the arguments into a form that clap accepts, so commands stay plain clap
//! declarations, and [`read`] parses them. `value.rs` parses integers and booleans. This crate knows nothing about
//! individual commands and reads no environment variables.

mod value;

use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command, Parser};

pub use crate::flags::value::{ParseValueError, boolean, integer};

/// `help COMMAND` shows the help of `COMMAND`.
const HELP: &str = "help";

/// An invalid command line. The messages are those of cobra and pflag.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsageError {
    /// The argument matches no command, or is ambiguous.
    #[error("unknown command {arg:?} for {program:?}")]
    Command {
        arg: String,
        /// The program name and any parent commands.
        program: String,
    },
    #[error("unknown flag: --{0}")]
    Flag(String),
    #[error("unknown shorthand flag: {letter:?} in -{arg}")]
    Shorthand {
        letter: char,
        /// The rest of the argument, starting at that letter.
        arg: String,
    },
    #[error("flag needs an argument: {0}")]
    NoValue(String),
    /// `--=value`, `---flag`
    #[error("bad flag syntax: {0}")]
    Syntax(String),
    /// A boolean flag with an invalid value.
    #[error("invalid argument {value:?} for {flag:?} flag: {reason}")]
    Switch {
        value: String,
        /// The flag's name, including its shorthand.
        flag: String,
        reason: ParseValueError,
    },
}

/// Parses the arguments after the program name. `program` is the clap definition of `P`; see [`normalize`] for
/// `extra_commands`.
///
/// # Errors
/// The command line is invalid or requests help. [`clap::Error::exit_code`] distinguishes the two.
pub fn read<P: Parser>(
    args: impl IntoIterator<Item = OsString>,
    mut program: Command,
    extra_commands: &[&str],
) -> Result<P, clap::Error> {
    let name = OsString::from(program.get_name());
    let normalized = normalize(args, &program, extra_commands).map_err(|bad| {
        let kind = match bad {
            UsageError::Command { .. } => ErrorKind::InvalidSubcommand,
            _ => ErrorKind::UnknownArgument,
        };
        program.error(kind, bad)
    })?;
    let args = std::iter::once(name).chain(normalized);
    let mut matches = program.try_get_matches_from_mut(args)?;
    P::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut program))
}

/// Formats a parse error as one line, without the usage text.
#[must_use]
pub fn first_line(error: &clap::Error) -> String {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    if error.kind() == ErrorKind::ValueValidation
        && let Some(flag) = context(ContextKind::InvalidArg)
        && let Some(value) = context(ContextKind::InvalidValue)
        && let Some(reason) = std::error::Error::source(error)
    {
        // Strip the value placeholder.
        let flag = flag.split([' ', '=', '[']).next().unwrap_or(flag);
        // clap names positional arguments in angle brackets.
        if flag.starts_with('<') {
            return format!("invalid argument {value:?} for {flag}: {reason}");
        }
        return format!("invalid argument {value:?} for {flag:?} flag: {reason}");
    }
    let text = error.to_string();
    let mut lines = text.lines();
    let line = lines.next().unwrap_or_default();
    let line = line.strip_prefix("error: ").unwrap_or(line);
    if !line.ends_with(':') {
        return line.to_owned();
    }
    // Join the indented list that follows.
    let list = lines.map_while(|line| line.strip_prefix("  "));
    format!(
        "{line} {}",
        list.map(str::trim).collect::<Vec<_>>().join(", ")
    )
}

/// Rewrites the arguments for clap: full command names, each flag once as `--flag=value`, then the positional arguments
/// after `--`. Only flags that collect values stay repeated. A flag with an empty value is dropped, because scripts
/// pass `--cacert="$CA"` even if the variable is unset. A command family without a subcommand becomes a request for
/// help.
///
/// `extra_commands` lists the commands that etcd's tool lacks. They are ignored if an abbreviation is ambiguous.
pub fn normalize(
    args: impl IntoIterator<Item = OsString>,
    program: &Command,
    extra_commands: &[&str],
) -> Result<Vec<OsString>, UsageError> {
    let mut program = program.clone();
    program.build();
    let mut found = ResolvedCommand::new(&program, args.into_iter().collect(), extra_commands);
    let mut asks_for_help = false;
    if found.path.first().is_some_and(|name| name == HELP) {
        asks_for_help = true;
        found = ResolvedCommand::new(&program, found.args, extra_commands);
    }
    let is_family = found.command.has_subcommands();
    if is_family && let Some(at) = first_positional(found.command, &found.args) {
        let mut full = vec![program.get_name()];
        full.extend(found.path.iter().map(String::as_str));
        return Err(UsageError::Command {
            arg: found.args[at].to_string_lossy().into_owned(),
            program: full.join(" "),
        });
    }
    let line = CommandLine::read(found.command, found.args)?;
    let mut normalized: Vec<OsString> = found.path.iter().map(OsString::from).collect();
    if asks_for_help || line.wants_help || is_family {
        normalized.push("--help".into());
        return Ok(normalized);
    }
    line.append_to(found.command, &mut normalized)?;
    Ok(normalized)
}

struct ResolvedCommand<'a> {
    command: &'a Command,
    /// Names of its parent commands and itself.
    path: Vec<String>,
    /// The remaining arguments.
    args: VecDeque<OsString>,
}

impl<'a> ResolvedCommand<'a> {
    /// Like cobra, takes the first positional argument at each level as the subcommand.
    fn new(program: &'a Command, mut args: VecDeque<OsString>, extra_commands: &[&str]) -> Self {
        let (mut command, mut path) = (program, Vec::new());
        while path.first().is_none_or(|name| name != HELP)
            && let Some(at) = first_positional(command, &args)
            && let Some(next) = find_subcommand(command, &args[at], extra_commands)
        {
            args.remove(at);
            path.push(next.get_name().to_owned());
            command = next;
        }
        Self {
            command,
            path,
            args,
        }
    }
}

/// Returns the index of the first positional argument. An unknown flag is assumed to take a value, so `--consistency s
/// get a` is a `get`.
fn first_positional(command: &Command, args: &VecDeque<OsString>) -> Option<usize> {
    let mut at = 0;
    while at < args.len() {
        let arg = args[at].as_bytes();
        let takes_next = match arg {
            b"--" => return None,
            [b'-', b'-', name @ ..] => {
                !name.contains(&b'=') && !by_name(command, name).is_some_and(has_optional_value)
            }
            [b'-', letter] => !by_shorthand(command, *letter).is_some_and(has_optional_value),
            [b'-', ..] | [] => false,
            _ => return Some(at),
        };
        at += 1 + usize::from(takes_next);
    }
    None
}

/// Finds a subcommand by its name or by a unique prefix.
fn find_subcommand<'a>(
    command: &'a Command,
    arg: &OsStr,
    extra_commands: &[&str],
) -> Option<&'a Command> {
    let arg = arg.to_str()?;
    if let Some(exact) = command.find_subcommand(arg) {
        return Some(exact);
    }
    let has_prefix = |one: &&Command| one.get_name().starts_with(arg);
    let matching: Vec<&Command> = command.get_subcommands().filter(has_prefix).collect();
    match matching.as_slice() {
        [only] => Some(only),
        several => {
            let is_original = |one: &&&Command| !extra_commands.contains(&one.get_name());
            let mut originals = several.iter().filter(is_original);
            originals
                .next()
                .filter(|_| originals.next().is_none())
                .copied()
        }
    }
}

fn by_name<'a>(command: &'a Command, name: &[u8]) -> Option<&'a Arg> {
    let name = std::str::from_utf8(name).ok()?;
    command.get_arguments().find(|flag| {
        let aliases = flag.get_all_aliases().unwrap_or_default();
        flag.get_long() == Some(name) || aliases.contains(&name)
    })
}

fn by_shorthand(command: &Command, letter: u8) -> Option<&Arg> {
    let letter = char::from(letter);
    command
        .get_arguments()
        .find(|flag| flag.get_short() == Some(letter))
}

/// Whether the flag takes no value, or only one after `=`.
fn has_optional_value(flag: &Arg) -> bool {
    is_switch(flag) || is_help_flag(flag) || flag.is_require_equals_set()
}

fn is_switch(flag: &Arg) -> bool {
    matches!(flag.get_action(), ArgAction::SetTrue)
}

fn is_help_flag(flag: &Arg) -> bool {
    use ArgAction::{Help, HelpLong, HelpShort};
    matches!(flag.get_action(), Help | HelpShort | HelpLong)
}

/// The parsed arguments of a command.
#[derive(Default)]
struct CommandLine<'a> {
    /// In the order in which they were given.
    flags: Vec<(&'a Arg, OsString)>,
    /// Positional arguments.
    positional: Vec<OsString>,
    /// The arguments after `--`, if present.
    last: Option<Vec<OsString>>,
    wants_help: bool,
}

impl<'a> CommandLine<'a> {
    /// Parses with pflag's rules.
    fn read(command: &'a Command, mut args: VecDeque<OsString>) -> Result<Self, UsageError> {
        let mut line = Self::default();
        while let Some(arg) = args.pop_front() {
            match arg.as_bytes() {
                b"--" => {
                    line.last = Some(args.into());
                    break;
                }
                [b'-', b'-', rest @ ..] => line.long(command, rest, &mut args)?,
                [b'-', letters @ ..] if !letters.is_empty() => {
                    line.shorthands(command, letters, &mut args)?;
                }
                _ => line.positional.push(arg),
            }
        }
        Ok(line)
    }

    /// `--flag`, `--flag value`, `--flag=value`
    fn long(
        &mut self,
        command: &'a Command,
        arg: &[u8],
        args: &mut VecDeque<OsString>,
    ) -> Result<(), UsageError> {
        let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if matches!(arg.first(), Some(b'-' | b'=')) {
            return Err(UsageError::Syntax(format!("--{}", lossy(arg))));
        }
        let (name, value) = match arg.iter().position(|byte| *byte == b'=') {
            Some(at) => (&arg[..at], Some(owned(&arg[at + 1..]))),
            None => (arg, None),
        };
        let flag = by_name(command, name).ok_or_else(|| UsageError::Flag(lossy(name)))?;
        let missing = || UsageError::NoValue(format!("--{}", lossy(name)));
        let value = match value {
            Some(value) => value,
            None if has_optional_value(flag) => "true".into(),
            None => args.pop_front().ok_or_else(missing)?,
        };
        self.set_flag(flag, value);
        Ok(())
    }

    /// `-f`, `-f value`, `-fvalue`, `-f=value`, or several switches in one argument.
    fn shorthands(
        &mut self,
        command: &'a Command,
        arg: &[u8],
        args: &mut VecDeque<OsString>,
    ) -> Result<(), UsageError> {
        let mut remaining = arg;
        while let [letter, rest @ ..] = remaining {
            let lossy = String::from_utf8_lossy(remaining);
            let unknown = || UsageError::Shorthand {
                letter: char::from(*letter),
                arg: lossy.clone().into_owned(),
            };
            let flag = by_shorthand(command, *letter).ok_or_else(unknown)?;
            let missing = || UsageError::NoValue(format!("{:?} in -{lossy}", char::from(*letter)));
            remaining = &[];
            let value = match rest {
                [b'=', value @ ..] if !value.is_empty() => owned(value),
                _ if has_optional_value(flag) => {
                    remaining = rest;
                    "true".into()
                }
                [] => args.pop_front().ok_or_else(missing)?,
                value => owned(value),
            };
            self.set_flag(flag, value);
        }
        Ok(())
    }

    fn set_flag(&mut self, flag: &'a Arg, value: OsString) {
        if is_help_flag(flag) {
            self.wants_help = true;
        } else {
            self.flags.push((flag, value));
        }
    }

    /// Appends the arguments in normalized form.
    fn append_to(
        self,
        command: &Command,
        normalized: &mut Vec<OsString>,
    ) -> Result<(), UsageError> {
        for (at, (flag, value)) in self.flags.iter().enumerate() {
            let later = &self.flags[at + 1..];
            let is_repeatable = matches!(flag.get_action(), ArgAction::Append);
            if !is_repeatable
                && later
                    .iter()
                    .any(|(other, _)| other.get_id() == flag.get_id())
            {
                continue;
            }
            let name = match (flag.get_long(), flag.get_short()) {
                (Some(long), _) => format!("--{long}"),
                (None, short) => format!("-{}", short.unwrap_or_default()),
            };
            if is_switch(flag) {
                if parse_switch(flag, &name, value)? {
                    normalized.push(name.into());
                }
            } else if matches!(flag.get_action(), ArgAction::Version) {
                normalized.push(name.into());
            } else if !value.is_empty() {
                let mut arg = OsString::from(name);
                arg.push("=");
                arg.push(value);
                normalized.push(arg);
            }
        }
        // Some commands pass the arguments after `--` to another program.
        let has_trailing_args = command.get_positionals().any(Arg::is_last_set);
        let last = self.last.unwrap_or_default();
        let (before, after) = if has_trailing_args {
            (self.positional, last)
        } else {
            (Vec::new(), [self.positional, last].concat())
        };
        normalized.extend(before);
        if !after.is_empty() {
            normalized.push("--".into());
            normalized.extend(after);
        }
        Ok(())
    }
}

fn parse_switch(flag: &Arg, name: &str, value: &OsStr) -> Result<bool, UsageError> {
    let value = value.to_string_lossy();
    boolean(&value).map_err(|reason| UsageError::Switch {
        value: value.into_owned(),
        flag: match flag.get_short() {
            Some(letter) => format!("-{letter}, {name}"),
            None => name.to_owned(),
        },
        reason,
    })
}

fn owned(bytes: &[u8]) -> OsString {
    OsString::from_vec(bytes.to_vec())
}

#[cfg(test)]
mod tests;
