//! Dispatches `muster registrator <verb>`. A verb inspects containers, or writes an override that the agents read from
//! the store. It runs as a separate process, with the running agent's settings if there is one (`verb/running_agent.rs`).

mod absent;
pub(crate) mod address;
pub(crate) mod advice;
pub(super) mod compose;
mod drain;
mod front_ends;
mod inspector;
mod lint;
mod listeners;
pub mod local;
mod migration;
mod networks;
pub mod node;
mod offline;
pub mod own_proxy;
pub mod plan;
mod relays;
pub mod report;
mod responses;
mod running_agent;
mod show;

use std::process::ExitCode;

use agent::Failure;
use catalog::text::plural;
use clap::ValueEnum as _;

use crate::settings::config::verbs::Verb;
use crate::settings::config::{Args, Config, ConfigError};

const EXIT_SUCCESS: u8 = 0;
const FAILED: u8 = 1;
/// Exit status of `plan` when there are changes. Invalid settings therefore end `plan` with [`FAILED`].
const EXIT_WOULD_CHANGE: u8 = 2;

/// Ids of the flags that apply to every verb.
const COMMON_FLAGS: [&str; 11] = [
    "endpoints",
    "user",
    "password",
    "password_file",
    "cacert",
    "cert",
    "key",
    "node",
    "config",
    "docker_host",
    "json",
];

const DRAIN_EXAMPLES: &str = "\
Examples:
  muster drain shop-web-1 --then stop    a container: let its requests end, then stop it
  muster drain node/h2 --wait            a host, until `muster undrain node/h2`
  muster drain service/shop --for 10m    every container of a service

";

/// Ids of the additional flags of one verb.
fn flags_of(verb: Verb) -> &'static [&'static str] {
    match verb {
        Verb::Drain => &[
            "wait",
            "then",
            "unless_last",
            "expires",
            "reason",
            "timeout",
        ],
        Verb::Maintenance => &["wait", "unless_last", "expires", "reason", "timeout"],
        Verb::Lint => &["policies", "labels", "traefik_entry_points"],
        Verb::Weight => &["expires", "reason"],
        _ => &[],
    }
}

/// Returns the clap command for a verb's help, with agent-only flags hidden. `None` for `run` and unknown verbs.
#[must_use]
pub fn clap_command(name: &str) -> Option<clap::Command> {
    let verb = Verb::from_str(name, false)
        .ok()
        .filter(|verb| *verb != Verb::Run)?;
    let operands = verb.operands();
    let all = <Args as clap::Args>::augment_args(clap::Command::new("registrator"));
    let is_relevant = |id: &str| COMMON_FLAGS.contains(&id) || flags_of(verb).contains(&id);
    let (about, examples) = match verb {
        Verb::Drain => (
            "Take a container, a service or a host out of traffic".to_owned(),
            DRAIN_EXAMPLES,
        ),
        Verb::Undrain => (
            verb.description(),
            "Examples:\n  muster undrain shop-web-1\n  muster undrain service/shop\n  muster undrain node/h2\n\n",
        ),
        _ => (verb.description(), ""),
    };
    let usage = format!("{} [OPTIONS] {operands}", verb.command());
    let targets = match operands.contains("<target>") {
        true => {
            "A target is a container of this node (see --node), service/<name>, or node/<name>.\n"
        }
        false => "",
    };
    let rest = "The agent's other flags are accepted too: muster registrator --help";
    let command = all.mut_args(|arg| {
        let is_hidden = !is_relevant(arg.get_id().as_str());
        // The verb's own flags come before those of the connection.
        let is_common = COMMON_FLAGS.contains(&arg.get_id().as_str());
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        // In the agent's help, these flags begin with the verbs that take them.
        let arg = match help.split_once(": ").filter(|_| !is_hidden && !is_common) {
            Some((_, text)) if help.starts_with(char::is_lowercase) => arg.help(capitalised(text)),
            _ => arg,
        };
        arg.hide(is_hidden).display_order(usize::from(is_common))
    });
    let command = command
        .about(about)
        .override_usage(usage.trim_end().to_owned());
    Some(command.after_help(format!("{examples}{targets}{rest}")))
}

fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

/// A verb's exit status, or an error message.
type VerbResult = Result<u8, String>;

/// Runs the given verb. Without a verb, runs the agent.
pub fn main(args: &Args) -> ExitCode {
    run(args).unwrap_or_else(|| crate::daemon::program::main(args))
}

/// Runs the verb among the arguments; `None` when the agent itself was asked for.
fn run(args: &Args) -> Option<ExitCode> {
    let (verb, operands) = (args.verb?, &args.operands);
    let wanted = verb.operands();
    let count = wanted.matches('<').count();
    if operands.len() != count {
        let usage = format!("usage: {} {wanted}", verb.command());
        return Some(fail(
            2,
            &format!(
                "{verb} takes {}, not {}",
                plural(count, "argument"),
                operands.len()
            ),
            Some(usage),
        ));
    }
    if verb == Verb::Run {
        return None;
    }
    if verb == Verb::Lint && std::path::Path::new(&operands[0]).is_file() {
        let context = offline::context(&with_etcdctl_env(args));
        return Some(exit_code(
            context.and_then(|context| lint::file(&operands[0], context, args.json)),
        ));
    }
    let args = &with_etcdctl_env(args);
    let config = match Config::resolve(args) {
        Ok(config) => config,
        Err(error) => {
            let status = if verb == Verb::Plan { FAILED } else { 2 };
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
        let config = match verb {
            Verb::Events | Verb::Doctor | Verb::CheckMigration => config,
            Verb::Drain | Verb::Undrain => running_agent::merge(args, config).await.0,
            _ => running_agent::with_agent_settings(args, config).await,
        };
        let done = match verb {
            Verb::Explain => show::explain(&config, &operands[0], args.json).await,
            Verb::Plan => plan::run(&config, args.json).await,
            Verb::CheckMigration => migration::run(&config, args.json).await,
            Verb::List => show::list(&config, args.json).await,
            Verb::Lint => lint::container(&config, &operands[0], args.json).await,
            Verb::Events => show::events(&config, args.json).await,
            Verb::Doctor => show::doctor(&config, args).await,
            _ => Box::pin(drain::run(&config, args, verb, operands)).await,
        };
        match done {
            Err(reason) if matches!(verb, Verb::List | Verb::Plan) => {
                Err(inspector::unanswered(&config).await.unwrap_or(reason))
            }
            done => done,
        }
    });
    Some(exit_code(done))
}

/// Falls back to the `ETCDCTL_*` variables if no store is given, so that verbs use the same store as `muster ctl` in
/// this shell.
#[must_use]
pub fn with_etcdctl_env(args: &Args) -> Args {
    let mut args = args.clone();
    let flags = &mut args.connection;
    if !flags.endpoints.is_empty() || args.registry.is_some() || args.config.is_some() {
        return args;
    }
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(endpoints) = variable("ETCDCTL_ENDPOINTS") {
        let file = |name| variable(name).map(Into::into);
        flags.endpoints = vec![endpoints];
        flags.user = flags.user.take().or_else(|| variable("ETCDCTL_USER"));
        flags.password = flags
            .password
            .take()
            .or_else(|| variable("ETCDCTL_PASSWORD"));
        flags.cacert = flags.cacert.take().or_else(|| file("ETCDCTL_CACERT"));
        flags.cert = flags.cert.take().or_else(|| file("ETCDCTL_CERT"));
        flags.key = flags.key.take().or_else(|| file("ETCDCTL_KEY"));
    }
    args
}

fn exit_code(done: VerbResult) -> ExitCode {
    match done {
        Ok(status) => ExitCode::from(status),
        Err(reason) => fail(FAILED, &reason, None),
    }
}

fn fail(status: u8, reason: &str, hint: Option<String>) -> ExitCode {
    Failure::new(reason)
        .with_status(status)
        .maybe_hint(hint)
        .report()
}
