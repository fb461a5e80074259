//! `muster hosts`. The crate `cli` lists the hosts, and the running `muster up` performs the other actions.

use std::process::ExitCode;
use std::time::Duration;

use agent::Failure;
use fleet::{Command, Outcome};

use crate::invite::{lifetime, short};
use crate::running::Running;

/// Longer than a restart of muster, which must not cost a host its vote.
const REPLACE_AFTER_MIN: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct HostsArgs {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    list: cli::hosts::Args,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Remove a host: its vote is handed over, its key is refused and its connections are closed
    Remove {
        /// As `muster hosts` lists it
        name: String,
        /// Do not revoke the open invitations with which it could join again under another name
        #[arg(long)]
        keep_invitations: bool,
        #[command(flatten)]
        running: Running,
    },
    /// Remove this host from its fleet; its `muster up` then exits
    Leave {
        #[command(flatten)]
        running: Running,
    },
    /// Show or set the number of voters, and when a silent one is replaced
    Voters {
        /// Five voters tolerate two failures, and need five members
        #[arg(value_parser = ["3", "5"])]
        count: Option<String>,
        /// Silence after which another member takes a voter's place [default: 5m]
        #[arg(long, value_name = "TIME", value_parser = replace_after)]
        replace_after: Option<Duration>,
        #[command(flatten)]
        running: Running,
    },
}

fn replace_after(text: &str) -> Result<Duration, &'static str> {
    lifetime(text)
        .ok()
        .filter(|time| *time >= REPLACE_AFTER_MIN)
        .ok_or("expected a time such as 5m, of at least 5s")
}

pub async fn run(args: HostsArgs) -> Result<ExitCode, Failure> {
    let outcome = match args.action {
        None => {
            return Ok(cli::hosts::run(args.list)
                .await
                .unwrap_or_else(|failure| failure.report()));
        }
        Some(Action::Remove {
            name,
            keep_invitations,
            running,
        }) => {
            let (name, revoke) = (Some(name), !keep_invitations);
            running.ask(Command::Remove { name, revoke }).await?
        }
        Some(Action::Leave { running }) => {
            running
                .ask(Command::Remove {
                    name: None,
                    revoke: false,
                })
                .await?
        }
        Some(Action::Voters {
            count,
            replace_after,
            running,
        }) => {
            let count = count.and_then(|count| count.parse().ok());
            let replace_after_seconds = replace_after.map(|time| time.as_secs());
            running
                .ask(Command::Voters {
                    count,
                    replace_after_seconds,
                })
                .await?
        }
    };
    match outcome {
        Outcome::Removed {
            name,
            open_invitations,
            revoked,
        } => {
            println!("removed {name}");
            for id in revoked {
                println!("revoked the invitation {id}, with which it could have joined again");
            }
            if open_invitations > 0 {
                println!(
                    "An open invitation could let it join again under another name: see `muster invite --list`."
                );
            }
        }
        Outcome::Voters(settings) => {
            let (count, after) = (
                settings.voters,
                Duration::from_secs(settings.replace_after_seconds),
            );
            println!(
                "{count} voters, once there are {count} members; a silent one is replaced after {}",
                short(after)
            );
        }
        _ => {}
    }
    Ok(ExitCode::SUCCESS)
}
