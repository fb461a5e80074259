//! The DNS server's Prometheus metrics.
//! Built from the latest status and the query counters.

use std::time::Duration;

use agent::metrics::{Exposition, Kind};

use crate::counts::{BOUNDS_US, Counts};
use crate::status::Status;

/// Renders the metrics page. `age` is the age of the name table, `None` before the first read.
pub(crate) fn metrics(status: &Status, counts: &Counts, age: Option<Duration>) -> String {
    let mut page = Exposition::default();
    let flag = |value| f64::from(u8::from(value));
    #[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52")]
    let number = |count: usize| count as f64;
    for (name, help, value) in [
        (
            "ready",
            "Whether the server answers queries for services.",
            flag(status.ready),
        ),
        (
            "store_up",
            "Whether the store is connected.",
            flag(status.store.endpoint.is_some()),
        ),
        (
            "mirror_age_seconds",
            "Time since the store connection was lost; 0 while connected.",
            age.unwrap_or_default().as_secs_f64(),
        ),
        (
            "services",
            "Services in the registry.",
            number(status.services),
        ),
        (
            "instances",
            "Instances in the registry, in any state.",
            number(status.instances),
        ),
        ("hosts", "Hosts with a name.", number(status.hosts)),
        (
            "nameless_services",
            "Services without a DNS name.",
            number(status.nameless.len()),
        ),
    ] {
        page.single(&format!("muster_dns_{name}"), Kind::Gauge, help, value);
    }
    let name = "muster_dns_queries_total";
    page.metric(name, Kind::Counter, "Queries by type and outcome.");
    for (kind, outcome, count) in counts.questions().filter(|(.., count)| *count > 0) {
        page.sample(name, &[("type", kind), ("outcome", outcome)], count);
    }
    let name = "muster_dns_answer_seconds";
    page.metric(
        name,
        Kind::Histogram,
        "Time from receiving a query to its response.",
    );
    let bounds = BOUNDS_US.map(|bound| Duration::from_micros(bound).as_secs_f64());
    let buckets = bounds.into_iter().zip(counts.buckets());
    let (count, sum) = counts.total();
    page.buckets(name, &[], buckets, count, sum.as_secs_f64());
    page.text()
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::RecordType;

    use super::*;
    use crate::counts::Outcome;

    #[test]
    fn questions_are_counted_by_type_and_outcome() {
        let counts = Counts::default();
        let took = Duration::from_micros(20);
        counts.record(Some(RecordType::A), Outcome::Answered, took);
        counts.record(Some(RecordType::A), Outcome::Answered, took);
        counts.record(Some(RecordType::MX), Outcome::NoData, took);
        counts.record(None, Outcome::Malformed, Duration::from_secs(2));
        let page = metrics(&Status::default(), &counts, None);
        for line in [
            "muster_dns_queries_total{type=\"A\",outcome=\"answered\"} 2",
            "muster_dns_queries_total{type=\"other\",outcome=\"nodata\"} 1",
            "muster_dns_queries_total{type=\"other\",outcome=\"malformed\"} 1",
            "muster_dns_answer_seconds_bucket{le=\"0.00001\"} 0",
            "muster_dns_answer_seconds_bucket{le=\"0.000025\"} 3",
            "muster_dns_answer_seconds_bucket{le=\"1\"} 3",
            "muster_dns_answer_seconds_bucket{le=\"+Inf\"} 4",
            "muster_dns_answer_seconds_count 4",
            "muster_dns_ready 0",
            "muster_dns_mirror_age_seconds 0",
        ] {
            assert!(
                page.lines().any(|actual| actual == line),
                "{line} in\n{page}"
            );
        }
    }
}
