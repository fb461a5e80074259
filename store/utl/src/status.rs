//! `snapshot status`: prints a snapshot's hash, revision, key count, size and version.
//! The hash is a CRC-32C over all bucket names, keys and values.

use std::collections::BTreeSet;
use std::path::PathBuf;

use agent::Failure;
use bytes::Bytes;
use clap::Args;
use prost::Message;
use serde_json::json;
use store_bolt::TreeError;

use crate::exit::Exit;
use crate::progress::Progress;
use crate::source::{self, Digest};
use crate::table::{self, Row, size};

/// Size of an encoded revision. A tombstone has one extra byte.
pub(crate) const REVISION_BYTES: usize = 17;

/// The part of a stored version of a key that is needed for checksums and counts.
#[derive(Message)]
pub(crate) struct Version {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
}

/// `snapshot status FILE`
#[derive(Debug, Args)]
pub struct Status {
    files: Vec<PathBuf>,
}

impl Status {
    pub fn run(self, format: &str) -> Result<(), Failure> {
        let [file] = self.files.as_slice() else {
            return Err(Exit::BadArguments.failure("snapshot status requires exactly one argument"));
        };
        let progress = Progress::for_format(format);
        let file = source::open(file, Digest::IfPresent, progress)?;
        let damaged = |error| file.unreadable(error);
        let (mut hash, mut revision) = (0, 0);
        let mut version = String::new();
        // The keys that exist at the last revision.
        let mut keys = BTreeSet::new();
        for bucket in file.tree.buckets().map_err(damaged)? {
            hash = crc32c::crc32c_append(hash, &bucket.name);
            let pairs = file.tree.walk(&bucket, &mut |key, value| {
                hash = crc32c::crc32c_append(hash, key);
                hash = crc32c::crc32c_append(hash, value);
                if bucket.name == b"key" {
                    let main = key.first_chunk();
                    revision = main.map_or(0, |main| i64::from_be_bytes(*main));
                    let name = Version::decode(value).unwrap_or_default().key;
                    if key.len() > REVISION_BYTES {
                        keys.remove(&name);
                    } else {
                        keys.insert(name);
                    }
                } else if bucket.name == b"meta" && key == b"storageVersion" {
                    version = String::from_utf8_lossy(value).into_owned();
                }
                Ok::<(), TreeError>(())
            });
            pairs.map_err(damaged)?;
        }
        let keys = keys.len();
        let bytes = file.tree.bytes();
        table::print(
            format,
            &Row {
                names: &["hash", "revision", "total keys", "total size", "version"],
                fields: &["Hash", "Revision", "Keys", "Size", "Version"],
                cells: &[
                    format!("{hash:x}"),
                    revision.to_string(),
                    keys.to_string(),
                    size(bytes.cast_signed()),
                    version.clone(),
                ],
                values: &[
                    hash.to_string(),
                    revision.to_string(),
                    keys.to_string(),
                    bytes.to_string(),
                    version.clone(),
                ],
                json: json!({
                    "hash": hash, "revision": revision, "totalKey": keys, "totalSize": bytes,
                    "version": version
                }),
            },
        )
    }
}
