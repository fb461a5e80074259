//! Task progress. The keys of a task:
//! ```text
//!   <prefix>/<task>/worker    the current worker, under its lease
//!   <prefix>/<task>/report    the latest report, which outlives the worker
//! ```

use serde::{Deserialize, Serialize};

/// A worker's latest report, stored as JSON in the `report` key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) state: ReportedState,
    /// Free-form progress text.
    pub(crate) progress: String,
    pub(crate) worker: String,
    /// Create revision of the `worker` key. Distinguishes successive workers and fences their writes.
    pub(crate) token: i64,
}

/// The state that a worker reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ReportedState {
    Running,
    Done,
    Failed,
}

/// The state of a task, derived from its report and its worker's liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// No worker has started it.
    Waiting,
    /// Its worker is alive.
    Running,
    Done,
    /// Its worker reported a failure.
    Failed,
    /// Its worker disappeared while running.
    Lost,
}

impl Stage {
    /// The stage's name in the output.
    #[must_use]
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Lost => "lost",
        }
    }
}

impl Report {
    #[must_use]
    pub(crate) fn to_json(&self) -> String {
        // Serializing strings and numbers cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    #[must_use]
    pub(crate) fn from_json(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// Derives the stage from the latest report and the create revision of the `worker` key, if they exist.
#[must_use]
pub(crate) fn stage(report: Option<&Report>, worker: Option<i64>) -> Stage {
    match (report, worker) {
        // A new worker has not reported yet. Ignore its predecessor's report.
        (None, Some(_)) => Stage::Running,
        (Some(report), Some(token)) if report.token != token => Stage::Running,
        (None, None) => Stage::Waiting,
        (Some(report), worker) => match (report.state, worker) {
            (ReportedState::Done, _) => Stage::Done,
            (ReportedState::Failed, _) => Stage::Failed,
            (ReportedState::Running, Some(_)) => Stage::Running,
            (ReportedState::Running, None) => Stage::Lost,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_s_stage_follows_from_its_report_and_worker() {
        let report = |state| Report {
            state,
            progress: "half".into(),
            worker: "a:1".into(),
            token: 7,
        };
        for (expected, worker, wanted) in [
            (None, None, Stage::Waiting),
            (None, Some(7), Stage::Running),
            (Some(ReportedState::Running), Some(7), Stage::Running),
            (Some(ReportedState::Running), None, Stage::Lost),
            (Some(ReportedState::Done), None, Stage::Done),
            (Some(ReportedState::Done), Some(7), Stage::Done),
            (Some(ReportedState::Failed), None, Stage::Failed),
            // The next worker has not reported anything yet.
            (Some(ReportedState::Running), Some(9), Stage::Running),
            (Some(ReportedState::Done), Some(9), Stage::Running),
        ] {
            assert_eq!(
                stage(expected.map(report).as_ref(), worker),
                wanted,
                "{expected:?} {worker:?}"
            );
        }
        let json = report(ReportedState::Done).to_json();
        assert_eq!(
            json,
            r#"{"state":"done","progress":"half","worker":"a:1","token":7}"#
        );
        assert_eq!(
            Report::from_json(json.as_bytes()),
            Some(report(ReportedState::Done))
        );
        assert_eq!(Report::from_json(b"half"), None);
    }
}
