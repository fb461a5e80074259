//! Joins and removals: an invitation admits no more hosts than it may, a host's answer matches the table, and a host is
//! deleted from the table only after it has left or died.

use std::collections::{BTreeMap, BTreeSet};

use crate::invariants::voters::Observed;
use crate::invariants::{Check, broken};

#[derive(Debug, Default)]
pub(crate) struct Joins {
    /// The hosts that hold each invitation for a single use.
    rivals: Vec<Vec<usize>>,
    /// Hosts that have been in the table.
    listed: BTreeSet<usize>,
    /// The final answer of each host: admitted or refused.
    answers: BTreeMap<usize, bool>,
}

impl Joins {
    pub(crate) fn admitted(&self) -> usize {
        self.answers.values().filter(|admitted| **admitted).count()
    }

    /// These hosts get one invitation for a single use.
    pub(crate) fn share_one_use(&mut self, hosts: Vec<usize>) {
        self.rivals.push(hosts);
    }

    /// A host enters the table.
    pub(crate) fn listed(&mut self, host: usize) -> Check {
        self.listed.insert(host);
        let count = |hosts: &[usize]| hosts.iter().filter(|it| self.listed.contains(it)).count();
        if let Some(hosts) = self.rivals.iter().find(|hosts| count(hosts) > 1) {
            return broken(
                "an invitation admits no more hosts than it may",
                format!("several of the hosts {hosts:?} have joined with a single use"),
            );
        }
        self.answer_matches(host)
    }

    pub(crate) fn answered(&mut self, host: usize, is_admitted: bool) -> Check {
        self.answers.insert(host, is_admitted);
        self.answer_matches(host)
    }

    fn answer_matches(&self, host: usize) -> Check {
        let is_listed = self.listed.contains(&host);
        match self.answers.get(&host) {
            Some(is_admitted) if *is_admitted != is_listed => broken(
                "no host is left half joined",
                format!("host {host} is admitted: {is_admitted}, but listed: {is_listed}"),
            ),
            _ => Ok(()),
        }
    }
}

/// A host has been deleted from the table, or replaced.
pub(crate) fn unlisted(host: &Observed, was_leaving: bool) -> Check {
    if !host.is_alive || was_leaving && !host.votes {
        return Ok(());
    }
    broken(
        "a live host stays in the table until it has left",
        format!("{host:?} is no longer listed; it was leaving: {was_leaving}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violated(check: Check) -> &'static str {
        check.unwrap_err().invariant
    }

    #[test]
    fn a_second_use_of_a_single_one_is_a_violation() {
        let mut joins = Joins::default();
        joins.share_one_use(vec![1, 2]);
        assert_eq!((joins.listed(1), joins.listed(3)), (Ok(()), Ok(())));
        assert_eq!(
            violated(joins.listed(2)),
            "an invitation admits no more hosts than it may"
        );
    }

    #[test]
    fn an_answer_must_match_the_table_now_and_later() {
        let mut joins = Joins::default();
        assert_eq!((joins.listed(1), joins.answered(1, true)), (Ok(()), Ok(())));
        assert_eq!(joins.answered(2, false), Ok(()));
        for check in [joins.listed(2), joins.answered(3, true)] {
            assert_eq!(violated(check), "no host is left half joined");
        }
    }

    #[test]
    fn only_a_dead_host_or_a_leaver_without_a_vote_is_unlisted() {
        let host = |is_alive, votes| Observed {
            is_alive,
            votes,
            ..Observed::default()
        };
        assert_eq!(unlisted(&host(false, true), false), Ok(()));
        assert_eq!(unlisted(&host(true, false), true), Ok(()));
        assert!(unlisted(&host(true, true), true).is_err());
        assert!(unlisted(&host(true, false), false).is_err());
    }
}
