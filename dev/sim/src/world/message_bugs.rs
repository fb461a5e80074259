//! Known bugs that the world must inject: it changes a member's messages in transit, as a shell with that bug would.

use store_machine::command::Command;
use store_member::effects::PeerMessage;
use store_member::input::{Input, Token};

use crate::bugs::Bug;
use crate::plan::MS;
use crate::queue::Event;
use crate::world::World;
use crate::world::operator::place_of;

impl World {
    /// A message leaves; true if a bug keeps it back.
    pub(super) fn inject_message_bugs(
        &mut self,
        place: usize,
        to: u64,
        message: &PeerMessage,
    ) -> bool {
        match (self.bug, message) {
            (Some(Bug::RemovedNotNotified), PeerMessage::Removed) => return true,
            (Some(Bug::LearnerCounted), PeerMessage::Raft(_)) => {
                self.count_learner(place, to, message);
            }
            _ => self.note_round(place, message),
        }
        false
    }

    /// A bug: a learner's entries count as if a voter had them.
    fn count_learner(&mut self, place: usize, to: u64, message: &PeerMessage) {
        let members = &self.reference.model.members;
        let learns = members.learners().contains(&(place as u64 + 1));
        let mut voters = members.voters().into_iter();
        let mut message = message.clone();
        if let PeerMessage::Raft(raft) = &mut message
            && format!("{:?}", raft.get_msg_type()) == "MsgAppendResponse"
            && learns
            && !raft.reject
            && let Some(from) = voters.find(|voter| *voter != to)
        {
            raft.from = from;
            let host = place_of(to);
            let event = Event::Deliver {
                from,
                host,
                message,
            };
            self.after(MS, event);
        }
    }

    /// For the bug below: the round of reads a member has out.
    fn note_round(&mut self, place: usize, message: &PeerMessage) {
        if self.bug == Some(Bug::RoundConfirmedByOldAnswer)
            && let (PeerMessage::Raft(raft), Some(incarnation)) =
                (message, &mut self.hosts[place].up)
            && format!("{:?}", raft.get_msg_type()) == "MsgHeartbeat"
            && !raft.context.is_empty()
        {
            incarnation.round = raft.context.clone();
        }
    }

    /// A bug: any heartbeat response is treated as a response to the latest heartbeat.
    pub(super) fn confuse_rounds(&self, place: usize, message: &mut PeerMessage) {
        if self.bug == Some(Bug::RoundConfirmedByOldAnswer)
            && let (PeerMessage::Raft(raft), Some(incarnation)) = (message, &self.hosts[place].up)
            && format!("{:?}", raft.get_msg_type()) == "MsgHeartbeatResponse"
        {
            raft.context = incarnation.round.clone();
        }
    }

    /// A bug: leases that this member believes expired are revoked through the current leader.
    pub(super) fn revoke_as_old_leader(&mut self, place: usize) {
        let Some(member) = self.hosts[place]
            .member()
            .filter(|member| member.is_leader())
        else {
            return;
        };
        let leases = member.machine().leases();
        let mut others = (0..self.hosts.len()).filter(|other| *other != place);
        let leads = |other: &usize| self.hosts[*other].member().is_some_and(|m| m.is_leader());
        let Some(leader) = others.find(leads) else {
            return;
        };
        for lease in leases {
            let command = Command::LeaseRevoke {
                id: lease.id,
                term: 0,
            };
            let token = Token(u64::MAX);
            self.deliver(leader, Input::Propose { token, command });
        }
    }
}
