//! `muster routes`: lists the claimed host names and paths.
//! `overview/routes.rs` renders the output.

use std::process::ExitCode;

use catalog::grant::RECORDS;
use parking_lot::Mutex;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;

use crate::overview::routes::Routes;
use crate::overview::{OutputArgs, accept_list_word, follow};
use crate::traffic::WATCH_INTERVAL;

/// Flags of `muster routes`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  success\n  1  the store refused or cannot be reached\n  2  invalid usage, or the login failed\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster routes\n  muster routes shop.example.com --watch\n  \
                  muster routes --json | jq -r '.[] | select(.ready) | .host'",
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
    let mut view = Routes {
        prefix: args.prefix,
        texts: args.texts,
        lists_unrouted: !args.output.is_json(),
        traffic: Mutex::default(),
    };
    let (globals, mut screen, is_watching) = args.output.ready().await?;
    accept_list_word(&mut view, &globals).await?;
    if is_watching {
        let is_live = screen.is_live();
        let poll = async {
            // Only a terminal shows the states. A pipe gets the changes of the keys.
            loop {
                if is_live {
                    read_traffic(&view, &globals).await;
                }
                tokio::time::sleep(WATCH_INTERVAL).await;
            }
        };
        tokio::select! {
            // Safe to cancel: both only read, and the second never ends.
            ended = Box::pin(follow::live(&view, &globals, screen)) => ended?,
            () = Box::pin(poll) => {}
        }
    } else {
        let rows = follow::rows(&view, &globals).await?;
        let is_failing = Box::pin(read_traffic(&view, &globals)).await;
        screen.print_all(&view, &rows)?;
        if is_failing && view.lists_unrouted {
            eprint!("{}", view.warnings(&rows));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Gives the view the routes that have had errors, and returns whether there are any.
async fn read_traffic(view: &Routes, globals: &Globals) -> bool {
    // The proxies count only the routes of the default registry.
    if view.prefix.trim_matches('/') != RECORDS.trim_matches('/') {
        return false;
    }
    let Ok(link) = store_ctl::connect::link(globals).await else {
        return false;
    };
    let found = crate::traffic::errors(&link).await;
    let has_errors = !found.routes.is_empty();
    *view.traffic.lock() = found;
    has_errors
}
