//! A fleet looks after its voters: it gives up a sound voter only above the target, discards only removed copies, and
//! reaches the wanted members once the faults end. The checks use the truth, not a leader's view of it.

use fleet::voters::View;

use crate::invariants::{Check, broken};
use crate::model::Members;

/// The truth about a host of the fleet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    pub(crate) is_listed: bool,
    pub(crate) is_leaving: bool,
    /// It runs, or will run again.
    pub(crate) is_alive: bool,
    /// It waits for the answer to its join.
    pub(crate) is_joining: bool,
    /// Its member in the store's list.
    pub(crate) member: Option<u64>,
    pub(crate) votes: bool,
    /// The member in its folder.
    pub(crate) copy: Option<u64>,
}

impl Observed {
    pub(crate) const fn stays(&self) -> bool {
        self.is_listed && !self.is_leaving
    }
}

/// The number of voters for so many hosts.
pub(crate) const fn target(hosts: usize, wanted: usize) -> usize {
    match hosts {
        0..3 => 1,
        3..5 => 3,
        _ => wanted,
    }
}

/// A leader decides to remove member `id` of this host.
pub(crate) fn removal(id: u64, view: &View, host: &Observed) -> Check {
    let voters = || view.members.iter().filter(|member| !member.learner);
    let staying = view.hosts.iter().filter(|host| !host.leaving).count();
    let is_surplus = voters().count() > target(staying, view.voters_wanted);
    let is_sound = host.stays() && host.copy == Some(id) && host.member == Some(id);
    if is_surplus || voters().all(|voter| voter.id != id) || !is_sound {
        return Ok(());
    }
    broken(
        "a voter with data goes only after a substitute votes",
        format!("voter {id} of {host:?} is removed in {view:?}"),
    )
}

/// A host discards a copy on a leader's word.
pub(crate) fn discarded(id: u64, members: &Members) -> Check {
    if members.removed.contains(&id) {
        return Ok(());
    }
    broken(
        "only a removed copy is discarded",
        format!("member {id} is named as gone, but was never removed"),
    )
}

/// Checks the end state. The operator has removed enough dead hosts for the target to be reachable.
pub(crate) fn wanted(hosts: &[Observed], voters_wanted: usize) -> Check {
    let count = |is: fn(&Observed) -> bool| hosts.iter().filter(|host| is(host)).count();
    let target = target(count(Observed::stays), voters_wanted);
    let alive = count(|host| host.stays() && host.is_alive);
    let fault = if count(|host| host.is_joining || host.is_leaving) > 0 {
        "a host is still joining or leaving"
    } else if count(|host| host.member.is_some() && !host.is_listed) > 0 {
        "a member has no host in the table"
    } else if count(|host| host.copy != host.member) > 0 {
        "a host's copy is not its member"
    } else if count(|host| host.votes) != target {
        "the voters are not the wanted number"
    } else if count(|host| host.copy.is_some()) != alive.min(target + 1) {
        "the copies are not the wanted number"
    } else {
        return Ok(());
    };
    let matters = |host: &Observed| host.is_alive || host.is_listed || host.member.is_some();
    let hosts: Vec<_> = (1..).zip(hosts).filter(|(_, host)| matters(host)).collect();
    broken(
        "a fleet reaches the wanted voters",
        format!("{fault}; target {target}: {hosts:?}"),
    )
}

/// The number of membership changes when the wanted members were reached, and some rounds later.
pub(crate) fn rests(before: usize, now: usize) -> Check {
    if before == now {
        return Ok(());
    }
    broken(
        "a fleet keeps the wanted voters",
        format!("{} further changes without faults", now - before),
    )
}

#[cfg(test)]
mod tests {
    use fleet::voters::{Candidate, Contact, StoreMember};

    use super::*;

    /// A live host whose member has this id.
    fn host(id: u64, votes: bool) -> Observed {
        Observed {
            is_listed: true,
            is_alive: true,
            member: Some(id),
            copy: Some(id),
            votes,
            ..Observed::default()
        }
    }

    fn view(voters: u64) -> View {
        let member = |id: u64| StoreMember {
            id,
            host: id.to_string(),
            learner: false,
            started: true,
        };
        let candidate = |id: u64| Candidate {
            id: id.to_string(),
            leaving: false,
            contact: Contact::Silent { ms: 0 },
        };
        View {
            leader: 1,
            members: (1..=voters).map(member).collect(),
            hosts: (1..=voters).map(candidate).collect(),
            voters_wanted: 3,
            replace_after_ms: 1,
        }
    }

    #[test]
    fn a_sound_voter_is_removed_only_above_the_target() {
        let wiped = Observed {
            copy: None,
            ..host(2, true)
        };
        assert_eq!(removal(2, &view(4), &host(2, true)), Ok(()));
        assert_eq!(removal(2, &view(3), &wiped), Ok(()));
        assert!(removal(2, &view(3), &host(2, true)).is_err());
    }

    #[test]
    fn a_copy_is_discarded_only_after_its_removal() {
        let mut members = Members::default();
        members.removed.insert(2);
        assert_eq!(discarded(2, &members), Ok(()));
        assert!(discarded(3, &members).is_err());
    }

    #[test]
    fn the_end_state_has_the_target_and_one_more_copy() {
        let with = |last: Observed| wanted(&[host(1, true), host(2, true), host(3, true), last], 3);
        let copy = || host(4, false);
        assert_eq!(with(copy()), Ok(()));
        for (last, fault) in [
            (
                Observed {
                    is_leaving: true,
                    ..copy()
                },
                "a host is still",
            ),
            (
                Observed {
                    is_listed: false,
                    ..copy()
                },
                "a member has no host",
            ),
            (
                Observed {
                    copy: Some(9),
                    ..copy()
                },
                "a host's copy",
            ),
            (host(4, true), "the voters"),
            (
                Observed {
                    copy: None,
                    member: None,
                    ..copy()
                },
                "the copies",
            ),
        ] {
            let detail = with(last).unwrap_err().detail;
            assert!(detail.starts_with(fault), "{detail}");
        }
        assert_eq!(rests(3, 3), Ok(()));
        assert!(rests(3, 4).is_err());
    }
}
