//! `muster routes`: lists the claimed host names and paths.
//! `overview/routes.rs` renders the output.

use std::process::ExitCode;

use crate::overview::routes::Routes;
use crate::overview::{OutputArgs, shown};
use store_ctl::failure::Failure;

/// Flags of `muster routes`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  success\n  1  the store refused or cannot be reached\n  2  the connection failed\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster routes\n  muster routes shop.example.com --watch\n  \
                  muster routes --json | jq -r '.[] | select(.counts) | .host'",
    max_term_width = 100
)]
pub struct Args {
    /// Only routes whose host, path or service contains this text
    #[arg(value_name = "TEXT")]
    texts: Vec<String>,
    /// Key prefix of the native records
    #[arg(long, value_name = "PATH", default_value = "/services")]
    prefix: String,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(args: Args) -> Result<ExitCode, Failure> {
    let view = Routes {
        prefix: args.prefix,
        texts: args.texts,
        lists_unrouted: !args.output.is_json(),
    };
    let globals = shown(&view, args.output).await?;
    if view.lists_unrouted {
        let keys = Box::pin(crate::traffic::survey(&globals, true)).await;
        let findings = verdict::judge(&keys).findings.into_iter();
        for one in findings.filter(|one| one.kind == verdict::Kind::Traffic) {
            let problem = crate::printable(&one.text);
            if view.texts.is_empty() || view.texts.iter().any(|text| problem.contains(text)) {
                eprintln!("warning: {problem}");
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}
