//! Notices that the `--exec` program has gone into the background. A daemon's first process exits with 0, and the one that
//! goes on usually starts a session of its own. confd adopts the orphans below it, so that it can still find that process.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use agent::process::{Stat, all_pids};
use rustix::process::{Pid, getpid, set_child_subreaper};

use confd_decide::child::STABLE_AFTER;

/// The unit of [`Stat::started`].
const TICK: Duration = Duration::from_millis(10);
/// Many daemons fork a second time, which may be after their first process has exited.
const SECOND_FORK: Duration = Duration::from_secs(1);

/// One run of the program.
#[derive(Debug)]
pub(super) struct Run {
    group: i32,
    started: Instant,
    started_ticks: u64,
}

/// What identifies the processes that a run has left.
#[derive(Debug)]
pub(super) struct Remains {
    group: i32,
    started_ticks: RangeInclusive<u64>,
}

/// Makes this process the parent of its orphaned descendants. It must then reap them.
pub fn adopt_orphans() {
    // If this fails, only a daemon that stays in its process group is noticed.
    let _ = set_child_subreaper(Some(getpid()));
}

impl Run {
    /// `pid` has just been started as the leader of a group.
    pub(super) fn new(pid: Pid) -> Option<Self> {
        let group = pid.as_raw_nonzero().get();
        Some(Self {
            group,
            started: Instant::now(),
            started_ticks: Stat::of(group)?.started,
        })
    }

    /// `None` if the run has lasted so long that the program did its work in the foreground.
    pub(super) fn end(self) -> Option<Remains> {
        let ran = Some(self.started.elapsed()).filter(|ran| *ran < STABLE_AFTER)?;
        let ticks = u64::try_from((ran + SECOND_FORK).as_millis() / TICK.as_millis()).ok()?;
        Some(Remains {
            group: self.group,
            started_ticks: self.started_ticks..=self.started_ticks + ticks,
        })
    }
}

impl Remains {
    /// One of those processes, if any still runs.
    pub(super) fn survivor(&self) -> Option<i32> {
        let own = getpid().as_raw_nonzero().get();
        let session = Stat::of(own)?.session;
        let is_adopted = |stat: &Stat| stat.parent == own && stat.session != session;
        all_pids().find(|pid| {
            Stat::of(*pid).is_some_and(|stat| {
                !stat.has_ended
                    && self.started_ticks.contains(&stat.started)
                    && (stat.group == self.group || is_adopted(&stat))
            })
        })
    }
}
