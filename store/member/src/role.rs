//! Tracks the current term and leader.
//! On a change, updates pending requests and leader-only state, and emits a notice.

use raft::StateRole;

use crate::answer::Failure;
use crate::effects::{Effects, Notice};
use crate::member::Member;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Role {
    term: u64,
    /// 0 if no leader is known.
    leader: u64,
    leads: bool,
}

impl Member {
    /// Detects and handles a change of leader or term.
    pub(crate) fn note_role(&mut self, out: &mut Effects) {
        let raft = &self.node.raft;
        let role = Role {
            term: raft.term,
            leader: raft.leader_id,
            leads: raft.state == StateRole::Leader,
        };
        if role == self.role {
            return;
        }
        let before = std::mem::replace(&mut self.role, role);
        let term = role.leads.then_some(role.term);
        self.proposals.note_role(before.leads, term);
        self.refuse_queued_if_disk_full(out);
        if before.leads {
            let mut lost = Vec::new();
            self.expiry.stop(|requester| lost.push(requester));
            for requester in lost {
                self.answer(requester, Err(Failure::LeaderChanged), out);
            }
            self.space.forget();
            self.forwarding.forget_senders();
        }
        if role.leads {
            out.notices.push(Notice::Leads { term: role.term });
        } else if role.leader == raft::INVALID_ID {
            out.notices.push(Notice::Leaderless { term: role.term });
        } else {
            out.notices.push(Notice::Follows {
                leader: role.leader,
                term: role.term,
            });
        }
        if before.leader != role.leader && role.leader != raft::INVALID_ID {
            self.counts.leader_changes += 1;
        }
        self.counts.leader = role.leader;
        self.counts.term = role.term;
    }
}
