//! [pure] How far each service of a run has come, and which steps may be performed together.

use std::time::Duration;

use super::steps::Action;
use crate::deploy::decide::project::{Dependency, Project};

/// Each update asks the engine and the store several times a second, and may double a service's memory.
const TOGETHER_MAX: usize = 8;
/// A container that its restart policy has started this recently must show that it stays up.
const CRASH_LOOP_UPTIME: Duration = Duration::from_secs(10);

/// How far a service has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// It had no change, and has not been checked.
    Unchanged,
    /// It had no change, and is ready.
    Checked,
    /// It is checked when another service needs it, or at the end. It may need a service that starts later.
    Starting,
    Done,
    Failed,
    /// It depends on a service that has failed, or would get the new image of one.
    Skipped,
}

/// A step that has not been performed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Candidate<'a> {
    pub(crate) name: &'a str,
    /// As for an update to an image with which no service has passed yet.
    pub(crate) goes_alone: bool,
    pub(crate) is_served: bool,
    /// It listens and has no route, so the routed services show whether it works.
    pub(crate) is_backend: bool,
}

impl Progress {
    /// Whether this dependency is checked before a step. A first start waits only for the conditions of `depends_on`, as in Compose.
    pub(crate) fn is_awaited(self, need: &Dependency, action: Action) -> bool {
        need.awaits_health() || (self == Self::Starting && action != Action::Start)
    }

    pub(crate) fn blocks(self, need: &Dependency) -> bool {
        matches!(self, Self::Failed | Self::Skipped) && need.is_required()
    }
}

pub(crate) fn is_crashing(restarts: u64, uptime: Duration) -> bool {
    restarts > 0 && uptime < CRASH_LOOP_UPTIME
}

/// The first of the steps that are `left`, and those that need not wait for any earlier one.
pub(crate) fn together<'a>(project: &Project, left: &[Candidate<'a>]) -> Vec<&'a str> {
    let is_free = |(place, one): &(usize, &Candidate<'_>)| {
        let needs = Vec::from_iter(
            project
                .group(one.name)
                .into_iter()
                .flat_map(|member| project.needs(member)),
        );
        let comes_first = |other: &Candidate<'_>| {
            needs.contains(&other.name)
                || (one.is_served && other.is_backend)
                || (one.is_backend && other.is_served)
        };
        *place == 0
            || !(left[0].goes_alone || one.goes_alone || left[..*place].iter().any(comes_first))
    };
    let free = left.iter().enumerate().filter(is_free);
    free.map(|(_, one)| one.name).take(TOGETHER_MAX).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn independent_services_with_a_proven_image_go_together() {
        let services =
            json!({"late": {"depends_on": {"a": {}}}, "later": {"depends_on": {"late": {}}}});
        let project = serde_json::from_value(json!({"name": "p", "services": services})).unwrap();
        for (left, expected) in [
            ("unproven a b", "unproven"),
            ("a unproven b web", "a b web"),
            ("a late b", "a b"),
            ("a later", "a"),
            ("late b", "late b"),
            ("a api web", "a api"),
            ("1 2 3 4 5 6 7 8 9", "1 2 3 4 5 6 7 8"),
        ] {
            let candidate = |name| Candidate {
                name,
                goes_alone: name == "unproven",
                is_served: name == "web",
                is_backend: name == "api",
            };
            assert_eq!(
                together(&project, &Vec::from_iter(left.split(' ').map(candidate))).join(" "),
                expected
            );
        }
    }

    #[test]
    fn a_dependency_is_awaited_or_stops_a_step() {
        for (progress, need, action, expected) in [
            (Progress::Starting, json!({}), Action::Start, [false, false]),
            (Progress::Starting, json!({}), Action::Run, [true, false]),
            (
                Progress::Unchanged,
                json!({"condition": "service_healthy"}),
                Action::Start,
                [true, false],
            ),
            (Progress::Skipped, json!({}), Action::Run, [false, true]),
            (
                Progress::Failed,
                json!({"required": false}),
                Action::Run,
                [false, false],
            ),
        ] {
            let need = serde_json::from_value(need).unwrap();
            assert_eq!(
                [progress.is_awaited(&need, action), progress.blocks(&need)],
                expected,
                "{need:?}"
            );
        }
    }
}
