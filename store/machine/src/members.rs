//! The replicated member list that clients see.
//! Raft keeps its own configuration for voting.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::MemberChange;
use crate::error::Refusal;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberRecord {
    pub id: u64,
    /// Empty until the member has started once.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub learner: bool,
}

/// All members by id.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Members {
    records: BTreeMap<u64, MemberRecord>,
    /// Ids of removed members. Kept forever, so that a member that was down during its removal is notified and cannot
    /// rejoin.
    removed: BTreeSet<u64>,
}

impl Members {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &MemberRecord> {
        self.records.values()
    }

    pub(crate) fn get(&self, id: u64) -> Option<&MemberRecord> {
        self.records.get(&id)
    }

    pub(crate) const fn removed(&self) -> &BTreeSet<u64> {
        &self.removed
    }

    /// Loads the members from a snapshot or the bootstrap entry.
    pub(crate) fn restore(&mut self, records: Vec<MemberRecord>, removed: Vec<u64>) {
        self.records = records
            .into_iter()
            .map(|record| (record.id, record))
            .collect();
        self.removed = removed.into_iter().collect();
    }

    /// Records a member's name and client URLs. Creates a record if the id is unknown.
    pub(crate) fn publish(
        &mut self,
        id: u64,
        name: String,
        client_urls: Vec<String>,
    ) -> Result<(), Refusal> {
        if self.removed.contains(&id) {
            return Err(Refusal::MemberNotFound);
        }
        let record = self.records.entry(id).or_insert_with(|| MemberRecord {
            id,
            ..MemberRecord::default()
        });
        record.name = name;
        record.client_urls = client_urls;
        Ok(())
    }

    /// Validates a change without applying it.
    pub(crate) fn check(&self, change: &MemberChange) -> Result<(), Refusal> {
        let find = |id: &u64| self.records.get(id).ok_or(Refusal::MemberNotFound);
        match change {
            MemberChange::Add(member) => {
                if self.records.contains_key(&member.id) || self.removed.contains(&member.id) {
                    return Err(Refusal::MemberExists);
                }
                self.check_urls(member.id, &member.peer_urls)
            }
            MemberChange::Remove { id } => find(id).map(|_| ()),
            MemberChange::Update { id, peer_urls } => {
                find(id)?;
                self.check_urls(*id, peer_urls)
            }
            MemberChange::Promote { id } if find(id)?.learner => Ok(()),
            MemberChange::Promote { .. } => Err(Refusal::NotLearner),
        }
    }

    /// Checks that no other member uses any of `urls`.
    fn check_urls(&self, id: u64, urls: &[String]) -> Result<(), Refusal> {
        let mut others = self.records.values().filter(|record| record.id != id);
        if others.any(|other| other.peer_urls.iter().any(|url| urls.contains(url))) {
            return Err(Refusal::PeerUrlExists);
        }
        Ok(())
    }

    pub(crate) fn change(&mut self, change: MemberChange) -> Result<(), Refusal> {
        self.check(&change)?;
        match change {
            MemberChange::Add(member) => {
                self.records.insert(member.id, member);
            }
            MemberChange::Remove { id } => {
                self.records.remove(&id);
                self.removed.insert(id);
            }
            MemberChange::Update { id, peer_urls } => {
                if let Some(record) = self.records.get_mut(&id) {
                    record.peer_urls = peer_urls;
                }
            }
            MemberChange::Promote { id } => {
                if let Some(record) = self.records.get_mut(&id) {
                    record.learner = false;
                }
            }
        }
        Ok(())
    }
}
