//! [pure] Judges the routes' responses while a group of agents is watched. A sidecar does not know which container reads its
//! file, and a caller may fail in place of the program, so every routed instance counts.

use std::time::Duration;

use agent::Failure;

use crate::errors::{Routed, SETTLE};

pub(crate) const HINT: &str = "no key was changed; if those errors have another cause, run the command again, and if you intend them, add --now";

pub(crate) struct Traffic {
    /// From before any agent had the values.
    before: Routed,
    /// The start of a group's watch, and the observation after which its requests count.
    earlier: Option<(Duration, Routed)>,
}

impl Traffic {
    pub(crate) const fn new(before: Routed) -> Self {
        Self {
            before,
            earlier: None,
        }
    }

    /// `since` is the start of the group's watch. The requests that its restart has cut are not counted.
    pub(crate) fn judge(
        &mut self,
        now: Duration,
        since: Duration,
        routed: Routed,
    ) -> Option<Failure> {
        match &mut self.earlier {
            Some((start, earlier)) if *start == since && now >= since + SETTLE => {
                earlier.skip_gap(&routed);
                let text = routed.failing(earlier, &self.before)?;
                Some(Failure::new(text).hint(HINT))
            }
            _ => {
                self.earlier = Some((since, routed));
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use catalog::traffic::Tally;

    use super::*;
    use crate::errors::{InstanceKey, Requests};

    #[test]
    fn only_errors_after_the_restart_and_above_the_usual_share_fail_a_change() {
        let routed = |requests, errors| {
            let total = Tally { requests, errors };
            let recent = total;
            Routed {
                instances: [(InstanceKey::new("web", "h1"), Requests { total, recent })].into(),
                ..Routed::default()
            }
        };
        // The errors of 100 requests before the change, and the total after each second of 100 more.
        for (usual, errors, failed_at) in [
            (0, [0, 0, 0, 0], None),
            (0, [50, 90, 90, 90], None),
            (0, [0, 0, 0, 90], Some(3)),
            (50, [100, 150, 200, 250], None),
        ] {
            let mut traffic = Traffic::new(routed(100, usual));
            let found = (0..).zip(errors).find_map(|(second, errors)| {
                let (now, routed) = (
                    Duration::from_secs(second),
                    routed(200 + 100 * second, errors),
                );
                traffic.judge(now, Duration::ZERO, routed).map(|_| second)
            });
            assert_eq!(found, failed_at, "{errors:?}");
        }
    }
}
