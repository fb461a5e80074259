//! [pure] A client's watcher: its position and its event filters.
//! The position prevents duplicate events when the watcher moves to another feed.

use store_proto::etcdserverpb::watch_create_request::FilterType;
use store_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use store_proto::mvccpb::Event;
use store_proto::mvccpb::event::EventType;

use super::range::Range;

#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) range: Range,
    /// The next revision to deliver; 0 means from its creation.
    pub(super) from: i64,
    /// Whether the create response has been sent to the client.
    pub(super) created: bool,
    /// Whether it requested progress notifications.
    pub(super) progress: bool,
    /// Its feed; `None` while its client is slow.
    pub(super) feed: Option<i64>,
    no_put: bool,
    no_delete: bool,
}

impl Watcher {
    pub(super) fn new(create: &WatchCreateRequest) -> Self {
        let filters: Vec<FilterType> = create.filters().collect();
        Self {
            range: Range::from_request(create),
            from: create.start_revision,
            created: false,
            progress: create.progress_notify,
            feed: None,
            no_put: filters.contains(&FilterType::Noput),
            no_delete: filters.contains(&FilterType::Nodelete),
        }
    }

    /// Returns the events to deliver to this watcher, or `None` if all are filtered out.
    pub(super) fn filter_events(&self, response: &WatchResponse) -> Option<Vec<Event>> {
        let matches = |event: &&Event| {
            let revision = event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
            let filtered = match event.r#type() {
                EventType::Put => self.no_put,
                EventType::Delete => self.no_delete,
            };
            revision >= self.from && !filtered
        };
        let events: Vec<Event> = response.events.iter().filter(matches).cloned().collect();
        (!events.is_empty()).then_some(events)
    }
}
