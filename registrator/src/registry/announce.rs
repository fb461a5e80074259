//! Publishes the agent's status in the store, on its lease. The status is written only when it changes, and
//! rate-limited by `store_client::announce::Pacer`.

use std::collections::BTreeMap;

use ::agent::clock::unix_nanos;
use catalog::agent::{self, Agent, Registrator};
use catalog::record::State;
use catalog::timestamp;
use store_client::announce::{Pacer, StatusValue};
use tokio::sync::watch;

use crate::decide::agent::Input;
use crate::decide::status::Status;

/// One minute. A container without an instance is counted only after this time, so that a short job causes no write.
const JOB_NANOS: i64 = 60_000_000_000;

/// Decides when to publish which status.
pub(crate) struct Announcer {
    since: String,
    pacer: Pacer<Status>,
    /// Revision of this agent's last write.
    revision: i64,
    /// Whether publishing is disabled, or was rejected by the store.
    disabled: bool,
    settings: BTreeMap<String, String>,
}

impl Announcer {
    /// Publishes nothing if `wanted` is false.
    pub(crate) fn new(
        status: watch::Receiver<Status>,
        wanted: bool,
        settings: BTreeMap<String, String>,
    ) -> Self {
        let since = u64::try_from(unix_nanos() / 1_000_000).unwrap_or(0);
        Self {
            since: timestamp::format_millis(since),
            pacer: Pacer::new(status),
            revision: 0,
            disabled: !wanted,
            settings,
        }
    }

    /// Resets for a new session, in which the published status is unknown.
    pub(crate) fn reset(&mut self, leased: &Input) {
        self.pacer.reset();
        self.observe_revision(leased);
    }

    /// Records the revision from a registry response.
    pub(crate) fn observe_revision(&mut self, input: &Input) {
        let revision = match input {
            Input::Committed { revision, .. } => *revision,
            Input::Leased { stored, .. } => {
                let revisions = stored.iter().map(|(_, stored)| stored.mod_revision);
                revisions.max().unwrap_or(0)
            }
            _ => 0,
        };
        self.revision = self.revision.max(revision);
    }

    /// Waits until a status is due and returns it. Safe to cancel.
    pub(crate) async fn due(&mut self) -> String {
        let summarize = |status: &Status| {
            status_value(Registrator {
                settings: self.settings.clone(),
                ..registrator(status, &self.since, self.revision)
            })
        };
        if !self.disabled
            && let Some(value) = self.pacer.due(summarize).await
        {
            return value;
        }
        std::future::pending().await
    }

    /// Stops publishing after the store has rejected the write.
    pub(crate) fn disable(&mut self, reason: &str) {
        tracing::info!("cannot publish this agent's status: {reason}");
        self.disabled = true;
    }
}

fn registrator(status: &Status, since: &str, revision: i64) -> Registrator {
    let mut withheld = Vec::from_iter(&status.withheld);
    withheld.sort_by_key(|one| (one.state != State::Down, &one.container));
    withheld.truncate(agent::WITHHELD_MAX);
    let mut unrouted = Vec::from_iter(&status.unrouted);
    unrouted.sort();
    unrouted.truncate(agent::WITHHELD_MAX);
    Registrator {
        version: agent::VERSION,
        node: status.node.clone(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
        since: since.to_owned(),
        revision,
        containers: lasting_containers(status, unix_nanos()),
        services: status.services.len(),
        instances: status.services.values().map(Vec::len).sum(),
        pending: status.pending,
        error: status
            .faults
            .first()
            .map(|fault| agent::line(&format!("{}: {}", fault.subject, fault.text))),
        addresses: status.addresses.clone(),
        unpublished: status.unpublished,
        on_demand: status.on_demand,
        stand_ins: status.has_stand_ins,
        withheld: withheld.into_iter().cloned().collect(),
        unrouted: unrouted.into_iter().cloned().collect(),
        report: Some(Box::new(status.report.clone())),
        ..Registrator::default()
    }
}

fn lasting_containers(status: &Status, now_nanos: i64) -> usize {
    let starts = status.unregistered_since_nanos.iter();
    let jobs = starts
        .filter(|since| since.is_none_or(|since| now_nanos.saturating_sub(since) < JOB_NANOS));
    status.containers.saturating_sub(jobs.count())
}

fn status_value(registrator: Registrator) -> StatusValue {
    let value = Agent::Registrator(registrator).to_json();
    StatusValue {
        stable_part: value.clone(),
        value,
        ..StatusValue::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::status::Fault;

    #[test]
    fn a_container_without_an_instance_is_counted_after_a_minute() {
        let status = Status {
            containers: 3,
            unregistered_since_nanos: vec![None, Some(5)],
            ..Status::default()
        };
        assert_eq!(lasting_containers(&status, JOB_NANOS + 4), 1);
        assert_eq!(lasting_containers(&status, JOB_NANOS + 5), 2);
    }

    #[test]
    fn the_status_value_summarizes_the_agent() {
        let status = Status {
            node: "n1".into(),
            addresses: vec!["10.0.0.5".parse().unwrap()],
            containers: 3,
            pending: 1,
            faults: vec![Fault::new("web", "no address\nat all", None)],
            ..Status::default()
        };
        let actual = status_value(registrator(&status, "2026-11-20T04:48:44.123Z", 9));
        let Some(Agent::Registrator(read)) = Agent::from_json(actual.value.as_bytes()) else {
            panic!("{}", actual.value);
        };
        assert_eq!(
            (
                read.node.as_str(),
                read.containers,
                read.pending,
                read.revision
            ),
            ("n1", 3, 1, 9)
        );
        assert_eq!(read.error.as_deref(), Some("web: no address"));
        assert_eq!(read.addresses, status.addresses);
    }
}
