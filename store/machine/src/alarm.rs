//! The replicated NOSPACE and CORRUPT alarms.
//! Tracks which NOSPACE alarms were raised automatically, because only those are cleared automatically.

use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AlarmKind {
    /// The quota is used up.
    NoSpace,
    /// The member's data differs from the others'.
    Corrupt,
}

/// An alarm raised for one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Alarm {
    pub member: u64,
    pub kind: AlarmKind,
}

/// All raised alarms, in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Alarms {
    raised: BTreeSet<Alarm>,
    /// Members whose NOSPACE alarm was raised automatically and will be cleared automatically.
    full: BTreeSet<u64>,
}

impl Alarms {
    /// Raises an alarm that stays until it is cleared explicitly. Idempotent.
    pub(crate) fn raise(&mut self, alarm: Alarm) {
        if alarm.kind == AlarmKind::NoSpace {
            self.full.remove(&alarm.member);
        }
        self.raised.insert(alarm);
    }

    /// Raises an automatic NOSPACE alarm. An existing manual alarm stays manual.
    pub(crate) fn raise_full(&mut self, member: u64) {
        let kind = AlarmKind::NoSpace;
        if self.raised.insert(Alarm { member, kind }) {
            self.full.insert(member);
        }
    }

    /// Clears all automatic NOSPACE alarms.
    pub(crate) fn clear_full(&mut self) {
        let kind = AlarmKind::NoSpace;
        for member in std::mem::take(&mut self.full) {
            self.raised.remove(&Alarm { member, kind });
        }
    }

    /// Returns the members with an automatic NOSPACE alarm.
    pub(crate) const fn full(&self) -> &BTreeSet<u64> {
        &self.full
    }

    /// Returns false if the alarm was not raised.
    pub(crate) fn clear(&mut self, alarm: Alarm) -> bool {
        if alarm.kind == AlarmKind::NoSpace {
            self.full.remove(&alarm.member);
        }
        self.raised.remove(&alarm)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Alarm> {
        self.raised.iter()
    }

    /// Whether any member has an alarm of this kind.
    pub(crate) fn any(&self, kind: AlarmKind) -> bool {
        self.members_with(kind).next().is_some()
    }

    /// The members with an alarm of this kind, ascending.
    pub(crate) fn members_with(&self, kind: AlarmKind) -> impl Iterator<Item = u64> {
        let raised = self.raised.iter().filter(move |alarm| alarm.kind == kind);
        raised.map(|alarm| alarm.member)
    }

    /// Clears the alarms of a removed member.
    pub(crate) fn remove_member(&mut self, member: u64) {
        self.raised.retain(|alarm| alarm.member != member);
        self.full.remove(&member);
    }
}
