//! `muster status`: summarises the cluster, once or on each change.
//! `overview/status.rs` renders the output.

use std::process::ExitCode;

use crate::overview::{OutputArgs, poll, survey};
use store_ctl::failure::Failure;

/// Flags of `muster status`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  there is a leader, every member responds, no alarm is active, no disk is full\n  \
                  1  the cluster is unhealthy, or the store cannot be reached\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`. A lease is near its end when \
                  less than half of its TTL is left; a live client renews it after one third.\n\n\
                  Examples:\n  muster status\n  muster status --watch\n  muster status --json",
    max_term_width = 100
)]
pub struct Args {
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the cluster status and fails if the cluster is unhealthy.
pub(crate) async fn run(args: Args) -> Result<ExitCode, Failure> {
    let status = poll::show(args.output, survey::cluster_status).await?;
    Ok(ExitCode::from(u8::from(!status.is_healthy())))
}
