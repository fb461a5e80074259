//! Checks that a membership change leaves a working quorum, like etcd's `--strict-reconfig-check`.
//! Reads the replicated member list and the leader's record of active peers; changes nothing.

use std::collections::BTreeSet;

use store_machine::MemberRecord;
use store_machine::command::MemberChange;

use crate::effects::Shortfall;
use crate::response::Forbidden;

/// The leader's view of the cluster.
pub(crate) struct ClusterView {
    pub(crate) members: Vec<MemberRecord>,
    /// Recently active members, including the leader.
    pub(crate) active: BTreeSet<u64>,
    /// The members of `active` that have been connected for [`crate::Config::stable_elections`].
    pub(crate) stable: BTreeSet<u64>,
    /// The leader's last log index.
    pub(crate) last_index: u64,
    /// Match index of the learner to be promoted.
    pub(crate) matched: u64,
    pub(crate) learners_max: usize,
    /// Require a quorum of started and active voters.
    pub(crate) strict: bool,
}

/// Share of the leader's log, in percent, that a learner must have to be promoted. etcd's value.
const IN_SYNC_PERCENT: u64 = 90;

impl ClusterView {
    /// Checks that a change, already validated by the state machine, is safe.
    pub(crate) fn check(&self, change: &MemberChange) -> Result<(), Forbidden> {
        let after = self.shortfall(change);
        match change {
            MemberChange::Update { .. } => Ok(()),
            MemberChange::Add(member) => {
                // Without this exception a single-member cluster could not grow.
                let alone = after.voters == 2;
                let learners = self.members.iter().filter(|member| member.learner).count();
                if !member.learner {
                    if alone && after.started == 1 {
                        Ok(())
                    } else {
                        self.majority(&after)
                    }
                } else if self.strict && !alone && after.active < after.quorum {
                    Err(Forbidden::UnhealthyCluster)
                } else if learners >= self.learners_max {
                    Err(Forbidden::TooManyLearners)
                } else {
                    Ok(())
                }
            }
            MemberChange::Promote { .. } => {
                let threshold = u128::from(self.last_index) * u128::from(IN_SYNC_PERCENT);
                if u128::from(self.matched) * 100 < threshold {
                    return Err(Forbidden::LearnerNotReady);
                }
                self.majority(&after)
            }
            MemberChange::Remove { id } => {
                let votes = |member: &MemberRecord| member.id == *id && !member.learner;
                if !self.members.iter().any(votes) {
                    return Ok(());
                }
                self.majority(&after)
            }
        }
    }

    /// Returns the voter counts after `change`. An added member raises the quorum but does not help to reach it. As in
    /// etcd, that includes a learner, which is expected to be promoted.
    pub(crate) fn shortfall(&self, change: &MemberChange) -> Shortfall {
        // A promotion and the removal of a dead member take no active voter away, so new connections count too.
        let (removed, present) = match change {
            MemberChange::Add(_) => (None, &self.stable),
            MemberChange::Remove { id } if self.active.contains(id) => (Some(*id), &self.stable),
            MemberChange::Remove { id } => (Some(*id), &self.active),
            MemberChange::Promote { .. } | MemberChange::Update { .. } => (None, &self.active),
        };
        let (mut voters, mut started, mut active) = match change {
            MemberChange::Add(_) => (1, 0, 0),
            MemberChange::Promote { id } => (1, 1, usize::from(present.contains(id))),
            MemberChange::Remove { .. } | MemberChange::Update { .. } => (0, 0, 0),
        };
        let mut inactive = Vec::new();
        let stays = |member: &&MemberRecord| !member.learner && Some(member.id) != removed;
        for member in self.members.iter().filter(stays) {
            let (has_started, is_active) = (!member.name.is_empty(), present.contains(&member.id));
            voters += 1;
            started += usize::from(has_started);
            active += usize::from(is_active);
            if !has_started || !is_active {
                inactive.push(member.id);
            }
        }
        inactive.sort_unstable();
        Shortfall {
            voters,
            quorum: voters / 2 + 1,
            started,
            active,
            inactive,
        }
    }

    /// Checks that the started and active voters form a quorum. Zero voters fail even without `strict`.
    const fn majority(&self, after: &Shortfall) -> Result<(), Forbidden> {
        if after.voters == 0 || self.strict && after.started < after.quorum {
            Err(Forbidden::UnstartedMembers)
        } else if self.strict && after.active < after.quorum {
            Err(Forbidden::UnhealthyCluster)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `v` is a voter, `l` a learner. Upper case means active; a leading `.` means never started. `N` is an
    /// active voter with a new connection.
    fn view(members: &str) -> ClusterView {
        let mut view = ClusterView {
            members: Vec::new(),
            active: BTreeSet::new(),
            stable: BTreeSet::new(),
            last_index: 1_000,
            matched: 900,
            learners_max: 1,
            strict: true,
        };
        let mut started = true;
        for letter in members.chars() {
            if letter == '.' {
                started = false;
                continue;
            }
            let id = view.members.len() as u64 + 1;
            view.members.push(MemberRecord {
                id,
                name: if started { "m".into() } else { String::new() },
                learner: letter.eq_ignore_ascii_case(&'l'),
                ..MemberRecord::default()
            });
            if letter.is_uppercase() {
                view.active.insert(id);
                view.stable.extend((letter != 'N').then_some(id));
            }
            started = true;
        }
        view
    }

    fn add(learner: bool) -> MemberChange {
        MemberChange::Add(MemberRecord {
            id: 99,
            learner,
            ..MemberRecord::default()
        })
    }

    #[test]
    fn rules() {
        use Forbidden::{TooManyLearners, UnhealthyCluster, UnstartedMembers};
        let remove = |id| MemberChange::Remove { id };
        let promote = |id| MemberChange::Promote { id };
        let table = [
            // Growing.
            ("V", add(false), Ok(())),
            ("V.v", add(false), Err(UnstartedMembers)),
            ("VV", add(false), Ok(())),
            ("Vv", add(false), Err(UnhealthyCluster)),
            ("VVv", add(false), Err(UnhealthyCluster)),
            ("VVV", add(false), Ok(())),
            ("VVV.v", add(false), Ok(())),
            ("VV.v", add(false), Err(UnstartedMembers)),
            ("VVVVv", add(false), Ok(())),
            // Learners.
            ("V", add(true), Ok(())),
            ("V.v", add(true), Err(UnhealthyCluster)),
            ("VVv", add(true), Err(UnhealthyCluster)),
            ("VVVv", add(true), Ok(())),
            ("VL", add(true), Err(TooManyLearners)),
            ("V.l", add(true), Err(TooManyLearners)),
            // Promotion.
            ("VL", promote(2), Ok(())),
            ("Vl", promote(2), Err(UnhealthyCluster)),
            ("VVvL", promote(4), Ok(())),
            ("V.vL", promote(3), Ok(())),
            ("V.v.vL", promote(4), Err(UnstartedMembers)),
            // New connections.
            ("VVN", add(false), Err(UnhealthyCluster)),
            ("VVN", add(true), Err(UnhealthyCluster)),
            ("VVVN", add(false), Ok(())),
            ("VVN", remove(2), Err(UnhealthyCluster)),
            ("VVN", remove(3), Ok(())),
            ("VNv", remove(3), Ok(())),
            ("VNNL", promote(4), Ok(())),
            // Shrinking.
            ("V", remove(1), Err(UnstartedMembers)),
            ("VL", remove(1), Err(UnstartedMembers)),
            ("VL", remove(2), Ok(())),
            ("VV", remove(2), Ok(())),
            ("Vv", remove(2), Ok(())),
            ("VVv", remove(3), Ok(())),
            ("VVv", remove(2), Err(UnhealthyCluster)),
            ("VVVvv", remove(4), Ok(())),
            ("VVVvv", remove(1), Err(UnhealthyCluster)),
            ("V.v", remove(2), Ok(())),
            ("V.v", remove(1), Err(UnstartedMembers)),
            ("VV.v.v", remove(1), Err(UnstartedMembers)),
        ];
        for (members, change, expected) in table {
            assert_eq!(
                view(members).check(&change),
                expected,
                "{members} {change:?}"
            );
        }
    }

    #[test]
    fn shortfall_counts_voters_quorum_started_and_active_members() {
        for (members, change, numbers, away) in [
            ("VVv", MemberChange::Remove { id: 2 }, (2, 2, 2, 1), vec![3]),
            (
                "VV.v.v",
                MemberChange::Remove { id: 1 },
                (3, 2, 1, 1),
                vec![3, 4],
            ),
            ("Vl", MemberChange::Promote { id: 2 }, (2, 2, 2, 1), vec![]),
            ("V.v", add(false), (3, 2, 1, 1), vec![2]),
        ] {
            let actual = view(members).shortfall(&change);
            assert_eq!(
                (actual.voters, actual.quorum, actual.started, actual.active),
                numbers,
                "{members} {change:?}"
            );
            assert_eq!(actual.inactive, away, "{members} {change:?}");
        }
    }

    #[test]
    fn non_strict_mode_refuses_only_impossible_changes() {
        let lax = |members| ClusterView {
            strict: false,
            ..view(members)
        };
        for (members, change, expected) in [
            ("V.v", add(false), Ok(())),
            ("VVv", add(false), Ok(())),
            ("VNv", add(true), Ok(())),
            ("VVv", MemberChange::Remove { id: 1 }, Ok(())),
            (
                "V",
                MemberChange::Remove { id: 1 },
                Err(Forbidden::UnstartedMembers),
            ),
            ("VL", add(true), Err(Forbidden::TooManyLearners)),
        ] {
            assert_eq!(lax(members).check(&change), expected, "{members}");
        }
        let mut behind = lax("VL");
        behind.matched = 0;
        let promote = MemberChange::Promote { id: 2 };
        assert_eq!(behind.check(&promote), Err(Forbidden::LearnerNotReady));
    }

    #[test]
    fn a_learner_must_have_nine_tenths_of_the_log() {
        let mut view = view("VL");
        let promote = MemberChange::Promote { id: 2 };
        view.matched = 899;
        assert_eq!(view.check(&promote), Err(Forbidden::LearnerNotReady));
        view.matched = 900;
        assert_eq!(view.check(&promote), Ok(()));
    }
}
