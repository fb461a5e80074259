//! What the running agent says about itself: to `muster up`, on `/status`, and as metrics.

mod fork;

use std::collections::BTreeMap;

use diagnostics::metrics::{Exposition, Kind};
use serde::Serialize;
use store_client::mirror::{Cause, FeedStatus};

use crate::backends::trouble::Reason;
use crate::decide::agent::Durations;

/// The whole agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Status {
    /// True once every resource has been applied at least once since the start. A fault after that does not take it
    /// back: the last good files stay in force, see [`Resource::stale`].
    pub ready: bool,
    /// The source of keys.
    pub source: Source,
    /// All resources, by name.
    pub resources: Vec<Resource>,
    /// What is wrong with the agent itself, one line each.
    pub problems: Vec<String>,
    /// With `onetime`: whether all went well, as soon as that is known.
    pub finished: Option<bool>,
}

/// The source of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Source {
    /// The kind of source, as `--backend` names it.
    pub backend: &'static str,
    /// The member in use; `None` while there is no connection.
    pub endpoint: Option<String>,
    /// Revision up to which all keys are known; 0 before the first listing.
    pub revision: i64,
    /// Why there is no connection, or why the last one ended.
    pub error: Option<String>,
    /// What to do about it.
    pub hint: Option<String>,
    /// The kind of trouble in one word: `unreachable`, `refused`, `hidden`, `unconfirmed`, `busy` or `invalid`.
    pub reason: Option<&'static str>,
    /// Complete listings read, the first included.
    pub listings: u64,
    /// The same by what made them necessary.
    pub listings_by_cause: BTreeMap<&'static str, u64>,
    /// Reconnects that went on without reading again.
    pub resumes: u64,
}

impl Source {
    /// As its feed tells, with what is known up to `revision`.
    pub(crate) fn of(backend: &'static str, feed: FeedStatus, revision: i64) -> Self {
        let listings = feed.stats.listings;
        let by_cause = Cause::ALL.map(|cause| {
            let count = listings.get(&cause).copied().unwrap_or_default();
            (cause.word(), count)
        });
        Self {
            backend,
            endpoint: feed.endpoint,
            revision,
            error: feed.error,
            hint: feed.hint,
            reason: feed.reason,
            listings: listings.values().sum(),
            listings_by_cause: by_cause.into(),
            resumes: feed.stats.resumes,
        }
    }
}

/// One resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Resource {
    /// Name of its file in `conf.d`.
    pub name: String,
    /// `broken`, `waiting`, `current`, `quiet`, `working`, `retrying` or `rolled-back`.
    pub state: &'static str,
    /// The file it keeps; empty for a broken resource.
    pub dest: String,
    /// Revision up to which the file is known to be right.
    pub revision: i64,
    /// When the last pass succeeded, in milliseconds since 1970.
    pub succeeded_unix_ms: Option<u64>,
    /// Why the file may be older than the keys.
    pub stale: Option<Stale>,
    /// A newer version of the resource or template that cannot be used.
    pub load_fault: Option<Problem>,
    /// Why the last pass ran.
    pub because: String,
    /// Failed passes since the last good one.
    pub attempts: u32,
    /// SHA-256 of the content put in place last.
    pub applied: Option<String>,
    /// SHA-256 of the content the service is proven to run on.
    pub reloaded: Option<String>,
    /// Times content was put in place, over all lives.
    pub generation: u64,
    /// Passes since the start.
    pub passes: u64,
    /// Files put in place since the start.
    pub replaced: u64,
    /// Successful reloads since the start.
    pub reloads: u64,
    /// Failed passes since the start.
    pub failed: u64,
    /// Changes since the start that came while others waited for their pass: passes that were saved.
    pub joined: u64,
    /// Times older content was put back since the start.
    pub rolled_back: u64,
    /// How long the service took to read its file, or to refuse it, each time since the start.
    #[serde(skip)]
    pub reload_times: Durations,
    /// What the last pass left out or did not do as wished.
    pub notes: Vec<String>,
    /// Present if its template reads routes.
    #[serde(skip)]
    pub routing: Option<crate::decide::agent::Routing>,
    /// With `noop`: whether the file would change.
    pub would_change: bool,
}

/// Why a file is stale.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Stale {
    /// The step that failed: `render`, `stage`, `check`, `replace`, `reload`, `verify` or `restore`.
    pub step: &'static str,
    /// The fault.
    #[serde(flatten)]
    pub problem: Problem,
    /// Since when, in milliseconds since 1970.
    pub since_unix_ms: u64,
}

/// A fault in words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub hint: Option<String>,
}

impl Status {
    /// The status as JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default()
    }

    /// The status in the text format of Prometheus.
    pub fn to_metrics(&self) -> String {
        let mut text = Exposition::default();
        let flag = |on: bool| u64::from(on);
        text.single(
            "confd_ready",
            Kind::Gauge,
            "1 once every resource was applied",
            flag(self.ready),
        );
        let source = &self.source;
        for (name, kind, help, value) in [
            (
                "confd_source_connected",
                Kind::Gauge,
                "1 while the store is connected",
                flag(source.endpoint.is_some()),
            ),
            (
                "confd_source_revision",
                Kind::Gauge,
                "Revision up to which keys are known",
                unsigned(source.revision),
            ),
            (
                "confd_source_resumes_total",
                Kind::Counter,
                "Reconnects without reading again",
                source.resumes,
            ),
        ] {
            text.single(name, kind, help, value);
        }
        text.labelled(
            "confd_source_trouble",
            Kind::Gauge,
            "1 for what keeps keys from being read, or some of them",
            Reason::ALL.map(|reason| {
                let is_so = source.reason == Some(reason.word());
                ([("reason", reason.word())], flag(is_so))
            }),
        );
        text.labelled(
            "confd_source_listings_total",
            Kind::Counter,
            "Complete listings read, by what made them necessary",
            source
                .listings_by_cause
                .iter()
                .map(|(cause, count)| ([("cause", *cause)], *count)),
        );
        let each = |value: fn(&Resource) -> u64| {
            self.resources
                .iter()
                .map(move |resource| ([("resource", resource.name.as_str())], value(resource)))
        };
        text.labelled(
            "confd_resource_revision",
            Kind::Gauge,
            "Revision up to which the file is right",
            each(|r| unsigned(r.revision)),
        );
        text.labelled(
            "confd_resource_stale",
            Kind::Gauge,
            "1 while the last pass failed",
            each(|r| u64::from(r.stale.is_some())),
        );
        let stale = self.resources.iter().filter_map(|resource| {
            let step = resource.stale.as_ref()?.step;
            let name = resource.name.as_str();
            Some(([("resource", name), ("step", step)], 1))
        });
        text.labelled(
            "confd_resource_stale_step",
            Kind::Gauge,
            "1 for the step at which the last pass failed",
            stale,
        );
        text.labelled(
            "confd_resource_load_fault",
            Kind::Gauge,
            "1 while the resource or template on disk cannot be used",
            each(|r| u64::from(r.load_fault.is_some())),
        );
        text.labelled(
            "confd_resource_attempts",
            Kind::Gauge,
            "Failed passes since the last good one",
            each(|r| u64::from(r.attempts)),
        );
        text.labelled(
            "confd_resource_last_success_timestamp_seconds",
            Kind::Gauge,
            "When the last pass succeeded",
            each(|r| r.succeeded_unix_ms.unwrap_or_default() / 1000),
        );
        text.labelled(
            "confd_resource_passes_total",
            Kind::Counter,
            "Passes begun",
            each(|r| r.passes),
        );
        text.labelled(
            "confd_resource_replaced_total",
            Kind::Counter,
            "Files put in place",
            each(|r| r.replaced),
        );
        text.labelled(
            "confd_resource_reloads_total",
            Kind::Counter,
            "Successful reloads",
            each(|r| r.reloads),
        );
        text.labelled(
            "confd_resource_failed_total",
            Kind::Counter,
            "Failed passes",
            each(|r| r.failed),
        );
        text.labelled(
            "confd_resource_joined_total",
            Kind::Counter,
            "Changes that joined others and needed no pass of their own",
            each(|r| r.joined),
        );
        text.labelled(
            "confd_resource_rolled_back_total",
            Kind::Counter,
            "Times older content was put back",
            each(|r| r.rolled_back),
        );
        let name = "confd_resource_reload_duration_seconds";
        let help = "How long the service took to read its file, or to refuse it";
        text.metric(name, Kind::Histogram, help);
        for resource in &self.resources {
            let times = &resource.reload_times;
            text.buckets(
                name,
                &[("resource", &resource.name)],
                times.buckets(),
                times.count(),
                times.sum.as_secs_f64(),
            );
        }
        self.add_fork_metrics(&mut text);
        text.text()
    }
}

fn unsigned(value: i64) -> u64 {
    u64::try_from(value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn metrics_are_lines_of_name_labels_and_value() {
        let mut reload_times = Durations::default();
        reload_times.note(Duration::from_millis(20));
        reload_times.note(Duration::from_millis(480));
        let resource = Resource {
            name: "a\"b".to_owned(),
            state: "retrying",
            dest: "/d".to_owned(),
            revision: 7,
            succeeded_unix_ms: Some(1_500),
            stale: Some(Stale {
                step: "check",
                problem: Problem {
                    message: "m".to_owned(),
                    hint: None,
                },
                since_unix_ms: 1,
            }),
            load_fault: None,
            because: "/a changed at revision 7".to_owned(),
            attempts: 3,
            applied: None,
            reloaded: None,
            generation: 1,
            passes: 5,
            replaced: 1,
            reloads: 1,
            failed: 3,
            joined: 4,
            rolled_back: 0,
            reload_times,
            notes: vec![],
            routing: None,
            would_change: false,
        };
        let status = Status {
            ready: true,
            resources: vec![resource],
            ..Status::default()
        };
        let metrics = status.to_metrics();
        for line in [
            "confd_ready 1",
            "confd_resource_stale{resource=\"a\\\"b\"} 1",
            "confd_resource_attempts{resource=\"a\\\"b\"} 3",
            "confd_resource_last_success_timestamp_seconds{resource=\"a\\\"b\"} 1",
            "# TYPE confd_resource_failed_total counter",
            "confd_resource_joined_total{resource=\"a\\\"b\"} 4",
            "# TYPE confd_resource_reload_duration_seconds histogram",
            "confd_resource_reload_duration_seconds_bucket{resource=\"a\\\"b\",le=\"0.01\"} 0",
            "confd_resource_reload_duration_seconds_bucket{resource=\"a\\\"b\",le=\"0.025\"} 1",
            "confd_resource_reload_duration_seconds_bucket{resource=\"a\\\"b\",le=\"+Inf\"} 2",
            "confd_resource_reload_duration_seconds_sum{resource=\"a\\\"b\"} 0.5",
            "confd_resource_reload_duration_seconds_count{resource=\"a\\\"b\"} 2",
        ] {
            assert!(
                metrics.lines().any(|have| have == line),
                "{line}\n{metrics}"
            );
        }
        assert!(status.to_json().contains("\"step\": \"check\""));
    }
}
