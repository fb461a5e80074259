//! The mirror's state machine: decides the next request and which revisions the consumer may see.
//!
//! It has no sockets and no clock; `driver.rs` performs the effects. One stream carries one watcher per range. Ranges are
//! disjoint (see `ranges.rs`), so the events of a key are ordered, while events of different ranges interleave.
//!
//! When is revision R complete?
//! ```text
//!   watcher 0   ── 7 ── 9 ─────────────►   complete up to 9 (its own last event)
//!   watcher 1   ── 8 ──────────────────►   complete up to 8, or up to the last fence
//!                        fence 9 ──────►   the store said: everything up to 9 has been sent
//!   shown       ── 7,8 ────── 9 ───────►   min over the watchers
//! ```
//! With one range, an event completes its revision. With several, a progress request acts as a fence: its response
//! covers all watchers of the stream (etcd API guarantees, watch: "bookmarkable"). Servers before 3.4.25 and 3.5.8 may
//! send that response ahead of events (etcd issue 15220). A late event is applied on arrival, and a fence never
//! advances the resume revision. Such a server can briefly break atomicity but cannot lose an event.
//!
//! A store that was restored or emptied can repeat the mirror's revision with other keys, and no header shows that. So after
//! an outage the watch resumes at once, and a listing verifies the keys later.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::effect::{Cause, Change, Effect, Event};
use super::input::{Header, Input, KeyEvent};
use super::ranges::KeyRange;
use super::snapshot::{KeyState, Snapshot};
use crate::backoff::Backoff;

/// Keys per page of a listing. 1,000: a page of small values stays far below gRPC's default limit of 4 MiB.
const PAGE_KEYS: i64 = 1_000;
/// Retry interval for a progress request. The server ignores the request while a watcher catches up (in rounds of 100
/// ms) and does not respond later.
const FENCE_RETRY: Duration = Duration::from_millis(50);
/// After this time, events are delivered without a fence: a partial transaction is better than stale data. Ten rounds
/// of the server's catch-up loop.
const FENCE_WAIT_MAX: Duration = Duration::from_secs(1);
/// The longest wait before a resumed mirror is verified, and the further wait for each key. The shortest wait is half of that.
/// So the agents that have lost the same member each ask for about 130 keys a second at most, however many keys they have.
const VERIFY_WAIT: Duration = Duration::from_secs(1);
const VERIFY_WAIT_PER_KEY: Duration = Duration::from_millis(15);

/// Counters for metrics; they only grow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Listings completed, by cause.
    pub listings: BTreeMap<Cause, u64>,
    /// Streams resumed from the last complete revision without reading again.
    pub resumes: u64,
    /// Events that arrived after a fence that should have covered them (etcd issue 15220).
    pub late_events: u64,
    /// How often events were delivered without a fence because the server did not respond.
    pub fences_missed: u64,
}

/// Keeps a copy of some key ranges.
#[derive(Debug)]
pub struct Mirror {
    ranges: Vec<KeyRange>,
    state: Phase,
    /// The last snapshot delivered; `None` before the first listing.
    delivered: Option<Snapshot>,
    /// Cluster that `delivered` came from.
    cluster: Option<u64>,
    /// When the listing for [`Input::Verify`] is due. Any complete listing takes its place.
    verify_at: Option<Duration>,
    stats: Stats,
}

#[derive(Debug)]
enum Phase {
    /// Disconnected; holds the action for the next connection.
    Offline(Next),
    Listing(Listing),
    Watching(Watching),
}

#[derive(Debug)]
enum Next {
    List(Cause),
    /// Per range, the revision up to which everything has arrived.
    Resume(Vec<i64>),
}

#[derive(Debug)]
struct Listing {
    cause: Cause,
    /// Cluster and revision of the first page; all later pages are read at this revision.
    pinned: Option<Header>,
    /// Index of the range being read.
    range: usize,
    staged: Vec<(Bytes, KeyState)>,
}

#[derive(Debug)]
struct Watching {
    watchers: Vec<Watcher>,
    /// The revision up to which the store has served all watchers. Advanced by `Progress { watch: None }`.
    fence: i64,
    /// Undelivered events, by revision.
    pending: BTreeMap<i64, Vec<KeyEvent>>,
    /// Times of the first and the latest pending progress request.
    requested_at: Option<(Duration, Duration)>,
    /// Whether the listing was read on this connection. If so, an older revision in a watch header means a lagging
    /// member, not a restored store.
    listed_here: bool,
}

#[derive(Debug)]
struct Watcher {
    created: bool,
    /// All events up to this revision have arrived; the watch resumes after it. Advanced only by this watcher's events
    /// and progress notifications, never by a fence.
    complete: i64,
}

impl Mirror {
    pub fn new(ranges: Vec<KeyRange>) -> Self {
        Self {
            ranges: KeyRange::normalise(ranges),
            state: Phase::Offline(Next::List(Cause::First)),
            delivered: None,
            cluster: None,
            verify_at: None,
            stats: Stats::default(),
        }
    }

    /// The ranges in normal form; the index is the `watch` of inputs and effects.
    pub fn ranges(&self) -> &[KeyRange] {
        &self.ranges
    }

    /// The last snapshot delivered.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.delivered.as_ref()
    }

    /// Counters since the start.
    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    /// When [`Input::Tick`] is due, if at all.
    pub fn next_deadline(&self) -> Option<Duration> {
        match &self.state {
            Phase::Watching(watching) => {
                let fence = watching.requested_at.map(|(_, last)| last + FENCE_RETRY);
                fence.into_iter().chain(self.verify_at).min()
            }
            _ => None,
        }
    }

    /// Takes one input; `now` is the time since any fixed instant.
    pub fn step(&mut self, now: Duration, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Connected => self.on_connected(effects),
            Input::Lost => self.state = Phase::Offline(self.next()),
            Input::Verify { seed } => self.plan_verification(now, seed),
            Input::Page {
                header,
                entries,
                more,
            } => self.on_page(header, entries, more, effects),
            Input::PageCompacted => self.on_page_compacted(effects),
            Input::Created { watch, header } => self.on_created(now, watch, header, effects),
            Input::Events {
                watch,
                may_continue,
                events,
            } => self.on_events(now, watch, may_continue, events, effects),
            Input::Progress { watch, revision } => self.on_progress(now, watch, revision, effects),
            Input::WatchCompacted => self.read_again(Cause::Compacted, effects),
            Input::Tick if self.verify_at.is_some_and(|due| now >= due) => {
                self.read_again(Cause::Reconnected, effects);
            }
            Input::Tick => self.tick(now, effects),
        }
    }

    /// Keeps an earlier plan, so that a connection that keeps failing cannot postpone the listing for ever.
    fn plan_verification(&mut self, now: Duration, seed: u64) {
        let keys = self.delivered.as_ref().map_or(0, Snapshot::len);
        let wait = VERIFY_WAIT + VERIFY_WAIT_PER_KEY * u32::try_from(keys).unwrap_or(u32::MAX);
        self.verify_at
            .get_or_insert(now + Backoff::new(wait, wait, seed).delay());
    }

    fn on_connected(&mut self, effects: &mut Vec<Effect>) {
        match self.next() {
            Next::List(cause) => self.list(cause, effects),
            Next::Resume(complete) => {
                self.stats.resumes += 1;
                self.watch(complete, false, effects);
            }
        }
    }

    /// The action for the next connection.
    fn next(&self) -> Next {
        let delivered = self.delivered.as_ref().map_or(0, Snapshot::revision);
        match &self.state {
            Phase::Offline(Next::List(cause)) => Next::List(*cause),
            Phase::Offline(Next::Resume(complete)) => Next::Resume(complete.clone()),
            Phase::Listing(listing) => Next::List(listing.cause),
            // Undelivered events are dropped with the stream, so the watch must fetch them again.
            Phase::Watching(watching) => Next::Resume(
                watching
                    .watchers
                    .iter()
                    .map(|watcher| watcher.complete.min(delivered))
                    .collect(),
            ),
        }
    }

    fn list(&mut self, cause: Cause, effects: &mut Vec<Effect>) {
        self.state = Phase::Listing(Listing {
            cause,
            pinned: None,
            range: 0,
            staged: Vec::new(),
        });
        match self.ranges.first() {
            Some(range) => effects.push(Effect::Read {
                range: range.clone(),
                at: None,
                limit: PAGE_KEYS,
            }),
            // With no ranges, the listing is already complete.
            None => self.on_listed(
                Header {
                    cluster: 0,
                    revision: 0,
                },
                effects,
            ),
        }
    }

    /// Closes the stream and lists all ranges again.
    fn read_again(&mut self, cause: Cause, effects: &mut Vec<Effect>) {
        if matches!(self.state, Phase::Watching(_)) {
            effects.push(Effect::CloseStream);
            self.list(cause, effects);
        }
    }

    fn on_page(
        &mut self,
        header: Header,
        entries: Vec<(Bytes, KeyState)>,
        more: bool,
        effects: &mut Vec<Effect>,
    ) {
        let Phase::Listing(listing) = &mut self.state else {
            return;
        };
        let pinned = *listing.pinned.get_or_insert(header);
        if pinned.cluster != header.cluster {
            let cause = listing.cause;
            self.list(cause, effects);
            return;
        }
        let last = entries.last().map(|(key, _)| key.clone());
        listing.staged.extend(entries);
        let next = match last.filter(|_| more) {
            // Continue after the last key: its successor has a zero byte appended.
            Some(last) => {
                let mut start = last.to_vec();
                start.push(0);
                Some(KeyRange {
                    start: start.into(),
                    end: self.ranges[listing.range].end.clone(),
                })
            }
            None => {
                listing.range += 1;
                self.ranges.get(listing.range).cloned()
            }
        };
        match next {
            Some(range) => effects.push(Effect::Read {
                range,
                at: Some(pinned.revision),
                limit: PAGE_KEYS,
            }),
            None => self.on_listed(pinned, effects),
        }
    }

    fn on_page_compacted(&mut self, effects: &mut Vec<Effect>) {
        if let Phase::Listing(listing) = &self.state {
            let cause = listing.cause;
            self.list(cause, effects);
        }
    }

    fn on_listed(&mut self, header: Header, effects: &mut Vec<Effect>) {
        let Phase::Listing(listing) = &mut self.state else {
            return;
        };
        let cause = listing.cause;
        let snapshot = Snapshot::from_entries(header.revision, std::mem::take(&mut listing.staged));
        let changes = difference(self.delivered.as_ref(), &snapshot);
        (self.cluster, self.verify_at) = (Some(header.cluster), None);
        *self.stats.listings.entry(cause).or_default() += 1;
        self.delivered = Some(snapshot.clone());
        effects.push(Effect::Emit(Event::Listed {
            snapshot,
            changes,
            cause,
        }));
        self.watch(vec![header.revision; self.ranges.len()], true, effects);
    }

    fn watch(&mut self, complete: Vec<i64>, listed_here: bool, effects: &mut Vec<Effect>) {
        for (watch, (range, complete)) in self.ranges.iter().zip(&complete).enumerate() {
            effects.push(Effect::Watch {
                watch,
                range: range.clone(),
                from: complete + 1,
            });
        }
        let watchers = complete
            .into_iter()
            .map(|complete| Watcher {
                created: false,
                complete,
            })
            .collect();
        self.state = Phase::Watching(Watching {
            watchers,
            fence: 0,
            pending: BTreeMap::new(),
            requested_at: None,
            listed_here,
        });
    }

    fn on_created(
        &mut self,
        now: Duration,
        watch: usize,
        header: Header,
        effects: &mut Vec<Effect>,
    ) {
        if self
            .cluster
            .is_some_and(|cluster| cluster != header.cluster)
        {
            self.read_again(Cause::OtherCluster, effects);
            return;
        }
        let Phase::Watching(watching) = &mut self.state else {
            return;
        };
        let Some(watcher) = watching.watchers.get_mut(watch) else {
            return;
        };
        watcher.created = true;
        // A watch from a future revision is silent until the store reaches it, and a restored store reaches it with
        // different content. List again with a linearizable read.
        if header.revision < watcher.complete && !watching.listed_here {
            self.read_again(Cause::StoreBehind, effects);
        }
        // Events of the other watchers may be waiting for a fence, which needs this one.
        self.advance(now, effects);
    }

    fn on_events(
        &mut self,
        now: Duration,
        watch: usize,
        may_continue: bool,
        events: Vec<KeyEvent>,
        effects: &mut Vec<Effect>,
    ) {
        let Phase::Watching(watching) = &mut self.state else {
            return;
        };
        let Some(watcher) = watching.watchers.get_mut(watch) else {
            return;
        };
        let Some(last) = events.last().map(|event| event.revision) else {
            return;
        };
        let before = watcher.complete;
        let (fence, range) = (watching.fence, &self.ranges[watch]);
        for event in events {
            // Skip duplicates and keys outside the range.
            if event.revision <= before || !range.contains(&event.key) {
                continue;
            }
            if event.revision <= fence {
                self.stats.late_events += 1;
            }
            watching
                .pending
                .entry(event.revision)
                .or_default()
                .push(event);
        }
        watcher.complete = before.max(if may_continue { last - 1 } else { last });
        self.advance(now, effects);
    }

    fn on_progress(
        &mut self,
        now: Duration,
        watch: Option<usize>,
        revision: i64,
        effects: &mut Vec<Effect>,
    ) {
        let Phase::Watching(watching) = &mut self.state else {
            return;
        };
        match watch {
            None => {
                watching.fence = watching.fence.max(revision);
                watching.requested_at = None;
            }
            Some(watch) => {
                let Some(watcher) = watching.watchers.get_mut(watch) else {
                    return;
                };
                watcher.complete = watcher.complete.max(revision);
            }
        }
        self.advance(now, effects);
    }

    fn tick(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let Phase::Watching(watching) = &mut self.state else {
            return;
        };
        let Some((first, last)) = watching.requested_at else {
            return;
        };
        if now >= first + FENCE_WAIT_MAX {
            let newest = watching
                .pending
                .keys()
                .next_back()
                .copied()
                .unwrap_or_default();
            watching.fence = watching.fence.max(newest);
            watching.requested_at = None;
            self.stats.fences_missed += 1;
            self.advance(now, effects);
        } else if now >= last + FENCE_RETRY {
            watching.requested_at = Some((first, now));
            effects.push(Effect::RequestProgress);
        }
    }

    /// Delivers the revisions that are complete on every watcher, and requests a fence for the rest.
    fn advance(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let Phase::Watching(watching) = &mut self.state else {
            return;
        };
        let Some(delivered) = &mut self.delivered else {
            return;
        };
        let complete = watching
            .watchers
            .iter()
            .map(|watcher| watcher.complete.max(watching.fence))
            .min()
            .unwrap_or_default();
        // Late events are at or below the delivered revision; they are delivered with the next complete ones.
        let revision = complete.max(delivered.revision());
        let held_back = watching.pending.split_off(&(revision + 1));
        let ready = std::mem::replace(&mut watching.pending, held_back);
        if !watching.pending.is_empty()
            && watching.requested_at.is_none()
            && watching.watchers.iter().all(|watcher| watcher.created)
        {
            watching.requested_at = Some((now, now));
            effects.push(Effect::RequestProgress);
        }
        if ready.is_empty() && revision == delivered.revision() {
            return;
        }
        let changes = apply(delivered, ready.into_values().flatten());
        delivered.set_revision(revision);
        effects.push(Effect::Emit(Event::Advanced {
            snapshot: delivered.clone(),
            changes,
        }));
    }
}

/// Applies events in order and returns the net differences.
fn apply(snapshot: &mut Snapshot, events: impl Iterator<Item = KeyEvent>) -> Vec<Change> {
    let mut touched: BTreeMap<Bytes, Option<KeyState>> = BTreeMap::new();
    for event in events {
        // An event may be repeated after a resume. It must not overwrite a newer value.
        if snapshot
            .get(&event.key)
            .is_some_and(|entry| entry.mod_revision >= event.revision)
        {
            continue;
        }
        let before = match event.entry {
            Some(entry) => snapshot.insert(event.key.clone(), entry),
            None => snapshot.remove(&event.key),
        };
        touched.entry(event.key).or_insert(before);
    }
    touched
        .into_iter()
        .filter_map(|(key, before)| {
            let after = snapshot.get(&key).cloned();
            (before != after).then_some(Change { key, before, after })
        })
        .collect()
}

/// The differences between two snapshots, in key order.
fn difference(old: Option<&Snapshot>, new: &Snapshot) -> Vec<Change> {
    let empty = Snapshot::default();
    let mut old = old.unwrap_or(&empty).iter().peekable();
    let mut new = new.iter().peekable();
    let mut changes = Vec::new();
    loop {
        let order = match (old.peek(), new.peek()) {
            (None, None) => return changes,
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (Some((a, _)), Some((b, _))) => a.cmp(b),
        };
        let before = if order.is_le() { old.next() } else { None };
        let after = if order.is_ge() { new.next() } else { None };
        let Some((key, _)) = before.or(after) else {
            return changes;
        };
        let (before, after) = (
            before.map(|(_, entry)| entry),
            after.map(|(_, entry)| entry),
        );
        if before != after {
            changes.push(Change {
                key: key.clone(),
                before: before.cloned(),
                after: after.cloned(),
            });
        }
    }
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;
