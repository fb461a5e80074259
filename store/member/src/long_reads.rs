//! Reads that take more than one turn. They take turns, and each is answered at the revision at which it began.

use std::collections::VecDeque;

use store_machine::Machine;
use store_machine::error::Refusal;
use store_machine::steps::{LongRead, ReadReply};

use crate::effects::{Effects, Reply};
use crate::forwarding::Requester;
use crate::input::Token;
use crate::limits::READS_MAX;
use crate::member::Member;
use crate::response::{Body, Failure, Header};

#[derive(Debug, Default)]
pub(crate) struct LongReads {
    /// The next to continue is at the front.
    queue: VecDeque<(Token, LongRead)>,
    /// Budget that new reads have spent since the last turn ended. The queue has its own, so that a short read does not
    /// wait for long ones.
    spent: usize,
}

impl LongReads {
    /// Whether a read may still need versions that the scrub would free.
    pub(crate) fn block_scrub(&self, machine: &Machine) -> bool {
        let mut reads = self.queue.iter();
        reads.any(|(_, read)| read.blocks_scrub(machine))
    }
}

impl Member {
    /// Returns the request of the long read that is continued next; see [`crate::Input::Abandoned`].
    #[must_use]
    pub fn next_long_read(&self) -> Option<Token> {
        self.long_reads.queue.front().map(|(token, _)| *token)
    }

    /// Runs the first step of a read, and queues it if that was not the last.
    pub(crate) fn begin_long_read(
        &mut self,
        requester: Requester,
        read: Result<LongRead, Refusal>,
        out: &mut Effects,
    ) {
        let (token, mut read) = match (requester, read) {
            (Requester::Client(token), Ok(read)) => (token, read),
            (_, Err(refusal)) => {
                return self.respond(requester, Err(Failure::Refused(refusal)), out);
            }
            // Peers forward only lease queries.
            (Requester::Peer { .. }, Ok(_)) => return,
        };
        let mut budget = self.config.step_keys - self.long_reads.spent;
        let answered = self.step_read(token, &mut read, &mut budget, out);
        self.long_reads.spent = self.config.step_keys - budget;
        if answered {
            return;
        }
        if self.long_reads.queue.len() < READS_MAX {
            self.long_reads.queue.push_back((token, read));
        } else {
            self.reply(token, Err(Failure::TooManyRequests), out);
        }
    }

    /// Spends one turn's budget on the queued reads.
    pub(crate) fn advance_long_reads(&mut self, out: &mut Effects) {
        self.long_reads.spent = 0;
        let mut budget = self.config.step_keys;
        while budget > 0
            && let Some((token, mut read)) = self.long_reads.queue.pop_front()
        {
            if !self.step_read(token, &mut read, &mut budget, out) {
                self.long_reads.queue.push_back((token, read));
            }
        }
        self.more |= !self.long_reads.queue.is_empty();
    }

    /// Ends a long read whose client has left.
    pub(crate) fn abandon_long_read(&mut self, token: Token, out: &mut Effects) {
        let queue = &mut self.long_reads.queue;
        if let Some(position) = queue.iter().position(|(queued, _)| *queued == token) {
            queue.remove(position);
            self.reply(token, Err(Failure::TimedOut), out);
        }
    }

    /// Fails all long reads, because a snapshot has replaced the state that they began on. Clients retry.
    pub(crate) fn fail_long_reads(&mut self, out: &mut Effects) {
        for (token, _) in std::mem::take(&mut self.long_reads.queue) {
            self.reply(token, Err(Failure::LeaderChanged), out);
        }
    }

    /// Returns true if the read has ended and was answered.
    fn step_read(
        &mut self,
        token: Token,
        read: &mut LongRead,
        budget: &mut usize,
        out: &mut Effects,
    ) -> bool {
        let Some(outcome) = read.step(&self.machine, budget) else {
            return false;
        };
        let outcome = outcome.map(|reply| match reply {
            ReadReply::Range(reply) => Body::Range(reply),
            ReadReply::Txn(reply) => {
                self.counts.work.txn(&reply);
                Body::Txn(reply)
            }
            ReadReply::Size(bytes) => Body::SizeEstimate(bytes),
            ReadReply::Hash(hash, compacted, hashed) => Body::HashKv(hash, compacted, hashed),
        });
        out.replies.push(Reply {
            token,
            header: Header {
                revision: read.revision(),
                ..self.header()
            },
            outcome: outcome.map_err(Failure::Refused),
        });
        true
    }
}
