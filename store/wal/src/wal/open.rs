//! Opens a data folder.
//! Creates a new one, or recovers an existing log, picks its snapshot and removes a torn tail.

use super::{
    Active, Inspection, Recovered, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, Wal, WalConfig,
    first_frame_items,
};
use crate::disk::{Disk, DiskFile};
use crate::error::{OpenError, WalError};
use crate::folder::Folder;
use crate::format::{ALIGN, FramePosition, Mark, Seed, Start, encode_frame};
use crate::recovery::{self, LogScan};
use crate::replay::Replay;
use crate::reserve::{Reserve, SLICE_BYTES, fill};
use crate::snapshot::RecoveredSnapshot;
use crate::terms::Terms;
use crate::wal::Identity;

/// Chunk size for rewriting the log's tail, which is usually one batch.
const REWRITE_BYTES: u64 = 1 << 20;

impl<D: Disk> Wal<D> {
    /// Opens the data folder, creating it if needed. A log that is refused is left unchanged.
    pub fn open(
        disk: D,
        config: WalConfig,
        identity: Identity,
    ) -> Result<(Self, Recovered<D>), OpenError> {
        let segment_bytes = segment_bytes(&config);
        let folder = Folder::with_log(config.dir, config.log_dir);
        let dir = folder.dir().to_owned();
        let locks = folder.create_and_lock(&disk)?;
        let found = folder.identity(&disk)?;
        match found {
            Some(found) if found != identity => {
                return Err(OpenError::OtherIdentity {
                    dir,
                    found,
                    expected: identity,
                });
            }
            Some(_) => {}
            None => {
                folder.begin(&disk, identity)?;
                create_first_segment(&disk, &folder, identity, (segment_bytes, SLICE_BYTES))?;
                folder.commit(&disk)?;
            }
        }
        let (mut wal, mut recovered) = Self::read(
            disk,
            folder,
            locks,
            (identity, segment_bytes, config.snapshots_max),
        )?;
        recovered.fresh = found.is_none();
        if recovered.fresh {
            wal.active.zeroed = wal.active.bytes.min(SLICE_BYTES);
        }
        Ok((wal, recovered))
    }

    /// Reads a stopped member's folder without repairing it; a torn tail is left in place. Returns `None` if the folder
    /// has no identity file.
    pub fn inspect(disk: &D, config: &WalConfig) -> Result<Option<Inspection<D>>, OpenError> {
        let folder = Folder::with_log(config.dir.clone(), config.log_dir.clone());
        let Some(identity) = folder.identity(disk)? else {
            return Ok(None);
        };
        let locks = folder.create_and_lock(disk)?;
        let LogScan {
            replay, torn_tail, ..
        } = recovery::read(disk, &folder, identity)?;
        let (snapshot, snapshots_refused) = choose_snapshot(disk, &folder, identity, &replay)?;
        let above = snapshot.as_ref().map_or(0, |s| s.index);
        let entries = replay.entries.into_iter();
        let recovered = Recovered {
            fresh: false,
            snapshot,
            snapshots_refused,
            vote: replay.vote,
            entries: entries.skip_while(|e| e.index <= above).collect(),
            torn_tail,
        };
        Ok(Some(Inspection {
            identity,
            recovered,
            locks,
        }))
    }

    /// Recovers the log from a locked, initialized folder.
    pub(super) fn read(
        disk: D,
        folder: Folder,
        locks: Vec<D::Lock>,
        (identity, segment_bytes, snapshots_max): (Identity, u64, usize),
    ) -> Result<(Self, Recovered<D>), OpenError> {
        let LogScan {
            replay,
            sealed,
            active,
            unconfirmed,
            end,
            active_bytes,
            sequence_next,
            torn_tail,
        } = recovery::read(&disk, &folder, identity)?;
        let (snapshot, snapshots_refused) = choose_snapshot(&disk, &folder, identity, &replay)?;
        let path = folder.segment(active.number);
        let file = disk
            .open(&path)
            .map_err(|e| OpenError::io("open", &path, e))?;
        let active = Active {
            number: active.number,
            seed: Seed::new(identity, active.number),
            path,
            zeroed: file.written_to(end).unwrap_or(active_bytes),
            file,
            end,
            bytes: active_bytes,
            last_index: active.last_index,
        };
        let Replay {
            entries,
            vote,
            mark,
        } = replay;
        let mut terms = Terms::default();
        if let Some(mark) = mark {
            terms.restart(mark.index + 1);
        }
        for entry in &entries {
            terms.push(entry.index, entry.term);
        }
        let mut wal = Self {
            reserve: Reserve::adopt(&disk, &folder, segment_bytes),
            disk,
            folder,
            identity,
            segment_bytes,
            snapshots_max: snapshots_max.max(1),
            active,
            sealed: sealed.into(),
            sequence_next,
            durable: sequence_next - 1,
            terms,
            vote,
            mark,
            poisoned: false,
            buffer: Vec::new(),
            _locks: locks,
        };
        wal.repair_and_sync(unconfirmed, torn_tail.is_some())?;
        let above = snapshot.as_ref().map_or(0, |s| s.index);
        let entries = entries
            .into_iter()
            .skip_while(|e| e.index <= above)
            .collect();
        Ok((
            wal,
            Recovered {
                fresh: false,
                snapshot,
                snapshots_refused,
                vote,
                entries,
                torn_tail,
            },
        ))
    }

    /// Makes the recovered data durable, because a killed process may have left its last writes only in the page cache.
    /// Removes a torn tail and unfinished files.
    ///
    /// The data from `unconfirmed` on is rewritten before the sync. After a failed sync, the kernel still serves those pages
    /// but treats them as clean, so a sync alone would report success for data that the next power failure loses
    /// (Rebello et al., "Can applications recover from fsync failures?", USENIX ATC 2020).
    fn repair_and_sync(&mut self, unconfirmed: u64, torn: bool) -> Result<(), OpenError> {
        let Active {
            path,
            file,
            end,
            bytes,
            ..
        } = &self.active;
        let synced = rewrite(file, unconfirmed, *end).and_then(|()| {
            if torn {
                fill(file, *end, bytes - end)
            } else {
                file.sync_data()
            }
        });
        synced.map_err(|e| OpenError::io("sync", path, e))?;
        let mut folders = self.folder.dirs();
        folders.push(self.folder.snapshots());
        for dir in &folders {
            self.disk
                .sync_dir(dir)
                .map_err(|e| OpenError::io("sync", dir, e))?;
            for name in self
                .disk
                .list(dir)
                .map_err(|e| OpenError::io("list", dir, e))?
            {
                if name.ends_with(".new") {
                    let path = dir.join(name);
                    self.disk
                        .remove(&path)
                        .map_err(|e| OpenError::io("remove", &path, e))?;
                }
            }
        }
        self.mark_end().map_err(|error| match error {
            WalError::Io {
                operation,
                file,
                source,
            } => OpenError::Io {
                operation,
                file,
                source,
            },
            other => OpenError::io("write", &self.active.path, std::io::Error::other(other)),
        })
    }
}

/// Reads the bytes in `from..to` and writes them back.
fn rewrite<F: DiskFile>(file: &F, mut from: u64, to: u64) -> std::io::Result<()> {
    let mut bytes = Vec::new();
    while from < to {
        let length = (to - from).min(REWRITE_BYTES);
        bytes.resize(usize::try_from(length).unwrap_or(usize::MAX), 0);
        file.read_at(&mut bytes, from)?;
        file.write_at(&bytes, from)?;
        from += length;
    }
    Ok(())
}

/// Returns the configured segment size, clamped and aligned.
pub(super) fn segment_bytes(config: &WalConfig) -> u64 {
    let bytes = config
        .segment_bytes
        .clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
    bytes / ALIGN as u64 * ALIGN as u64
}

/// Creates the empty first segment and zero-fills its first `zeros_bytes`. [`Wal::prepare_reserve`] fills the rest
/// while the log is open.
pub(super) fn create_first_segment<D: Disk>(
    disk: &D,
    folder: &Folder,
    identity: Identity,
    (segment_bytes, zeros_bytes): (u64, u64),
) -> Result<(), OpenError> {
    let path = folder.segment(1);
    let start = Start {
        number: 1,
        previous_end: 0,
        recycled: false,
    };
    let mut frame = Vec::new();
    let position = FramePosition {
        sequence: 1,
        durable: 0,
    };
    encode_frame(
        &mut frame,
        Seed::new(identity, 1),
        0,
        position,
        first_frame_items(start, None, None),
    );
    let write = || {
        let file = disk.create(&path)?;
        file.preallocate(segment_bytes)?;
        fill(&file, 0, segment_bytes.min(zeros_bytes))?;
        file.write_at(&frame, 0)?;
        file.sync_data()?;
        disk.sync_dir(folder.log())
    };
    write().map_err(|e| OpenError::io("write", &path, e))
}

/// Returns the newest intact snapshot that the log continues, and the errors of any newer ones.
#[allow(clippy::type_complexity)]
fn choose_snapshot<D: Disk>(
    disk: &D,
    folder: &Folder,
    identity: Identity,
    replay: &Replay,
) -> Result<(Option<RecoveredSnapshot<D>>, Vec<OpenError>), OpenError> {
    let mut refused = Vec::new();
    let Some(mark) = replay.mark else {
        return if replay.continues(0) {
            Ok((None, refused))
        } else {
            Err(missing_error(folder, None))
        };
    };
    let dir = folder.snapshots();
    let names = disk
        .list(&dir)
        .map_err(|e| OpenError::io("list", &dir, e))?;
    let found = Folder::snapshot_names(&names);
    if !found.contains(&(mark.index, mark.term)) {
        refused.push(missing_error(folder, Some(mark)));
    }
    // A snapshot newer than the mark was never completed and is ignored.
    for name in found
        .into_iter()
        .rev()
        .filter(|(index, _)| *index <= mark.index)
    {
        if !replay.continues(name.0) {
            break;
        }
        match RecoveredSnapshot::open_checked(disk, folder, identity, name) {
            Ok(snapshot) => return Ok((Some(snapshot), refused)),
            Err(error) => refused.push(error),
        }
    }
    if replay.continues(0) {
        return Ok((None, refused));
    }
    Err(if refused.is_empty() {
        missing_error(folder, Some(mark))
    } else {
        refused.swap_remove(0)
    })
}

fn missing_error(folder: &Folder, mark: Option<Mark>) -> OpenError {
    let what = match mark {
        Some(mark) => {
            let path = folder.snapshot(mark.term, mark.index);
            format!("the snapshot {}", path.display())
        }
        None => "the beginning of the log".to_owned(),
    };
    OpenError::Missing {
        dir: folder.dir().to_owned(),
        what,
    }
}
