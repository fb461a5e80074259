//! The `muster` executable: selects the command, sets up logging and dispatches.
//! Each part is a crate of its own, and the crate `up` runs them together.

#[macro_use]
extern crate agent;

mod consul_template;
mod failure;
mod health;
mod help;
mod huge_pages;
mod image_command;
mod image_proxy;
mod image_store;
mod manual;
mod name;
#[cfg(target_env = "gnu")]
mod name_service;
mod reference;
mod upgrade;

use std::ffi::OsString;
use std::process::ExitCode;

use agent::Failure;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use logging::Logging;
use serde_json::json;
use store_server::lifecycle::program::InvokedAs;
use tokio::runtime::{Builder, Runtime};

/// mimalloc suits the store's load: many threads that allocate and free small objects.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The checksum of the source files, from `build.rs`.
const BUILD: &str = env!("MUSTER_BUILD");

/// Service discovery for containers: muster registers them and keeps proxies, DNS and configuration files up to date.
#[derive(Debug, Parser)]
#[command(
    name = "muster",
    version,
    subcommand_required = true,
    arg_required_else_help = true
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run everything on this host; with --proxy, also serve the routes
    Up(Box<up::Args>),
    /// Run the key-value store; takes etcd's flags and clients
    #[command(disable_help_flag = true)]
    Store(StoreFlags),
    /// Register this host's containers in a store
    Registrator(Box<registrator::Args>),
    /// Render configuration files from a store's keys
    Confd(Box<up::confd_command::Args>),
    /// Resolve service names such as shop.muster.internal
    Dns(Box<dns::Args>),
    /// Print the command that adds a host; list or revoke invitations
    Invite(Box<up::invite::InviteArgs>),
    /// List the hosts, remove one, or set the number of voters
    Hosts(Box<up::hosts::HostsArgs>),
    /// Continue after most voters are lost, or restore from a backup
    Recover(up::recover::RecoverArgs),
    /// Commands of the crate `cli`
    #[command(flatten)]
    Own(cli::Command),
    /// Show why an address, a container or a DNS name works or fails
    Explain(Box<cli::explain::Args>),
    /// Update a Compose project without downtime, and roll a bad version back
    Deploy(Box<changes::deploy::Args>),
    /// Change settings one instance at a time; list and roll back changes
    Config(Box<changes::config::Args>),
    /// Give containers access to keys and services, through a mount
    Grant(Box<grants::command::Args>),
    /// Pass the connections of a port to a service on any host
    Link(grants::link::Args),
    /// Read, write and administer a store, like etcdctl
    #[command(disable_help_flag = true)]
    Ctl(RawArgs),
    /// Inspect and restore snapshots, like etcdutl
    #[command(disable_help_flag = true)]
    Utl(RawArgs),
    /// Forward connections to a cluster, like `etcd gateway`
    #[command(disable_help_flag = true)]
    Gateway(RawArgs),
    /// Serve clients on behalf of a cluster, like `etcd grpc-proxy`
    #[command(disable_help_flag = true)]
    GrpcProxy(RawArgs),
    /// Check the muster processes here; for container health checks
    Health(health::Args),
    /// Hold PID and network namespaces for other containers to join
    Pause,
    /// Carry connections between the hosts of a fleet; `muster up` starts it
    #[command(hide = true)]
    Relay(relay::Args),
    /// Keep the proxy from reused addresses; `--proxy` starts it
    #[command(hide = true)]
    ProxyGuard(proxy::guard::Args),
    /// Print shell completions for muster or one of its aliases
    Completions(manual::Completions),
    /// Print a manual page, or write all of them to a folder
    Man(manual::Man),
    /// List every command, flag, variable, label, key and metric
    Reference(reference::Reference),
    /// Print the version, build and commit, and the etcd version
    #[command(after_help = "Example:\n  muster version --json")]
    Version {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

/// The store reads its flags itself, the way etcd does: one dash or two, and `ETCD_…` variables.
#[derive(Debug, clap::Args)]
struct StoreFlags {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    flags: Vec<OsString>,
}

/// Arguments for a command that has its own parser, because its flags may come before or after its subcommands.
#[derive(Debug, clap::Args)]
struct RawArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    words: Vec<OsString>,
}

fn main() -> ExitCode {
    agent::output::finish(parse_and_run())
}

fn parse_and_run() -> ExitCode {
    #[cfg(target_env = "gnu")]
    name_service::exclude_modules();
    store_server::process::version::set_build(BUILD);
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect();
    let args = match image_command::resolve(std::env::args_os().collect(), &environment) {
        Ok(args) => args,
        Err(failure) => return failure.report(),
    };
    let invoked_as = name::invoked_as(&args);
    let mut args = name::expand_args(args);
    let notes = name::translate_confd_flags(&mut args);
    let logging = match Logging::extract(&mut args, |name| std::env::var(name).ok()) {
        Ok(logging) => logging,
        // consul-template has other log levels.
        Err(failure) => return consul_template::explain(&args).unwrap_or(failure).report(),
    };
    if let Some(mut verb) = manual::verb_help(&args) {
        return agent::output::status_after(verb.print_help(), 0);
    }
    let cli = match parse(declaration(&args), args.clone()) {
        Ok(cli) => cli,
        Err(error) => {
            let failure = consul_template::explain(&args)
                .or_else(|| image_command::explain(&args, &environment))
                .filter(|_| error.use_stderr());
            return failure.map_or_else(
                || agent::output::status_after(error.print(), error.exit_code()),
                |failure| failure.report(),
            );
        }
    };
    if image_command::is_in_image(&environment)
        && let Err(failure) = image_proxy::check(&args, &environment, "/".as_ref())
    {
        return failure.report();
    }
    match run(cli.command, invoked_as, &logging, &notes, &environment) {
        Ok(status) => status,
        Err(failure) => failure.report(),
    }
}

fn run(
    command: Command,
    invoked_as: InvokedAs,
    logging: &Logging,
    notes: &[String],
    environment: &image_store::Environment,
) -> Result<ExitCode, Failure> {
    huge_pages::settle(matches!(command, Command::Store(_)));
    // The other agents share their command with verbs, so they do this themselves.
    if matches!(
        command,
        Command::Up(_) | Command::Gateway(_) | Command::GrpcProxy(_) | Command::Link(_)
    ) {
        agent::output::never_wait();
    }
    match command {
        Command::Up(args) => {
            // The status block shows the state, so the log needs only warnings and errors.
            logging.start("warn");
            up::run(&args, runtime()?, logging, BUILD)
        }
        // The store sets up logging from its own flags.
        Command::Store(store) => {
            let flags: Vec<_> = logging.args.iter().cloned().chain(store.flags).collect();
            if image_command::is_in_image(environment) {
                image_store::check(&flags, environment)?;
            }
            Ok(
                store_runtime()?.block_on(store_server::lifecycle::program::run(
                    flags,
                    invoked_as,
                    cli::page::for_store,
                )),
            )
        }
        Command::Registrator(args) => {
            logging.start("info");
            Ok(registrator::main(&args))
        }
        Command::Confd(args) => up::confd_command::run(&args, &runtime()?, logging, notes),
        Command::Dns(args) => {
            logging.start("info");
            Ok(dns::main(&args))
        }
        Command::Own(cli::Command::Upgrade(args)) if let Some(pid) = args.process => {
            upgrade::print_preview(pid)
        }
        Command::Own(command) => Ok(runtime()?.block_on(command.run(BUILD, upgrade::check_host))),
        Command::Invite(args) => runtime()?
            .block_on(up::invite::run(*args))
            .map(|()| ExitCode::SUCCESS),
        Command::Hosts(args) => runtime()?.block_on(Box::pin(up::hosts::run(*args))),
        Command::Recover(args) => runtime()?
            .block_on(up::recover::run(&args))
            .map(|()| ExitCode::SUCCESS),
        Command::Explain(args) => {
            logging.start("error");
            Ok(runtime()?.block_on(Box::pin(cli::explain::run(*args, up::name_in_fleet()))))
        }
        Command::Deploy(args) => {
            logging.start("error");
            runtime()?.block_on(Box::pin(changes::deploy::run(&args)))
        }
        Command::Config(args) => runtime()?.block_on(Box::pin(changes::config::run(&args))),
        Command::Grant(args) => {
            let result = runtime()?.block_on(Box::pin(grants::command::run(*args)));
            Ok(result.unwrap_or_else(|failure| failure.report_as_muster()))
        }
        Command::Ctl(ctl) => Ok(runtime()?.block_on(cli::ctl::run(ctl.words))),
        Command::Gateway(gateway) => {
            logging.start("info");
            Ok(runtime()?.block_on(store_proxy::gateway(gateway.words)))
        }
        Command::GrpcProxy(proxy) => {
            logging.start("info");
            Ok(runtime()?.block_on(store_proxy::grpc_proxy(proxy.words)))
        }
        Command::Health(health) => health.run(),
        Command::Relay(args) => {
            logging.start("warn");
            relay::run(&args).map(|()| ExitCode::SUCCESS)
        }
        Command::ProxyGuard(args) => {
            logging.start("warn");
            proxy::guard::run(&args);
            Ok(ExitCode::SUCCESS)
        }
        Command::Link(args) => {
            logging.start("info");
            grants::link::run(&args)
        }
        Command::Pause => cli::pause::run(),
        Command::Completions(completions) => completions.run(),
        Command::Man(man) => man.run(),
        Command::Reference(reference) => reference.run(),
        Command::Utl(utl) => Ok(store_utl::run(utl.words)),
        Command::Version { json } => {
            print_version(json);
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn print_version(is_json: bool) {
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("MUSTER_COMMIT"));
    let etcd = store_server::process::version::ETCD_VERSION;
    if is_json {
        let object = json!({"version": version, "etcd": etcd, "build": BUILD, "commit": commit});
        println!("{object}");
    } else {
        println!("muster {version}\netcd {etcd} (behaviour of the store)");
        println!("build {BUILD}\ncommit {commit}");
    }
}

fn runtime() -> Result<Runtime, Failure> {
    build_runtime(Builder::new_multi_thread())
}

/// On a single core, the work-stealing scheduler only adds overhead.
fn store_runtime() -> Result<Runtime, Failure> {
    match std::thread::available_parallelism().map(usize::from) {
        Ok(1) => build_runtime(Builder::new_current_thread()),
        _ => runtime(),
    }
}

fn build_runtime(mut builder: Builder) -> Result<Runtime, Failure> {
    builder.enable_all().build().map_err(|cause| {
        Failure::new(format!("start worker threads: {cause}"))
            .hint("raise the limit on processes and threads")
    })
}

/// All commands, with the help that suits this command line.
fn declaration(args: &[OsString]) -> clap::Command {
    // `name.rs` expands the shortcuts. They are here for their help, and as suggestions for a mistyped word.
    let program = Cli::command().subcommands(manual::shortcuts());
    let program = if args.get(1).is_some_and(|word| word == "-h") {
        help::summarised(program)
    } else {
        help::grouped(program)
    };
    help::agents::arranged(help::short::arranged(program), args)
}

fn parse(program: clap::Command, args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let command = args.get(1).and_then(|name| program.find_subcommand(name));
    let has_json = command.is_some_and(help::has_json);
    let matches = program
        .mut_subcommands(store_ctl::without_empty_variables)
        .try_get_matches_from(cli::normalize(args, grants::command::declaration())?)
        .map_err(|error| help::suggest_json(error, has_json))?;
    Cli::from_arg_matches(&matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }
}
