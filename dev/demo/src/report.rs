//! Prints the demo's output: step headings, registry, rendered servers, timings and request counts.
//! Only formats; the data comes from the journal and the client.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::client::StepStats;
use crate::journal::{Timeline, between};

pub(crate) fn heading(number: usize, title: &str) {
    let rule = "─".repeat(72_usize.saturating_sub(title.chars().count()));
    println!("\n── {number}. {title} {rule}");
}

/// Prints each key with a summary of its record.
pub(crate) fn registry(registry: &BTreeMap<String, String>) {
    println!("registered in the store:");
    for (key, value) in registry {
        println!("  {key}  {}", summary(value));
    }
}

/// Address, port and state of a record. A value that is not JSON is returned unchanged.
fn summary(value: &str) -> String {
    let Ok(record) = serde_json::from_str::<serde_json::Value>(value) else {
        return value.to_owned();
    };
    let text = |name: &str| {
        record.get(name).map(|field| {
            field
                .as_str()
                .map_or_else(|| field.to_string(), str::to_owned)
        })
    };
    let parts = [text("address"), text("port"), text("state")];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// The lines of the rendered file that name servers.
pub(crate) fn upstreams(file: &str) {
    println!("rendered for nginx:");
    for line in crate::journal::server_lines(file) {
        println!("  {line}");
    }
}

/// Prints the time from each container's start to each stage.
pub(crate) fn print_start_latencies(timelines: &[(String, Timeline)]) {
    println!(
        "time from container start to:           key in store   file on disk   first response"
    );
    for (instance, timeline) in timelines {
        println!(
            "  {instance:36} {:>12}   {:>12}   {:>12}",
            ms(between(timeline.started, timeline.registered)),
            ms(between(timeline.started, timeline.rendered)),
            ms(between(timeline.started, timeline.first_response)),
        );
    }
}

/// Prints the time from the signal until the instance was out of service.
pub(crate) fn print_stop_latency(instance: &str, timeline: &Timeline) {
    println!(
        "time from the signal to:                      removal from file         last response"
    );
    println!(
        "  {instance:36} {:>23}   {:>19}",
        ms(between(timeline.signalled, timeline.removed_from_file)),
        ms(between(timeline.signalled, timeline.last_response)),
    );
}

pub(crate) fn requests(count: &StepStats) {
    println!(
        "requests in this step: {} answered, {} failed; slowest fast request {}",
        count.succeeded,
        count.failed,
        ms(Some(count.slowest))
    );
    for failure in &count.failures {
        println!("  failed: {failure}");
    }
}

fn ms(duration: Option<Duration>) -> String {
    duration.map_or_else(
        || "not seen".to_owned(),
        |duration| format!("{:.1} ms", duration.as_secs_f64() * 1e3),
    )
}
