//! Builds the log entries that let one member continue alone after all others are lost.
//!
//! They are appended after the whole log, which also commits entries that may never have reached a majority. Every
//! acknowledged write is in some log, and the surviving log is the only evidence left.

use bytes::Bytes;
use raft::eraftpb::ConfChangeType;
use store_machine::Machine;
use store_machine::command::{Command, MemberChange};

use crate::changes::conf_body;
use crate::proposals;
use crate::record::{Entry, EntryKind, Recovered, Vote};

/// Returns the entries that make `own` the only voter, and the hard state that commits them. `last` is the state
/// machine after all entries of `recovered`; see [`crate::replay`].
///
/// The list is empty if `own` is already alone. Returns `None` if it is not a member.
#[must_use]
pub fn force_new_cluster(
    own: u64,
    last: &Machine,
    recovered: &Recovered,
) -> Option<(Vec<Entry>, Vote)> {
    let record = last.member(own)?;
    let promoted = record
        .learner
        .then_some((ConfChangeType::AddNode, MemberChange::Promote { id: own }));
    let others = last.members().into_iter().map(|member| member.id);
    let removed = others
        .filter(|id| *id != own)
        .map(|id| (ConfChangeType::RemoveNode, MemberChange::Remove { id }));
    let term = recovered.vote.term;
    let entries: Vec<Entry> = promoted
        .into_iter()
        .chain(removed)
        .zip(last.applied().0 + 1..)
        .map(|((kind, change), index)| {
            let id = match &change {
                MemberChange::Remove { id } => *id,
                _ => own,
            };
            let context = proposals::body(None, &Command::Members(change));
            Entry {
                index,
                term,
                kind: EntryKind::MembersJoint,
                body: Bytes::from(conf_body(kind, id, context)),
            }
        })
        .collect();
    let vote = Vote {
        commit: last.applied().0 + entries.len() as u64,
        ..recovered.vote
    };
    Some((entries, vote))
}

#[cfg(test)]
mod tests {
    use store_machine::revision::Index;
    use store_machine::{Limits, MemberRecord};

    use super::*;
    use crate::replay;

    fn machine(learner: bool) -> Machine {
        let mut machine = Machine::new(Limits::NONE);
        let member = |id| MemberRecord {
            id,
            learner: learner && id == 2,
            ..MemberRecord::default()
        };
        machine.bootstrap([1, 2, 3].map(member).into());
        machine.skip_entry(Index(7));
        machine
    }

    #[test]
    fn force_new_cluster_leaves_one_voter() {
        for learner in [false, true] {
            let recovered = Recovered {
                vote: Vote {
                    term: 4,
                    voted_for: 3,
                    commit: 2,
                },
                ..Recovered::default()
            };
            let mut last = machine(learner);
            let (entries, vote) = force_new_cluster(2, &last, &recovered).unwrap();
            let indices: Vec<_> = entries.iter().map(|entry| entry.index).collect();
            let expected: &[u64] = if learner { &[8, 9, 10] } else { &[8, 9] };
            assert_eq!(indices, expected);
            assert!(entries.iter().all(|entry| entry.term == 4));
            assert_eq!((vote.term, vote.voted_for), (4, 3));
            assert_eq!(Some(&vote.commit), expected.last());

            replay(
                &mut last,
                &Recovered {
                    entries,
                    ..recovered
                },
            )
            .unwrap();
            let left: Vec<_> = last
                .members()
                .into_iter()
                .map(|member| (member.id, member.learner))
                .collect();
            assert_eq!(left, [(2, false)]);
            let (none, _) = force_new_cluster(2, &last, &Recovered::default()).unwrap();
            assert_eq!(none, []);
            assert!(
                force_new_cluster(1, &last, &Recovered::default()).is_none(),
                "it was removed"
            );
        }
    }
}
