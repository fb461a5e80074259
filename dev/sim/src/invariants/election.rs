//! Election safety: at most one leader in a term (Raft paper, figure 3 and section 5.2), and leader completeness: a leader has
//! every committed entry (figure 3, section 5.4). A sole voter may believe that it leads before its vote is durable; it counts when
//! the first of the others learns of it, and before that nothing is sent in a term that is not on disk (figure 2).

use std::collections::BTreeMap;

use crate::host::Shadow;
use crate::invariants::{Check, Reference, broken};

/// The leader of each term.
#[derive(Debug, Default)]
pub(crate) struct Elections {
    /// Member and process number, by term.
    leaders: BTreeMap<u64, (u64, u64)>,
}

impl Elections {
    /// A member reports that it leads.
    pub(crate) fn leads(
        &mut self,
        term: u64,
        (member, incarnation): (u64, u64),
        log: &Shadow,
        reference: &Reference,
    ) -> Check {
        let first = *self.leaders.entry(term).or_insert((member, incarnation));
        if first != (member, incarnation) {
            return broken(
                "election safety",
                format!(
                    "member {member} (incarnation {incarnation}) and {first:?} both led in term {term}"
                ),
            );
        }
        // A member that learns late that it won need not have the entries that later leaders committed.
        let last = reference.last_before(term);
        let Some(committed) = reference.slot(last) else {
            return Ok(());
        };
        let found = log.term(last);
        if log.start.0 <= last && found != Some(committed.term) {
            return broken(
                "leader completeness",
                format!(
                    "member {member} leads in term {term} without entry {last} of term {}: it has {found:?}",
                    committed.term
                ),
            );
        }
        Ok(())
    }

    /// Whether this is known already.
    pub(crate) fn known(&self, term: u64, who: (u64, u64)) -> bool {
        self.leaders.get(&term) == Some(&who)
    }

    /// Whether a term had a leader.
    pub(crate) fn led(&self, term: u64) -> bool {
        self.leaders.contains_key(&term)
    }

    /// Leaders so far.
    pub(crate) fn count(&self) -> usize {
        self.leaders.len()
    }
}

/// A member sends a message in a term; `durable` is the last one on its disk.
pub(crate) fn check_sent(member: u64, term: u64, durable: u64) -> Check {
    if term <= durable {
        return Ok(());
    }
    broken(
        "no message is sent before its term is durable",
        format!("member {member} sends in term {term} and has {durable} on disk"),
    )
}

#[cfg(test)]
mod tests;
