//! The members in a few lines, as the replicated state must know them (etcd's rules of membership: an id
//! is used once, no two members share a peer address, only a learner is promoted).

use std::collections::{BTreeMap, BTreeSet};

use store_machine::MemberRecord;
use store_machine::command::MemberChange;
use store_machine::error::Refusal;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// By id.
    pub records: BTreeMap<u64, MemberRecord>,
    /// Ids that were members.
    pub removed: BTreeSet<u64>,
}

impl Members {
    /// The members of a new cluster.
    pub fn founded(records: impl IntoIterator<Item = MemberRecord>) -> Self {
        Self {
            records: records.into_iter().map(|it| (it.id, it)).collect(),
            removed: BTreeSet::new(),
        }
    }

    /// Ids of the voters.
    pub fn voters(&self) -> Vec<u64> {
        let votes = self.records.values().filter(|record| !record.learner);
        votes.map(|record| record.id).collect()
    }

    /// Ids of the learners.
    pub fn learners(&self) -> Vec<u64> {
        let learns = self.records.values().filter(|record| record.learner);
        learns.map(|record| record.id).collect()
    }

    /// All records, by id.
    pub fn list(&self) -> Vec<MemberRecord> {
        self.records.values().cloned().collect()
    }

    /// Why a change is refused here, if it is.
    pub fn refusal(&self, change: &MemberChange) -> Option<Refusal> {
        let (id, urls) = match change {
            MemberChange::Add(member) => {
                if self.records.contains_key(&member.id) || self.removed.contains(&member.id) {
                    return Some(Refusal::MemberExists);
                }
                (member.id, &member.peer_urls[..])
            }
            MemberChange::Update { id, peer_urls } => (*id, &peer_urls[..]),
            MemberChange::Remove { id } | MemberChange::Promote { id } => (*id, &[][..]),
        };
        let known = self.records.get(&id);
        if known.is_none() && !matches!(change, MemberChange::Add(_)) {
            return Some(Refusal::MemberNotFound);
        }
        if matches!(change, MemberChange::Promote { .. }) && known.is_some_and(|it| !it.learner) {
            return Some(Refusal::NotLearner);
        }
        let others = self.records.values().filter(|record| record.id != id);
        let taken = |it: &MemberRecord| it.peer_urls.iter().any(|url| urls.contains(url));
        others
            .into_iter()
            .any(taken)
            .then_some(Refusal::PeerUrlExists)
    }

    /// Applies a change.
    ///
    /// # Errors
    /// The change is refused.
    pub fn change(&mut self, change: &MemberChange) -> Result<(), Refusal> {
        if let Some(refusal) = self.refusal(change) {
            return Err(refusal);
        }
        match change {
            MemberChange::Add(member) => {
                self.records.insert(member.id, member.clone());
            }
            MemberChange::Remove { id } => {
                self.records.remove(id);
                self.removed.insert(*id);
            }
            MemberChange::Update { id, peer_urls } => {
                let record = self.records.entry(*id);
                record.and_modify(|record| record.peer_urls.clone_from(peer_urls));
            }
            MemberChange::Promote { id } => {
                let record = self.records.entry(*id);
                record.and_modify(|record| record.learner = false);
            }
        }
        Ok(())
    }

    /// A member has published its name.
    ///
    /// # Errors
    /// It was removed.
    pub fn publish(&mut self, id: u64, name: &str, urls: &[String]) -> Result<(), Refusal> {
        if self.removed.contains(&id) {
            return Err(Refusal::MemberNotFound);
        }
        let record = self.records.entry(id).or_default();
        record.id = id;
        name.clone_into(&mut record.name);
        record.client_urls = urls.to_vec();
        Ok(())
    }
}
