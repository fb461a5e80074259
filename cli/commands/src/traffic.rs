//! `muster traffic`: the requests of each route, or of one route's instances.
//! `overview/traffic.rs` renders the output.

use std::process::ExitCode;
use std::time::Duration;

use catalog::traffic::{HISTORY_SECONDS, Query, STEP_SECONDS, Summary};
use serde_json::json;
use store_client::link::Link;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;

use crate::overview::screen::{Screen, write};
use crate::overview::traffic::{find, page};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);
const WATCH_WINDOW_SECONDS: u32 = 10;

/// Flags of `muster traffic`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  success, also if requests fail or some front ends are silent\n  \
                  1  no front end has answered, or there is no such route\n  2  the connection failed, or invalid usage\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster traffic --watch\n  muster traffic shop.example.com --last 15m\n  \
                  muster traffic --json | jq -r '.routes[] | select(.status_5xx > 0) | .route'",
    max_term_width = 100
)]
pub struct Args {
    /// Show the instances of this route, such as shop.example.com/api
    #[arg(value_name = "ROUTE")]
    route: Option<String>,
    /// The period, from 5s to 15m [default: 1m, with --watch 10s]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    last: Option<u32>,
    /// Print JSON: one object, or with --watch one per line
    #[arg(long)]
    json: bool,
    /// Show the figures again every two seconds
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    globals: Globals,
}

fn seconds(text: &str) -> Result<u32, &'static str> {
    let time = syntax::duration::parse(&text.trim().to_ascii_lowercase()).ok();
    time.and_then(|time| u32::try_from(time.as_secs()).ok())
        .filter(|seconds| (STEP_SECONDS..=HISTORY_SECONDS).contains(seconds))
        .ok_or("expected a time from 5s to 15m")
}

pub(crate) async fn run(args: Args) -> Result<ExitCode, Failure> {
    let globals = args.globals.ready().await?;
    let screen = Screen::new(args.json || globals.write_out == "json", args.watch);
    let link = store_ctl::connect::link(&globals).await?;
    let mut query = Query::default();
    if let Some(name) = &args.route {
        // The longest window also has the routes that were removed.
        let all = read(
            &link,
            &Query {
                seconds: HISTORY_SECONDS,
                ..Query::default()
            },
        )
        .await?;
        let unknown = || {
            Failure::error(format!("no front end has the route {name:?}"))
                .hint("`muster traffic` lists the routes")
        };
        query.route = Some(find(&all, name).ok_or_else(unknown)?.to_owned());
    }
    query.seconds = args
        .last
        .or(args.watch.then_some(WATCH_WINDOW_SECONDS))
        .unwrap_or(query.seconds);
    let mut polled = Ok(read(&link, &query).await?);
    loop {
        match (polled.as_ref().map_err(Failure::one_line), screen.is_json()) {
            (Ok(summary), true) => write(&format!("{}\n", json!(summary)))?,
            (Err(reason), true) => write(&format!("{}\n", json!({"error": reason})))?,
            (Ok(summary), false) => {
                screen.page(|style| page(summary, query.route.is_some(), style))?;
            }
            (Err(reason), false) => screen.page(|_| format!("{reason}\n"))?,
        }
        if !args.watch {
            return Ok(ExitCode::SUCCESS);
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
        polled = read(&link, &query).await;
        if !screen.is_live() && !screen.is_json() {
            write("\n")?;
        }
    }
}

/// Fails unless a front end has answered.
async fn read(link: &Link, query: &Query) -> Result<Summary, Failure> {
    let keys = link.client_of_any_member().await?.kv_client();
    let summary = store_client::traffic::read(&keys, query).await;
    let summary = summary.map_err(|reason| {
        Failure::error(reason).hint("each front end also has its figures at confd's /metrics")
    })?;
    if !summary.front_ends.is_empty() {
        return Ok(summary);
    }
    let reasons = summary
        .silent
        .iter()
        .map(|(name, reason)| format!("; {name}: {reason}"));
    let text = format!(
        "no front end reports its requests{}",
        String::from_iter(reasons)
    );
    Err(Failure::error(crate::printable(&text)).hint("`muster up --proxy` runs one that does"))
}

/// A line and a hint for each instance whose requests fail; none if the figures are missing.
pub(crate) async fn problems(globals: &Globals) -> Vec<(String, String)> {
    let Ok(link) = store_ctl::connect::link(globals).await else {
        return Vec::new();
    };
    let summary = read(&link, &Query::of_errors()).await.unwrap_or_default();
    let all = summary.routes.iter().flat_map(|route| {
        route
            .problems()
            .map(|(one, problem)| (format!("{}: {problem}", route.route), one.hint()))
    });
    all.map(|(problem, hint)| (crate::printable(&problem), crate::printable(&hint)))
        .collect()
}
