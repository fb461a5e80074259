//! Tracks proposals from the queue until their entries are applied, with their limits and deadlines.
//!
//! A local or forwarded proposal is bound to one term, because a leader proposes only what it received in its own term.
//! Terms in a log never decrease (Raft paper 5.3, log matching). So once an entry of a later term is applied, a
//! proposal without an outcome can never commit; it is requeued and still executes only once. Clients keep waiting
//! meanwhile, so a leader change does not fail their requests.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft::eraftpb::Entry as RaftEntry;
use store_machine::command::{Command, DecodeError};
use store_machine::request::{KeyRange, PutRequest, RangeEnd, TxnOp, TxnRequest};

use crate::changes::changes_raft;
use crate::input::Token;
use crate::limits::{APPEND_BYTES_MAX, MESSAGE_BYTES_MAX, PROPOSAL_BYTES_MAX, PROPOSALS_MAX};
use crate::moment::Moment;
use crate::peer::{Incarnation, Origin};

/// First byte of an entry body that holds only a command.
const PLAIN_COMMAND: u8 = 0;

/// First byte of a forwarded entry's body. Member id, incarnation and proposal number (8 bytes each) precede the
/// command.
const FORWARDED_COMMAND: u8 = 1;

/// Header length of a forwarded entry.
const FORWARDED_HEAD: usize = 25;

/// A proposal not yet passed to raft.
#[derive(Debug)]
pub(crate) struct Queued {
    /// `None` for the member's own commands and for forwarded ones.
    pub(crate) token: Option<Token>,
    pub(crate) origin: Option<Origin>,
    /// The only term in which a forwarded proposal may be proposed; 0 for a local one.
    term: u64,
    deadline: Moment,
    /// Approximate memory use.
    bytes: u64,
    pub(crate) command: Command,
}

/// A proposal passed to raft and not yet applied.
#[derive(Debug)]
struct InFlight {
    index: u64,
    term: u64,
    /// `None` if no local client waits for it, or the request has timed out.
    token: Option<Token>,
    deadline: Moment,
    bytes: u64,
    /// Kept so that applying it needs no decoding.
    command: Command,
}

/// A proposal sent to the leader and not yet applied here.
#[derive(Debug)]
struct Forwarded {
    /// The term of the leader it was sent to.
    term: u64,
    token: Option<Token>,
    deadline: Moment,
    bytes: u64,
    /// Kept for a retry in case it does not commit in that term.
    command: Command,
}

/// All proposals of a member.
#[derive(Debug, Default)]
pub(crate) struct Proposals {
    queued: VecDeque<Queued>,
    /// Number of configuration changes in `queued`.
    queued_changes: usize,
    /// Leader only: configuration changes moved out of `queued`, to be proposed one at a time.
    changes: VecDeque<Queued>,
    /// Ordered by term, then index. May span several terms that this member led.
    in_flight: VecDeque<InFlight>,
    /// Number of proposals at the front of `in_flight` that have timed out or have no deadline.
    abandoned: usize,
    /// Keyed by proposal number. Deadlines and terms never decrease with the number.
    forwarded: BTreeMap<u64, Forwarded>,
    next_forwarded: u64,
    /// Total size of all pending proposals.
    bytes: u64,
}

/// The local proposal that belongs to an applied entry.
pub(crate) struct LocalProposal {
    pub(crate) token: Option<Token>,
    pub(crate) command: Command,
}

impl Proposals {
    /// Whether there is capacity for another client proposal.
    pub(crate) fn has_capacity(&self) -> bool {
        self.pending() < PROPOSALS_MAX && self.bytes < PROPOSAL_BYTES_MAX
    }

    /// Proposals without an outcome.
    pub(crate) fn pending(&self) -> usize {
        self.queued.len() + self.changes.len() + self.in_flight.len() + self.forwarded.len()
    }

    pub(crate) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Queues a proposal. Deadlines must not decrease, because only the front is checked for timeouts.
    pub(crate) fn queue(&mut self, token: Option<Token>, deadline: Moment, command: Command) {
        self.push(token, None, deadline, command);
    }

    /// Queues a proposal forwarded to this member as leader of `term`.
    pub(crate) fn queue_forwarded(
        &mut self,
        origin: Origin,
        term: u64,
        deadline: Moment,
        command: Command,
    ) {
        self.push(None, Some((origin, term)), deadline, command);
    }

    fn push(
        &mut self,
        token: Option<Token>,
        forwarded: Option<(Origin, u64)>,
        deadline: Moment,
        command: Command,
    ) {
        let bytes = command_bytes(&command);
        self.bytes += bytes;
        self.queued_changes += usize::from(changes_raft(&command));
        self.queued.push_back(Queued {
            token,
            origin: forwarded.map(|(origin, _)| origin),
            term: forwarded.map_or(0, |(_, term)| term),
            deadline,
            bytes,
            command,
        });
    }

    /// Dequeues about [`MESSAGE_BYTES_MAX`] of commands for forwarding and returns them with the first one's number.
    /// They stay pending until they are applied here or a later term begins.
    pub(crate) fn forward(&mut self, term: u64) -> Option<(u64, Vec<Command>)> {
        let first = self.next_forwarded;
        let mut commands = Vec::new();
        let mut bytes = 0;
        while bytes < MESSAGE_BYTES_MAX
            && let Some(queued) = self.queued.pop_front()
        {
            bytes += queued.bytes;
            self.queued_changes -= usize::from(changes_raft(&queued.command));
            commands.push(queued.command.clone());
            let forwarded = Forwarded {
                term,
                token: queued.token,
                deadline: queued.deadline,
                bytes: queued.bytes,
                command: queued.command,
            };
            self.forwarded.insert(self.next_forwarded, forwarded);
            self.next_forwarded += 1;
        }
        (!commands.is_empty()).then_some((first, commands))
    }

    /// Leader only: moves configuration changes into their own queue.
    pub(crate) fn sort_changes(&mut self) {
        if self.queued_changes == 0 {
            return;
        }
        self.queued_changes = 0;
        for queued in std::mem::take(&mut self.queued) {
            if changes_raft(&queued.command) {
                self.changes.push_back(queued);
            } else {
                self.queued.push_back(queued);
            }
        }
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Dequeues the next configuration change. Pass it to [`Proposals::track_change`] once raft has accepted it.
    pub(crate) fn take_change(&mut self) -> Option<Queued> {
        let queued = self.changes.pop_front()?;
        self.bytes -= queued.bytes;
        Some(queued)
    }

    /// Requeues a change that could not be proposed yet.
    pub(crate) fn put_back_change(&mut self, queued: Queued) {
        self.bytes += queued.bytes;
        self.changes.push_front(queued);
    }

    /// Tracks a change that raft has appended as its last entry.
    pub(crate) fn track_change(&mut self, index: u64, term: u64, queued: Queued) {
        self.bytes += queued.bytes;
        self.in_flight.push_back(InFlight {
            index,
            term,
            token: queued.token,
            deadline: queued.deadline,
            bytes: queued.bytes,
            command: queued.command,
        });
    }

    /// Completes a forwarded proposal and returns the waiting request, if any.
    pub(crate) fn complete_forwarded(&mut self, number: u64) -> Option<Token> {
        let forwarded = self.forwarded.remove(&number)?;
        self.bytes -= forwarded.bytes;
        forwarded.token
    }

    /// Called when the first entry of `term` is applied. Moves unresolved proposals of earlier terms to the front of
    /// the queue.
    pub(crate) fn requeue(&mut self, term: u64) {
        let mut requeued = Vec::new();
        while let Some(dead) = self.in_flight.pop_front_if(|front| front.term < term) {
            self.abandoned = self.abandoned.saturating_sub(1);
            requeued.push((dead.token, dead.deadline, dead.bytes, dead.command));
        }
        while let Some(first) = self.forwarded.first_entry()
            && first.get().term < term
        {
            let dead = first.remove();
            requeued.push((dead.token, dead.deadline, dead.bytes, dead.command));
        }
        // The oldest first, as in the queue.
        requeued.sort_by_key(|(_, deadline, ..)| *deadline);
        for (token, deadline, bytes, command) in requeued.into_iter().rev() {
            if token.is_none() {
                // The member's own commands were valid only for that term, and peers retry the ones they forwarded.
                self.bytes -= bytes;
                continue;
            }
            self.queued_changes += usize::from(changes_raft(&command));
            self.queued.push_front(Queued {
                token,
                origin: None,
                term: 0,
                deadline,
                bytes,
                command,
            });
        }
    }

    /// Drops all proposed and forwarded proposals after a snapshot has made their outcomes unknown. Calls `lost` with
    /// each token.
    pub(crate) fn drop_pending(&mut self, mut lost: impl FnMut(Token)) {
        let in_flight = self.in_flight.drain(..).map(|it| (it.token, it.bytes));
        let forwarded = std::mem::take(&mut self.forwarded).into_values();
        for (token, bytes) in in_flight.chain(forwarded.map(|it| (it.token, it.bytes))) {
            self.bytes -= bytes;
            if let Some(token) = token {
                lost(token);
            }
        }
        self.abandoned = 0;
    }

    /// Encodes what is queued, up to [`APPEND_BYTES_MAX`], and hands it to `propose` as consecutive
    /// entries; on success they are in flight from `first_index` on. False when raft refused: all
    /// stay queued.
    pub(crate) fn propose(
        &mut self,
        first_index: u64,
        term: u64,
        propose: impl FnOnce(Vec<RaftEntry>) -> bool,
    ) -> bool {
        // One buffer for all bodies of the turn: they are freed together, too.
        let mut buffer = Vec::new();
        let mut ends = Vec::with_capacity(self.queued.len());
        for queued in &self.queued {
            begin_body(queued.origin, &mut buffer);
            queued.command.encode(&mut buffer);
            ends.push(buffer.len());
            if buffer.len() as u64 >= APPEND_BYTES_MAX {
                break;
            }
        }
        let buffer = Bytes::from(buffer);
        let mut start = 0;
        let entries = ends
            .iter()
            .map(|&end| {
                let data = buffer.slice(start..end);
                start = end;
                RaftEntry {
                    data,
                    ..RaftEntry::default()
                }
            })
            .collect();
        if !propose(entries) {
            return false;
        }
        let proposed = self.queued.drain(..ends.len());
        self.in_flight.extend(
            (first_index..)
                .zip(proposed)
                .map(|(index, queued)| InFlight {
                    index,
                    term,
                    token: queued.token,
                    deadline: queued.deadline,
                    bytes: queued.bytes,
                    command: queued.command,
                }),
        );
        true
    }

    /// Returns the local proposal for the entry being applied, if any. [`Proposals::requeue`] has already removed those
    /// of earlier terms.
    pub(crate) fn take_applied(&mut self, index: u64, term: u64) -> Option<LocalProposal> {
        let front = self.in_flight.front()?;
        if (front.term, front.index) > (term, index) {
            return None;
        }
        let front = self.in_flight.pop_front()?;
        assert_eq!(
            (front.index, front.term),
            (index, term),
            "a proposal of this member's term was skipped"
        );
        self.abandoned = self.abandoned.saturating_sub(1);
        self.bytes -= front.bytes;
        Some(LocalProposal {
            token: front.token,
            command: front.command,
        })
    }

    /// Handles a role change; `term` is set if this member now leads. Drops proposals forwarded for another term, which
    /// their senders retry. A former leader also drops its own commands; client proposals go to the next leader.
    pub(crate) fn update_role(&mut self, was_leader: bool, term: Option<u64>) {
        if was_leader {
            for change in self.changes.drain(..).rev() {
                self.queued.push_front(change);
            }
        }
        self.take_queued(|queued| match queued.origin {
            Some(_) => term != Some(queued.term),
            None => was_leader && queued.token.is_none(),
        });
    }

    /// Removes and returns the queued proposals that match `predicate`.
    pub(crate) fn take_queued(&mut self, predicate: impl Fn(&Queued) -> bool) -> Vec<Queued> {
        let (taken, kept) = std::mem::take(&mut self.queued)
            .into_iter()
            .partition::<Vec<_>, _>(predicate);
        self.queued = kept.into();
        self.bytes -= taken.iter().map(|queued| queued.bytes).sum::<u64>();
        let changes = self.queued.iter().filter(|it| changes_raft(&it.command));
        self.queued_changes = changes.count();
        taken
    }

    /// Times out overdue proposals. Calls `unproposed` for those that were still queued, and `unknown` for those that
    /// may yet commit.
    pub(crate) fn time_out(
        &mut self,
        now: Moment,
        mut unproposed: impl FnMut(Token),
        mut unknown: impl FnMut(Token),
    ) {
        while let Some(front) = self.in_flight.get_mut(self.abandoned) {
            // The leader's own commands have no deadline, and must not hold back the timeouts behind them.
            if front.deadline > now && front.deadline != Moment::NEVER {
                break;
            }
            if let Some(token) = front.token.take() {
                unknown(token);
            }
            self.abandoned += 1;
        }
        while let Some(first) = self.forwarded.first_entry() {
            if first.get().deadline > now {
                break;
            }
            let forwarded = first.remove();
            self.bytes -= forwarded.bytes;
            if let Some(token) = forwarded.token {
                unknown(token);
            }
        }
        while let Some(queued) = self.changes.pop_front_if(|front| front.deadline <= now) {
            self.bytes -= queued.bytes;
            if let Some(token) = queued.token {
                unproposed(token);
            }
        }
        while let Some(queued) = self.queued.pop_front_if(|front| front.deadline <= now) {
            self.bytes -= queued.bytes;
            self.queued_changes -= usize::from(changes_raft(&queued.command));
            if let Some(token) = queued.token {
                unproposed(token);
            }
        }
    }

    /// Returns when the next proposal times out.
    pub(crate) fn next_deadline(&self) -> Moment {
        let waiting = self.in_flight.iter().skip(self.abandoned);
        let in_flight = waiting.map(|p| p.deadline).find(|at| *at != Moment::NEVER);
        let queued = self.queued.front().map(|p| p.deadline);
        let forwarded = self.forwarded.values().next().map(|p| p.deadline);
        let change = self.changes.front().map(|p| p.deadline);
        [in_flight, queued, change, forwarded]
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(Moment::NEVER)
    }
}

/// Estimates a command's memory use: its keys and values plus a fixed overhead.
#[must_use]
pub fn command_bytes(command: &Command) -> u64 {
    /// Covers the entry itself and a small command.
    const REST: u64 = 64;
    REST + match command.without_actor() {
        Command::Put(put) => put_bytes(put),
        Command::Delete(delete) => keys_bytes(&delete.keys),
        Command::Txn(txn) => txn_bytes(txn),
        _ => 0,
    }
}

const fn put_bytes(put: &PutRequest) -> u64 {
    (put.key.len() + put.value.len()) as u64
}

fn txn_bytes(txn: &TxnRequest) -> u64 {
    let ops = txn.success.iter().chain(&txn.failure);
    ops.map(|op| match op {
        TxnOp::Put(put) => put_bytes(put),
        TxnOp::Txn(nested) => txn_bytes(nested),
        TxnOp::Range(range) => keys_bytes(&range.keys),
        TxnOp::Delete(delete) => keys_bytes(&delete.keys),
    })
    .sum()
}

fn keys_bytes(keys: &KeyRange) -> u64 {
    let end = match &keys.end {
        RangeEnd::Before(end) => end.len(),
        RangeEnd::Single | RangeEnd::Open => 0,
    };
    (keys.start.len() + end) as u64
}

/// Encodes an entry body.
pub(crate) fn body(origin: Option<Origin>, command: &Command) -> Vec<u8> {
    let mut body = Vec::new();
    begin_body(origin, &mut body);
    command.encode(&mut body);
    body
}

fn begin_body(origin: Option<Origin>, body: &mut Vec<u8>) {
    let Some(origin) = origin else {
        body.push(PLAIN_COMMAND);
        return;
    };
    body.push(FORWARDED_COMMAND);
    for number in [origin.member, origin.incarnation.0, origin.number] {
        body.extend_from_slice(&number.to_be_bytes());
    }
}

/// Reads the body of an entry; keys and values share `body`.
pub(crate) fn decode(mut body: Bytes) -> Result<(Option<Origin>, Command), DecodeError> {
    let (origin, head) = read_head(&body)?;
    Ok((origin, Command::decode(body.split_off(head))?))
}

/// Returns the encoded command in an entry body, without the origin header.
#[must_use]
pub fn command_in(body: &Bytes) -> Option<Bytes> {
    let (_, head) = read_head(body).ok()?;
    Some(body.slice(head..))
}

/// Returns an entry's origin and the offset of its command.
fn read_head(body: &[u8]) -> Result<(Option<Origin>, usize), DecodeError> {
    match body.first() {
        Some(&PLAIN_COMMAND) => Ok((None, 1)),
        Some(&FORWARDED_COMMAND) if body.len() >= FORWARDED_HEAD => {
            let number = |at: usize| body[1..FORWARDED_HEAD].as_chunks().0[at];
            let origin = Origin {
                member: u64::from_be_bytes(number(0)),
                incarnation: Incarnation(u64::from_be_bytes(number(1))),
                number: u64::from_be_bytes(number(2)),
            };
            Ok((Some(origin), FORWARDED_HEAD))
        }
        _ => Err(DecodeError {
            offset: 0,
            expected: "a local or forwarded command",
        }),
    }
}

#[cfg(test)]
mod tests {
    use store_machine::revision::LeaseId;

    use super::*;

    #[test]
    fn a_request_times_out_behind_an_uncommitted_lease_expiry() {
        let revoke = |term| Command::LeaseRevoke {
            id: LeaseId(1),
            term,
        };
        let mut proposals = Proposals::default();
        proposals.queue(None, Moment::NEVER, revoke(1));
        proposals.queue(Some(Token(7)), Moment(100), revoke(0));
        assert!(proposals.propose(1, 1, |_| true));
        assert_eq!(proposals.next_deadline(), Moment(100));
        for (now, expected) in [(99, None), (100, Some(Token(7)))] {
            let mut unknown = None;
            proposals.time_out(
                Moment(now),
                |_| panic!("it was proposed"),
                |token| unknown = Some(token),
            );
            assert_eq!(unknown, expected);
        }
        assert_eq!(proposals.next_deadline(), Moment::NEVER);
        assert!(proposals.take_applied(1, 1).is_some());
    }
}
