//! [pure] The coalescing key: watchers can share a feed if their range and `prev_kv` setting are equal.
//! Filters and start revisions may differ; see `watcher.rs`.

use bytes::Bytes;
use store_proto::etcdserverpb::WatchCreateRequest;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Range {
    key: Bytes,
    end: Bytes,
    prev_kv: bool,
}

impl Range {
    pub(super) fn from_request(create: &WatchCreateRequest) -> Self {
        Self {
            key: create.key.clone(),
            end: create.range_end.clone(),
            prev_kv: create.prev_kv,
        }
    }

    /// Builds the create request for a feed. It has no filters, because each watcher applies its own. Progress
    /// notifications advance an idle feed. Fragments are off, because a partial revision gives no position to resume
    /// from.
    pub(super) fn create(&self, id: i64, start_revision: i64) -> WatchCreateRequest {
        WatchCreateRequest {
            key: self.key.clone(),
            range_end: self.end.clone(),
            start_revision,
            progress_notify: true,
            prev_kv: self.prev_kv,
            watch_id: id,
            ..WatchCreateRequest::default()
        }
    }
}
