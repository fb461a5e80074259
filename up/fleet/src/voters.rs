//! Decides which hosts vote and which keep a copy of the store. The leader asks for one change at a time.
//!
//! One voter below three members, three from then on, five on request; one further host keeps a copy. A silent voter
//! is removed only after a substitute has caught up and votes. The store cannot demote a voter, so a surplus voter is
//! removed, and its host may then get a new copy.

/// A member of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreMember {
    pub id: u64,
    /// The id of its host.
    pub host: String,
    pub learner: bool,
    /// It has run, so it must not start again without its data.
    pub started: bool,
}

/// A host with the role `member`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub id: String,
    pub leaving: bool,
    pub contact: Contact,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// `member_id` is the member id in its store's folder. `caught_up` says that its store runs and has applied
    /// what the leader had applied a round earlier.
    Answered {
        member_id: Option<u64>,
        caught_up: bool,
    },
    /// Time since its last answer to this leader, or since this leader began.
    Silent { ms: u64 },
}

/// The leader's view. `members` must be read before the hosts are asked, or a store that has just started would look lost.
#[derive(Clone, Debug)]
pub struct View {
    pub leader: u64,
    pub members: Vec<StoreMember>,
    /// Sorted, so that equal views give equal changes.
    pub hosts: Vec<Candidate>,
    /// 3 or 5.
    pub voters_wanted: usize,
    pub replace_after_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Add a learner for this host.
    Add {
        host: String,
    },
    Promote {
        id: u64,
    },
    Remove {
        id: u64,
    },
    /// The leader must not remove itself.
    TransferLeadership {
        to: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    /// Its host is not in the table, or has lost the data. It never returns.
    Lost,
    Leaving,
    /// Silent for longer than the limit.
    Dead,
    Silent,
    Behind,
    Current,
}

impl View {
    /// The next change, if any is due and safe.
    #[must_use]
    pub fn next_change(&self) -> Option<Change> {
        self.remove_learner()
            .or_else(|| self.remove_voter())
            .or_else(|| self.promote())
            .or_else(|| self.add_learner())
    }

    /// The number of voters that the members who stay should have.
    #[must_use]
    pub fn target(&self) -> usize {
        let staying = self.hosts.iter().filter(|host| !host.leaving).count();
        odd_at_most(staying.min(self.voters_wanted.clamp(3, 5)))
    }

    fn host(&self, member: &StoreMember) -> Option<&Candidate> {
        self.hosts.iter().find(|host| host.id == member.host)
    }

    fn health(&self, member: &StoreMember) -> Health {
        let Some(host) = self.host(member) else {
            return Health::Lost;
        };
        match host.contact {
            Contact::Answered { member_id, .. }
                if member.started && member_id != Some(member.id) =>
            {
                Health::Lost
            }
            _ if host.leaving => Health::Leaving,
            Contact::Silent { ms } if ms >= self.replace_after_ms => Health::Dead,
            Contact::Silent { .. } => Health::Silent,
            Contact::Answered { .. } if self.is_current(member) => Health::Current,
            Contact::Answered { .. } => Health::Behind,
        }
    }

    /// Whether it takes part in a majority now.
    fn is_current(&self, member: &StoreMember) -> bool {
        let current = Contact::Answered {
            member_id: Some(member.id),
            caught_up: true,
        };
        member.started
            && self
                .host(member)
                .is_some_and(|host| host.contact == current)
    }

    fn voters(&self) -> impl Iterator<Item = &StoreMember> + Clone {
        self.members.iter().filter(|member| !member.learner)
    }

    fn learners(&self) -> impl Iterator<Item = &StoreMember> + Clone {
        self.members.iter().filter(|member| member.learner)
    }

    /// Hosts that answer and keep no copy.
    fn spares(&self) -> impl Iterator<Item = &Candidate> {
        self.hosts.iter().filter(|host| {
            let is_empty = matches!(
                host.contact,
                Contact::Answered {
                    member_id: None,
                    ..
                }
            );
            is_empty && !host.leaving && self.members.iter().all(|member| member.host != host.id)
        })
    }

    /// Members that are expected to stay.
    fn kept(&self) -> usize {
        let stays = |member: &&StoreMember| self.health(member) > Health::Dead;
        self.members.iter().filter(stays).count()
    }

    fn remove_learner(&self) -> Option<Change> {
        let worst = self.learners().min_by_key(|member| self.health(member))?;
        let is_surplus = self.kept() > self.target() + 1 && self.voters().count() <= self.target();
        // A learner that fails to catch up counts as dead too, and gets a new start this way.
        let is_due = self.health(worst) <= Health::Dead || is_surplus;
        is_due.then_some(Change::Remove { id: worst.id })
    }

    fn voters_above(&self, health: Health) -> usize {
        let above = self.voters().filter(|member| self.health(member) > health);
        above.count()
    }

    /// Tries the worst voter first, and the leader last among equals. A leaving voter may be needed for a majority until
    /// a dead one is gone.
    fn remove_voter(&self) -> Option<Change> {
        let mut due: Vec<_> = self.voters().filter(|it| self.is_due(it)).collect();
        due.sort_by_key(|member| (self.health(member), member.id == self.leader));
        due.into_iter().find_map(|member| self.removal(member))
    }

    /// Whether this voter should go now.
    fn is_due(&self, voter: &StoreMember) -> bool {
        match self.health(voter) {
            Health::Lost => true,
            Health::Leaving => self.voters().count() > self.target() || !self.has_substitute(),
            _ => self.voters_above(Health::Leaving) > self.target(),
        }
    }

    fn has_substitute(&self) -> bool {
        let answers = |member| self.health(member) >= Health::Behind;
        self.spares().next().is_some() || self.learners().any(answers)
    }

    /// The next step in removing this voter; `None` if the others would have no majority.
    fn removal(&self, voter: &StoreMember) -> Option<Change> {
        let others = || self.voters().filter(|member| member.id != voter.id);
        let current = others().filter(|member| self.is_current(member));
        if current.count() < majority(others().count()) {
            return None;
        }
        if voter.id != self.leader {
            return Some(Change::Remove { id: voter.id });
        }
        let successor = others().find(|member| self.health(member) == Health::Current)?;
        Some(Change::TransferLeadership { to: successor.id })
    }

    fn promote(&self) -> Option<Change> {
        let mut ready = self
            .learners()
            .filter(|member| self.health(member) == Health::Current);
        let voters = self.voters().count();
        // An even number of voters tolerates no more failures than the odd number below it.
        let grows = voters < odd_at_most(self.target().min(voters + ready.clone().count()));
        let replaces = self.voters_above(Health::Dead) < voters.min(self.target());
        let current = self
            .voters()
            .filter(|member| self.is_current(member))
            .count();
        let is_safe = current + 1 >= majority(voters + 1);
        let id = ready.next()?.id;
        ((grows || replaces) && is_safe).then_some(Change::Promote { id })
    }

    fn add_learner(&self) -> Option<Change> {
        let host = self.spares().next()?.id.clone();
        (self.kept() <= self.target()).then_some(Change::Add { host })
    }
}

#[must_use]
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

const fn odd_at_most(count: usize) -> usize {
    count.saturating_sub(1) | 1
}

#[cfg(test)]
mod tests;
