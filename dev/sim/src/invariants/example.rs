//! Histories in a few lines, for the tables of the invariants: the helpers of `checker::example`, and the log.

use bytes::Bytes;
pub(crate) use checker::example::{Expected, compact, delete, expect, grant, header, leased, put};
use store_machine::MemberRecord;
use store_machine::command::Command;
use store_member::record::EntryKind;

use crate::host::{Shadow, Slot};
use crate::invariants::Reference;
use crate::model::Members;

/// An entry of a term; the word makes it differ from others.
pub(crate) fn slot(term: u64, word: &'static str) -> Slot {
    Slot {
        term,
        kind: EntryKind::Normal,
        body: Bytes::from_static(word.as_bytes()),
    }
}

/// A log with entries of these terms from index 1 on.
pub(crate) fn log(terms: &[u64]) -> Shadow {
    let mut log = Shadow::default();
    for (index, term) in (1..).zip(terms) {
        log.push(index, slot(*term, "x"));
    }
    log
}

pub(crate) fn member(id: u64, learner: bool) -> MemberRecord {
    MemberRecord {
        id,
        peer_urls: vec![format!("p{id}")],
        learner,
        ..MemberRecord::default()
    }
}

/// Voters 1 to `voters`.
pub(crate) fn members(voters: u64) -> Members {
    Members::founded((1..=voters).map(|id| member(id, false)))
}

/// A log in which these were applied from index 2 on, all decided in term 1, by three members.
pub(crate) fn reference(commands: &[Command]) -> Reference {
    let mut reference = Reference::new(members(3));
    for command in commands {
        // The model decides the outcome.
        let _ = reference.model.apply(command);
        reference.push(slot(1, "x"), 1);
    }
    reference
}
