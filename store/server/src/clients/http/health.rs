//! The health endpoints `/health`, `/livez` and `/readyz`.
//! Their parameters and responses follow etcd.

use std::fmt::Write as _;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use http::{Response, StatusCode};
use serde::Serialize;
use store_machine::alarm::{Alarm, AlarmKind};
use store_machine::auth::Actor;
use store_machine::request::{KeyRange, RangeEnd, RangeRequest};

use super::query::Query;
use super::{json, text};
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::grpc::errors::ApiError;
use crate::clients::grpc::maintenance::{CATCHING_UP, DISK_FULL, alarm_name};
use crate::replica::handle::{Consistency, Failure, StatusReport};

#[derive(Serialize)]
struct Health {
    /// A string instead of a boolean, as in etcd.
    health: &'static str,
    reason: String,
}

/// `GET /health`, with `exclude=NOSPACE` (repeatable) and `serializable=true`.
pub(super) async fn health(api: &Api, query: &Query) -> Response<Body> {
    let excluded: Vec<&str> = query.all("exclude").collect();
    let consistency = if query.all("serializable").any(|value| value == "true") {
        Consistency::Serializable
    } else {
        Consistency::Linearizable
    };
    let (status, health, reason) = match reason(api, &excluded, consistency).await {
        None => {
            api.call_stats.health_success.fetch_add(1, Relaxed);
            (StatusCode::OK, "true", String::new())
        }
        Some(reason) => {
            api.call_stats.health_failures.fetch_add(1, Relaxed);
            tracing::warn!(reason, "not healthy");
            (StatusCode::SERVICE_UNAVAILABLE, "false", reason)
        }
    };
    json(status, &Health { health, reason })
}

/// Why the member is not healthy.
async fn reason(api: &Api, excluded: &[&str], consistency: Consistency) -> Option<String> {
    let unhealthy = match api.handle.status().await {
        Ok(response) => unhealthy_reason(&response.body, excluded, consistency),
        Err(failure) => Some(read_failed(failure)),
    };
    match unhealthy {
        Some(reason) => Some(reason),
        // The serializable form is a liveness probe, as in etcd.
        None if consistency == Consistency::Linearizable && !api.handle.has_caught_up() => {
            Some(CATCHING_UP.to_owned())
        }
        None => read(api, consistency).await.err(),
    }
}

/// Checks the status report for alarms, a full disk and a missing leader.
fn unhealthy_reason(
    report: &StatusReport,
    excluded: &[&str],
    consistency: Consistency,
) -> Option<String> {
    // Another member's CORRUPT alarm does not make this member unhealthy.
    let is_relevant = |alarm: &&Alarm| alarm.kind != AlarmKind::Corrupt || report.corrupt;
    let kinds = report.alarms.iter().filter(is_relevant);
    let mut kinds = kinds.map(|alarm| alarm_name(alarm.kind));
    if let Some(alarm) = kinds.find(|alarm| !excluded.contains(alarm)) {
        return Some(format!("ALARM {alarm}"));
    }
    // Liveness probes exclude NOSPACE because a restart frees no space.
    if report.disk_full && !excluded.contains(&alarm_name(AlarmKind::NoSpace)) {
        return Some(DISK_FULL.to_owned());
    }
    if report.leader == 0 && consistency == Consistency::Linearizable {
        return Some("RAFT NO LEADER".to_owned());
    }
    None
}

/// One small read, to see whether reads are served.
async fn read(api: &Api, consistency: Consistency) -> Result<(), String> {
    let mut request = RangeRequest::latest(KeyRange {
        start: Bytes::from_static(b"health"),
        end: RangeEnd::Single,
    });
    request.keys_only = true;
    // Health needs no login.
    let handle = api.handle.with_actor(Actor::Store);
    match handle.range(request, consistency).await {
        Ok(_) => Ok(()),
        Err(failure) => Err(read_failed(failure)),
    }
}

fn read_failed(failure: Failure) -> String {
    format!("RANGE ERROR:{}", ApiError::from(failure).text())
}

/// A liveness (`livez`) or readiness (`readyz`) probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Probe {
    name: &'static str,
    checks: &'static [Check],
    /// Whether the path names a single check.
    single: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    /// The member answers a read of its own, even while it catches up. A restart would only delay that.
    LocalRead,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::LocalRead | Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run(self, api: &Api) -> Result<(), String> {
        let report = || async {
            let response = api.handle.status().await;
            response.map(|response| response.body).map_err(read_failed)
        };
        match self {
            Self::SerializableRead if !api.handle.has_caught_up() => Err(CATCHING_UP.to_owned()),
            Self::LocalRead | Self::SerializableRead => read(api, Consistency::Serializable).await,
            Self::LinearizableRead => read(api, Consistency::Linearizable).await,
            Self::DataCorruption => {
                if report().await?.corrupt {
                    return Err("alarm activated: CORRUPT".to_owned());
                }
                Ok(())
            }
            Self::NonLearner => {
                if report().await?.learner {
                    return Err("the member is a learner".to_owned());
                }
                Ok(())
            }
        }
    }
}

const LIVEZ: &[Check] = &[Check::LocalRead];
const READYZ: &[Check] = &[
    Check::DataCorruption,
    Check::SerializableRead,
    Check::LinearizableRead,
    Check::NonLearner,
];

/// The paths of all probes and of each of their checks.
pub(super) fn paths() -> Vec<String> {
    let probes = [("/livez", LIVEZ), ("/readyz", READYZ)].into_iter();
    let paths = probes.flat_map(|(probe, checks)| {
        let checks = checks
            .iter()
            .map(move |check| format!("{probe}/{}", check.name()));
        std::iter::once(probe.to_owned()).chain(checks)
    });
    paths.collect()
}

impl Probe {
    /// The probe of `/livez`, `/readyz`, or one check of them such as `/livez/serializable_read`.
    pub(super) fn from_path(path: &str) -> Option<Self> {
        let (name, rest, checks) = match path.strip_prefix("/livez") {
            Some(rest) => ("livez", rest, LIVEZ),
            None => ("readyz", path.strip_prefix("/readyz")?, READYZ),
        };
        if rest.is_empty() {
            return Some(Self {
                name,
                checks,
                single: false,
            });
        }
        let check = rest.strip_prefix('/')?;
        let at = checks.iter().position(|known| known.name() == check)?;
        Some(Self {
            name,
            checks: &checks[at..=at],
            single: true,
        })
    }
}

/// Runs a probe. Supports `verbose` and, unless the path names a single check, repeated `exclude=NAME`. Failures are
/// always verbose.
pub(super) async fn probe(api: &Api, probe: Probe, query: &Query) -> Response<Body> {
    let mut lines = String::new();
    let mut healthy = true;
    for check in probe.checks {
        let name = check.name();
        if !probe.single && query.all("exclude").any(|excluded| excluded == name) {
            continue;
        }
        let outcome = check.run(api).await;
        api.call_stats
            .checks
            .record(probe.name, name, outcome.is_ok());
        // Writing to a string does not fail.
        let _ = match outcome {
            Ok(()) => writeln!(lines, "[+]{name} ok"),
            Err(reason) => {
                healthy = false;
                writeln!(lines, "[-]{name} failed: {reason}")
            }
        };
    }
    if !healthy {
        tracing::warn!(probe = probe.name, lines, "not healthy");
        // Go's servers end an error with a newline.
        lines.push('\n');
        return text(StatusCode::SERVICE_UNAVAILABLE, lines);
    }
    if query.has("verbose") {
        lines.push_str("ok\n");
        return text(StatusCode::OK, lines);
    }
    text(StatusCode::OK, "ok\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_probes() {
        for (path, wanted) in [
            ("/livez", Some(("livez", LIVEZ))),
            ("/readyz", Some(("readyz", READYZ))),
            ("/livez/serializable_read", Some(("livez", LIVEZ))),
            ("/readyz/non_learner", Some(("readyz", &READYZ[3..]))),
            ("/livez/non_learner", None),
            ("/livezz", None),
            ("/livez/", None),
            ("/health", None),
        ] {
            let wanted = wanted.map(|(name, checks)| Probe {
                name,
                checks,
                single: path.matches('/').count() > 1,
            });
            assert_eq!(Probe::from_path(path), wanted, "{path}");
        }
    }

    #[test]
    fn alarms_and_a_missing_leader_make_a_member_unhealthy() {
        let alarm = |kind| Alarm { member: 1, kind };
        let led = StatusReport {
            leader: 1,
            ..Default::default()
        };
        let full = StatusReport {
            alarms: vec![alarm(AlarmKind::NoSpace)],
            ..led.clone()
        };
        let both = StatusReport {
            alarms: vec![alarm(AlarmKind::NoSpace), alarm(AlarmKind::Corrupt)],
            corrupt: true,
            ..led.clone()
        };
        let another = StatusReport {
            alarms: vec![alarm(AlarmKind::Corrupt)],
            ..led.clone()
        };
        let lost = StatusReport::default();
        let (local, linear) = (Consistency::Serializable, Consistency::Linearizable);
        for (report, excluded, consistency, wanted) in [
            (&led, &[][..], linear, None),
            (&full, &[], linear, Some("ALARM NOSPACE")),
            (&full, &["NOSPACE"], linear, None),
            (&both, &["NOSPACE"], linear, Some("ALARM CORRUPT")),
            (&another, &[], linear, None),
            (&lost, &[], linear, Some("RAFT NO LEADER")),
            (&lost, &[], local, None),
        ] {
            let actual = unhealthy_reason(report, excluded, consistency);
            assert_eq!(actual.as_deref(), wanted, "{report:?} {excluded:?}");
        }
    }
}
