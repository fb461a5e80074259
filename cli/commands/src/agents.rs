//! `muster agents`: lists the running registrators and confds.
//! `overview/agents.rs` renders the output.

use std::process::ExitCode;

use crate::overview::agents::Agents;
use crate::overview::{OutputArgs, show};
use store_ctl::failure::Failure;

/// Flags of `muster agents`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  success\n  1  the store refused or cannot be reached, or without --json, no name matches\n  2  invalid usage, or the login failed\n\n\
                  Agents publish their status under /muster/status/ with a lease, so only live ones appear. The global \
                  flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster agents\n  muster agents host-7 --watch\n  muster agents --json",
    max_term_width = 100
)]
pub struct Args {
    /// Only the agents of these nodes
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(args: Args) -> Result<ExitCode, Failure> {
    show(Agents { nodes: args.nodes }, args.output, ("agent", "node")).await
}
