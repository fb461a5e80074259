//! The layout of the data folder: file names, the lock and the identity file.
//! Creation and restore are atomic: the folder becomes valid when the identity file gets its final name.

use std::io;
use std::path::{Path, PathBuf};

use crate::checksum;
use crate::disk::{Disk, DiskFile};
use crate::error::OpenError;
use crate::format::{read_u32, read_u64};
use crate::wal::Identity;

/// Format version of all files in the folder.
pub(crate) const VERSION: u32 = 1;

const MAGIC: [u8; 12] = *b"muster store";
/// Magic, version, cluster, member, CRC32C of those.
const IDENTITY_BYTES: usize = 12 + 4 + 8 + 8 + 4;
const IDENTITY: &str = "identity";
/// The identity file's name while the folder is being created. A folder with this file and no `identity` has never held
/// data.
const IDENTITY_NEW: &str = "identity.new";
/// The identity file's name during a restore. A store refuses to start while it exists.
const IDENTITY_RESTORING: &str = "identity.restoring";
const LOCK: &str = "lock";
const SNAPSHOTS: &str = "snap";
/// The subfolder in which etcd keeps its data.
const ETCD_MEMBER_DIR: &str = "member";
/// Present at the root of ext file systems, which may be the data folder.
const LOST_AND_FOUND: &str = "lost+found";

/// The paths of a member's files.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    dir: PathBuf,
    /// The folder of the log segments. Equals `dir` unless configured separately.
    log: PathBuf,
}

impl Folder {
    pub(crate) fn new(dir: impl Into<PathBuf>) -> Self {
        let dir = dir.into();
        Self {
            log: dir.clone(),
            dir,
        }
    }
    /// `log` is the separate log folder, if any.
    pub(crate) fn with_log(dir: PathBuf, log: Option<PathBuf>) -> Self {
        Self {
            log: log.unwrap_or_else(|| dir.clone()),
            dir,
        }
    }
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }
    /// The folder of the segments.
    pub(crate) fn log(&self) -> &Path {
        &self.log
    }
    /// Returns the data folder and, if it differs, the log folder.
    pub(crate) fn dirs(&self) -> Vec<PathBuf> {
        let mut all = vec![self.dir.clone()];
        if self.log != self.dir {
            all.push(self.log.clone());
        }
        all
    }
    pub(crate) fn segment(&self, number: u64) -> PathBuf {
        self.log.join(format!("{number:016x}.wal"))
    }
    /// The path of the spare segment.
    pub(crate) fn reserve(&self) -> PathBuf {
        self.log.join("reserve.wal")
    }
    /// The path of the spare segment while it is being created.
    pub(crate) fn reserve_new(&self) -> PathBuf {
        self.log.join("reserve.new")
    }

    /// Creates and locks the folders, so that two stores cannot write to the same one.
    pub(crate) fn create_and_lock<D: Disk>(&self, disk: &D) -> Result<Vec<D::Lock>, OpenError> {
        self.dirs()
            .into_iter()
            .map(|dir| {
                disk.create_dir(&dir)
                    .map_err(|source| OpenError::CreateFolder {
                        dir: dir.clone(),
                        source,
                    })?;
                let lock = dir.join(LOCK);
                disk.lock(&lock)
                    .map_err(|e| OpenError::io("lock", &lock, e))?
                    .ok_or(OpenError::Locked { dir })
            })
            .collect()
    }
    pub(crate) fn snapshots(&self) -> PathBuf {
        self.dir.join(SNAPSHOTS)
    }
    pub(crate) fn snapshot(&self, term: u64, index: u64) -> PathBuf {
        self.snapshots()
            .join(format!("{term:016x}-{index:016x}.snap"))
    }
    pub(crate) fn snapshot_new(&self, term: u64, index: u64) -> PathBuf {
        self.snapshots()
            .join(format!("{term:016x}-{index:016x}.new"))
    }

    /// Numbers of the segments among these names, ascending.
    pub(crate) fn segment_numbers(names: &[String]) -> Vec<u64> {
        let mut numbers: Vec<_> = names
            .iter()
            .filter_map(|n| hex(n.strip_suffix(".wal")?))
            .collect();
        numbers.sort_unstable();
        numbers
    }

    /// `(index, term)` of the snapshots among these names, ascending.
    pub(crate) fn snapshot_names(names: &[String]) -> Vec<(u64, u64)> {
        let parse = |name: &String| {
            let (term, index) = name.strip_suffix(".snap")?.split_once('-')?;
            Some((hex(index)?, hex(term)?))
        };
        let mut found: Vec<_> = names.iter().filter_map(parse).collect();
        found.sort_unstable();
        found
    }

    /// Reads the identity file; `None` when there is none.
    pub(crate) fn identity<D: Disk>(&self, disk: &D) -> Result<Option<Identity>, OpenError> {
        let path = self.dir.join(IDENTITY);
        let file = match disk.open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(OpenError::io("open", &path, source)),
        };
        let damaged = |reason| OpenError::Damaged {
            file: path.clone(),
            record: 0,
            offset: 0,
            reason,
        };
        let mut bytes = [0; IDENTITY_BYTES];
        match file.read_at(&mut bytes, 0) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(damaged("the file is too short"));
            }
            Err(source) => return Err(OpenError::io("read", &path, source)),
        }
        if bytes[..12] != MAGIC {
            return Err(damaged("not a muster identity file"));
        }
        // Check the version before the checksum, because other versions may use another layout.
        let found = read_u32(&bytes, 12);
        if found != VERSION {
            return Err(OpenError::Version {
                dir: self.dir.clone(),
                found,
                supported: VERSION,
            });
        }
        if !checksum::matches(read_u32(&bytes, 32), crc32c::crc32c(&bytes[..32])) {
            return Err(damaged("checksum mismatch"));
        }
        Ok(Some(Identity {
            cluster: read_u64(&bytes, 16),
            member: read_u64(&bytes, 24),
        }))
    }

    /// Starts creating a data folder. Fails if it contains a log but no identity file.
    pub(crate) fn begin<D: Disk>(&self, disk: &D, identity: Identity) -> Result<(), OpenError> {
        let names = disk
            .list(&self.dir)
            .map_err(|e| OpenError::io("list", &self.dir, e))?;
        if names.iter().any(|name| name == IDENTITY_RESTORING) {
            let dir = self.dir.clone();
            return Err(OpenError::IncompleteRestore { dir });
        }
        if names.iter().any(|name| name == ETCD_MEMBER_DIR) {
            let dir = self.dir.clone();
            return Err(OpenError::EtcdData { dir });
        }
        let interrupted = names.iter().any(|name| name == IDENTITY_NEW);
        for dir in self.dirs() {
            let names = disk
                .list(&dir)
                .map_err(|e| OpenError::io("list", &dir, e))?;
            // An interrupted creation leaves at most segment 1. Any other segment belongs to an existing log.
            let segments = Self::segment_numbers(&names);
            if !segments.is_empty() && (!interrupted || segments != [1]) {
                return Err(OpenError::Missing {
                    dir: self.dir.clone(),
                    what: format!("the file {IDENTITY}"),
                });
            }
        }
        self.write_identity(disk, IDENTITY_NEW, identity)
    }

    /// Returns the name of a file that prevents a restore. Leftovers of an interrupted restore are ignored, and a
    /// missing folder counts as empty.
    pub(crate) fn conflicting_file<D: Disk>(&self, disk: &D) -> Result<Option<String>, OpenError> {
        let list = |dir: &Path| match disk.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            names => names.map_err(|e| OpenError::io("list", dir, e)),
        };
        let names = list(&self.dir)?;
        if names.iter().any(|name| name == IDENTITY_RESTORING) {
            return Ok(None);
        }
        let ignored = [LOCK, LOST_AND_FOUND];
        let found = names.into_iter().find(|name| !ignored.contains(&&**name));
        if found.is_some() {
            return Ok(found);
        }
        // A separate log folder may contain unrelated files.
        let log = list(&self.log)?;
        Ok(log.into_iter().find(|name| name.ends_with(".wal")))
    }

    /// Starts a restore and removes the leftovers of an interrupted one.
    pub(crate) fn begin_restore<D: Disk>(
        &self,
        disk: &D,
        identity: Identity,
    ) -> Result<(), OpenError> {
        // Write the marker first, so that no store can start on partial data.
        self.write_identity(disk, IDENTITY_RESTORING, identity)?;
        let list = |dir: &Path| disk.list(dir).map_err(|e| OpenError::io("list", dir, e));
        let names = list(&self.log)?;
        let snapshots = self.snapshots();
        let left = list(&snapshots)?
            .into_iter()
            .map(|name| snapshots.join(name));
        let segments = Self::segment_numbers(&names);
        let segments = segments.into_iter().map(|number| self.segment(number));
        for path in left.chain(segments) {
            disk.remove(&path)
                .map_err(|e| OpenError::io("remove", &path, e))?;
        }
        Ok(())
    }

    /// Completes a restore, which makes the folder valid.
    pub(crate) fn commit_restore<D: Disk>(&self, disk: &D) -> Result<(), OpenError> {
        self.rename_identity(disk, IDENTITY_RESTORING)
    }

    fn write_identity<D: Disk>(
        &self,
        disk: &D,
        name: &str,
        identity: Identity,
    ) -> Result<(), OpenError> {
        let mut bytes = Vec::with_capacity(IDENTITY_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&identity.cluster.to_le_bytes());
        bytes.extend_from_slice(&identity.member.to_le_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        let path = self.dir.join(name);
        let write = || {
            let file = disk.create(&path)?;
            file.write_at(&bytes, 0)?;
            file.sync_data()?;
            disk.sync_dir(&self.dir)
        };
        write().map_err(|e| OpenError::io("write", &path, e))?;
        let snapshots = self.snapshots();
        disk.create_dir(&snapshots)
            .map_err(|e| OpenError::io("create", &snapshots, e))
    }

    /// Completes the creation, which makes the folder valid.
    pub(crate) fn commit<D: Disk>(&self, disk: &D) -> Result<(), OpenError> {
        self.rename_identity(disk, IDENTITY_NEW)
    }

    fn rename_identity<D: Disk>(&self, disk: &D, from: &str) -> Result<(), OpenError> {
        let path = self.dir.join(IDENTITY);
        disk.rename(&self.dir.join(from), &path)
            .and_then(|()| disk.sync_dir(&self.dir))
            .map_err(|e| OpenError::io("rename", &path, e))
    }
}

fn hex(text: &str) -> Option<u64> {
    (text.len() == 16 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')))
        .then(|| u64::from_str_radix(text, 16).ok())
        .flatten()
}
