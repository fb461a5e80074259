//! Dispatches `muster registrator <verb>`. A verb inspects containers, or writes an override that the agents read from
//! the store. It runs as a separate process, with the running agent's settings if there is one (`verb/running_agent.rs`).

pub(crate) mod address;
mod drain;
mod front_ends;
mod inspector;
mod lint;
mod migration;
mod running_agent;
mod show;

use std::process::ExitCode;

use diagnostics::Failure;

use crate::settings::config::verbs::{VERBS, verbs};
use crate::settings::config::{Args, Config, ConfigError};

const EXIT_SUCCESS: u8 = 0;
const FAILED: u8 = 1;
/// Exit status of `plan` when there are changes. Invalid settings therefore end `plan` with [`FAILED`].
const EXIT_WOULD_CHANGE: u8 = 2;

/// Ids of the flags that apply to every verb.
const COMMON_FLAGS: [&str; 10] = [
    "endpoints",
    "user",
    "password",
    "cacert",
    "cert",
    "key",
    "node",
    "config",
    "docker_host",
    "json",
];

/// Ids of the additional flags of one verb.
fn flags_of(verb: &str) -> &'static [&'static str] {
    match verb {
        "drain" => &["wait", "then", "expires", "reason", "timeout"],
        "maintenance" => &["wait", "expires", "reason", "timeout"],
        "weight" => &["expires", "reason"],
        _ => &[],
    }
}

/// Returns the clap command for a verb's help, with agent-only flags hidden. `None` for `run` and unknown verbs.
#[must_use]
pub fn clap_command(verb: &str) -> Option<clap::Command> {
    let verbs = VERBS.into_iter().filter(|(name, ..)| *name != "run");
    let (name, operands, description) = verbs.into_iter().find(|(name, ..)| *name == verb)?;
    let all = <Args as clap::Args>::augment_args(clap::Command::new(name));
    let is_relevant = |id: &str| COMMON_FLAGS.contains(&id) || flags_of(name).contains(&id);
    let usage = format!("muster registrator {name} [OPTIONS] {operands}");
    let targets = match operands.contains("<target>") {
        true => {
            "A target is a container of this node (see --node), service/<name>, or node/<name>.\n"
        }
        false => "",
    };
    let rest = "The agent's other flags are accepted too: muster registrator --help";
    let command = all.mut_args(|arg| {
        let is_hidden = !is_relevant(arg.get_id().as_str());
        arg.hide(is_hidden)
    });
    let command = command
        .about(capitalize(description))
        .override_usage(usage.trim_end().to_owned());
    Some(command.after_help(format!("{targets}{rest}")))
}

/// Capitalizes the first letter.
fn capitalize(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().into_iter().flat_map(char::to_uppercase);
    first.chain(chars).collect()
}

/// A verb's exit status, or an error message.
type VerbResult = Result<u8, String>;

/// Runs the given verb. Without a verb, runs the agent.
#[must_use]
pub fn main(args: &Args) -> ExitCode {
    run(args).unwrap_or_else(|| crate::daemon::run::main(args))
}

/// Runs the verb among the arguments; `None` when the agent itself was asked for.
fn run(args: &Args) -> Option<ExitCode> {
    let (verb, operands) = args.verb.split_first()?;
    if verb == "run" && operands.is_empty() {
        return None;
    }
    let Some((_, wanted, _)) = VERBS.iter().find(|(name, ..)| name == verb) else {
        return Some(fail(
            2,
            &format!("{verb:?} is not a verb or a registry URI"),
            Some(help(verb)),
        ));
    };
    // Each `<…>` in the usage is one operand.
    let count = if wanted.is_empty() {
        0
    } else {
        wanted.matches('<').count()
    };
    if operands.len() != count {
        let usage = format!("usage: registrator {verb} {wanted}");
        return Some(fail(
            2,
            &format!("{verb} takes {count} argument(s), not {}", operands.len()),
            Some(usage),
        ));
    }
    if verb == "lint" && std::path::Path::new(&operands[0]).is_file() {
        return Some(exit_code(lint::file(&operands[0], args.json)));
    }
    let args = &with_etcdctl_env(args);
    let config = match Config::resolve(args) {
        Ok(config) => config,
        Err(error) => {
            let status = if verb == "plan" { FAILED } else { 2 };
            return Some(fail(status, &error.to_string(), ConfigError::hint(&error)));
        }
    };
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return Some(fail(FAILED, &format!("start: {error}"), None)),
    };
    let done = runtime.block_on(async {
        let config = match verb.as_str() {
            "events" | "doctor" | "check-migration" => config,
            _ => running_agent::with_agent_settings(args, config).await,
        };
        match verb.as_str() {
            "explain" => show::explain(&config, &operands[0], args.json).await,
            "plan" => show::plan(&config, args.json).await,
            "check-migration" => migration::run(&config, args.json).await,
            "list" => show::list(&config, args.json).await,
            "lint" => lint::container(&config, &operands[0], args.json).await,
            "events" => show::events(&config, args.json).await,
            "doctor" => show::doctor(&config, args.json).await,
            _ => drain::run(&config, args, verb, operands).await,
        }
    });
    Some(exit_code(done))
}

/// Falls back to the `ETCDCTL_*` variables if no store is given, so that verbs use the same store as `muster ctl` in
/// this shell.
#[must_use]
pub fn with_etcdctl_env(args: &Args) -> Args {
    let mut args = args.clone();
    if args.endpoints.is_some() || args.registry.is_some() || args.config.is_some() {
        return args;
    }
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    args.endpoints = variable("ETCDCTL_ENDPOINTS");
    if args.endpoints.is_some() {
        args.user = args.user.or_else(|| variable("ETCDCTL_USER"));
        args.password = args.password.or_else(|| variable("ETCDCTL_PASSWORD"));
        args.cacert = args
            .cacert
            .or_else(|| variable("ETCDCTL_CACERT").map(Into::into));
        args.cert = args
            .cert
            .or_else(|| variable("ETCDCTL_CERT").map(Into::into));
        args.key = args.key.or_else(|| variable("ETCDCTL_KEY").map(Into::into));
    }
    args
}

fn exit_code(done: VerbResult) -> ExitCode {
    match done {
        Ok(status) => ExitCode::from(status),
        Err(reason) => fail(FAILED, &reason, None),
    }
}

/// Returns the hint for an unknown verb.
fn help(word: &str) -> String {
    match syntax::spelling::nearest(word, VERBS.iter().map(|(name, ..)| *name)) {
        Some(name) => format!("did you mean {name}?"),
        None => verbs(),
    }
}

fn fail(status: u8, reason: &str, hint: Option<String>) -> ExitCode {
    Failure::new(reason)
        .with_status(status)
        .maybe_hint(hint)
        .report()
}
