//! Recovery: rebuilds the state machine from a data folder's snapshot,
//! and decodes the log entries that follow it.

use std::path::Path;

use agent::chain;
use store_machine::snapshot::Restore;
use store_machine::{Limits, Machine};
use store_member::record::{self, EntryKind, Mark, Recovered, Voters};
use store_wal::{Disk, RealDisk, Wal, WalConfig};

use super::StartError;
use crate::replica::disk::log::kind;

/// Reads a stopped member's state with all log entries applied, committed or not. Locks the folder while reading and
/// does not modify it. Returns `None` if it is not a data folder.
///
/// # Errors
/// The folder is in use or damaged.
pub fn read(
    dir: &Path,
    log_dir: Option<&Path>,
) -> Result<Option<(store_wal::Identity, Machine)>, StartError> {
    let config = WalConfig::new(dir).with_log(log_dir);
    let found = read_with_log(&RealDisk, &config)?;
    Ok(found.map(|(identity, machine, _)| (identity, machine)))
}

/// Like [`read`], with a custom disk. Also returns the recovered log.
pub(super) fn read_with_log<D: Disk>(
    disk: &D,
    config: &WalConfig,
) -> Result<Option<(store_wal::Identity, Machine, Recovered)>, StartError> {
    let Some(seen) = Wal::inspect(disk, config)? else {
        return Ok(None);
    };
    let dir = &config.dir;
    let (mut machine, recovered) = recover(dir, seen.recovered)?;
    store_member::replay(&mut machine, &recovered).map_err(|source| StartError::Replay {
        dir: dir.clone(),
        source,
    })?;
    drop(seen.locks);
    Ok(Some((seen.identity, machine, recovered)))
}

/// Restores the snapshot and converts the log records to the member's types.
pub(super) fn recover<D: Disk>(
    dir: &Path,
    found: store_wal::Recovered<D>,
) -> Result<(Machine, Recovered), StartError> {
    if let Some(cut) = &found.torn_tail {
        tracing::warn!(
            file = %cut.file.display(),
            offset = cut.offset,
            bytes = cut.bytes,
            "removed a torn tail of the log: these writes were in progress at the last crash and never acknowledged"
        );
    }
    for refused in &found.snapshots_refused {
        tracing::warn!("skipped a snapshot: {}", chain(refused));
    }
    let mut machine = Machine::new(Limits::NONE);
    let mut mark = None;
    if let Some(mut snapshot) = found.snapshot {
        let index = snapshot.index;
        let unreadable = |source| StartError::Snapshot {
            dir: dir.to_owned(),
            index,
            source,
        };
        let invalid_mark = |part| StartError::SnapshotMark {
            dir: dir.to_owned(),
            index,
            part,
        };
        let voters =
            Voters::decode(&snapshot.meta).ok_or_else(|| invalid_mark("the list of voters"))?;
        mark = Some(Mark {
            index: snapshot.index,
            term: snapshot.term,
            voters,
        });
        let mut restore = Restore::new(Limits::NONE);
        while let Some(chunk) = snapshot.chunks.next_chunk()? {
            restore.feed(&chunk).map_err(unreadable)?;
        }
        machine = restore.finish().map_err(unreadable)?;
        if machine.applied().0 != index {
            return Err(invalid_mark("the applied index"));
        }
    }
    let entries = found.entries.into_iter().map(|entry| {
        let kinds = [
            EntryKind::Normal,
            EntryKind::Members,
            EntryKind::MembersJoint,
            EntryKind::Bootstrap,
        ];
        let known = kinds.into_iter().find(|known| kind(*known) == entry.kind);
        Ok(record::Entry {
            index: entry.index,
            term: entry.term,
            kind: known.ok_or_else(|| StartError::EntryKind {
                dir: dir.to_owned(),
                index: entry.index,
                kind: entry.kind,
            })?,
            body: entry.body,
        })
    });
    let recovered = Recovered {
        mark,
        vote: found
            .vote
            .map_or_else(record::Vote::default, |vote| record::Vote {
                term: vote.term,
                voted_for: vote.vote,
                commit: vote.commit,
            }),
        entries: entries.collect::<Result<_, StartError>>()?,
    };
    Ok((machine, recovered))
}
