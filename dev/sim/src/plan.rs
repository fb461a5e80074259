//! The faults that a run applies to its members: drawn from the seed before anything happens ("swarm testing": each run has some
//! kinds of fault and lacks others, which finds more than all of them always).

use crate::clock::Time;
use crate::rng::Rng;

/// A millisecond of the world.
pub(crate) const MS: Time = 1_000;
/// A second of the world.
pub(crate) const SECOND: Time = 1_000 * MS;

/// Everything fixed for a run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) members: u64,
    pub(crate) clients: usize,
    pub(crate) watchers: usize,
    /// Length of the phase with faults.
    pub(crate) safety: Time,
    /// Mean time between two faults; 0 = none.
    pub(crate) fault_every: Time,
    pub(crate) kills: bool,
    pub(crate) power_cuts: bool,
    /// Power cuts in the middle of the log's own operations.
    pub(crate) cuts_within: bool,
    pub(crate) partitions: bool,
    pub(crate) one_way: bool,
    /// Connections between running members are reset, and new ones may be refused for a while.
    pub(crate) resets: bool,
    /// Bit `n % 64` is set if the member at place `n` never learns that a peer is down, like one behind a TCP proxy.
    pub(crate) old_members: u64,
    pub(crate) pauses: bool,
    pub(crate) slow_disks: bool,
    pub(crate) full_disks: bool,
    pub(crate) failed_syncs: bool,
    /// Messages between members lost and doubled, per mille.
    pub(crate) drop: u64,
    pub(crate) double: u64,
    /// Messages may overtake each other, as no stream transport lets them.
    pub(crate) overtake: bool,
    /// Largest delay of a message.
    pub(crate) delay_max: Time,
    /// Largest time of a sync while the disk is healthy.
    pub(crate) sync_max: Time,
    /// Clocks run at most this many per mille too fast or too slow.
    pub(crate) skew: u64,
    pub(crate) keys: u64,
    /// Bytes of a value.
    pub(crate) value_bytes: usize,
    /// Seconds leases are granted for, at least and at most.
    pub(crate) ttl_seconds: (i64, i64),
    /// A process that ended is gone for this long at most.
    pub(crate) outage_max: Time,
    pub(crate) snapshot_count: u64,
    /// Entries kept behind a snapshot.
    pub(crate) catch_up_entries: u64,
    pub(crate) segment_bytes: u64,
    /// Bytes of a part of a snapshot that goes to another member.
    pub(crate) snapshot_part_bytes: usize,
    /// Keys that a long read or command visits per turn.
    pub(crate) step_keys: usize,
    /// Mean time between two membership requests of the operator; 0 = no operator.
    pub(crate) change_every: Time,
    /// Disks may be lost permanently, and their members are removed.
    pub(crate) losses: bool,
    /// Members' folders may be deleted while they are in use.
    pub(crate) wipes: bool,
    /// In the end a majority of the folders is deleted: the cluster then does not recover, and must not serve.
    pub(crate) majority_loss: bool,
    /// Longest pause of a client between two requests.
    pub(crate) think_max: Time,
    /// Mean time between two actions of a fleet's operator, or faults of its hosts.
    pub(crate) fleet_every: Time,
    /// A fleet replaces a voter that has been silent for so long.
    pub(crate) replace_after: Time,
}

impl Plan {
    /// Draws a world in which pauses are all that goes wrong, and answers are late: where known bugs hide
    /// that show only when several things come together.
    pub(crate) fn of_pauses(rng: &mut Rng) -> Self {
        Self {
            members: 3,
            fault_every: 2 * SECOND,
            kills: false,
            power_cuts: false,
            cuts_within: false,
            partitions: false,
            resets: false,
            pauses: true,
            slow_disks: false,
            full_disks: false,
            failed_syncs: false,
            change_every: 0,
            majority_loss: false,
            clients: 8,
            delay_max: 100 * MS,
            ..Self::draw(rng)
        }
    }

    /// Draws a world that loses its folders, for a known bug that shows nowhere else.
    pub(crate) fn with_majority_loss(rng: &mut Rng) -> Self {
        Self {
            members: 3,
            wipes: true,
            majority_loss: true,
            ..Self::draw(rng)
        }
    }

    /// Draws a world that begins with one member and grows as a fleet. A change takes a round of two seconds, so it runs
    /// longer, with fewer clients. Some fleets are almost idle, because writes hide a commit index that is not on disk.
    pub(crate) fn of_fleet(rng: &mut Rng) -> Self {
        Self {
            members: 1,
            clients: 2,
            watchers: 1,
            safety: rng.between(60, 180) * SECOND,
            fault_every: rng.between(1_000, 10_000) * MS,
            outage_max: [500 * MS, 5 * SECOND][rng.place(2)],
            ttl_seconds: (2, 5),
            value_bytes: 8,
            change_every: 0,
            majority_loss: false,
            think_max: [500 * MS, 2 * SECOND, 20 * SECOND][rng.place(3)],
            fleet_every: rng.between(500, 5_000) * MS,
            replace_after: rng.between(3, 12) * SECOND,
            ..Self::draw(rng)
        }
    }

    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let members = [1, 3, 3, 3, 3, 5][rng.place(6)];
        let mut often = |times: u64| !rng.once_in(times);
        let (kills, power_cuts, cuts_within) = (often(3), often(3), often(2));
        let (partitions, one_way, pauses) = (often(3), often(3), often(3));
        let (slow_disks, full_disks, failed_syncs) = (often(2), often(2), often(2));
        let (overtake, noisy) = (often(2), often(3));
        let large = rng.once_in(12);
        // Leases long enough to be recorded with their remaining time, which takes a long run.
        let slow = !large && rng.once_in(12);
        let hurry = if slow { 40 } else { 1 };
        let changes = rng.once_in(2);
        Self {
            value_bytes: if large { 6_000 } else { 8 },
            ttl_seconds: if slow { (290, 700) } else { (2, 5) },
            outage_max: [500 * MS, 5 * SECOND, 30 * SECOND][rng.place(3)],
            members,
            clients: rng.place(8) + 2,
            watchers: rng.place(4) + 1,
            safety: hurry * rng.between(10, 40) * SECOND,
            fault_every: hurry * rng.between(200, 3_000) * MS,
            kills,
            power_cuts,
            cuts_within,
            partitions,
            one_way,
            pauses,
            slow_disks,
            full_disks,
            failed_syncs,
            drop: if noisy { rng.below(50) } else { 0 },
            double: if noisy { rng.below(50) } else { 0 },
            overtake,
            delay_max: [2, 10, 100, 400][rng.place(4)] * MS,
            sync_max: [MS / 4, 2 * MS, 20 * MS][rng.place(3)],
            skew: [0, 10, 100][rng.place(3)],
            keys: rng.between(1, 12),
            snapshot_count: rng.between(20, 400),
            catch_up_entries: [0, 10, 100, 5_000][rng.place(4)],
            segment_bytes: if large {
                256 << 10
            } else {
                [8, 16, 64][rng.place(3)] << 10
            },
            change_every: if changes {
                hurry * rng.between(100, 3_000) * MS
            } else {
                0
            },
            snapshot_part_bytes: [100, 1_000, 256 << 10][rng.place(3)],
            step_keys: [1, 5, 40, 16_384][rng.place(4)],
            losses: rng.once_in(2),
            wipes: rng.once_in(2),
            majority_loss: rng.once_in(8),
            think_max: hurry * [5, 20, 100][rng.place(3)] * MS,
            fleet_every: 0,
            replace_after: 0,
            resets: !rng.once_in(3),
            old_members: if rng.once_in(4) { rng.next() } else { 0 },
        }
    }
}
