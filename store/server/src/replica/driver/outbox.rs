//! Routes outgoing messages to the send queue of each peer.
//! Messages to unknown members are dropped, which raft tolerates like any network loss.

use std::collections::BTreeSet;
use std::sync::Arc;

use store_member::effects::Envelope;
use store_member::response::MemberInfo;

use crate::replica::driver::inbox::{DriverMessage, Inbox};
use crate::replica::peers::directory::Directory;
use crate::replica::peers::lanes::Put;

/// Shared by the driver and the disk thread.
#[derive(Debug)]
pub(crate) struct Outbox {
    directory: Arc<Directory>,
    inbox: Arc<Inbox>,
}

impl Outbox {
    pub(crate) const fn new(directory: Arc<Directory>, inbox: Arc<Inbox>) -> Self {
        Self { directory, inbox }
    }

    /// Updates the current and the removed members.
    pub(crate) fn set_members(&self, members: &[MemberInfo], former: BTreeSet<u64>) {
        self.directory.set(members, former);
    }

    /// Queues the messages in order and wakes each link once. Never blocks.
    pub(crate) fn send(&self, messages: impl IntoIterator<Item = Envelope>) {
        let others = self.directory.others();
        let mut sent = false;
        for Envelope { to, message } in messages {
            if let Some(peer) = others.get(&to) {
                sent = true;
                if peer.lanes.put(message) == Put::Dropped {
                    self.inbox.push(DriverMessage::PeerUnreachable(to));
                }
            }
        }
        if sent {
            for peer in others.values() {
                peer.lanes.wake();
            }
        }
    }
}
