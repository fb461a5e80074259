//! Pure: The counts as Prometheus metrics. Requests are counted per instance, and durations per route, because a
//! histogram has 16 series.

use agent::metrics::{Exposition, Kind};
use catalog::traffic::Instance;

use super::line::Request;

const REQUESTS: &str = "muster_route_requests_total";
const DURATION: &str = "muster_route_request_duration_seconds";
pub const METRICS: [&str; 2] = [DURATION, REQUESTS];
const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];
/// Prometheus' default buckets, and one more at each end.
const BOUNDS_MS: [u64; 13] = [
    1, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 60_000,
];

/// One route since counting began.
pub(super) struct Totals {
    pub(super) route: String,
    pub(super) service: String,
    /// The requests by class. An empty instance stands for the proxy's own answers.
    pub(super) instances: Vec<(Instance, [u64; 5])>,
    pub(super) durations: Histogram,
}

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Histogram {
    buckets: [u64; BOUNDS_MS.len() + 1],
    sum_ms: u64,
}

impl Histogram {
    pub(super) fn count(&mut self, request: &Request<'_>) {
        if let Some(duration_ms) = request.duration_ms.map(u64::from) {
            self.buckets[BOUNDS_MS.partition_point(|bound| *bound < duration_ms)] += 1;
            self.sum_ms += duration_ms;
        }
    }
}

pub(super) fn page(routes: &[Totals]) -> String {
    let mut page = Exposition::default();
    page.metric(
        REQUESTS,
        Kind::Counter,
        "Requests by route, instance and status class. The proxy's own answers have no container.",
    );
    for one in routes {
        for (instance, classes) in &one.instances {
            // 5xx begins at 0, so that Prometheus sees the first errors as an increase.
            let classes = CLASSES.into_iter().zip(classes);
            for (class, count) in classes.filter(|(class, count)| **count > 0 || *class == "5xx") {
                let labels = [
                    ("route", &*one.route),
                    ("service", &one.service),
                    ("host", &instance.host),
                    ("container", &instance.container),
                    // A container that is created again has the same name.
                    ("id", &instance.id),
                    ("class", class),
                ];
                page.sample(REQUESTS, &labels, count);
            }
        }
    }
    page.metric(
        DURATION,
        Kind::Histogram,
        "Time from the first byte of a request to the last of its response, without WebSockets.",
    );
    let bounds_us = BOUNDS_MS.map(|bound| bound * 1000);
    for one in routes {
        let labels = [("route", &*one.route), ("service", &one.service)];
        let Histogram { buckets, sum_ms } = &one.durations;
        page.times(
            DURATION,
            &labels,
            &bounds_us,
            buckets,
            sum_ms.saturating_mul(1000),
        );
    }
    page.text()
}
