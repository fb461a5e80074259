//! Lease expiry. Only the leader tracks deadlines; the state machine stores TTLs and has no clock.
//!
//! A renewal updates one map entry. The schedule is corrected lazily, when the old deadline is reached. Deadlines are in
//! the time of `standstill.rs`; arguments and results are in real time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use store_machine::LeaseRecord;
use store_machine::command::Command;
use store_machine::revision::LeaseId;

use crate::forwarding::Requester;
use crate::limits::{
    CHECKPOINT_AGE_MS, CHECKPOINT_FIRST_MS, CHECKPOINT_GRID_MS, CHECKPOINT_LEASES_MAX,
    CHECKPOINT_STEP_MS_MIN, REVOKE_RETRY_MS, REVOKES_IN_FLIGHT_MAX,
};
use crate::member::Member;
use crate::moment::Moment;
use crate::standstill::LeaseClock;

/// The leader's timing state for one lease.
#[derive(Debug)]
struct LeaseTimer {
    ttl_seconds: i64,
    /// When the lease expires. Only a renewal moves it.
    expires_at: Moment,
    /// The part of the time until `expires_at` that a new leader has added. Checkpoints leave it out, or it would
    /// accumulate.
    grace_ms: u64,
    /// When the remaining time is next recorded in the log, unless the lease is renewed first.
    checkpoint_at: Moment,
    /// The lease's key in the schedule, at or before its next event. `None` while its revoke is in flight.
    scheduled: Option<Moment>,
    /// Remaining milliseconds according to an applied or proposed checkpoint. A renewal must reset the checkpoint
    /// first, or a future leader would expire the lease too early.
    checkpointed: Option<u64>,
    /// A checkpoint reset is in flight.
    resetting: bool,
    /// Keep-alives waiting for the revoke or the checkpoint reset.
    waiting: Vec<Requester>,
}

impl LeaseTimer {
    /// Starts the full TTL. The first checkpoint is at half of it, because clients renew at a third.
    fn restart(&mut self, now: Moment) {
        let ttl_ms = seconds_to_ms(self.ttl_seconds);
        self.expires_at = now.plus_ms(ttl_ms);
        self.grace_ms = 0;
        self.checkpoint_at = now.plus_ms((ttl_ms / 2).min(CHECKPOINT_AGE_MS));
    }

    /// Returns when to checkpoint or revoke the lease.
    fn next_event(&self) -> Moment {
        let on_grid = self
            .checkpoint_at
            .0
            .checked_next_multiple_of(CHECKPOINT_GRID_MS);
        on_grid.map_or(Moment::NEVER, Moment).min(self.expires_at)
    }

    /// Returns the seconds to record, and plans the next checkpoint: after an eighth of the TTL, or after `led_ms` if
    /// that is less. A leader that ends early has thus recorded at least half of its time.
    fn checkpoint(&mut self, now: Moment, led_ms: u64) -> i64 {
        let ttl_ms = seconds_to_ms(self.ttl_seconds);
        // 0 would reset the checkpoint.
        let left_ms = self.expires_at.ms_since(now.plus_ms(self.grace_ms)).max(1);
        // Set when proposed, not when applied: a renewal in between must reset the checkpoint too.
        self.checkpointed = Some(left_ms);
        let step_ms = (ttl_ms / 8).min(led_ms);
        self.checkpoint_at = now.plus_ms(step_ms.clamp(CHECKPOINT_STEP_MS_MIN, CHECKPOINT_AGE_MS));
        ms_to_seconds(left_ms)
    }
}

/// The result of a keep-alive.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// Holds the TTL in seconds.
    Renewed(i64),
    /// There is no such lease.
    Unknown,
    /// The response is deferred; see [`Expiry::on_revoked`] and [`Expiry::on_checkpointed`].
    Deferred,
    /// Like `Deferred`, and the caller must propose a checkpoint reset.
    DeferredUntilReset,
}

/// Deadlines of all leases, on the leader; empty elsewhere.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    active: bool,
    leases: BTreeMap<LeaseId, LeaseTimer>,
    schedule: BTreeSet<(Moment, LeaseId)>,
    revokes_in_flight: usize,
    clock: LeaseClock,
    /// When tracking began.
    started_at: Moment,
    /// Remaining seconds that are not proposed yet.
    checkpoints: Vec<(LeaseId, i64)>,
    /// Deadlines of deferred keep-alives, ascending. May include some that were already answered.
    timeouts: VecDeque<(Moment, LeaseId, Requester)>,
}

impl Expiry {
    /// Whether this member is tracking lease deadlines.
    pub(crate) const fn is_active(&self) -> bool {
        self.active
    }

    /// Starts tracking on a new leader. Each lease gets its checkpointed remaining time or its full TTL, plus one
    /// election timeout for the time without a leader. Call once all entries of earlier terms are applied.
    pub(crate) fn start(&mut self, now: Moment, leases: Vec<LeaseRecord>, election_ms: u64) {
        *self = Self {
            active: true,
            clock: LeaseClock::new(now, election_ms),
            started_at: now,
            ..Self::default()
        };
        for lease in leases {
            let left = if lease.remaining_seconds > 0 {
                lease.remaining_seconds
            } else {
                lease.ttl_seconds
            };
            self.insert(lease.id, lease.ttl_seconds, |timer| {
                timer.expires_at = now.plus_ms(seconds_to_ms(left)).plus_ms(election_ms);
                timer.grace_ms = election_ms;
                // Its last renewal is unknown. Waiting for half of its TTL again would let frequent elections keep it.
                timer.checkpoint_at = now.plus_ms(CHECKPOINT_FIRST_MS);
                timer.checkpointed = recorded_ms(lease.remaining_seconds);
            });
        }
    }

    /// See [`LeaseClock::on_turn`].
    pub(crate) fn on_turn(&mut self, now: Moment, served: u64, committed: u64) {
        if self.active {
            self.clock.on_turn(now, served, committed);
        }
    }

    /// Stops tracking after leadership is lost. Calls `lost` for each waiting keep-alive.
    pub(crate) fn stop(&mut self, mut lost: impl FnMut(Requester)) {
        for timer in self.leases.values() {
            timer.waiting.iter().copied().for_each(&mut lost);
        }
        *self = Self::default();
    }

    pub(crate) fn on_granted(&mut self, now: Moment, id: LeaseId, ttl_seconds: i64) {
        if self.active {
            let now = self.clock.read(now);
            self.insert(id, ttl_seconds, |timer| timer.restart(now));
        }
    }

    /// Adds a timer; `plan` sets its times.
    fn insert(&mut self, id: LeaseId, ttl_seconds: i64, plan: impl FnOnce(&mut LeaseTimer)) {
        let mut timer = LeaseTimer {
            ttl_seconds,
            expires_at: Moment::NEVER,
            grace_ms: 0,
            checkpoint_at: Moment::NEVER,
            scheduled: None,
            checkpointed: None,
            resetting: false,
            waiting: Vec::new(),
        };
        plan(&mut timer);
        let next = timer.next_event();
        timer.scheduled = Some(next);
        if let Some(old) = self.leases.insert(id, timer)
            && let Some(at) = old.scheduled
        {
            self.schedule.remove(&(at, id));
        }
        self.schedule.insert((next, id));
    }

    /// Removes a revoked or expired lease and returns the keep-alives that were waiting on it.
    pub(crate) fn on_revoked(&mut self, id: LeaseId) -> Vec<Requester> {
        let Some(timer) = self.leases.remove(&id) else {
            return Vec::new();
        };
        match timer.scheduled {
            Some(at) => {
                self.schedule.remove(&(at, id));
            }
            None => self.revokes_in_flight = self.revokes_in_flight.saturating_sub(1),
        }
        timer.waiting
    }

    /// Schedules a retry after the revoke of an expired lease was refused. Does nothing for a client's revoke.
    pub(crate) fn on_revoke_refused(&mut self, now: Moment, id: LeaseId) {
        if let Some(timer) = self.leases.get_mut(&id)
            && timer.scheduled.is_none()
        {
            let retry_at = self.clock.read(now).plus_ms(REVOKE_RETRY_MS);
            timer.scheduled = Some(retry_at);
            self.schedule.insert((retry_at, id));
            self.revokes_in_flight = self.revokes_in_flight.saturating_sub(1);
        }
    }

    /// Handles an applied checkpoint. 0 seconds resets the checkpoint and renews the lease; in that case, returns the
    /// waiting keep-alives and the TTL to send them.
    pub(crate) fn on_checkpointed(
        &mut self,
        now: Moment,
        id: LeaseId,
        remaining_seconds: i64,
    ) -> (Vec<Requester>, i64) {
        let Some(timer) = self.leases.get_mut(&id) else {
            return (Vec::new(), 0);
        };
        timer.checkpointed = recorded_ms(remaining_seconds);
        if timer.checkpointed.is_some() || !timer.resetting {
            return (Vec::new(), 0);
        }
        timer.resetting = false;
        timer.restart(self.clock.read(now));
        (std::mem::take(&mut timer.waiting), timer.ttl_seconds)
    }

    /// Handles a keep-alive. `deadline` limits the wait for a response and must not decrease between calls.
    pub(crate) fn renew(
        &mut self,
        now: Moment,
        id: LeaseId,
        requester: Requester,
        deadline: Moment,
    ) -> Renewal {
        let Some(timer) = self.leases.get_mut(&id) else {
            return Renewal::Unknown;
        };
        let now = self.clock.read(now);
        if timer.scheduled.is_none() || (timer.expires_at <= now && !timer.resetting) {
            // The lease has expired and its revoke is in flight or imminent, so it cannot be renewed.
            timer.waiting.push(requester);
            self.timeouts.push_back((deadline, id, requester));
            return Renewal::Deferred;
        }
        if timer.checkpointed.is_some() {
            timer.waiting.push(requester);
            self.timeouts.push_back((deadline, id, requester));
            if timer.resetting {
                return Renewal::Deferred;
            }
            timer.resetting = true;
            return Renewal::DeferredUntilReset;
        }
        timer.restart(now);
        Renewal::Renewed(timer.ttl_seconds)
    }

    /// Calls `late` for each deferred keep-alive that has timed out.
    pub(crate) fn time_out(&mut self, now: Moment, mut late: impl FnMut(Requester)) {
        while let Some(&(deadline, id, requester)) = self.timeouts.front() {
            if deadline > now {
                break;
            }
            self.timeouts.pop_front();
            let waiting = self.leases.get_mut(&id).map(|timer| &mut timer.waiting);
            if let Some(waiting) = waiting
                && let Some(position) = waiting.iter().position(|&waiting| waiting == requester)
            {
                waiting.swap_remove(position);
                late(requester);
            }
        }
    }

    /// Returns `None` if this member does not track the lease.
    pub(crate) fn remaining_ms(&self, now: Moment, id: LeaseId) -> Option<u64> {
        self.leases
            .get(&id)
            .map(|timer| timer.expires_at.ms_since(self.clock.read(now)))
    }

    /// Calls `revoke` for each expired lease that is not yet being revoked, up to [`REVOKES_IN_FLIGHT_MAX`] in flight.
    /// Collects the due checkpoints for [`Expiry::take_checkpoints`].
    pub(crate) fn due(&mut self, now: Moment, mut revoke: impl FnMut(LeaseId)) {
        let now = self.clock.read(now);
        while self.revokes_in_flight < REVOKES_IN_FLIGHT_MAX {
            let Some(&(at, id)) = self.schedule.first() else {
                return;
            };
            if at > now {
                return;
            }
            self.schedule.pop_first();
            let Some(timer) = self.leases.get_mut(&id) else {
                continue;
            };
            let next = if timer.resetting {
                // A renewal came in time and waits for the log.
                now.plus_ms(REVOKE_RETRY_MS)
            } else if timer.expires_at <= now {
                timer.scheduled = None;
                self.revokes_in_flight += 1;
                revoke(id);
                continue;
            } else {
                if timer.checkpoint_at <= now {
                    let seconds = timer.checkpoint(now, now.ms_since(self.started_at));
                    self.checkpoints.push((id, seconds));
                }
                timer.next_event()
            };
            timer.scheduled = Some(next);
            self.schedule.insert((next, id));
        }
    }

    /// Calls `record` with bounded batches of the remaining seconds of leases that have gone unrenewed for long.
    pub(crate) fn take_checkpoints(&mut self, mut record: impl FnMut(Vec<(LeaseId, i64)>)) {
        for batch in std::mem::take(&mut self.checkpoints).chunks(CHECKPOINT_LEASES_MAX) {
            record(batch.to_vec());
        }
    }

    /// Returns when the next deferred keep-alive times out, or the clock needs a turn.
    pub(crate) fn next_timeout(&self) -> Moment {
        let timeout = self.timeouts.front().map_or(Moment::NEVER, |entry| entry.0);
        if self.leases.is_empty() {
            return timeout;
        }
        timeout.min(self.clock.next_tick())
    }

    /// Returns the time of the next possible expiry, checkpoint or keep-alive timeout.
    pub(crate) fn next_deadline(&self) -> Moment {
        let next = self.schedule.first();
        let next = next.filter(|_| self.revokes_in_flight < REVOKES_IN_FLIGHT_MAX);
        next.map_or(Moment::NEVER, |entry| self.clock.real(entry.0))
            .min(self.next_timeout())
    }
}

/// Converts a checkpoint to milliseconds; 0 seconds means no checkpoint.
fn recorded_ms(remaining_seconds: i64) -> Option<u64> {
    (remaining_seconds > 0).then(|| seconds_to_ms(remaining_seconds))
}

fn seconds_to_ms(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000)
}

/// Rounds up, so that a live lease never reports 0 seconds.
pub(crate) fn ms_to_seconds(ms: u64) -> i64 {
    i64::try_from(ms.div_ceil(1_000)).unwrap_or(i64::MAX)
}

impl Member {
    /// Builds a grant command: picks an id if the client gave none, and enforces the minimum TTL.
    pub(crate) fn lease_grant(&mut self, id: LeaseId, ttl_seconds: i64) -> Command {
        let mut id = id;
        while id == LeaseId::NONE {
            // Lease ids are positive, as in etcd.
            let candidate = LeaseId(self.random.next().cast_signed() & i64::MAX);
            if self.machine.lease(candidate).is_none() {
                id = candidate;
            }
        }
        Command::LeaseGrant {
            id,
            ttl_seconds: ttl_seconds.max(self.config.lease_ttl_seconds_min()),
        }
    }
}

#[cfg(test)]
mod tests;
