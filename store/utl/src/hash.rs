//! `hashkv`: computes the same hash of a snapshot's keys as etcdutl.
//! It reads the bbolt pages directly, in two passes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use agent::Failure;
use bytes::Bytes;
use clap::Args;
use prost::Message as _;
use serde_json::json;
use store_bolt::{Bucket, TreeError};

use crate::exit::Exit;
use crate::progress::Progress;
use crate::source::{self, Digest, SnapshotFile};
use crate::status::{REVISION_BYTES, Version};
use crate::table::{self, Row};

/// `hashkv FILE`
#[derive(Debug, Args)]
pub(crate) struct Hashkv {
    files: Vec<PathBuf>,
    /// Hash up to this revision; 0 = the latest
    #[arg(long, default_value_t = 0)]
    rev: i64,
}

impl Hashkv {
    pub(crate) fn run(self, format: &str) -> Result<(), Failure> {
        let [file] = self.files.as_slice() else {
            return Err(Exit::BadArguments.failure("hashkv requires exactly one argument"));
        };
        let file = source::open(file, Digest::IfPresent, Progress::for_format(format))?;
        let buckets = file
            .tree
            .buckets()
            .map_err(|error| file.unreadable(error))?;
        let history = History::read(&file, &buckets, self.rev)?;
        let (last, compacted) = (history.last, history.compacted);
        if self.rev > 0 && !(compacted..=last).contains(&self.rev) {
            return Err(Failure::new(format!(
                "revision {} is not in the snapshot, which has {} to {last}",
                self.rev,
                compacted.max(0),
            )));
        }
        let at = if self.rev > 0 { self.rev } else { last };
        let hash = history.hash(&file, &buckets, at)?;
        table::print(
            format,
            &Row {
                names: &["hash", "hash revision", "compact revision"],
                fields: &["Hash", "Hash revision", "Compact revision"],
                cells: &[hash.to_string(), at.to_string(), compacted.to_string()],
                values: &[hash.to_string(), at.to_string(), compacted.to_string()],
                json: json!({
                    "hash": hash, "hashRevision": at, "compactRevision": compacted
                }),
            },
        )
    }
}

/// The result of a first pass over all versions, needed before hashing.
struct History {
    /// The current revision.
    last: i64,
    /// Revision of the last compaction, or -1 if there was none.
    compacted: i64,
    /// Bolt keys of the versions that would survive a compaction at the requested revision.
    kept: BTreeSet<Bytes>,
}

impl History {
    fn read(file: &SnapshotFile, buckets: &[Bucket], rev: i64) -> Result<Self, Failure> {
        let (mut last, mut compacted) = (1, -1);
        // The latest version of each key up to that revision; `None` for a tombstone.
        let mut versions = BTreeMap::new();
        for bucket in buckets {
            let pairs = file.tree.walk(bucket, &mut |key, value| {
                let main = main_revision(key);
                if bucket.name == b"key" {
                    last = main;
                    if rev <= 0 || main <= rev {
                        let name = Version::decode(value).unwrap_or_default().key;
                        let live_key = (!is_delete(key)).then(|| Bytes::copy_from_slice(key));
                        versions.insert(name, live_key);
                    }
                } else if bucket.name == b"meta"
                    && (key == b"scheduledCompactRev" || key == b"finishedCompactRev")
                {
                    compacted = compacted.max(main_revision(value));
                }
                Ok::<(), TreeError>(())
            });
            pairs.map_err(|error| file.unreadable(error))?;
        }
        Ok(Self {
            last: last.max(compacted),
            compacted,
            kept: versions.into_values().flatten().collect(),
        })
    }

    /// CRC-32C over the bucket name and the stored bytes of each version up to `at`. Versions up to the compact
    /// revision count only if they are in `kept`. A tombstone at the compact revision is skipped, because etcd releases
    /// differ in whether they retain it.
    fn hash(&self, file: &SnapshotFile, buckets: &[Bucket], at: i64) -> Result<u32, Failure> {
        let mut hash = crc32c::crc32c(b"key");
        for bucket in buckets.iter().filter(|bucket| bucket.name == b"key") {
            let pairs = file.tree.walk(bucket, &mut |key, value| {
                let main = main_revision(key);
                let dropped =
                    main <= self.compacted && !self.kept.is_empty() && !self.kept.contains(key);
                if main <= at && !dropped && !(main == self.compacted && is_delete(key)) {
                    hash = crc32c::crc32c_append(hash, key);
                    hash = crc32c::crc32c_append(hash, value);
                }
                Ok::<(), TreeError>(())
            });
            pairs.map_err(|error| file.unreadable(error))?;
        }
        Ok(hash)
    }
}

/// The main part of an encoded revision, or 0 if the input is too short.
fn main_revision(revision: &[u8]) -> i64 {
    revision
        .first_chunk()
        .map_or(0, |main| i64::from_be_bytes(*main))
}

fn is_delete(revision: &[u8]) -> bool {
    revision.len() > REVISION_BYTES
}
