//! `muster status`: summarises the cluster, once or on each change.
//! `overview/status.rs` renders the output.

use std::process::ExitCode;

use crate::overview::screen::write;
use crate::overview::{OutputArgs, status, survey};
use serde_json::json;
use std::time::Duration;
use store_ctl::failure::Failure;

/// Members, alarms and leases cannot be watched, so they are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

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
    let (globals, screen, watch) = args.output.ready().await?;
    let cluster_status = survey::cluster_status(&globals).await?;
    if !watch {
        match screen.is_json() {
            true => write(&format!("{}\n", cluster_status.json()))?,
            false => screen.page(|style| cluster_status.page(style))?,
        }
        return Ok(ExitCode::from(u8::from(!cluster_status.is_healthy())));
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
