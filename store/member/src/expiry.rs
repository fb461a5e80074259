//! Lease expiry. Only the leader tracks deadlines; the state machine stores TTLs and has no clock.
//!
//! A renewal updates one map entry. The schedule is corrected lazily, when the old deadline is reached.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use store_machine::LeaseRecord;
use store_machine::command::Command;
use store_machine::revision::LeaseId;

use crate::forwarding::Requester;
use crate::limits::{
    CHECKPOINT_AGE_MS, CHECKPOINT_LEASES_MAX, CHECKPOINT_PERIOD_MS, REVOKE_RETRY_MS,
    REVOKES_IN_FLIGHT_MAX,
};
use crate::member::Member;
use crate::moment::Moment;

/// The leader's timing state for one lease.
#[derive(Debug)]
struct LeaseTimer {
    ttl_seconds: i64,
    /// When the lease expires. Only a renewal moves it.
    expires_at: Moment,
    /// The lease's key in the schedule, at or before `expires_at`. `None` while its revoke is in flight.
    scheduled: Option<Moment>,
    /// Remaining milliseconds according to an applied or proposed checkpoint. A renewal must reset the checkpoint
    /// first, or a future leader would expire the lease too early.
    checkpointed: Option<u64>,
    /// A checkpoint reset is in flight.
    resetting: bool,
    /// Keep-alives waiting for the revoke or the checkpoint reset.
    waiting: Vec<Requester>,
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
    next_checkpoint: Moment,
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
            next_checkpoint: now.plus_ms(CHECKPOINT_PERIOD_MS),
            ..Self::default()
        };
        for lease in leases {
            let left = if lease.remaining_seconds > 0 {
                lease.remaining_seconds
            } else {
                lease.ttl_seconds
            };
            let expires_at = now.plus_ms(seconds_to_ms(left)).plus_ms(election_ms);
            let checkpointed = recorded_ms(lease.remaining_seconds);
            self.insert(lease.id, lease.ttl_seconds, expires_at, checkpointed);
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
            self.insert(
                id,
                ttl_seconds,
                now.plus_ms(seconds_to_ms(ttl_seconds)),
                None,
            );
        }
    }

    fn insert(
        &mut self,
        id: LeaseId,
        ttl_seconds: i64,
        expires_at: Moment,
        checkpointed: Option<u64>,
    ) {
        let timer = LeaseTimer {
            ttl_seconds,
            expires_at,
            scheduled: Some(expires_at),
            checkpointed,
            resetting: false,
            waiting: Vec::new(),
        };
        if let Some(old) = self.leases.insert(id, timer)
            && let Some(at) = old.scheduled
        {
            self.schedule.remove(&(at, id));
        }
        self.schedule.insert((expires_at, id));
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
            let retry_at = timer.expires_at.max(now.plus_ms(REVOKE_RETRY_MS));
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
        if timer.scheduled.is_none() {
            // The lease expired first. The revoke will answer the waiting keep-alives.
            return (Vec::new(), 0);
        }
        timer.expires_at = now.plus_ms(seconds_to_ms(timer.ttl_seconds));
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
        if timer.scheduled.is_none() || timer.expires_at <= now {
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
        timer.expires_at = now.plus_ms(seconds_to_ms(timer.ttl_seconds));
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
            .map(|timer| timer.expires_at.ms_since(now))
    }

    /// Calls `revoke` for each expired lease that is not yet being revoked, up to [`REVOKES_IN_FLIGHT_MAX`] in flight.
    pub(crate) fn due(&mut self, now: Moment, mut revoke: impl FnMut(LeaseId)) {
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
            if timer.expires_at > now {
                timer.scheduled = Some(timer.expires_at);
                self.schedule.insert((timer.expires_at, id));
                continue;
            }
            timer.scheduled = None;
            self.revokes_in_flight += 1;
            revoke(id);
        }
    }

    /// Once per period, calls `record` with bounded batches of the remaining seconds of leases that have gone unrenewed
    /// for much of their TTL. Regularly renewed leases cost nothing.
    ///
    /// A leader change then delays an expiry by at most min(TTL / 2, 5 minutes) + one period + one election timeout.
    pub(crate) fn due_checkpoint(
        &mut self,
        now: Moment,
        mut record: impl FnMut(Vec<(LeaseId, i64)>),
    ) {
        if !self.active || now < self.next_checkpoint {
            return;
        }
        self.next_checkpoint = now.plus_ms(CHECKPOINT_PERIOD_MS);
        let mut remaining = Vec::new();
        for (&id, timer) in &mut self.leases {
            let ttl_ms = seconds_to_ms(timer.ttl_seconds);
            let left_ms = timer.expires_at.ms_since(now);
            // The first checkpoint is at half the TTL, because clients renew at a third. Later ones follow each eighth,
            // so a lease gets at most five checkpoints, or one every five minutes.
            let due = match timer.checkpointed {
                None => ttl_ms.saturating_sub(left_ms) >= (ttl_ms / 2).min(CHECKPOINT_AGE_MS),
                Some(recorded_ms) => {
                    let step_ms = (ttl_ms / 8).clamp(CHECKPOINT_PERIOD_MS, CHECKPOINT_AGE_MS);
                    recorded_ms.saturating_sub(left_ms) >= step_ms
                }
            };
            if !due || timer.scheduled.is_none() || timer.resetting || left_ms == 0 {
                continue;
            }
            // Set when proposed, not when applied: a renewal in between must reset the checkpoint too.
            timer.checkpointed = Some(left_ms);
            remaining.push((id, ms_to_seconds(left_ms)));
            if remaining.len() == CHECKPOINT_LEASES_MAX {
                record(std::mem::take(&mut remaining));
            }
        }
        if !remaining.is_empty() {
            record(remaining);
        }
    }

    /// Returns when the next deferred keep-alive times out.
    pub(crate) fn next_timeout(&self) -> Moment {
        self.timeouts.front().map_or(Moment::NEVER, |entry| entry.0)
    }

    /// Returns the time of the next possible expiry, checkpoint or keep-alive timeout.
    pub(crate) fn next_deadline(&self) -> Moment {
        if !self.active {
            return Moment::NEVER;
        }
        let expires_at = if self.revokes_in_flight < REVOKES_IN_FLIGHT_MAX {
            self.schedule.first().map_or(Moment::NEVER, |entry| entry.0)
        } else {
            Moment::NEVER
        };
        let timeouts = self.next_timeout();
        if self.leases.is_empty() {
            return expires_at.min(timeouts);
        }
        expires_at.min(timeouts).min(self.next_checkpoint)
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
