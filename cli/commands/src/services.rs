//! `muster services`: lists the instances of services.
//! `overview/services.rs` renders the output.

use std::process::ExitCode;

use crate::overview::services::Services;
use crate::overview::{OutputArgs, show};
use catalog::layout::Layout;
use store_ctl::failure::Failure;

/// Flags of `muster services`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  success\n  1  the store refused or cannot be reached, or without --json, no name matches\n  2  invalid usage, or the login failed\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster services\n  muster services web --watch\n  muster services shop-db --move-to h2\n  \
                  muster services postgres --give-to prod\n  \
                  muster services --json | jq -r '.[] | select(.state == \"up\") | .address'",
    max_term_width = 100
)]
pub struct Args {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    names: Vec<String>,
    /// Key prefix of the native and registrator layouts
    #[arg(long, value_name = "PATH", default_value = "/services")]
    prefix: String,
    /// Layouts to read, as in the registrator's --layout: native, registrator, skydns=<domain>, grpc, traefik
    #[arg(long, value_name = "LAYOUTS", value_delimiter = ',', default_values = ["native", "registrator"])]
    layout: Vec<String>,
    /// Move a single service to its container on this host, after the current container has stopped
    #[arg(long, value_name = "HOST[/PROJECT]", requires = "names", conflicts_with_all = ["watch", "json", "forget_holder"])]
    move_to: Option<String>,
    /// Forget which container runs a single service; the next one with the label muster.single takes over
    #[arg(long, requires = "names", conflicts_with_all = ["watch", "json"])]
    forget_holder: bool,
    /// Give a name that comes from an image to this Compose project, or to container/NAME outside Compose
    #[arg(long, value_name = "PROJECT", requires = "names", conflicts_with_all = ["watch", "json", "move_to", "forget_holder"])]
    give_to: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(args: Args) -> Result<ExitCode, Failure> {
    if args.move_to.is_some() || args.give_to.is_some() || args.forget_holder {
        let [service] = &args.names[..] else {
            return Err(Failure::bad_arguments("name exactly one service"));
        };
        let link = store_ctl::connect::link(&args.output.ready().await?.0).await?;
        let registry = format!("{}/", args.prefix.trim_end_matches('/'));
        if let Some(target) = &args.give_to {
            return Box::pin(crate::give_name::give(
                &link,
                &registry,
                service,
                target.trim(),
            ))
            .await;
        }
        return match &args.move_to {
            Some(target) => {
                Box::pin(crate::single::move_to(
                    &link,
                    &registry,
                    service,
                    target.trim(),
                ))
                .await
            }
            None => crate::single::forget(&link, service).await,
        };
    }
    let layouts = args
        .layout
        .iter()
        .map(|text| Layout::parse(text, &args.prefix));
    let layouts = layouts.collect::<Result<_, _>>();
    let view = Services {
        layouts: layouts.map_err(|reason| Failure::bad_arguments(format!("--layout: {reason}")))?,
        names: args.names,
    };
    show(view, args.output, ("instance", "service")).await
}
