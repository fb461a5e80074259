//! The overview commands `muster services`, `routes`, `agents` and `status`. The files of those names are pure: they
//! build rows from records, with `now` passed in. `follow.rs` and `survey.rs` query the store, and `screen.rs` prints.
//! They use only the client API, so they also work with etcd.

mod agents;
mod follow;
mod routes;
mod screen;
mod services;
mod status;
mod survey;
mod table;
mod view;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser};
use registrator_catalog::layout::Layout;
use serde_json::json;

use self::agents::Agents;
use self::routes::Routes;
use self::screen::{Screen, write};
use self::services::Services;
use self::view::View;
use store_ctl::cmdline;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;

/// Members, alarms and leases cannot be watched, so they are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Output flags.
#[derive(Clone, Debug, Args)]
struct OutputArgs {
    /// Print JSON: a list, or with --watch an object for each change
    #[arg(long)]
    json: bool,
    /// Keep showing changes: redraws on a terminal, prints one line per change to a pipe
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    globals: Globals,
}

/// The command line of `muster services`.
#[derive(Debug, Parser)]
#[command(
    name = "muster services",
    about = "List the services in a store (muster or etcd) with their instances, health and age",
    after_help = "Exit statuses:\n  0  success\n  1  the store refused or cannot be reached\n  2  the connection failed\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster services\n  muster services web --watch\n  \
                  muster services --json | jq -r '.[] | select(.state == \"up\") | .address'",
    max_term_width = 100
)]
pub struct ServicesCli {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    names: Vec<String>,
    /// Key prefix of the native and registrator layouts
    #[arg(long, value_name = "PATH", default_value = "/services")]
    prefix: String,
    /// Layouts to read, as in the registrator's --layout: native, registrator, skydns=<domain>, grpc, traefik
    #[arg(long, value_name = "LAYOUTS", value_delimiter = ',', default_values = ["native", "registrator"])]
    layout: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// The command line of `muster routes`.
#[derive(Debug, Parser)]
#[command(
    name = "muster routes",
    about = "List the host names and paths that containers claim for their services, including rejected claims",
    after_help = "Exit statuses:\n  0  success\n  1  the store refused or cannot be reached\n  2  the connection failed\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster routes\n  muster routes shop.example.com --watch\n  \
                  muster routes --json | jq -r '.[] | select(.counts) | .host'",
    max_term_width = 100
)]
pub struct RoutesCli {
    /// Only routes whose host, path or service contains this text
    #[arg(value_name = "TEXT")]
    texts: Vec<String>,
    /// Key prefix of the native records
    #[arg(long, value_name = "PATH", default_value = "/services")]
    prefix: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// The command line of `muster agents`.
#[derive(Debug, Parser)]
#[command(
    name = "muster agents",
    about = "List the running registrator and confd agents with their versions, revisions and failing files",
    after_help = "Exit statuses:\n  0  success\n  1  the store refused or cannot be reached\n  2  the connection failed\n\n\
                  Agents publish their status under /muster/status/ with a lease, so only live ones appear. The global \
                  flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster agents\n  muster agents host-7 --watch\n  muster agents --json",
    max_term_width = 100
)]
pub struct AgentsCli {
    /// Only the agents of these nodes
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// The command line of `muster status`.
#[derive(Debug, Parser)]
#[command(
    name = "muster status",
    about = "Show the store's members, leader, size, history, alarms and expiring leases",
    after_help = "Exit statuses:\n  0  there is a leader, every member responds, no alarm is active\n  \
                  1  the cluster is unhealthy, or the store cannot be reached\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`. A lease is near its end when \
                  less than half of its TTL is left; a live client renews it after one third.\n\n\
                  Examples:\n  muster status\n  muster status --watch\n  muster status --json",
    max_term_width = 100
)]
pub struct StatusCli {
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `muster services`. The arguments exclude the program name.
pub async fn services(args: Vec<std::ffi::OsString>) -> ExitCode {
    let cli = match parse::<ServicesCli>(args) {
        Ok(cli) => cli,
        Err(status) => return status,
    };
    let layouts = cli.layout.iter();
    let layouts = layouts.map(|text| Layout::parse(text, &cli.prefix));
    let layouts = layouts.collect::<Result<Vec<_>, _>>();
    let result = match layouts {
        Ok(layouts) => {
            let view = Services {
                layouts,
                names: cli.names,
            };
            keys(&view, cli.output).await
        }
        Err(reason) => Err(Failure::bad_arguments(format!("--layout: {reason}"))),
    };
    exit_code(result)
}

/// Runs `muster routes`.
pub async fn routes(args: Vec<std::ffi::OsString>) -> ExitCode {
    match parse::<RoutesCli>(args) {
        Ok(cli) => {
            let view = Routes {
                prefix: cli.prefix,
                texts: cli.texts,
            };
            exit_code(keys(&view, cli.output).await)
        }
        Err(status) => status,
    }
}

/// Runs `muster agents`.
pub async fn agents(args: Vec<std::ffi::OsString>) -> ExitCode {
    match parse::<AgentsCli>(args) {
        Ok(cli) => exit_code(keys(&Agents { nodes: cli.nodes }, cli.output).await),
        Err(status) => status,
    }
}

/// Runs `muster status`.
pub async fn status(args: Vec<std::ffi::OsString>) -> ExitCode {
    match parse::<StatusCli>(args) {
        Ok(cli) => match store(cli.output).await {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => Failure::already_reported().report(),
            Err(failure) => failure.report(),
        },
        Err(status) => status,
    }
}

fn parse<P: Parser>(args: Vec<std::ffi::OsString>) -> Result<P, ExitCode> {
    cmdline::read::<P>(args).map_err(|error| {
        // clap reports `--help` as an error too, and picks the right stream and exit status.
        let _ = error.print();
        ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(1))
    })
}

fn exit_code(result: Result<(), Failure>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

impl OutputArgs {
    async fn ready(self) -> Result<(Globals, Screen, bool), Failure> {
        let mut globals = self.globals;
        globals.ask_password()?;
        globals.validate()?;
        let globals = globals.resolve_endpoints().await?;
        let json = self.json || globals.write_out == "json";
        Ok((globals, Screen::new(json, self.watch), self.watch))
    }
}

async fn keys<V: View>(view: &V, output: OutputArgs) -> Result<(), Failure> {
    let (globals, screen, watch) = output.ready().await?;
    if watch {
        follow::live(view, &globals, screen).await
    } else {
        follow::once(view, &globals, screen).await
    }
}

/// Prints the cluster status and returns whether the cluster is healthy.
async fn store(output: OutputArgs) -> Result<bool, Failure> {
    let (globals, screen, watch) = output.ready().await?;
    let cluster_status = survey::cluster_status(&globals).await?;
    if !watch {
        match screen.is_json() {
            true => write(&format!("{}\n", cluster_status.json()))?,
            false => screen.page(|style| cluster_status.page(style))?,
        }
        return Ok(cluster_status.is_healthy());
    }
    let mut facts = std::collections::BTreeMap::new();
    let mut polled = Ok(cluster_status);
    loop {
        let now = match &polled {
            Ok(cluster_status) => cluster_status.facts(),
            Err(failure) => [("store".to_owned(), Failure::one_line(failure))].into(),
        };
        if screen.is_live() {
            screen.page(|style| match &polled {
                Ok(cluster_status) => cluster_status.page(style),
                Err(failure) => format!("{}\n", failure.one_line()),
            })?;
        } else {
            for (field, old, new) in status::changed_facts(&facts, &now) {
                let line = match screen.is_json() {
                    true => json!({ "what": field, "was": old, "is": new }).to_string(),
                    false => format!(
                        "{field}: {} -> {}",
                        old.as_deref().unwrap_or("-"),
                        new.as_deref().unwrap_or("-")
                    ),
                };
                write(&format!("{line}\n"))?;
            }
        }
        facts = now;
        tokio::time::sleep(POLL_INTERVAL).await;
        polled = survey::cluster_status(&globals).await;
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn the_command_lines_are_well_formed() {
        super::ServicesCli::command().debug_assert();
        super::AgentsCli::command().debug_assert();
        super::StatusCli::command().debug_assert();
    }
}
