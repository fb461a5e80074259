//! Decides from when on a member's state may be shown to clients.
//!
//! A new member has caught up once it has applied the entry that publishes its own attributes, as in etcd: that entry
//! follows everything that was committed before the member started. The log keeps the entry, so a restart needs no
//! majority. A restarted member only has to apply what its disk records as committed.

use store_machine::command::Command;

use crate::member::Member;
use crate::proposals;
use crate::record::{EntryKind, Recovered};

/// What the disk held at startup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CatchUp {
    committed: u64,
    has_snapshot: bool,
    /// This member's publication follows `committed`. The commit index reaches the disk only with later entries.
    is_publication_logged: bool,
}

impl CatchUp {
    pub(crate) fn new(id: u64, recovered: &Recovered) -> Self {
        let entries = recovered.entries.iter();
        let last = entries.clone().next_back().map_or(0, |entry| entry.index);
        let committed = recovered.vote.commit.min(last);
        let mut later = entries
            .filter(|entry| entry.index > committed && entry.kind == EntryKind::Normal)
            .filter_map(|entry| proposals::command_in(&entry.body))
            // Decoding every entry would make a recovery 14 % more expensive.
            .filter(|command| Command::is_member_publish(command))
            .filter_map(|command| Command::decode(command).ok());
        Self {
            committed,
            has_snapshot: recovered.mark.is_some(),
            is_publication_logged: later.any(
                |command| matches!(command, Command::MemberPublish { id: own, .. } if own == id),
            ),
        }
    }
}

impl Member {
    /// Whether clients may read this member's state. It may be stale, but is not that of a partial join or recovery.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        let start = self.catch_up;
        // An added member has no name before its publication, and an initial one no client URLs. An initial member
        // with a snapshot has data without them: it was restored from a backup.
        let has_published = self.machine.member(self.config.id).is_some_and(|own| {
            !own.name.is_empty() && (start.has_snapshot || !own.client_urls.is_empty())
        });
        self.machine.applied().0 >= start.committed
            && (has_published || start.is_publication_logged || self.is_published())
    }
}
