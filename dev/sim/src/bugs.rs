//! Known bugs, to be put back on purpose: the checks are proven only by the bugs that they catch.
//!
//! Each is a mistake of the shell around the member (`host.rs`), so that the member, the machine, the hub and the log stay as they
//! are. `simulate --hunt` reports how fast each is found.

/// A bug put back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Appends are reported durable when they are written (etcd issue 14370: a write acknowledged
    /// before it was durable).
    AckBeforeDurable,
    /// Messages that must wait for a sync are sent when the append is written (Raft paper, figure 2: "updated on stable storage
    /// before responding").
    ThenBeforeSync,
    /// A sync is taken to cover appends that were queued while it ran (a mistake in group commit).
    SyncCoversLater,
    /// Votes are not written.
    LostVote,
    /// Entries that a leader replaced are not overwritten on disk.
    ConflictNotOverwritten,
    /// A leader answers linearizable reads without confirming its leadership (stale read after a pause or behind a partition; etcd
    /// issue 20418 is a late relative of it).
    ReadWithoutRound,
    /// An answer to an earlier heartbeat confirms the round of reads that is out now (etcd issue 20418,
    /// etcd-io/raft pull request 397).
    RoundConfirmedByOldAnswer,
    /// A follower answers linearizable reads without the leader.
    ReadFromFollower,
    /// An outcome that is unknown is reported as "not proposed".
    UnknownAsAbsent,
    /// The shell proposes again a command with an unknown outcome: it may be applied twice.
    ProposedAgain,
    /// A delete exactly at the compacted revision is not shown to watchers (etcd issues 18089, 19179).
    DeleteLostAtCompaction,
    /// Progress overtakes the events of its stream (etcd issue 15220).
    ProgressAhead,
    /// A watcher that resumes is started one revision too late.
    ResumeSkipsOne,
    /// A batch is dropped when its stream is starved (etcd issue 17529).
    StarvedStreamLoses,
    /// A leader that was paused revokes leases it believes ended, through the current leader (etcd issue 15247).
    OldLeaderRevokes,
    /// A restart begins from the snapshot and forgets the log behind it (revision goes back, etcd issue
    /// 17780).
    LogForgottenAtRestart,
    /// A member that joins is started as one of a new cluster.
    JoinsAsFounder,
    /// A learner's durable entries count toward the majority.
    LearnerCounted,
    /// A member that was removed while it was away is not notified.
    RemovedNotNotified,
    /// A member takes part on an empty disk without asking the others: its disk may have been wiped (etcd issue 13196).
    WipedComesBack,
    /// A chunk of a snapshot is left out on its way to the disk.
    SnapshotChunkSkipped,
    /// A snapshot is kept with one voter alone in place of all there are.
    VotersForgotten,
    /// Only part of a revision is shown, and the rest never (etcd API guarantees, watch: atomic).
    HalfRevisionShown,
    /// A registrator's engine replays old events as if they had just happened.
    ReplaysLookNew,
    /// An engine that does not answer is taken for one that has no such container.
    SilenceIsAbsence,
    /// A registrator that finds its lease alive does not read the lease's keys.
    LeaseNotRead,
    /// A registrator puts its keys without its lease.
    PutWithoutLease,
    /// A mirror reads its keys and then watches from now on, not from the revision of its read.
    WatchFromNow,
    /// A mirror reads each page of a listing at another revision.
    PagesOfManyRevisions,
    /// A fleet's leader takes a host that does not answer for one that has lost its store.
    SilenceIsLoss,
    /// A leaving host is deleted from the table while it has a member.
    LeaverDeletedAtOnce,
    /// A removed voter discards its folder before the others have its removal on disk as committed.
    GoneBeforeWrite,
    /// A join is written although the table has changed since it was decided.
    JoinUnguarded,
    /// A peer is reported as down when its connection is reset, without an attempt to reconnect.
    ResetIsCrash,
    /// A reload counts as done if the proxy does not run, although the proxy may be starting.
    AbsenceIsSuccess,
    /// A proxy that does not run counts as having rejected each new file.
    AbsenceIsRejection,
    /// While a setting is invalid, instances leave the file, and none is added.
    FallbackOnlyRemoves,
    /// While a setting is invalid, new services and routes are rendered with the older keys.
    FallbackHasNewServices,
    /// confd starts without its saved state, so it has forgotten what the proxy has rejected.
    StateLostAtRestart,
    /// Each new file is tried beside the old content of the others, so a certificate and its key never change.
    FilesTriedApart,
    /// A reload of haproxy counts as done while haproxy still loads, so the next servers go to the old worker.
    ReloadEndsEarly,
}

impl Bug {
    /// Whether it is a mistake of a fleet's shell.
    pub(crate) const fn is_of_fleet(self) -> bool {
        matches!(
            self,
            Self::SilenceIsLoss
                | Self::LeaverDeletedAtOnce
                | Self::GoneBeforeWrite
                | Self::JoinUnguarded
        )
    }

    /// Whether it is a mistake of the shell in `proxies/`.
    pub(crate) const fn is_of_proxies(self) -> bool {
        matches!(
            self,
            Self::AbsenceIsSuccess
                | Self::AbsenceIsRejection
                | Self::FallbackOnlyRemoves
                | Self::FallbackHasNewServices
                | Self::StateLostAtRestart
                | Self::FilesTriedApart
                | Self::ReloadEndsEarly
        )
    }

    /// Whether it is a mistake of an agent's shell.
    pub(crate) const fn is_of_agents(self) -> bool {
        matches!(
            self,
            Self::ReplaysLookNew
                | Self::SilenceIsAbsence
                | Self::LeaseNotRead
                | Self::PutWithoutLease
                | Self::WatchFromNow
                | Self::PagesOfManyRevisions
        )
    }
}

/// All of them.
pub const ALL: [Bug; 41] = [
    Bug::AckBeforeDurable,
    Bug::ThenBeforeSync,
    Bug::SyncCoversLater,
    Bug::LostVote,
    Bug::ConflictNotOverwritten,
    Bug::ReadWithoutRound,
    Bug::RoundConfirmedByOldAnswer,
    Bug::ReadFromFollower,
    Bug::UnknownAsAbsent,
    Bug::ProposedAgain,
    Bug::DeleteLostAtCompaction,
    Bug::ProgressAhead,
    Bug::ResumeSkipsOne,
    Bug::StarvedStreamLoses,
    Bug::OldLeaderRevokes,
    Bug::LogForgottenAtRestart,
    Bug::JoinsAsFounder,
    Bug::LearnerCounted,
    Bug::RemovedNotNotified,
    Bug::WipedComesBack,
    Bug::SnapshotChunkSkipped,
    Bug::VotersForgotten,
    Bug::HalfRevisionShown,
    Bug::ReplaysLookNew,
    Bug::SilenceIsAbsence,
    Bug::LeaseNotRead,
    Bug::PutWithoutLease,
    Bug::WatchFromNow,
    Bug::PagesOfManyRevisions,
    Bug::SilenceIsLoss,
    Bug::LeaverDeletedAtOnce,
    Bug::GoneBeforeWrite,
    Bug::JoinUnguarded,
    Bug::ResetIsCrash,
    Bug::AbsenceIsSuccess,
    Bug::AbsenceIsRejection,
    Bug::FallbackOnlyRemoves,
    Bug::FallbackHasNewServices,
    Bug::StateLostAtRestart,
    Bug::FilesTriedApart,
    Bug::ReloadEndsEarly,
];
