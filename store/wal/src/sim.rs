//! An in-memory disk that simulates power failures: any part of the unsynced data may survive or be lost.
//!
//! For crash tests and the simulator. Bytes are durable after `sync_data` of their file, names after
//! `sync_dir` of their folder, nothing else ever is. Deterministic: a seed decides what survives.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::disk::{Disk, DiskFile};

/// Unit in which a real disk writes; unsynced writes are torn at its multiples.
const SECTOR_BYTES: usize = 512;

/// Which parts of unsynced writes survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tear {
    /// Nothing that was not synced survives.
    Lose,
    /// Everything survives: a killed process rather than a power cut.
    Keep,
    /// Each sector survives at random.
    Sectors,
    /// Random byte ranges survive.
    Bytes,
}

/// Kinds of operation that can be made to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// `write_at`. A failed one leaves the first half of its bytes.
    Write,
    /// `sync_data`. After a failure the pending writes never become durable, even if a later sync succeeds. Linux
    /// behaves this way, because it marks the pages clean.
    Sync,
    Preallocate,
    SyncDir,
    Rename,
    Create,
    Remove,
}

/// A disk in memory. Clones are the same disk.
#[derive(Clone, Debug, Default)]
pub struct SimDisk(Arc<Mutex<DiskState>>);

#[derive(Debug, Default)]
struct DiskState {
    inodes: Vec<Inode>,
    names: BTreeMap<PathBuf, usize>,
    names_durable: BTreeMap<PathBuf, usize>,
    /// Changes of names not yet durable, oldest first.
    names_pending: Vec<NameChange>,
    dirs: BTreeSet<PathBuf>,
    locks: BTreeSet<PathBuf>,
    /// Number of mutating operations so far.
    operations: u64,
    /// Every call fails once `operations` reaches this number.
    power_cut_at: Option<u64>,
    /// Fail the n-th next operation of this kind with this error.
    faults: BTreeMap<Operation, (u64, io::ErrorKind)>,
    /// Bytes files may still grow by.
    free_bytes: Option<u64>,
}

#[derive(Clone, Debug, Default)]
struct Inode {
    live: Vec<u8>,
    durable: Vec<u8>,
    /// Unsynced, oldest first.
    pending: Vec<Pending>,
}

#[derive(Clone, Debug)]
enum Pending {
    Write { offset: usize, bytes: Vec<u8> },
    Length(usize),
}

/// An atomic change to a folder's entries.
#[derive(Clone, Debug)]
struct NameChange {
    dir: PathBuf,
    changes: Vec<(PathBuf, Option<usize>)>,
}

/// A file of a [`SimDisk`].
#[derive(Debug)]
pub struct SimFile {
    disk: SimDisk,
    inode: usize,
}

/// A lock on a [`SimDisk`].
#[derive(Debug)]
pub struct SimLock {
    disk: SimDisk,
    path: PathBuf,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.disk.state().locks.remove(&self.path);
    }
}

impl SimDisk {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        // The data is still usable after a test has panicked while holding the lock.
        self.0.lock()
    }

    /// Returns a new disk with the contents that would survive a power failure now. `self` is unchanged.
    #[must_use]
    pub fn after_power_cut(&self, tear: Tear, seed: u64) -> Self {
        let state = self.state();
        let mut random = Random(seed);
        let mut names = state.names_durable.clone();
        for change in &state.names_pending {
            let survives = match tear {
                Tear::Lose => false,
                Tear::Keep => true,
                Tear::Sectors | Tear::Bytes => random.flip(),
            };
            if survives {
                apply(&mut names, change);
            }
        }
        let inodes = state
            .inodes
            .iter()
            .map(|inode| {
                let bytes = inode.surviving_content(tear, &mut random);
                Inode {
                    live: bytes.clone(),
                    durable: bytes,
                    pending: Vec::new(),
                }
            })
            .collect();
        let after = DiskState {
            inodes,
            names_durable: names.clone(),
            names,
            dirs: state.dirs.clone(),
            ..DiskState::default()
        };
        Self(Arc::new(Mutex::new(after)))
    }

    /// Simulates a power failure: after `operations` more mutating operations, every call fails.
    pub fn cut_power_after(&self, operations: u64) {
        let mut state = self.state();
        state.power_cut_at = Some(state.operations + operations);
    }

    /// Returns the number of mutating operations so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Makes the `nth` next operation of a kind (from 1) fail.
    pub fn fail(&self, operation: Operation, nth: u64, kind: io::ErrorKind) {
        self.state().faults.insert(operation, (nth, kind));
    }

    /// Sets the free space; `None` means unlimited.
    pub fn set_free_bytes(&self, bytes: Option<u64>) {
        self.state().free_bytes = bytes;
    }

    /// Returns a file's contents, including unsynced writes; `None` if it does not exist.
    #[must_use]
    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state();
        state
            .names
            .get(path)
            .map(|inode| state.inodes[*inode].live.clone())
    }

    /// Durably modifies a file, to simulate bit rot.
    pub fn damage(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        if let Some(inode) = state.names.get(path).copied() {
            let inode = &mut state.inodes[inode];
            change(&mut inode.live);
            inode.durable = inode.live.clone();
            inode.pending.clear();
        }
    }

    /// Names of all files.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        self.state().names.keys().cloned().collect()
    }
}

fn apply(names: &mut BTreeMap<PathBuf, usize>, change: &NameChange) {
    for (path, inode) in &change.changes {
        match inode {
            Some(inode) => names.insert(path.clone(), *inode),
            None => names.remove(path),
        };
    }
}

impl DiskState {
    fn check_powered(&self) -> io::Result<()> {
        match self.power_cut_at {
            Some(at) if self.operations >= at => Err(io::Error::other("the power is cut")),
            _ => Ok(()),
        }
    }

    /// Counts a mutating operation and returns any injected fault.
    fn begin(&mut self, operation: Operation) -> io::Result<()> {
        self.check_powered()?;
        self.operations += 1;
        if let Some((left, kind)) = self.faults.get_mut(&operation) {
            *left -= 1;
            if *left == 0 {
                let kind = *kind;
                self.faults.remove(&operation);
                return Err(kind.into());
            }
        }
        Ok(())
    }

    fn grow(&mut self, inode: usize, length: usize) -> io::Result<()> {
        let more = length.saturating_sub(self.inodes[inode].live.len());
        if more == 0 {
            return Ok(());
        }
        if let Some(free) = &mut self.free_bytes {
            *free = free
                .checked_sub(more as u64)
                .ok_or(io::ErrorKind::StorageFull)?;
        }
        self.inodes[inode].live.resize(length, 0);
        self.inodes[inode].pending.push(Pending::Length(length));
        Ok(())
    }

    fn write(&mut self, inode: usize, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.grow(inode, offset + bytes.len())?;
        let inode = &mut self.inodes[inode];
        inode.live[offset..offset + bytes.len()].copy_from_slice(bytes);
        inode.pending.push(Pending::Write {
            offset,
            bytes: bytes.to_vec(),
        });
        Ok(())
    }

    fn change_names(&mut self, dir: &Path, changes: Vec<(PathBuf, Option<usize>)>) {
        let change = NameChange {
            dir: dir.to_owned(),
            changes,
        };
        apply(&mut self.names, &change);
        self.names_pending.push(change);
    }

    fn inode_of(&self, path: &Path) -> io::Result<usize> {
        self.names
            .get(path)
            .copied()
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Inode {
    /// Makes the pending writes durable. Writes dropped by an earlier failed sync stay lost.
    fn settle(&mut self) {
        for pending in &self.pending {
            match pending {
                Pending::Length(length) => self.durable.resize(*length, 0),
                Pending::Write { offset, bytes } => {
                    let end = offset + bytes.len();
                    if self.durable.len() < end {
                        self.durable.resize(end, 0);
                    }
                    self.durable[*offset..end].copy_from_slice(bytes);
                }
            }
        }
    }

    /// Returns the file's contents after a power failure.
    fn surviving_content(&self, tear: Tear, random: &mut Random) -> Vec<u8> {
        match tear {
            Tear::Lose => return self.durable.clone(),
            Tear::Keep => return self.live.clone(),
            Tear::Sectors | Tear::Bytes => {}
        }
        let mut after = self.durable.clone();
        for pending in &self.pending {
            match pending {
                Pending::Length(length) => {
                    if random.flip() {
                        after.resize(after.len().max(*length), 0);
                    }
                }
                Pending::Write { offset, bytes } => {
                    // Keep or lose whole writes more often than independent choices per piece would.
                    let odds = random.below(4);
                    let mut at = 0;
                    while at < bytes.len() {
                        let chunk = match tear {
                            Tear::Sectors => SECTOR_BYTES - (offset + at) % SECTOR_BYTES,
                            _ => 1 + random.below(64) as usize,
                        };
                        let end = (at + chunk).min(bytes.len());
                        if odds == 0 || (odds != 1 && random.flip()) {
                            if after.len() < offset + end {
                                after.resize(offset + end, 0);
                            }
                            after[offset + at..offset + end].copy_from_slice(&bytes[at..end]);
                        }
                        at = end;
                    }
                }
            }
        }
        after
    }
}

impl Disk for SimDisk {
    type File = SimFile;
    type Lock = SimLock;

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.check_powered()?;
        state.dirs.extend(path.ancestors().map(Path::to_owned));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let state = self.state();
        state.check_powered()?;
        if !state.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let names = state.names.keys().filter(|path| path.parent() == Some(dir));
        Ok(names
            .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
            .collect())
    }

    fn create(&self, path: &Path) -> io::Result<SimFile> {
        let mut state = self.state();
        state.begin(Operation::Create)?;
        let dir = path.parent().unwrap_or(Path::new("")).to_owned();
        if !state.dirs.contains(&dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        // Truncation is modelled as a new inode, so a power failure can bring the old contents back. In-place
        // truncation would not, so callers must not rely on either outcome.
        let inode = state.inodes.len();
        state.inodes.push(Inode::default());
        state.change_names(&dir, vec![(path.to_owned(), Some(inode))]);
        Ok(SimFile {
            disk: self.clone(),
            inode,
        })
    }

    fn open(&self, path: &Path) -> io::Result<SimFile> {
        let state = self.state();
        state.check_powered()?;
        let inode = state.inode_of(path)?;
        Ok(SimFile {
            disk: self.clone(),
            inode,
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.begin(Operation::Rename)?;
        let inode = state.inode_of(from)?;
        let dir = from.parent().unwrap_or(Path::new("")).to_owned();
        state.change_names(
            &dir,
            vec![(from.to_owned(), None), (to.to_owned(), Some(inode))],
        );
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.begin(Operation::Remove)?;
        let inode = state.inode_of(path)?;
        let bytes = state.inodes[inode].live.len() as u64;
        if let Some(free) = &mut state.free_bytes {
            *free += bytes;
        }
        let dir = path.parent().unwrap_or(Path::new("")).to_owned();
        state.change_names(&dir, vec![(path.to_owned(), None)]);
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.begin(Operation::SyncDir)?;
        let pending = std::mem::take(&mut state.names_pending);
        for change in pending {
            if change.dir == dir {
                apply(&mut state.names_durable, &change);
            } else {
                state.names_pending.push(change);
            }
        }
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<SimLock>> {
        let mut state = self.state();
        state.check_powered()?;
        let ours = state.locks.insert(path.to_owned());
        drop(state);
        Ok(ours.then(|| SimLock {
            disk: self.clone(),
            path: path.to_owned(),
        }))
    }
}

impl DiskFile for SimFile {
    fn bytes(&self) -> io::Result<u64> {
        let state = self.disk.state();
        state.check_powered()?;
        Ok(state.inodes[self.inode].live.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let state = self.disk.state();
        state.check_powered()?;
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let live = &state.inodes[self.inode].live;
        let bytes = offset
            .checked_add(buffer.len())
            .and_then(|end| live.get(offset..end));
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        let offset = usize::try_from(offset).map_err(|_| io::ErrorKind::FileTooLarge)?;
        match state.begin(Operation::Write) {
            Ok(()) => state.write(self.inode, offset, buffer),
            Err(error) => {
                if state.check_powered().is_ok() {
                    state.write(self.inode, offset, &buffer[..buffer.len() / 2])?;
                }
                Err(error)
            }
        }
    }

    fn preallocate(&self, bytes: u64) -> io::Result<bool> {
        let mut state = self.disk.state();
        state.begin(Operation::Preallocate)?;
        let bytes = usize::try_from(bytes).map_err(|_| io::ErrorKind::FileTooLarge)?;
        state.grow(self.inode, bytes).map(|()| true)
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        let started = state.begin(Operation::Sync);
        let alive = state.check_powered().is_ok() || started.is_ok();
        let inode = &mut state.inodes[self.inode];
        if started.is_ok() {
            inode.settle();
        }
        if alive {
            inode.pending.clear();
        }
        started
    }
}

/// A local splitmix64, so that no dependency update can change what a seed produces.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    fn flip(&mut self) -> bool {
        self.next() & 1 == 1
    }
}
