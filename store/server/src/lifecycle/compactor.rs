//! Automatic compaction by age or revision count (`--auto-compaction-mode`).
//!
//! By default all history is kept, as in etcd, until it uses a significant share of the quota. A client that has seen
//! no change for days can then still resume, and history alone never exhausts the quota.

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

/// Interval between compactions in revision mode, as in etcd.
const REVISIONS_PERIOD: Duration = Duration::from_mins(5);

/// Revision samples per retention period. History is kept at most 10 % longer than configured.
const SAMPLES: u32 = 10;

/// Minimum sampling interval, because each compaction adds a log entry.
const SAMPLE_MIN: Duration = Duration::from_millis(100);

/// Space assumed for history if the quota is disabled: the default quota.
const SPACE_WITHOUT_QUOTA: u64 = 2 << 30;

/// Runs until the server closes.
pub(crate) async fn run(
    api: Arc<Api>,
    mode: AutoCompaction,
    quota_bytes: u64,
    history_bytes_max: u64,
    history_check_interval: Duration,
) {
    let (period, mut policy) = match mode {
        AutoCompaction::Off => return,
        AutoCompaction::Bounded => (history_check_interval, Policy::Size(None)),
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
            // Safe to cancel: no tick is lost.
            _ = ticks.tick() => {}
        }
        let counters = api.handle.counters();
        let revision = Revision(i64::try_from(counters.revision.get()).unwrap_or(0));
        let compacted = Revision(i64::try_from(counters.compacted_revision.get()).unwrap_or(0));
        // A compaction applies to all keys, so one key that needs its history lifts the limit.
        let limit_bytes = if counters.has_short_history.get() == 1 {
            history_bytes_max
        } else {
            u64::MAX
        };
        let history = History::classify(
            quota_bytes,
            limit_bytes,
            counters.size_bytes.get(),
            counters.size_in_use_bytes.get(),
        );
        let target = policy.target(compacted, revision, history);
        // Only the leader compacts. Followers just record samples.
        let target = target.filter(|target| *target > compacted);
        if let Some(target) = target.filter(|_| counters.leader.get() == api.handle.member_id()) {
            compact(&api, target).await;
        }
    }
}

/// The size of history, relative to its space: the quota not used by current keys, and at most four times its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum History {
    /// Less than a quarter: keep everything.
    Small,
    /// A quarter or more: compact the older half of the revisions.
    Significant,
    /// Half or more: compact up to the previous check.
    Excessive,
}

impl History {
    fn classify(
        quota_bytes: u64,
        history_bytes_max: u64,
        size_bytes: u64,
        in_use_bytes: u64,
    ) -> Self {
        let space = match quota_bytes {
            u64::MAX => SPACE_WITHOUT_QUOTA,
            _ => quota_bytes.saturating_sub(in_use_bytes),
        };
        let space = space.min(history_bytes_max.saturating_mul(4));
        let history_bytes = size_bytes.saturating_sub(in_use_bytes);
        match history_bytes {
            0 => Self::Small,
            history_bytes if history_bytes >= space.div_ceil(2) => Self::Excessive,
            history_bytes if history_bytes >= space / 4 => Self::Significant,
            _ => Self::Small,
        }
    }
}

/// Chooses the revision to compact at.
enum Policy {
    /// Compact at the oldest of these revision samples.
    Age(VecDeque<Revision>),
    /// Compact by size, but never beyond this revision, which was current at the previous check.
    Size(Option<Revision>),
    /// Keep this many revisions.
    Count(u64),
}

impl Policy {
    /// Returns the revision to compact at, given the last compacted and the current revision.
    fn target(
        &mut self,
        compacted: Revision,
        revision: Revision,
        history: History,
    ) -> Option<Revision> {
        match self {
            Self::Age(samples) => oldest(samples, revision, SAMPLES as usize),
            Self::Size(last) => {
                let last = last.replace(revision)?;
                let half = Revision(compacted.0.midpoint(revision.0));
                match history {
                    History::Small => None,
                    History::Significant => Some(last.min(half)),
                    History::Excessive => Some(last),
                }
            }
            Self::Count(kept) => {
                let target = revision.0.checked_sub_unsigned(*kept)?;
                (target > 0).then_some(Revision(target))
            }
        }
    }
}

/// Adds a sample, evicts all but the newest `kept`, and returns the newest evicted one.
fn oldest(samples: &mut VecDeque<Revision>, now: Revision, kept: usize) -> Option<Revision> {
    samples.push_back(now);
    let more = samples.len().saturating_sub(kept);
    samples.drain(..more).next_back()
}

async fn compact(api: &Api, revision: Revision) {
    let command = Command::Compact { revision }.with_actor(Some(Actor::Store));
    match api.handle.propose(command).await {
        Ok(_) => tracing::info!(%revision, "compacted history automatically"),
        // Nothing was written since the last run, or a client compacted first.
        Err(Failure::Refused(Refusal::Compacted)) => {}
        Err(failure) => {
            tracing::warn!(%revision, ?failure, "automatic compaction failed; will retry");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_by_age_uses_the_oldest_sample() {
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
        use History::{Excessive, Significant, Small};
        let mut policy = Policy::Size(None);
        for (compacted, revision, history, wanted) in [
            // The first check never compacts.
            (0, 100, Excessive, None),
            // Days may pass.
            (0, 100, Small, None),
            (0, 1_000, Small, None),
            (0, 2_000, Significant, Some(1_000)),
            // Writes since the previous check are kept.
            (1_000, 9_000, Significant, Some(2_000)),
            (2_000, 10_000, Excessive, Some(9_000)),
            (9_000, 10_000, Small, None),
        ] {
            let target = policy.target(Revision(compacted), Revision(revision), history);
            assert_eq!(target, wanted.map(Revision), "{revision}");
        }
    }

    #[test]
    fn history_is_measured_by_the_room_that_present_keys_leave() {
        use History::{Excessive, Significant, Small};
        for (quota, size, in_use, wanted) in [
            (1_000, 0, 0, Small),
            (1_000, 249, 0, Small),
            (1_000, 250, 0, Significant),
            (1_000, 500, 0, Excessive),
            (1_000, 800, 800, Small),
            (1_000, 849, 800, Small),
            (1_000, 850, 800, Significant),
            (1_000, 900, 800, Excessive),
            (1_000, 1_200, 1_100, Excessive),
            (1_000, 1_100, 1_100, Small),
            (u64::MAX, 3 << 30, 3 << 30, Small),
            (u64::MAX, 4 << 30, 3 << 30, Excessive),
        ] {
            assert_eq!(
                History::classify(quota, u64::MAX, size, in_use),
                wanted,
                "{size} {in_use}"
            );
        }
    }

    #[test]
    fn a_limit_for_history_applies_beside_the_quota() {
        use History::{Excessive, Significant, Small};
        for (quota, history, wanted) in [
            (10_000, 99, Small),
            (10_000, 100, Significant),
            (10_000, 200, Excessive),
            (u64::MAX, 100, Significant),
            (700, 50, Significant),
        ] {
            let found = History::classify(quota, 100, 500 + history, 500);
            assert_eq!(found, wanted, "{quota} {history}");
        }
    }

    #[test]
    fn compaction_by_count_keeps_the_newest_revisions() {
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
