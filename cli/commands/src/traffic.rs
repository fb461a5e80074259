//! `muster traffic`: the requests of each route, or of one route's instances, and the connections through links.
//! `overview/traffic.rs` renders the output.

use std::process::ExitCode;
use std::time::Duration;

use catalog::grant::RECORDS;
use catalog::traffic::{HISTORY_SECONDS, Query, STEP_SECONDS, Summary};
use serde_json::json;
use store_client::link::Link;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use verdict::{Graph, Keys};

use crate::overview::connections::Figures;
use crate::overview::screen::{Screen, write};
use crate::overview::traffic::find;

pub(crate) const WATCH_INTERVAL: Duration = Duration::from_secs(2);
const WATCH_WINDOW_SECONDS: u32 = 10;

/// Flags of `muster traffic`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  success, also if requests fail or some proxies are silent\n  \
                  1  no proxy has answered, or there is no such route or service\n  2  invalid usage, or the login failed\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster traffic --watch\n  muster traffic shop-db\n  muster traffic shop.example.com --last 15m\n  \
                  muster traffic --json | jq -r '.routes[] | select(.status_5xx > 0) | .route'",
    max_term_width = 100
)]
pub struct Args {
    /// Show the instances of this route, such as shop.example.com/api, or the callers of this service
    #[arg(value_name = "ROUTE|SERVICE")]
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
    let screen = Screen::new(args.json || globals.is_json(), args.watch);
    let link = store_ctl::connect::link(&globals).await?;
    let mut query = Query::default();
    let mut service = None;
    if let Some(name) = &args.route {
        // The longest window also has the routes that were removed.
        let longest = Query {
            seconds: HISTORY_SECONDS,
            ..Query::default()
        };
        let keys = diagnose(&link).await;
        let graph = Graph::new(&keys);
        let granted = graph
            .granted()
            .into_iter()
            .find(|one| one.name == *name || one.to_string() == *name);
        service = granted.map(|one| one.name.clone());
        let all = match read(&link, &longest).await {
            Err(_) if service.is_some() => Summary::default(),
            all => all?,
        };
        let route = find(&all, name).filter(|route| {
            service.is_none()
                || all
                    .routes
                    .iter()
                    .any(|one| one.route == *route && one.service == *name)
        });
        query.route = route.map(str::to_owned);
        if route.is_none() && service.is_none() {
            let text =
                format!("no proxy has the route {name:?}, and no grant names such a service");
            let names = all
                .routes
                .iter()
                .flat_map(|known| [&known.route, &known.service]);
            let hint = syntax::spelling::suggestion(name, names)
                .unwrap_or_else(|| "`muster traffic` lists the routes and the services".to_owned());
            return Err(Failure::error(text).hint(hint));
        }
    }
    query.connections = args.route.is_none() || service.is_some();
    query.seconds = args
        .last
        .or(args.watch.then_some(WATCH_WINDOW_SECONDS))
        .unwrap_or(query.seconds);
    let poll = async || {
        let summary = read(&link, &query).await?;
        let is_failing = summary
            .routes
            .iter()
            .any(|route| route.problems().next().is_some());
        let keys = match is_failing || summary.connections.is_some() {
            true => diagnose(&link).await,
            false => Keys::default(),
        };
        let selection = (query.route.is_some(), service.as_deref());
        Ok::<_, Failure>(Figures::new(summary, &Graph::new(&keys), selection))
    };
    let mut polled = Ok(poll().await?);
    loop {
        match (polled.as_ref().map_err(Failure::one_line), screen.is_json()) {
            (Ok(figures), true) => write(&format!("{}\n", figures.json()))?,
            (Err(reason), true) => write(&format!("{}\n", json!({"error": reason})))?,
            (Ok(figures), false) => screen.page(|style| figures.page(style))?,
            (Err(reason), false) => screen.page(|_| format!("{reason}\n"))?,
        }
        if !args.watch {
            return Ok(ExitCode::SUCCESS);
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
        polled = poll().await;
        if !screen.is_live() && !screen.is_json() {
            write("\n")?;
        }
    }
}

/// Empty if the store does not answer.
async fn diagnose(link: &Link) -> Keys {
    match link.client_of_any_member().await {
        Ok(client) => registrator::survey::read_all(&client.kv_client(), RECORDS).await,
        Err(_) => Keys::default(),
    }
}

/// Fails unless a front end has answered, or a host has counted connections.
async fn read(link: &Link, query: &Query) -> Result<Summary, Failure> {
    let keys = link.client_of_any_member().await?.kv_client();
    let summary = store_client::traffic::read(&keys, query).await;
    let summary = summary.map_err(|reason| {
        Failure::error(reason).hint("each proxy also has its figures at confd's /metrics")
    })?;
    if !summary.front_ends.is_empty() || summary.connections.iter().flatten().next().is_some() {
        return Ok(summary);
    }
    let reasons = summary
        .silent
        .iter()
        .map(|(name, reason)| format!("; {name}: {reason}"));
    let text = format!(
        "no proxy reports its requests{}",
        String::from_iter(reasons)
    );
    Err(Failure::error(crate::printable(&text)).hint("`muster up --proxy` runs one that does"))
}

/// The routes that have had errors. Empty if no proxy reports its requests.
pub(crate) async fn errors(link: &Link) -> Summary {
    read(link, &Query::of_errors()).await.unwrap_or_default()
}

/// All that the findings follow from. What cannot be read is left out.
pub(crate) async fn survey(globals: &Globals) -> Keys {
    let Ok(link) = store_ctl::connect::link(globals).await else {
        return Keys::default();
    };
    let traffic = errors(&link).await;
    let mut keys = diagnose(&link).await;
    keys.traffic = traffic;
    keys
}
