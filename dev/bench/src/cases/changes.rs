//! The time from a change to the first answer that shows it: a new instance, a stream of them, and a new route.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use end_to_end::{http, wait};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::args::Args;
use crate::proxy::{BODY, Front, Proxy, SECOND_BODY, Scheme};
use crate::report::{Figures, Metric};
use crate::{Result, load};

/// Single changes of each kind in one run.
const CHANGES: usize = 3;
const STREAM_CHANGES: usize = 40;
pub(super) const STREAM_PERIOD: Duration = Duration::from_millis(100);

/// Gives the milliseconds until the first answer.
pub(super) type Poll = JoinHandle<std::result::Result<f64, String>>;

pub(super) async fn measure(args: &Args, proxy: Proxy, routes: usize) -> Result<Figures> {
    let mut front = Front::start(args, proxy, Scheme::Http, routes).await?;
    // No single change waits for an earlier one. A replaced file is two events for Traefik, which pauses 2 s after each.
    let pause = Duration::from_millis(if proxy == Proxy::Traefik {
        4_500
    } else {
        1_200 + routes as u64 / 5
    });
    let address = front.http();
    // Spread over all routes.
    let mut numbers = (1..).map(|count| count * routes / (CHANGES + STREAM_CHANGES + 1));
    let (mut instances, mut stream, mut new_routes) = (Vec::new(), Vec::new(), Vec::new());
    for (change, number) in numbers.by_ref().take(CHANGES).enumerate() {
        sleep(pause).await;
        let served = poll(address, front.host(number), SECOND_BODY);
        front.add_instance(number).await?;
        instances.push(served.await??);
        sleep(pause).await;
        let served = poll(address, format!("new{change}.test"), BODY);
        front.add(&format!("new{change}")).await?;
        new_routes.push(served.await??);
    }
    sleep(pause).await;
    let (mut ticks, mut polls) = (interval(STREAM_PERIOD), Vec::new());
    // A proxy whose API blocks gets a slower stream.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in numbers.take(STREAM_CHANGES) {
        ticks.tick().await;
        polls.push(poll(address, front.host(number), SECOND_BODY));
        front.add_instance(number).await?;
    }
    for served in polls {
        stream.push(served.await??);
    }
    // Lets the last reload finish before the proxy is stopped.
    sleep(Duration::from_millis(500)).await;
    let all = [
        (Metric::MedianMs, instances),
        (Metric::StreamMs, stream),
        (Metric::RouteMs, new_routes),
    ];
    all.into_iter()
        .map(|(metric, times)| Ok((metric, load::summarize(times)?[&Metric::MedianMs])))
        .collect()
}

/// Starts the clock, and asks for `host` until it answers with `body`. Call this before the change, because a proxy may serve
/// it before its API responds. Each poll has three requests, for a service with several instances. The pause between polls is a
/// twentieth of the time so far and at least 1 ms, so that many polls do not slow down a slow proxy further.
pub(super) fn poll(proxy: SocketAddr, host: String, body: &'static str) -> Poll {
    let started = Instant::now();
    spawn_blocking(move || {
        let answers = |_| http::get_from(proxy, &host, "/").is_ok_and(|answer| answer.body == body);
        while started.elapsed() < wait::LONG {
            std::thread::sleep((started.elapsed() / 20).max(Duration::from_millis(1)));
            if (0..3).any(answers) {
                return Ok(load::millis(started.elapsed()));
            }
        }
        Err(format!("{host} does not answer {body:?}"))
    })
}
