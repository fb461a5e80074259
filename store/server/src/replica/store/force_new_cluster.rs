//! `--force-new-cluster`: the surviving member continues alone, keeping its data and ids. The removal of the others is
//! logged in one batch before the start, so it is atomic across a crash.

use store_member::record::Recovered;
use store_wal::{Disk, Entry, Record, Vote, Wal, WalConfig};

use super::{StartError, recovery};
use crate::replica::disk::log::kind;

/// The records to append, computed before the log is opened for writing.
pub(super) struct Plan {
    entries: Vec<store_member::record::Entry>,
    vote: store_member::record::Vote,
}

/// Reads a stopped member's data folder. Returns `None` if there are no other members to remove.
pub(super) fn plan<D: Disk>(disk: &D, config: &WalConfig) -> Result<Option<Plan>, StartError> {
    let Some((identity, machine, recovered)) = recovery::read_with_log(disk, config)? else {
        tracing::warn!("--force-new-cluster has no effect on an empty data folder");
        return Ok(None);
    };
    let Some((entries, vote)) =
        store_member::force_new_cluster(identity.member, &machine, &recovered)
    else {
        return Err(StartError::MemberRemoved {
            dir: config.dir.clone(),
        });
    };
    if entries.is_empty() {
        tracing::info!("--force-new-cluster: this member is already the only one");
        return Ok(None);
    }
    tracing::warn!(
        lost = entries.len(),
        "--force-new-cluster: removing all other members; omit the flag on future starts"
    );
    Ok(Some(Plan { entries, vote }))
}

impl Plan {
    /// Appends the records to the log and to `recovered`.
    pub(super) fn write<D: Disk>(
        self,
        wal: &mut Wal<D>,
        recovered: &mut Recovered,
    ) -> Result<(), StartError> {
        let mut records: Vec<Record> = self
            .entries
            .iter()
            .map(|entry| {
                Record::Entry(Entry {
                    index: entry.index,
                    term: entry.term,
                    kind: kind(entry.kind),
                    body: entry.body.clone(),
                })
            })
            .collect();
        records.push(Record::Vote(Vote {
            term: self.vote.term,
            vote: self.vote.voted_for,
            commit: self.vote.commit,
        }));
        let written = wal.append(&records).and_then(|_| wal.sync());
        written.map_err(StartError::ForceNewCluster)?;
        recovered.entries.extend(self.entries);
        recovered.vote = self.vote;
        Ok(())
    }
}
