//! Space limits: the replicated quota with its NOSPACE alarm, and this member's disk. Decides when to raise and clear
//! the alarm, and whether there is space for a proposal.
//!
//! On a full disk, commands that grow the state are refused. Commands that shrink it may use the log's reserve, so that
//! a snapshot eventually fits and the log can be purged.

use store_machine::Machine;
use store_machine::alarm::AlarmKind;
use store_machine::command::{Command, SpaceChange};
use store_machine::request::{TxnOp, TxnRequest};

use crate::effects::Notice;
use crate::limits::{RESCUE_BYTES_MAX, SPACE_FREE_MS, SPACE_FREE_PERCENT, SPACE_WARN_PERCENT};
use crate::moment::Moment;
use crate::proposals::command_bytes;

#[derive(Debug)]
pub(crate) struct Space {
    /// The shell has reported that the disk is full.
    disk_full: bool,
    /// Log bytes that may still be written while the disk is full.
    rescue_left: u64,
    /// A command exceeded the quota since the alarm was last evaluated.
    refused: bool,
    /// The lowest free quota at which a command was refused since the alarm was last cleared; `u64::MAX` if none was.
    /// The alarm stays until more than this is free, even well below the quota: a 1 MB value is refused long before an
    /// 8 MB quota is exhausted.
    free_when_refused: u64,
    /// Since when enough space has been free to clear the alarm; `None` if it is not, or there is no alarm.
    free_since: Option<Moment>,
    /// A `Command::Space` from this member is in flight.
    proposing: bool,
    /// The warning threshold currently reached, in percent; 0 if none.
    warned: u64,
}

impl Space {
    pub(crate) fn new(machine: &Machine) -> Self {
        let mut space = Self {
            disk_full: false,
            rescue_left: 0,
            refused: false,
            free_when_refused: u64::MAX,
            free_since: None,
            proposing: false,
            warned: 0,
        };
        space.update_alarms(machine);
        space
    }

    pub(crate) const fn disk_full(&self) -> bool {
        self.disk_full
    }

    pub(crate) const fn set_disk_full(&mut self, full: bool) {
        if full && !self.disk_full {
            self.rescue_left = RESCUE_BYTES_MAX;
        }
        self.disk_full = full;
    }

    /// Whether there is disk space for `command`. A full disk accepts only space-freeing commands and charges them to
    /// the reserve.
    pub(crate) fn has_space_for(&mut self, command: &Command) -> bool {
        if !self.disk_full {
            return true;
        }
        let bytes = command_bytes(command);
        let accepted = frees_space(command) && bytes <= self.rescue_left;
        if accepted {
            self.rescue_left -= bytes;
        }
        accepted
    }

    /// Whether there is disk space for the leader's own commands.
    pub(crate) const fn has_space(&self) -> bool {
        !self.disk_full || self.rescue_left > 0
    }

    /// Charges the leader's own commands to the reserve if the disk is full.
    pub(crate) const fn charge_reserve(&mut self, bytes: u64) {
        if self.disk_full {
            self.rescue_left = self.rescue_left.saturating_sub(bytes);
        }
    }

    /// Called after the alarms or the quota have changed.
    pub(crate) fn update_alarms(&mut self, machine: &Machine) {
        self.refused = false;
        self.proposing = false;
        self.free_when_refused = if machine.is_full() {
            self.free_when_refused.min(free_bytes(machine))
        } else {
            u64::MAX
        };
    }

    /// Called after a command was refused for exceeding the quota.
    pub(crate) fn record_refusal(&mut self, machine: &Machine) {
        self.refused = true;
        self.free_when_refused = self.free_when_refused.min(free_bytes(machine));
    }

    /// Resets leader-only state, because in-flight commands are dropped when leadership is lost.
    pub(crate) const fn reset_leader_state(&mut self) {
        self.proposing = false;
        self.refused = false;
        self.free_since = None;
    }

    /// Updates `free_since` and returns whether [`Space::next_command`] has a command to propose.
    pub(crate) fn is_due(&mut self, now: Moment, machine: &Machine, quota_bytes: u64) -> bool {
        let needed = self.needed_change(0, machine, quota_bytes);
        if needed != Some(SpaceChange::Free) {
            self.free_since = None;
            return needed.is_some();
        }
        self.free_since.get_or_insert(now);
        self.next_free() <= now
    }

    /// Returns when the alarm can be cleared.
    pub(crate) fn next_free(&self) -> Moment {
        let since = self.free_since;
        since.map_or(Moment::NEVER, |since| since.plus_ms(SPACE_FREE_MS))
    }

    /// Returns the command that the leader should propose: set its quota if the replicated one differs, raise the alarm
    /// after a refusal, or clear it once enough space has stayed free.
    pub(crate) fn next_command(
        &mut self,
        now: Moment,
        member: u64,
        machine: &Machine,
        quota_bytes: u64,
    ) -> Option<Command> {
        if !self.is_due(now, machine, quota_bytes) {
            return None;
        }
        let change = self.needed_change(member, machine, quota_bytes)?;
        self.free_since = None;
        self.proposing = true;
        self.refused = false;
        Some(Command::Space(change))
    }

    fn needed_change(
        &self,
        member: u64,
        machine: &Machine,
        quota_bytes: u64,
    ) -> Option<SpaceChange> {
        if self.proposing {
            return None;
        }
        if machine.quota_bytes() != quota_bytes {
            return Some(SpaceChange::Quota { bytes: quota_bytes });
        }
        if machine.is_full() {
            let margin = quota_bytes / 100 * SPACE_FREE_PERCENT;
            let threshold = self.free_when_refused.saturating_add(margin);
            return (free_bytes(machine) >= threshold).then_some(SpaceChange::Free);
        }
        let no_space = AlarmKind::NoSpace;
        let raised = machine.alarms().iter().any(|it| it.kind == no_space);
        (self.refused && !raised).then_some(SpaceChange::Full { member })
    }

    /// Returns a warning when usage reaches a threshold. The warning repeats only after usage has dropped well below
    /// it.
    pub(crate) fn warning(&mut self, machine: &Machine) -> Option<Notice> {
        let (bytes, quota_bytes) = (machine.size_bytes(), machine.quota_bytes());
        // Per mille, so that the hysteresis is not lost to rounding; a quota that is off is never reached.
        let used = u128::from(bytes) * 1_000 / u128::from(quota_bytes.max(1));
        let above = |percent: u64| used >= u128::from(percent) * 10;
        let reached = SPACE_WARN_PERCENT.into_iter().rev().find(|it| above(*it));
        let reached = reached.unwrap_or(0);
        if reached > self.warned {
            self.warned = reached;
            return Some(Notice::SpaceUsed {
                percent: reached,
                bytes,
                quota_bytes,
            });
        }
        while self.warned > reached && !above(self.warned - SPACE_FREE_PERCENT) {
            let below = SPACE_WARN_PERCENT.into_iter().rev();
            self.warned = below.into_iter().find(|it| *it < self.warned).unwrap_or(0);
        }
        None
    }

    /// See [`Space::warning`].
    pub(crate) const fn warned(&self) -> u64 {
        self.warned
    }
}

fn free_bytes(machine: &Machine) -> u64 {
    machine.quota_bytes().saturating_sub(machine.size_bytes())
}

/// Whether `command` shrinks the state or may be needed to do so.
pub(crate) fn frees_space(command: &Command) -> bool {
    match command.without_actor() {
        Command::Delete(_)
        | Command::Compact { .. }
        | Command::LeaseRevoke { .. }
        | Command::AlarmRaise { .. }
        | Command::AlarmClear { .. }
        | Command::Space(_)
        | Command::Members(_) => true,
        Command::Txn(txn) => !puts(txn),
        _ => false,
    }
}

fn puts(txn: &TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.any(|op| match op {
        TxnOp::Put(_) => true,
        TxnOp::Txn(nested) => puts(nested),
        TxnOp::Range(_) | TxnOp::Delete(_) => false,
    })
}

#[cfg(test)]
mod tests {
    use store_machine::Limits;
    use store_machine::request::PutRequest;
    use store_machine::revision::{Index, Revision};

    use super::*;

    const NOW: Moment = Moment(7);

    /// A machine that has used so many bytes of a quota of 1,000.
    fn used(bytes: usize) -> Machine {
        let mut machine = Machine::new(Limits {
            quota_bytes: u64::MAX,
        });
        if bytes > 0 {
            let put = PutRequest {
                key: "k".into(),
                value: vec![0; bytes - 65].into(),
                lease: store_machine::revision::LeaseId::NONE,
                prev_kv: false,
                ignore_value: false,
                ignore_lease: false,
            };
            machine
                .apply(Index(1), Command::Put(put))
                .reply
                .expect("the quota allows it");
        }
        let quota = Command::Space(SpaceChange::Quota { bytes: 1_000 });
        machine.apply(Index(2), quota).reply.expect("a quota");
        machine
    }

    #[test]
    fn each_threshold_warns_once_until_usage_falls_well_below_it() {
        let mut space = Space::new(&Machine::new(Limits::NONE));
        for (bytes, expected) in [
            (799, None),
            (800, Some(80)),
            (850, None),
            (799, None),
            (800, None),
            (749, None),
            (810, Some(80)),
            (905, Some(90)),
            (870, None),
            (905, None),
            (1_000, Some(100)),
            (100, None),
            (1_200, Some(100)),
        ] {
            let percent = space.warning(&used(bytes)).map(|notice| match notice {
                Notice::SpaceUsed { percent, .. } => percent,
                other => panic!("{other:?}"),
            });
            assert_eq!(percent, expected, "{bytes}");
        }
    }

    /// Eight values of 900,000 bytes leave a tenth of a quota of 8,000,000 free, and the ninth is refused.
    #[test]
    fn the_alarm_stays_until_there_is_more_room_than_when_a_put_was_refused() {
        let quota_bytes = 8_000_000;
        let mut machine = Machine::new(Limits { quota_bytes });
        let mut index = 0;
        let mut apply = |machine: &mut Machine, command| {
            index += 1;
            machine.apply(Index(index), command).reply
        };
        let put = |key: u32| {
            Command::Put(PutRequest {
                key: key.to_string().into(),
                value: vec![0; 900_000].into(),
                lease: store_machine::revision::LeaseId::NONE,
                prev_kv: false,
                ignore_value: false,
                ignore_lease: false,
            })
        };
        let mut space = Space::new(&machine);
        let mut puts = 0;
        while apply(&mut machine, put(puts)).is_ok() {
            puts += 1;
        }
        assert_eq!(puts, 8);
        assert_eq!(space.next_command(NOW, 1, &machine, quota_bytes), None);
        space.record_refusal(&machine);
        let raise = space.next_command(NOW, 1, &machine, quota_bytes);
        let raise = raise.expect("a refused put raises the alarm");
        assert_eq!(raise, Command::Space(SpaceChange::Full { member: 1 }));
        apply(&mut machine, raise).expect("raised");
        space.update_alarms(&machine);
        // The alarm also stays on a member that starts while it is raised.
        let mut spaces = [space, Space::new(&machine)];
        for space in &mut spaces {
            assert_eq!(
                space.next_command(NOW, 1, &machine, quota_bytes),
                None,
                "it stays"
            );
        }
        let delete = Command::Delete(store_machine::request::DeleteRequest {
            keys: store_machine::request::KeyRange::single("0".into()),
            prev_kv: false,
        });
        apply(&mut machine, delete).expect("deleted");
        for space in &mut spaces {
            assert_eq!(
                space.next_command(NOW, 1, &machine, quota_bytes),
                None,
                "history"
            );
        }
        let revision = machine.revision();
        apply(&mut machine, Command::Compact { revision }).expect("compacted");
        for space in &mut spaces {
            // An operator who follows etcd's procedure compacts, defragments and then disarms the alarm.
            assert!(!space.is_due(NOW, &machine, quota_bytes));
            assert_eq!(space.next_free(), NOW.plus_ms(SPACE_FREE_MS));
            let early = NOW.plus_ms(SPACE_FREE_MS - 1);
            assert_eq!(space.next_command(early, 1, &machine, quota_bytes), None);
            let free = space.next_command(space.next_free(), 1, &machine, quota_bytes);
            assert_eq!(free, Some(Command::Space(SpaceChange::Free)));
            assert_eq!(space.next_free(), Moment::NEVER);
        }
    }

    /// Raising the quota also frees space.
    #[test]
    fn a_larger_quota_clears_the_alarm() {
        let mut machine = used(990);
        let mut space = Space::new(&machine);
        space.record_refusal(&machine);
        let raise = space
            .next_command(NOW, 1, &machine, 1_000)
            .expect("an alarm");
        machine.apply(Index(3), raise).reply.expect("raised");
        space.update_alarms(&machine);
        let quota = space
            .next_command(NOW, 1, &machine, 2_000)
            .expect("the quota");
        machine.apply(Index(4), quota).reply.expect("a quota");
        space.update_alarms(&machine);
        assert!(!space.is_due(NOW, &machine, 2_000));
        let free = space.next_command(space.next_free(), 1, &machine, 2_000);
        assert_eq!(free, Some(Command::Space(SpaceChange::Free)));
    }

    #[test]
    fn a_full_disk_accepts_space_freeing_commands_up_to_the_reserve() {
        let mut space = Space::new(&Machine::new(Limits::NONE));
        let compact = Command::Compact {
            revision: Revision(1),
        };
        let grant = Command::LeaseGrant {
            id: store_machine::revision::LeaseId(1),
            ttl_seconds: 1,
        };
        assert!(space.has_space_for(&grant));
        space.set_disk_full(true);
        assert!(!space.has_space_for(&grant));
        let mut taken = 0;
        while space.has_space_for(&compact) {
            taken += 1;
            // A repeated report must not refill the reserve.
            space.set_disk_full(true);
        }
        assert_eq!(taken, RESCUE_BYTES_MAX / command_bytes(&compact));
        space.set_disk_full(false);
        assert!(space.has_space_for(&grant));
    }
}
