//! For `muster explain`: tells a hanging proxy from a slow service, and a fixed service from one that still fails.

use std::time::Duration;

use catalog::agent::Proxy;
use catalog::route::Route;
use catalog::traffic::{Query, Summary};
use etcd_client::KvClient;
use futures::future::select;
use store_client::dial::reachable;
use tokio::time::{sleep, timeout};
use verdict::Verdict;
use verdict::trace::Trace;

use crate::observe::hung_proxy;
use crate::settings::config::Config;

/// 10 s for the response of a front end: it tries three instances for a second each before it gives up.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time without all responses, the command says what it knows.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);
/// nginx reports its requests every 200 ms.
const COUNT_DELAY: Duration = Duration::from_millis(300);
/// The further requests after one that has passed. A single one could be luck, or reach another instance.
const REPEATS: usize = 3;
/// How long a failing instance must be free of errors before the command takes it as fixed.
const RECOVERY_TIME: Duration = Duration::from_millis(1500);

/// How the wait for a response has ended.
pub(super) enum Wait {
    Ended,
    TimedOut,
    ProxyHangs,
}

/// Checks the proxy's workers while a slow `response` is awaited, so that the check adds no waiting time.
pub(super) async fn await_response(
    config: &Config,
    proxy: &Proxy,
    response: impl Future + Unpin,
) -> Wait {
    let mut late = Wait::TimedOut;
    let check = async {
        sleep(PATIENCE).await;
        if let Some(http) = proxy.http
            && hung_proxy::is_hung(reachable(&config.store.endpoints, http).await).await
        {
            late = Wait::ProxyHangs;
        }
        std::future::pending::<()>().await;
    };
    // The losing future is safe to cancel: both only ask.
    let both = select(response, Box::pin(check));
    let has_ended = timeout(RESPONSE_TIMEOUT, both).await.is_ok();
    if has_ended { Wait::Ended } else { late }
}

/// The step for the clients' requests. `fails_again` repeats the command's own request at every proxy.
pub(super) async fn trace_traffic(
    trace: &mut Trace,
    kv: &KvClient,
    (route, verdict): (&Route, &Verdict<'_>),
    fails_again: impl AsyncFn() -> bool,
) {
    let query = Query::of_route(route);
    let read = async || store_client::traffic::read(kv, &query).await;
    let summary = read().await;
    for finding in (summary.iter()).flat_map(|summary| verdict.refused_callers(summary)) {
        if finding.is_warning() {
            trace.fail::<()>("caller", finding.text, finding.hint);
        } else {
            trace.note("caller", format!("{}; {}", finding.text, finding.hint));
        }
    }
    let mut routes = summary.iter().flat_map(|summary| &summary.routes);
    if trace.has_failed || routes.all(|route| route.problems().next().is_none()) {
        return trace.traffic(summary, &Summary::default());
    }
    // The failures may be from before a fix. Further requests show that, and end the warning of a quiet route.
    sleep(COUNT_DELAY).await;
    let earlier = read().await.unwrap_or_default();
    for _ in 0..REPEATS {
        if fails_again().await {
            return trace.traffic(summary, &Summary::default());
        }
    }
    sleep(RECOVERY_TIME).await;
    trace.traffic(read().await, &earlier);
}
