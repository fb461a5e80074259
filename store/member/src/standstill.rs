//! The clock of the leases. It leaves out the time in which the leader could not answer a renewal.
//!
//! A renewal needs a turn, and all entries applied that were committed when it arrived. A period ends when the member has
//! shown both. Each period counts for at most two ticks, so a stopped process, a long command or a slow sync takes little
//! from a lease. It always takes something, so a lease without renewals still ends.
//!
//! ```text
//! real time    0   200  400               8400  8600      election timeout 1 s
//! turns        |    |    |   (stopped)      |    |
//! lease time   0   200  400                800  1000
//! ```

use crate::moment::Moment;

/// A period counts for at most 0.4 election timeouts. The shortest lease has a whole one left when it is renewed after a
/// third of its TTL, and a renewal waits for at most two periods.
const TICKS_PER_ELECTION: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct LeaseClock {
    tick_ms: u64,
    /// Real time that was left out.
    stopped_ms: u64,
    /// The real time up to which the current period counts.
    counts_until: Moment,
    /// The commit index at the start of the current period.
    awaited: u64,
    /// When the member must take a turn even if it is idle, or its sleep would look like a standstill.
    next_tick: Moment,
}

impl LeaseClock {
    pub(crate) fn new(now: Moment, election_ms: u64) -> Self {
        let tick_ms = (election_ms / TICKS_PER_ELECTION).max(1);
        Self {
            tick_ms,
            stopped_ms: 0,
            counts_until: now.plus_ms(2 * tick_ms),
            awaited: 0,
            next_tick: now.plus_ms(tick_ms),
        }
    }

    /// Call at the start of each turn. `served` is the index up to which reads were served in the previous one.
    pub(crate) fn on_turn(&mut self, now: Moment, served: u64, committed: u64) {
        if now > self.counts_until {
            self.stopped_ms += now.ms_since(self.counts_until);
            self.counts_until = now;
        }
        if served >= self.awaited {
            self.awaited = committed;
            self.counts_until = now.plus_ms(2 * self.tick_ms);
        }
        self.next_tick = now.plus_ms(self.tick_ms);
    }

    pub(crate) const fn next_tick(&self) -> Moment {
        self.next_tick
    }

    /// Converts the current real time to lease time.
    pub(crate) const fn read(&self, now: Moment) -> Moment {
        Moment(now.0.saturating_sub(self.stopped_ms))
    }

    /// Returns the earliest real time at which the clock can show `at`.
    pub(crate) const fn real(&self, at: Moment) -> Moment {
        at.plus_ms(self.stopped_ms)
    }
}
