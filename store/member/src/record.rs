//! A member's persistent state: entries, hard state and snapshot metadata.
//! The shell maps these types to WAL records without copying bodies; `log.rs` maps them to raft's types.

use bytes::Bytes;
use store_machine::MemberRecord;

use crate::bootstrap::BootstrapEntry;

/// The type of an entry's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A state machine command, or empty for the no-op entry at the start of a term.
    Normal,
    /// A change of the voter set (raft's `ConfChange`).
    Members,
    /// A change by joint consensus (raft's `ConfChangeV2`).
    MembersJoint,
    /// The first entry of a log: the initial voters and their URLs. Written locally when the cluster is created and
    /// never replicated.
    Bootstrap,
}

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Indexes are consecutive. Writing at an existing index first truncates the log from there.
    pub index: u64,
    /// Term of the leader that made it.
    pub term: u64,
    pub kind: EntryKind,
    /// Opaque to the log.
    pub body: Bytes,
}

/// Raft's hard state (Raft paper, figure 2, "persistent state").
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    /// Latest term seen.
    pub term: u64,
    /// The candidate that received this member's vote in `term`; 0 if none.
    pub voted_for: u64,
    /// Highest index known to be committed when this was written. A hint: it only spares work
    /// after a restart.
    pub commit: u64,
}

/// The cluster configuration at one log index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// During joint consensus: the voters of the old configuration.
    pub voters_outgoing: Vec<u64>,
    /// Voters of the old set that become learners when the change is complete.
    pub learners_next: Vec<u64>,
    /// Raft leaves the joint configuration automatically.
    pub auto_leave: bool,
}

/// Snapshot metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// Index of the last included entry.
    pub index: u64,
    /// Term of the last included entry.
    pub term: u64,
    /// The configuration as of `index`.
    pub voters: Voters,
}

impl Mark {
    /// The start of a new cluster's log. Entry 1 of term 1 lists the initial members and is identical on all of them. A
    /// member that joins later lacks it, so it receives a snapshot, which includes the voters.
    #[must_use]
    pub const fn bootstrap(voters: Voters) -> Self {
        Self {
            index: 1,
            term: 1,
            voters,
        }
    }
}

/// The state recovered from disk. On a first start this is [`Default`], with an empty state machine.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The newest complete snapshot. The accompanying state machine must hold exactly its state.
    pub mark: Option<Mark>,
    /// The last vote record.
    pub vote: Vote,
    /// Entries after the mark, consecutive. Entries at or below it are skipped.
    pub entries: Vec<Entry>,
}

impl Recovered {
    /// Returns the start of the log, from the snapshot or the bootstrap entry; `None` if there is neither.
    pub(crate) fn start(&self) -> Option<Mark> {
        if self.mark.is_some() {
            return self.mark.clone();
        }
        self.bootstrap_entry()
            .map(|bootstrap_entry| Mark::bootstrap(bootstrap_entry.voters))
    }

    /// Returns the initial members from the bootstrap entry, unless a snapshot supersedes it.
    pub(crate) fn bootstrap_members(&self) -> Option<Vec<MemberRecord>> {
        if self.mark.is_some() {
            return None;
        }
        self.bootstrap_entry()
            .map(|bootstrap_entry| bootstrap_entry.members)
    }

    fn bootstrap_entry(&self) -> Option<BootstrapEntry> {
        let first = self.entries.first()?;
        (first.kind == EntryKind::Bootstrap).then(|| BootstrapEntry::decode(&first.body))?
    }
}

/// First byte of encoded voters.
const VOTERS_VERSION: u8 = 1;

impl Voters {
    /// Encodes the voters for storage with a snapshot: version, flags, then four lists. Each list is a count (4 bytes)
    /// and that many ids (8 bytes each), big endian.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VOTERS_VERSION, u8::from(self.auto_leave)];
        for ids in [
            &self.voters,
            &self.learners,
            &self.voters_outgoing,
            &self.learners_next,
        ] {
            out.extend_from_slice(&u32::try_from(ids.len()).unwrap_or(u32::MAX).to_be_bytes());
            for id in ids {
                out.extend_from_slice(&id.to_be_bytes());
            }
        }
        out
    }

    /// Returns `None` if `bytes` is not a valid encoding.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[version, auto_leave], mut rest) = bytes.split_first_chunk()?;
        if version != VOTERS_VERSION || auto_leave > 1 {
            return None;
        }
        let mut list = || {
            let (count, after) = rest.split_first_chunk()?;
            let bytes = 8usize.checked_mul(u32::from_be_bytes(*count).try_into().ok()?)?;
            let (ids, after) = after.split_at_checked(bytes)?;
            rest = after;
            let ids = ids.as_chunks().0.iter();
            Some(ids.map(|id| u64::from_be_bytes(*id)).collect::<Vec<_>>())
        };
        let voters = Self {
            voters: list()?,
            learners: list()?,
            voters_outgoing: list()?,
            learners_next: list()?,
            auto_leave: auto_leave == 1,
        };
        rest.is_empty().then_some(voters)
    }
}
