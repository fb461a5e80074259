//! The keyspace checksum behind etcd's `HashKV` call, for comparing members.
//! It is computed in one pass; `audit.rs` has the incremental variant.

use std::ops::ControlFlow;

use super::Keyspace;
use crate::revision::Revision;

impl Keyspace {
    /// Returns the CRC-32C of every packed version that a compaction at `revision` would keep, in key and revision
    /// order. Neither that compaction nor the scrub changes the result.
    pub(crate) fn hash(&self, revision: Revision) -> u32 {
        let mut crc = 0;
        let mut head = Vec::new();
        self.index.walk(&[], |_, versions| {
            let kept = versions.iter().skip(versions.superseded(revision.0));
            for version in kept.take_while(|version| version.modified <= revision.0) {
                let record = self.history.read(version.address);
                head.clear();
                record.pack_head(&mut head);
                crc = crc32c::crc32c_append(crc, &head);
                crc = crc32c::crc32c_append(crc, &record.value);
            }
            ControlFlow::Continue(())
        });
        crc
    }
}
