//! The current peers and their URLs, updated on membership changes.
//! Senders look up queues here, and links are started and stopped to match.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use store_member::response::MemberInfo;
use tokio::sync::watch;

use super::Peer;
use super::lanes::Lanes;
use crate::config::address::Address;
use crate::process::counters::{Counters, PeerCounters};

/// The other members by id.
pub(crate) type Others = BTreeMap<u64, Arc<Peer>>;

/// The current members, including this one, and the ids of removed members.
#[derive(Debug, Default)]
struct Membership {
    members: Vec<MemberInfo>,
    removed: BTreeSet<u64>,
}

#[derive(Debug)]
pub(crate) struct Directory {
    /// This member's id.
    own: u64,
    others: watch::Sender<Others>,
    membership: Mutex<Membership>,
    counters: Arc<Counters>,
}

impl Directory {
    pub(crate) fn new(own: u64, counters: Arc<Counters>) -> Self {
        Self {
            own,
            others: watch::Sender::default(),
            membership: Mutex::default(),
            counters,
        }
    }

    /// All members, this one included.
    pub(super) fn members(&self) -> Vec<MemberInfo> {
        self.membership().members.clone()
    }

    /// Whether this is the cluster's only member.
    pub(super) fn is_alone(&self) -> bool {
        matches!(&self.membership().members[..], [member] if member.id == self.own)
    }

    /// Whether the member has been removed.
    pub(super) fn is_removed(&self, id: u64) -> bool {
        self.membership().removed.contains(&id)
    }

    fn membership(&self) -> MutexGuard<'_, Membership> {
        self.membership.lock()
    }

    /// Updates the current and the permanently removed members. A peer keeps its link unless its URLs changed.
    pub(crate) fn set(&self, members: &[MemberInfo], removed: BTreeSet<u64>) {
        // Update this first, so that subscribers of `others` see it.
        *self.membership() = Membership {
            members: members.to_vec(),
            removed,
        };
        let others = members.iter().filter(|member| member.id != self.own);
        let url = |url: &String| {
            let read = Address::parse("initial-cluster", url);
            read.inspect_err(|error| tracing::warn!("ignoring an invalid peer URL: {error}"))
                .ok()
        };
        self.others.send_modify(|current| {
            *current = others
                .map(|member| {
                    let urls: Vec<Address> = member.peer_urls.iter().filter_map(url).collect();
                    let before = current.get(&member.id);
                    if let Some(same) = before.filter(|before| before.urls == urls) {
                        return (member.id, Arc::clone(same));
                    }
                    let counters = before.map(|before| Arc::clone(&before.counters));
                    let peer = Peer {
                        id: member.id,
                        name: member.name.clone(),
                        urls,
                        lanes: Lanes::default(),
                        counters: counters.unwrap_or_default(),
                    };
                    (member.id, Arc::new(peer))
                })
                .collect();
            let counters: Vec<(u64, Arc<PeerCounters>)> = current
                .values()
                .map(|peer| (peer.id, Arc::clone(&peer.counters)))
                .collect();
            self.counters.set_peers(counters);
        });
    }

    /// Borrows the peer map. Holding the borrow blocks updates.
    pub(crate) fn others(&self) -> watch::Ref<'_, Others> {
        self.others.borrow()
    }

    pub(super) fn find(&self, id: u64) -> Option<Arc<Peer>> {
        self.others().get(&id).cloned()
    }

    /// Subscribes to changes. The current state counts as the first change.
    pub(super) fn changes(&self) -> watch::Receiver<Others> {
        let mut changes = self.others.subscribe();
        changes.mark_changed();
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, url: &str) -> MemberInfo {
        MemberInfo {
            id,
            name: format!("m{id}"),
            peer_urls: vec![url.to_owned()],
            client_urls: Vec::new(),
            learner: false,
        }
    }

    #[test]
    fn an_unchanged_peer_keeps_its_lanes_and_a_moved_one_its_counters() {
        let counters = Arc::new(Counters::default());
        let directory = Directory::new(1, Arc::clone(&counters));
        directory.set(
            &[
                member(1, "http://a:1"),
                member(2, "http://b:1"),
                member(3, "http://c:1"),
                member(4, "http://d:1"),
            ],
            BTreeSet::new(),
        );
        assert!(directory.find(1).is_none(), "that is this member");
        let before: Vec<Arc<Peer>> = directory.others().values().cloned().collect();
        directory.set(
            &[
                member(1, "http://a:1"),
                member(2, "http://b:1"),
                member(3, "http://c:2"),
                member(5, "nowhere"),
            ],
            BTreeSet::from([4]),
        );
        assert!(directory.is_removed(4) && !directory.is_removed(2));
        assert_eq!(directory.members().len(), 4);
        let (two, three) = (directory.find(2).unwrap(), directory.find(3).unwrap());
        assert!(Arc::ptr_eq(&before[0], &two));
        assert!(!Arc::ptr_eq(&before[1], &three));
        assert!(Arc::ptr_eq(&before[1].counters, &three.counters));
        assert!(directory.find(4).is_none());
        assert_eq!(directory.find(5).unwrap().urls, []);
        let counted: Vec<u64> = counters.peers().iter().map(|peer| peer.0).collect();
        assert_eq!(counted, [2, 3, 5]);
    }
}
