//! [pure] Coalesces many client watchers onto few upstream watchers, called **feeds**. Each range has one main feed. A
//! new watcher that might miss events there starts on a catch-up feed and moves over once that has caught up.
//!
//! A client sees the same as on a direct stream: each revision once, in order, from its start revision, with its
//! filters. All feeds share one upstream stream, so create responses arrive in request order, and a progress response
//! arrives after all events that it covers.

mod range;
mod watcher;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{
    ResponseHeader, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    WatchResponse,
};

pub(crate) use self::range::Range;
use self::watcher::Watcher;

/// ID of a client stream.
pub(crate) type Client = u64;

/// etcd's error for a watch ID that is in use.
const DUPLICATE: &str = "mvcc: duplicate watch ID provided on the WatchStream";
/// The watch ID of a response that belongs to no watcher.
const NO_WATCH_ID: i64 = -1;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Effect {
    /// Send upstream.
    Upstream(WatchRequest),
    /// Send to a client.
    Client(Client, WatchResponse),
}

/// An upstream watcher.
#[derive(Debug)]
struct Feed {
    range: Range,
    /// The next revision that it will deliver; 0 until known.
    next: i64,
    /// The requested start revision. Reused after a reconnect until `next` is known.
    start: i64,
    /// Whether the member has confirmed its creation.
    confirmed: bool,
    watchers: BTreeSet<(Client, i64)>,
}

/// A client's stream and its watchers.
#[derive(Debug, Default)]
struct Stream {
    watchers: BTreeMap<i64, Watcher>,
    /// Whether a progress request is pending.
    progress_pending: bool,
    /// Whether the client's buffer is full.
    slow: bool,
    next_id: i64,
}

/// The watchers of one identity.
#[derive(Debug, Default)]
pub(crate) struct Coalescer {
    feeds: BTreeMap<i64, Feed>,
    /// The main feed of each range.
    main_feeds: BTreeMap<Range, i64>,
    /// Feeds that await their create response, in request order.
    pending_creates: VecDeque<i64>,
    streams: BTreeMap<Client, Stream>,
    /// The latest upstream header, used in locally generated responses.
    header: ResponseHeader,
    next_feed: i64,
    effects: Vec<Effect>,
    /// Number of times a watcher joined an existing feed.
    coalesced: u64,
}

impl Coalescer {
    /// Takes the pending effects.
    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Whether the upstream stream can be closed.
    pub(crate) fn is_idle(&self) -> bool {
        self.feeds.is_empty() && !self.streams.values().any(|stream| stream.progress_pending)
    }

    /// Number of upstream watchers.
    pub(crate) fn feeds(&self) -> usize {
        self.feeds.len()
    }

    /// Number of client watchers.
    pub(crate) fn watchers(&self) -> usize {
        self.streams
            .values()
            .map(|stream| stream.watchers.len())
            .sum()
    }

    pub(crate) fn coalesced(&self) -> u64 {
        self.coalesced
    }

    pub(crate) fn on_client_request(&mut self, client: Client, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(client, &create),
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(client, cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => {
                self.streams.entry(client).or_default().progress_pending = true;
                self.upstream(RequestUnion::ProgressRequest(WatchProgressRequest {}));
            }
            None => {}
        }
    }

    /// A client's stream has ended.
    pub(crate) fn on_client_closed(&mut self, client: Client) {
        let Some(stream) = self.streams.remove(&client) else {
            return;
        };
        for (id, watcher) in stream.watchers {
            self.detach(client, id, watcher.feed);
        }
    }

    /// Detaches a slow client's watchers from their feeds. They keep their positions and resume later.
    pub(crate) fn on_client_slow(&mut self, client: Client) {
        let Some(stream) = self.streams.get_mut(&client) else {
            return;
        };
        stream.slow = true;
        // A watcher that is not created yet has no position to resume from.
        let parked = stream
            .watchers
            .iter_mut()
            .filter(|(_, watcher)| watcher.created);
        let parked: Vec<(i64, Option<i64>)> = parked
            .map(|(id, watcher)| (*id, watcher.feed.take()))
            .collect();
        for (id, feed) in parked {
            self.detach(client, id, feed);
        }
    }

    /// Reattaches the watchers of a client that has caught up.
    pub(crate) fn on_client_caught_up(&mut self, client: Client) {
        let Some(stream) = self.streams.get_mut(&client) else {
            return;
        };
        stream.slow = false;
        let waiting = stream
            .watchers
            .iter()
            .filter(|(_, watcher)| watcher.feed.is_none());
        let waiting: Vec<i64> = waiting.map(|(id, _)| *id).collect();
        for id in waiting {
            self.attach(client, id);
        }
    }

    pub(crate) fn on_upstream_lost(&mut self) {
        self.pending_creates.clear();
        for feed in self.feeds.values_mut() {
            feed.confirmed = false;
        }
    }

    /// Recreates all feeds at their current positions on a new upstream stream.
    pub(crate) fn on_upstream_connected(&mut self) {
        // Requests made while disconnected were dropped.
        self.pending_creates.clear();
        let all: Vec<i64> = self.feeds.keys().copied().collect();
        for feed in all {
            self.send_create(feed);
        }
        if self.streams.values().any(|stream| stream.progress_pending) {
            self.upstream(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        }
    }

    pub(crate) fn on_upstream_response(&mut self, response: &WatchResponse) {
        if let Some(header) = &response.header
            && header.revision >= self.header.revision
        {
            self.header = *header;
        }
        if response.created {
            self.on_created(response);
        } else if response.canceled {
            self.on_canceled(response.watch_id, response);
        } else if !response.events.is_empty() {
            self.on_events(response);
        } else {
            self.on_progress(response);
        }
    }

    fn create(&mut self, client: Client, create: &WatchCreateRequest) {
        let stream = self.streams.entry(client).or_default();
        let id = match create.watch_id {
            0 => {
                while stream.watchers.contains_key(&stream.next_id) {
                    stream.next_id += 1;
                }
                stream.next_id
            }
            duplicate if stream.watchers.contains_key(&duplicate) => {
                let refused = WatchResponse {
                    header: Some(self.header),
                    watch_id: NO_WATCH_ID,
                    created: true,
                    canceled: true,
                    cancel_reason: DUPLICATE.to_owned(),
                    ..WatchResponse::default()
                };
                return self.effects.push(Effect::Client(client, refused));
            }
            requested => requested,
        };
        stream.watchers.insert(id, Watcher::new(create));
        self.attach(client, id);
    }

    /// Attaches a watcher to the main feed if it would miss nothing there, or else to a new feed.
    fn attach(&mut self, client: Client, id: i64) {
        let Some(watcher) = self.watcher(client, id) else {
            return;
        };
        let (range, from) = (watcher.range.clone(), watcher.from);
        let main = self.main_feeds.get(&range).copied();
        let fits = main.filter(|main| {
            let feed = self.feeds.get(main);
            feed.is_some_and(|feed| feed.next > 0 && from >= feed.next)
        });
        if let Some(main) = fits {
            self.coalesced += 1;
            self.join_feed(client, id, main);
            self.send_created(client, id, self.header);
            return;
        }
        self.next_feed += 1;
        let feed = self.next_feed;
        self.feeds.insert(
            feed,
            Feed {
                range,
                next: 0,
                start: from,
                confirmed: false,
                watchers: BTreeSet::new(),
            },
        );
        self.join_feed(client, id, feed);
        self.send_create(feed);
    }

    fn join_feed(&mut self, client: Client, id: i64, feed: i64) {
        if let Some(watcher) = self.watcher(client, id) {
            watcher.feed = Some(feed);
        }
        if let Some(feed) = self.feeds.get_mut(&feed) {
            feed.watchers.insert((client, id));
        }
    }

    fn send_created(&mut self, client: Client, id: i64, header: ResponseHeader) {
        let Some(watcher) = self.watcher(client, id) else {
            return;
        };
        if std::mem::replace(&mut watcher.created, true) {
            return;
        }
        let created = WatchResponse {
            header: Some(header),
            watch_id: id,
            created: true,
            ..WatchResponse::default()
        };
        self.effects.push(Effect::Client(client, created));
    }

    fn watcher(&mut self, client: Client, id: i64) -> Option<&mut Watcher> {
        self.streams.get_mut(&client)?.watchers.get_mut(&id)
    }

    fn cancel(&mut self, client: Client, id: i64) {
        let Some(stream) = self.streams.get_mut(&client) else {
            return;
        };
        let Some(watcher) = stream.watchers.remove(&id) else {
            return;
        };
        let canceled = WatchResponse {
            header: Some(self.header),
            watch_id: id,
            canceled: true,
            ..WatchResponse::default()
        };
        self.effects.push(Effect::Client(client, canceled));
        self.detach(client, id, watcher.feed);
    }

    /// Detaches a watcher, and cancels the feed if that was its last one.
    fn detach(&mut self, client: Client, id: i64, feed: Option<i64>) {
        let Some(feed) = feed else {
            return;
        };
        let Some(left) = self.feeds.get_mut(&feed) else {
            return;
        };
        left.watchers.remove(&(client, id));
        if left.watchers.is_empty() {
            let request = WatchCancelRequest { watch_id: feed };
            self.upstream(RequestUnion::CancelRequest(request));
            self.end(feed);
        }
    }

    /// Removes a feed. If it was the main feed, promotes a remaining catch-up feed of its range.
    fn end(&mut self, feed: i64) -> Option<Feed> {
        let ended = self.feeds.remove(&feed)?;
        if self.main_feeds.get(&ended.range) == Some(&feed) {
            self.main_feeds.remove(&ended.range);
            let successor = self
                .feeds
                .iter()
                .filter(|(_, other)| other.range == ended.range && other.next > 0)
                .min_by_key(|(_, other)| other.next)
                .map(|(successor, _)| *successor);
            if let Some(successor) = successor {
                self.main_feeds.insert(ended.range.clone(), successor);
                self.merge(&ended.range);
            }
        }
        Some(ended)
    }

    fn send_create(&mut self, id: i64) {
        let Some(feed) = self.feeds.get(&id) else {
            return;
        };
        let start_revision = if feed.next > 0 { feed.next } else { feed.start };
        let create = feed.range.create(id, start_revision);
        self.pending_creates.push_back(id);
        self.upstream(RequestUnion::CreateRequest(create));
    }

    fn upstream(&mut self, request: RequestUnion) {
        let request_union = Some(request);
        self.effects
            .push(Effect::Upstream(WatchRequest { request_union }));
    }

    /// Handles the response to the oldest create request. `canceled` means that it was rejected.
    fn on_created(&mut self, response: &WatchResponse) {
        let Some(id) = self.pending_creates.pop_front() else {
            return;
        };
        if response.canceled {
            return self.on_canceled(id, response);
        }
        let header = response.header.unwrap_or(self.header);
        let Some(feed) = self.feeds.get_mut(&id) else {
            // The feed's watcher has left, and the cancel request is already sent.
            return;
        };
        feed.confirmed = true;
        if feed.next == 0 {
            feed.next = match feed.start {
                0 => header.revision + 1,
                start => start,
            };
        }
        let (range, next) = (feed.range.clone(), feed.next);
        for (client, watcher) in feed.watchers.clone() {
            if let Some(watcher) = self.watcher(client, watcher) {
                watcher.from = watcher.from.max(next);
            }
            self.send_created(client, watcher, header);
        }
        self.main_feeds.entry(range.clone()).or_insert(id);
        self.merge(&range);
    }

    /// Moves the watchers of catch-up feeds that have reached the main feed onto it.
    fn merge(&mut self, range: &Range) {
        let Some(main) = self.main_feeds.get(range).copied() else {
            return;
        };
        let Some(main_next) = self.feeds.get(&main).map(|feed| feed.next) else {
            return;
        };
        let catch_ups = self.feeds.iter().filter(|(id, feed)| {
            **id != main && feed.range == *range && feed.confirmed && feed.next >= main_next
        });
        let catch_ups: Vec<i64> = catch_ups.map(|(id, _)| *id).collect();
        for catch_up in catch_ups {
            let Some(ended) = self.end(catch_up) else {
                continue;
            };
            for (client, id) in ended.watchers {
                self.coalesced += 1;
                self.join_feed(client, id, main);
            }
            let request = WatchCancelRequest { watch_id: catch_up };
            self.upstream(RequestUnion::CancelRequest(request));
        }
    }

    /// Cancels the watchers of a feed that the member has cancelled.
    fn on_canceled(&mut self, feed: i64, response: &WatchResponse) {
        let Some(ended) = self.end(feed) else {
            return;
        };
        for (client, id) in ended.watchers {
            let Some(stream) = self.streams.get_mut(&client) else {
                continue;
            };
            let created = stream
                .watchers
                .remove(&id)
                .is_some_and(|watcher| watcher.created);
            let refused = response.created && !created;
            let canceled = WatchResponse {
                watch_id: if refused { NO_WATCH_ID } else { id },
                created: refused,
                ..response.clone()
            };
            self.effects.push(Effect::Client(client, canceled));
        }
    }

    fn on_events(&mut self, response: &WatchResponse) {
        let Some(feed) = self.feeds.get_mut(&response.watch_id) else {
            return;
        };
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        let last = last.map_or(0, |pair| pair.mod_revision);
        feed.next = feed.next.max(last + 1);
        let (range, next) = (feed.range.clone(), feed.next);
        for (client, id) in feed.watchers.clone() {
            let Some(watcher) = self.watcher(client, id) else {
                continue;
            };
            let filtered = watcher.filter_events(response);
            watcher.from = watcher.from.max(next);
            if let Some(events) = filtered {
                let filtered = WatchResponse {
                    header: response.header,
                    watch_id: id,
                    events,
                    ..WatchResponse::default()
                };
                self.effects.push(Effect::Client(client, filtered));
            }
        }
        self.merge(&range);
    }

    /// Handles a progress notification for one feed, or for all feeds after a client's progress request.
    fn on_progress(&mut self, response: &WatchResponse) {
        let revision = response.header.map_or(0, |header| header.revision);
        if response.watch_id == NO_WATCH_ID {
            let all: Vec<i64> = self.feeds.keys().copied().collect();
            for id in all {
                self.advance(id, revision);
            }
            let requesters = self
                .streams
                .iter_mut()
                .filter(|(_, stream)| stream.progress_pending && !stream.slow);
            for (client, stream) in requesters {
                stream.progress_pending = false;
                self.effects.push(Effect::Client(*client, response.clone()));
            }
            return;
        }
        let watchers = self
            .feeds
            .get(&response.watch_id)
            .map(|feed| feed.watchers.clone());
        for (client, id) in watchers.unwrap_or_default() {
            let found = self.watcher(client, id);
            if found.is_some_and(|watcher| watcher.progress && watcher.from <= revision + 1) {
                let progress = WatchResponse {
                    watch_id: id,
                    ..response.clone()
                };
                self.effects.push(Effect::Client(client, progress));
            }
        }
        self.advance(response.watch_id, revision);
    }

    fn advance(&mut self, id: i64, revision: i64) {
        let Some(feed) = self.feeds.get_mut(&id) else {
            return;
        };
        if !feed.confirmed {
            return;
        }
        feed.next = feed.next.max(revision + 1);
        let (range, next) = (feed.range.clone(), feed.next);
        for (client, id) in feed.watchers.clone() {
            if let Some(watcher) = self.watcher(client, id) {
                watcher.from = watcher.from.max(next);
            }
        }
        self.merge(&range);
    }
}

#[cfg(test)]
mod tests;
