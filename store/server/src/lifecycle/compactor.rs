//! Forgets old versions by itself: by age or by count (`--auto-compaction-mode`). Without these flags it keeps all history,
//! as etcd does, until history uses a significant share of the quota. So a client that has seen no change for days can
//! resume where it was, and history alone never fills the quota.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use store_machine::auth::Actor;
use store_machine::command::Command;
use store_machine::error::Refusal;
use store_machine::revision::Revision;
use tokio::time::{Instant, MissedTickBehavior};

use crate::clients::api::Api;
use crate::config::AutoCompaction;
use crate::replica::handle::Failure;

/// Between two compactions by count: etcd's five minutes.
const REVISIONS_PERIOD: Duration = Duration::from_mins(5);

/// Samples of the revision per retention period: a version is kept at most a tenth longer than asked.
const SAMPLES: u32 = 10;

/// Shortest time between two samples, whatever the retention: a compaction is an entry in the log.
const SAMPLE_MIN: Duration = Duration::from_millis(100);

/// Room that is divided between present keys and history when the quota is off: the default quota.
const ROOM_WITHOUT_QUOTA: u64 = 2 << 30;

/// Runs until the server closes.
pub(crate) async fn run(
    api: Arc<Api>,
    mode: AutoCompaction,
    quota_bytes: u64,
    history_look: Duration,
) {
    let (period, mut policy) = match mode {
        AutoCompaction::Off => return,
        AutoCompaction::Bounded => (history_look, Policy::Room(None)),
        AutoCompaction::Periodic(retention) => {
            let period = (retention / SAMPLES).max(SAMPLE_MIN);
            (period, Policy::Age(VecDeque::new()))
        }
        AutoCompaction::Revisions(kept) => (REVISIONS_PERIOD, Policy::Count(kept)),
    };
    let mut ticks = tokio::time::interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            // Safe to cancel: it stays cancelled.
            () = api.closing.cancelled() => return,
            // Safe to cancel: a tick not returned is returned next time.
            _ = ticks.tick() => {}
        }
        let counters = api.handle.counters();
        let revision = Revision(i64::try_from(counters.revision.get()).unwrap_or(0));
        let compacted = Revision(i64::try_from(counters.compacted_revision.get()).unwrap_or(0));
        let history = History::of(
            quota_bytes,
            counters.size_bytes.get(),
            counters.size_in_use_bytes.get(),
        );
        let target = policy.target(compacted, revision, history);
        // One member is enough; the others only note what there is.
        let target = target.filter(|target| *target > compacted);
        if let Some(target) = target.filter(|_| counters.leader.get() == api.handle.member_id()) {
            compact(&api, target).await;
        }
    }
}

/// How much of the room that present keys leave is taken by their history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum History {
    /// Less than a quarter: nothing is forgotten.
    Small,
    /// A quarter or more: the older half of the revisions is forgotten.
    Significant,
    /// Half or more: all but the newest is forgotten.
    Crowding,
}

impl History {
    fn of(quota_bytes: u64, size_bytes: u64, in_use_bytes: u64) -> Self {
        let room = match quota_bytes {
            u64::MAX => ROOM_WITHOUT_QUOTA,
            _ => quota_bytes.saturating_sub(in_use_bytes),
        };
        let taken = size_bytes.saturating_sub(in_use_bytes);
        match taken {
            0 => Self::Small,
            taken if taken >= room.div_ceil(2) => Self::Crowding,
            taken if taken >= room / 4 => Self::Significant,
            _ => Self::Small,
        }
    }
}

/// What to forget.
enum Policy {
    /// What was overwritten before the oldest of these samples of the revision.
    Age(VecDeque<Revision>),
    /// What takes too much room; never what was written since the last look, at this revision.
    Room(Option<Revision>),
    /// All but so many revisions.
    Count(u64),
}

impl Policy {
    /// The revision to compact at, now that the store is at `revision` and was compacted at `compacted`.
    fn target(
        &mut self,
        compacted: Revision,
        revision: Revision,
        history: History,
    ) -> Option<Revision> {
        match self {
            Self::Age(samples) => oldest(samples, revision, SAMPLES as usize),
            Self::Room(last) => {
                let last = last.replace(revision)?;
                let half = Revision(compacted.0.midpoint(revision.0));
                match history {
                    History::Small => None,
                    History::Significant => Some(last.min(half)),
                    History::Crowding => Some(last),
                }
            }
            Self::Count(kept) => {
                let target = revision.0.checked_sub_unsigned(*kept)?;
                (target > 0).then_some(Revision(target))
            }
        }
    }
}

/// Notes a sample, and gives out the youngest of those that are more than are kept.
fn oldest(samples: &mut VecDeque<Revision>, now: Revision, kept: usize) -> Option<Revision> {
    samples.push_back(now);
    let more = samples.len().saturating_sub(kept);
    samples.drain(..more).next_back()
}

async fn compact(api: &Api, revision: Revision) {
    let command = Command::Compact { revision }.by(Some(Actor::Store));
    match api.handle.propose(command).await {
        Ok(_) => tracing::info!(%revision, "forgot versions overwritten at or below this revision"),
        // Nothing was written since the last time, or a person was faster.
        Err(Failure::Refused(Refusal::Compacted)) => {}
        Err(failure) => {
            tracing::warn!(%revision, ?failure, "failed to forget old versions; tried again later");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_age_the_oldest_sample_decides() {
        let mut policy = Policy::Age(VecDeque::new());
        let mut target = |revision| {
            let target = policy.target(Revision(0), Revision(revision), History::Small);
            target.map(|revision| revision.0)
        };
        for tick in 0..10 {
            assert_eq!(target(100 + tick), None);
        }
        assert_eq!(target(110), Some(100));
        assert_eq!(target(200), Some(101));
    }

    #[test]
    fn without_flags_history_is_kept_until_it_takes_room() {
        use History::{Crowding, Significant, Small};
        let mut policy = Policy::Room(None);
        for (compacted, revision, history, wanted) in [
            // Nothing is forgotten before the second look.
            (0, 100, Crowding, None),
            // Days may pass.
            (0, 100, Small, None),
            (0, 1_000, Small, None),
            (0, 2_000, Significant, Some(1_000)),
            // What was written since the last look stays.
            (1_000, 9_000, Significant, Some(2_000)),
            (2_000, 10_000, Crowding, Some(9_000)),
            (9_000, 10_000, Small, None),
        ] {
            let target = policy.target(Revision(compacted), Revision(revision), history);
            assert_eq!(target, wanted.map(Revision), "{revision}");
        }
    }

    #[test]
    fn history_is_measured_by_the_room_that_present_keys_leave() {
        use History::{Crowding, Significant, Small};
        for (quota, size, in_use, wanted) in [
            (1_000, 0, 0, Small),
            (1_000, 249, 0, Small),
            (1_000, 250, 0, Significant),
            (1_000, 500, 0, Crowding),
            (1_000, 800, 800, Small),
            (1_000, 849, 800, Small),
            (1_000, 850, 800, Significant),
            (1_000, 900, 800, Crowding),
            (1_000, 1_200, 1_100, Crowding),
            (1_000, 1_100, 1_100, Small),
            (u64::MAX, 3 << 30, 3 << 30, Small),
            (u64::MAX, 4 << 30, 3 << 30, Crowding),
        ] {
            assert_eq!(History::of(quota, size, in_use), wanted, "{size} {in_use}");
        }
    }

    #[test]
    fn by_count_the_newest_are_kept() {
        for (kept, revision, wanted) in [
            (10, 1, None),
            (10, 10, None),
            (10, 11, Some(1)),
            (10, 500, Some(490)),
            (u64::MAX, 5, None),
        ] {
            let target =
                Policy::Count(kept).target(Revision(0), Revision(revision), History::Small);
            assert_eq!(target, wanted.map(Revision));
        }
    }
}
