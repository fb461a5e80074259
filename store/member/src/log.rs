//! Raft's `Storage`: the recent log entries, in memory.
//! These entries have been submitted to the disk. Raft tracks which of them are durable (`on_persist_ready`).

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};

use raft::eraftpb::{ConfState, Entry as RaftEntry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use crate::record::{Entry, EntryKind, Mark, Recovered, Vote, Voters};

/// Per-entry overhead in bytes, as raft estimates it.
const ENTRY_OVERHEAD: u64 = 12;

pub(crate) struct Log {
    /// Consecutive, from `start.0 + 1` on.
    entries: VecDeque<RaftEntry>,
    /// Index and term of the entry before the first one held. Moves only in `compact`.
    start: (u64, u64),
    /// Total size of `entries`, including overhead.
    bytes: u64,
    /// The hard state and configuration that raft reads at startup.
    initial: RaftState,
    /// Members that need a snapshot. A `RefCell`, because `Storage::snapshot` takes `&self`.
    snapshot_requests: RefCell<BTreeSet<u64>>,
}

impl Log {
    /// Builds the log from the recovered entries after `start`.
    pub(crate) fn open(recovered: Recovered, start: &Mark) -> Self {
        let mut log = Self {
            entries: VecDeque::new(),
            start: (start.index, start.term),
            bytes: 0,
            initial: RaftState::default(),
            snapshot_requests: RefCell::default(),
        };
        let tail = recovered
            .entries
            .into_iter()
            .skip_while(|entry| entry.index <= start.index)
            .map(to_raft)
            .collect();
        log.append(tail);
        let vote = recovered.vote;
        let (last, last_term) = log.last();
        // An append may be torn between its entries and its hard state. The vote was then never sent, but the entries
        // prove that the term was seen.
        let term = vote.term.max(last_term);
        let hard = HardState {
            term,
            vote: if term == vote.term { vote.voted_for } else { 0 },
            commit: vote.commit.clamp(start.index, last),
            ..HardState::default()
        };
        log.initial = RaftState::new(hard, conf_state(&start.voters));
        log
    }

    /// Index and term of the last entry.
    pub(crate) fn last(&self) -> (u64, u64) {
        self.entries
            .back()
            .map_or(self.start, |entry| (entry.index, entry.term))
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Appends entries and returns their size in bytes. An entry at an existing index first truncates the log from that
    /// index.
    pub(crate) fn append(&mut self, entries: Vec<RaftEntry>) -> u64 {
        let Some(first) = entries.first().map(|entry| entry.index) else {
            return 0;
        };
        while self.last().0 >= first && !self.entries.is_empty() {
            let dropped = self.entries.pop_back();
            self.bytes -= dropped.as_ref().map_or(0, cost);
        }
        assert_eq!(
            first,
            self.last().0 + 1,
            "entries must follow the log without a gap"
        );
        let bytes = entries.iter().map(cost).sum();
        self.bytes += bytes;
        self.entries.extend(entries);
        bytes
    }

    /// Returns the members that have needed a snapshot since the last call.
    pub(crate) fn take_snapshot_requests(&mut self) -> BTreeSet<u64> {
        std::mem::take(self.snapshot_requests.get_mut())
    }

    /// Drops all entries; the log continues after `index`.
    pub(crate) fn restart(&mut self, index: u64, term: u64) {
        self.entries.clear();
        self.bytes = 0;
        self.start = (index, term);
    }

    /// Index of the entry before the first one held.
    pub(crate) const fn start(&self) -> u64 {
        self.start.0
    }

    /// Drops entries up to `index`, which must be applied. Keeps the last `keep_entries` of them, or fewer if the log
    /// would exceed `keep_bytes`.
    pub(crate) fn compact(&mut self, index: u64, keep_entries: u64, keep_bytes: u64) {
        while let Some(front) = self.entries.front() {
            let keep = front.index + keep_entries > index && self.bytes <= keep_bytes;
            if front.index > index || keep {
                break;
            }
            self.start = (front.index, front.term);
            self.bytes -= cost(front);
            self.entries.pop_front();
        }
    }

    /// Position of an index in `entries`; it must be held.
    fn position(&self, index: u64) -> usize {
        usize::try_from(index - self.start.0 - 1).unwrap_or(usize::MAX)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<RaftEntry>> {
        if low <= self.start.0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if high > self.last().0 + 1 {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }
        let requested = self.entries.range(self.position(low)..self.position(high));
        let Some(max) = max_size.into() else {
            return Ok(requested.cloned().collect());
        };
        let mut bytes = 0;
        Ok(requested
            .take_while(|entry| {
                let first = bytes == 0;
                bytes += cost(entry);
                first || bytes <= max
            })
            .cloned()
            .collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.start.0 {
            return Ok(self.start.1);
        }
        if index < self.start.0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        self.entries
            .get(self.position(index))
            .map(|entry| entry.term)
            .ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.start.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last().0)
    }

    /// Always reports "temporarily unavailable", because snapshots are sent outside raft (`snapshot_transfer.rs`). The receiver
    /// later acknowledges the snapshot with an ordinary append response.
    fn snapshot(&self, _request_index: u64, to: u64) -> raft::Result<Snapshot> {
        self.snapshot_requests.borrow_mut().insert(to);
        Err(raft::Error::Store(
            StorageError::SnapshotTemporarilyUnavailable,
        ))
    }
}

fn cost(entry: &RaftEntry) -> u64 {
    entry.data.len() as u64 + ENTRY_OVERHEAD
}

fn to_raft(entry: Entry) -> RaftEntry {
    let mut raft_entry = RaftEntry::default();
    raft_entry.set_entry_type(match entry.kind {
        // The bootstrap entry precedes raft's first index, so raft never reads it.
        EntryKind::Normal | EntryKind::Bootstrap => EntryType::EntryNormal,
        EntryKind::Members => EntryType::EntryConfChange,
        EntryKind::MembersJoint => EntryType::EntryConfChangeV2,
    });
    raft_entry.term = entry.term;
    raft_entry.index = entry.index;
    raft_entry.data = entry.body;
    raft_entry
}

/// Converts a raft entry to its stored form without copying the body.
pub(crate) fn to_record(entry: &RaftEntry) -> Entry {
    Entry {
        index: entry.index,
        term: entry.term,
        kind: match entry.get_entry_type() {
            EntryType::EntryNormal => EntryKind::Normal,
            EntryType::EntryConfChange => EntryKind::Members,
            EntryType::EntryConfChangeV2 => EntryKind::MembersJoint,
        },
        body: entry.data.clone(),
    }
}

/// Converts raft's hard state to its stored form.
pub(crate) fn vote(hard: &HardState) -> Vote {
    Vote {
        term: hard.term,
        voted_for: hard.vote,
        commit: hard.commit,
    }
}

pub(crate) fn conf_state(voters: &Voters) -> ConfState {
    let mut state = ConfState::default();
    state.set_voters(voters.voters.clone());
    state.set_learners(voters.learners.clone());
    state.set_voters_outgoing(voters.voters_outgoing.clone());
    state.set_learners_next(voters.learners_next.clone());
    state.set_auto_leave(voters.auto_leave);
    state
}

/// The voter set of a raft configuration, ordered.
pub(crate) fn voters(state: &ConfState) -> Voters {
    let sorted = |ids: &[u64]| {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids
    };
    Voters {
        voters: sorted(state.get_voters()),
        learners: sorted(state.get_learners()),
        voters_outgoing: sorted(state.get_voters_outgoing()),
        learners_next: sorted(state.get_learners_next()),
        auto_leave: state.get_auto_leave(),
    }
}

#[cfg(test)]
mod tests;
