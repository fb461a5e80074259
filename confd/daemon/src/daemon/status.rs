//! The agent's status, as shown by `muster up`, `/status` and `/metrics`.
//! `run/publish.rs` builds it.

mod certificates;
mod fork;

use std::collections::BTreeMap;

use agent::clock::unix_seconds;
use agent::metrics::{Exposition, Kind};
use serde::Serialize;
use store_client::mirror::{Cause, FeedStatus};

use confd_backends::error::Reason;
use confd_decide::agent::{Durations, Phase};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Status {
    /// True once every resource has been applied since the start. A later error does not reset it, because the last
    /// good files stay in place; see [`Resource::stale`].
    pub ready: bool,
    pub source: Source,
    /// All resources, by name.
    pub resources: Vec<Resource>,
    /// Problems of the agent itself, one line each.
    pub problems: Vec<String>,
    /// Set while the `--exec` service has exited by itself and has not recovered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_failure: Option<String>,
    /// Present with the built-in proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_workers: Option<catalog::agent::OldWorkers>,
    /// With `onetime`: whether the run succeeded, once it has finished.
    pub finished: Option<bool>,
    /// All keys come from files, so `onetime` does not wait for an error of the source to pass.
    #[serde(skip)]
    pub reads_only_files: bool,
    /// For the status in the store.
    #[serde(skip)]
    pub settings: std::sync::Arc<catalog::change::Reader>,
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
    /// Suggested fix for `error`.
    pub hint: Option<String>,
    /// Category of `error`: `unreachable`, `refused`, `hidden`, `unconfirmed`, `busy` or `invalid`.
    pub reason: Option<&'static str>,
    /// Number of full listings, including the first.
    pub listings: u64,
    pub listings_by_cause: BTreeMap<&'static str, u64>,
    /// Reconnects that needed no new listing.
    pub resumes: u64,
}

impl Source {
    pub(crate) fn new(backend: &'static str, feed: FeedStatus, revision: i64) -> Self {
        let listings = feed.stats.listings;
        let by_cause = Cause::ALL.map(|cause| {
            let count = listings.get(&cause).copied().unwrap_or_default();
            (cause.as_str(), count)
        });
        Self {
            backend,
            endpoint: feed.endpoint,
            revision,
            error: feed.error,
            hint: feed.hint,
            reason: feed.reason.map(Reason::as_str),
            listings: listings.values().sum(),
            listings_by_cause: by_cause.into(),
            resumes: feed.stats.resumes,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Resource {
    /// Name of its file in `conf.d`.
    pub name: String,
    pub state: Phase,
    /// The destination file; empty for a broken resource.
    pub dest: String,
    /// The newest revision at which the file is known to be up to date.
    pub revision: i64,
    /// When the last pass succeeded, in milliseconds since 1970.
    pub succeeded_unix_ms: Option<u64>,
    /// Why the file may be older than the keys.
    pub stale: Option<Stale>,
    /// The service does not run, and is reloaded when it appears.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reload_due: bool,
    /// One line that names the keys which the file lacks because of an error, and the resource with that error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
    /// Names the files in which everybody can read a secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exposed: Option<String>,
    /// The reason why a newer version of the resource or template cannot be used.
    pub load_fault: Option<Problem>,
    /// Why the last pass ran.
    pub because: String,
    /// Failed passes since the last good one.
    pub attempts: u32,
    /// SHA-256 of the content put in place last.
    pub applied: Option<String>,
    /// SHA-256 of the content that the service is confirmed to run on.
    pub reloaded: Option<String>,
    /// Number of replacements, counted across restarts.
    pub generation: u64,
    /// Passes since the start.
    pub passes: u64,
    /// Files put in place since the start.
    pub replaced: u64,
    /// Successful reloads since the start.
    pub reloads: u64,
    /// Failed passes since the start.
    pub failed: u64,
    /// Changes since the start that were merged into an already scheduled pass.
    pub joined: u64,
    /// Rollbacks since the start.
    pub rolled_back: u64,
    /// Durations of all reloads since the start, including failed ones.
    #[serde(skip)]
    pub reload_times: Durations,
    /// Warnings of the last pass.
    pub notes: Vec<String>,
    /// Present if its template reads routes.
    #[serde(skip)]
    pub routing: Option<confd_decide::agent::Routing>,
    #[serde(skip)]
    pub relaying: Option<confd_decide::agent::Relaying>,
    #[serde(skip)]
    pub files: Option<confd_decide::listing::Files>,
    /// With `noop`: whether the file would change.
    pub would_change: bool,
}

/// Why a file is stale.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Stale {
    /// The step that failed: `load`, `render`, `stage`, `check`, `replace`, `reload`, `verify` or `restore`.
    pub step: &'static str,
    /// The render exceeded a limit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub over_limit: bool,
    /// The file keeps its last accepted template and settings, and has the current instances.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub instances_current: bool,
    /// The failure does not count for `--stale-max`.
    #[serde(skip)]
    pub is_advisory: bool,
    #[serde(flatten)]
    pub problem: Problem,
    /// Time of the first failure, in milliseconds since 1970.
    pub since_unix_ms: u64,
}

/// An error message and a suggested fix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub message: String,
    pub hint: Option<String>,
}

impl Status {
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
                "Reconnects that needed no new listing",
                source.resumes,
            ),
        ] {
            text.single(name, kind, help, value);
        }
        text.labelled(
            "confd_source_trouble",
            Kind::Gauge,
            "1 for the reason why some or all keys cannot be read",
            Reason::ALL.map(|reason| {
                let is_match = source.reason == Some(reason.as_str());
                ([("reason", reason.as_str())], flag(is_match))
            }),
        );
        text.labelled(
            "confd_source_listings_total",
            Kind::Counter,
            "Full listings of the keys, by cause",
            source
                .listings_by_cause
                .iter()
                .map(|(cause, count)| ([("cause", *cause)], *count)),
        );
        let per_resource = |value: fn(&Resource) -> u64| {
            self.resources
                .iter()
                .map(move |resource| ([("resource", resource.name.as_str())], value(resource)))
        };
        text.labelled(
            "confd_resource_revision",
            Kind::Gauge,
            "Newest revision at which the file is up to date",
            per_resource(|r| unsigned(r.revision)),
        );
        text.labelled(
            "confd_resource_stale",
            Kind::Gauge,
            "1 while the last pass failed",
            per_resource(|r| u64::from(r.stale.is_some())),
        );
        text.labelled(
            "confd_resource_settings_held_back",
            Kind::Gauge,
            "1 while a stale file has its last accepted settings and the current instances",
            per_resource(|r| {
                u64::from(
                    r.stale
                        .as_ref()
                        .is_some_and(|stale| stale.instances_current),
                )
            }),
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
            per_resource(|r| u64::from(r.load_fault.is_some())),
        );
        text.labelled(
            "confd_resource_attempts",
            Kind::Gauge,
            "Failed passes since the last good one",
            per_resource(|r| u64::from(r.attempts)),
        );
        text.labelled(
            "confd_resource_last_success_timestamp_seconds",
            Kind::Gauge,
            "When the last pass succeeded",
            per_resource(|r| r.succeeded_unix_ms.unwrap_or_default() / 1000),
        );
        text.labelled(
            "confd_resource_passes_total",
            Kind::Counter,
            "Passes started",
            per_resource(|r| r.passes),
        );
        text.labelled(
            "confd_resource_replaced_total",
            Kind::Counter,
            "Files put in place",
            per_resource(|r| r.replaced),
        );
        text.labelled(
            "confd_resource_reloads_total",
            Kind::Counter,
            "Successful reloads",
            per_resource(|r| r.reloads),
        );
        text.labelled(
            "confd_resource_failed_total",
            Kind::Counter,
            "Failed passes",
            per_resource(|r| r.failed),
        );
        text.labelled(
            "confd_resource_joined_total",
            Kind::Counter,
            "Changes merged into an already scheduled pass",
            per_resource(|r| r.joined),
        );
        text.labelled(
            "confd_resource_rolled_back_total",
            Kind::Counter,
            "Rollbacks to older content",
            per_resource(|r| r.rolled_back),
        );
        let name = "confd_resource_reload_duration_seconds";
        let help = "Duration of reloads, including failed ones";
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
        if let Some(old) = &self.old_workers {
            let help = "Workers that reloads have left with open connections";
            text.single("confd_proxy_old_workers", Kind::Gauge, help, old.count);
            let help = "Memory that the old workers had at their start";
            text.single(
                "confd_proxy_old_workers_bytes",
                Kind::Gauge,
                help,
                old.bytes,
            );
            let help = "Old workers that were ended for --proxy-reload-memory";
            text.single(
                "confd_proxy_old_workers_ended_total",
                Kind::Counter,
                help,
                old.ended,
            );
        }
        let now = unix_seconds();
        self.add_certificate_metrics(&mut text, now);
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
        reload_times.observe(Duration::from_millis(20));
        reload_times.observe(Duration::from_millis(480));
        let resource = Resource {
            name: "a\"b".to_owned(),
            state: Phase::Retrying,
            dest: "/d".to_owned(),
            revision: 7,
            succeeded_unix_ms: Some(1_500),
            stale: Some(Stale {
                over_limit: false,
                instances_current: false,
                is_advisory: false,
                step: "check",
                problem: Problem {
                    message: "m".to_owned(),
                    hint: None,
                },
                since_unix_ms: 1,
            }),
            reload_due: false,
            exposed: None,
            waiting: None,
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
            relaying: None,
            files: None,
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
