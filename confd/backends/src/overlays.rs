//! Combines several backends into one source. A resource that names backends sees them merged, later over earlier;
//! other resources see the default backend. Each combination gets a key space, which is a prefix on all its keys. A
//! space appears only once all its backends have been read, because partial keys would look like deleted ones.
//! Resources in other spaces do not wait for it (`Scope::is_read`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use confd_templates::render::tree::UNREAD;
use futures::FutureExt as _;
use futures::future::select_all;
use store_client::mirror::{Event, FeedStatus, KeyRange, Snapshot};
use tokio::sync::{mpsc, watch};

use super::diff::{Differ, Keys};
use super::follow::task_source;
use super::{Backend, Source};

/// The backends by name, and the backends of each key space.
pub struct Overlays {
    /// The default backend, for resources that name none.
    pub default: Arc<dyn Backend>,
    /// The backends that resources name.
    pub backends: BTreeMap<String, Box<dyn Backend>>,
    /// Names of the backends of each space, the later over the earlier.
    pub spaces: BTreeMap<String, Vec<String>>,
}

/// One backend's source and its latest snapshot.
struct BackendState {
    source: Box<dyn Source>,
    snapshot: Option<Snapshot>,
    ended: bool,
}

/// The name of [`Overlays::default`].
const DEFAULT_BACKEND: &str = "";

/// Strips the key space from a range; `None` if the range is in another space.
fn strip_space(range: &KeyRange, space: &str) -> Option<KeyRange> {
    let start = range.start.strip_prefix(space.as_bytes())?;
    let end = range.end.as_ref();
    let end = end.and_then(|end| end.strip_prefix(space.as_bytes()));
    Some(KeyRange {
        start: Bytes::copy_from_slice(start),
        end: end.map(Bytes::copy_from_slice),
    })
}

impl Overlays {
    /// The ranges to read from each backend.
    fn ranges_by_backend(&self, ranges: &[KeyRange]) -> BTreeMap<String, Vec<KeyRange>> {
        let mut ranges_by_backend: BTreeMap<String, Vec<KeyRange>> = BTreeMap::new();
        for range in ranges {
            let own = self
                .spaces
                .iter()
                .find_map(|(space, names)| Some((strip_space(range, space)?, names)));
            match own {
                Some((inner, names)) => {
                    for name in names {
                        ranges_by_backend
                            .entry(name.clone())
                            .or_default()
                            .push(inner.clone());
                    }
                }
                None => {
                    let rest = ranges_by_backend
                        .entry(DEFAULT_BACKEND.to_owned())
                        .or_default();
                    rest.push(range.clone());
                }
            }
        }
        ranges_by_backend
    }
}

impl Backend for Overlays {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let mut parts = BTreeMap::new();
        for (name, backend_ranges) in self.ranges_by_backend(&ranges) {
            let backend_ranges = KeyRange::normalise(backend_ranges);
            let source = match self.backends.get(&name) {
                Some(backend) => backend.open(backend_ranges, seed),
                None => self.default.open(backend_ranges, seed),
            };
            let part = BackendState {
                source,
                snapshot: None,
                ended: false,
            };
            parts.insert(name, part);
        }
        // Capacity 1, as for every source that reads all its keys at once.
        let (event_tx, events) = mpsc::channel(1);
        let (status_tx, status) = watch::channel(FeedStatus::default());
        // The marker keys of each space: its name, and its unread prefixes.
        let marks = self.spaces.keys().flat_map(|space| {
            let unread = format!("{space}{UNREAD}");
            [
                KeyRange::key(space.as_bytes()),
                KeyRange::prefix(unread.as_bytes()),
            ]
        });
        let default = parts.get(DEFAULT_BACKEND);
        let default_status = default.map_or_else(|| status.clone(), |part| part.source.status());
        let follower = Follower {
            statuses: parts.values().map(|part| part.source.status()).collect(),
            parts,
            spaces: self.spaces.clone(),
            differ: Differ::new(ranges.into_iter().chain(marks).collect()),
            event_tx,
            status_tx,
        };
        Box::new(Combined {
            all: task_source(events, status, tokio::spawn(follower.run())),
            default_status,
        })
    }
}

struct Combined {
    all: Box<dyn Source>,
    default_status: watch::Receiver<FeedStatus>,
}

impl Source for Combined {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Event>> {
        self.all.poll_next(context)
    }

    fn status(&self) -> watch::Receiver<FeedStatus> {
        self.all.status()
    }

    fn default_status(&self) -> watch::Receiver<FeedStatus> {
        self.default_status.clone()
    }
}

/// The next input from any of the sources.
enum Next {
    /// An event of the named source; `None` if that source has ended.
    Event(String, Option<Event>),
    /// The status of a source changed.
    StatusChanged,
    /// The status channel at this index was closed.
    StatusClosed(usize),
}

struct Follower {
    parts: BTreeMap<String, BackendState>,
    statuses: Vec<watch::Receiver<FeedStatus>>,
    spaces: BTreeMap<String, Vec<String>>,
    differ: Differ,
    event_tx: mpsc::Sender<Event>,
    status_tx: watch::Sender<FeedStatus>,
}

impl Follower {
    async fn run(mut self) {
        loop {
            self.publish_status();
            if self.parts.values().all(|part| part.ended) {
                // Nothing will ever change again.
                return;
            }
            match self.next().await {
                Next::Event(name, event) => {
                    if !self.apply_event(&name, event).await {
                        return;
                    }
                }
                // `publish_status` reads the new status.
                Next::StatusChanged => {}
                Next::StatusClosed(at) => drop(self.statuses.remove(at)),
            }
        }
    }

    async fn next(&mut self) -> Next {
        let Self {
            parts, statuses, ..
        } = self;
        let event = std::future::poll_fn(|context| {
            let mut alive = parts.iter_mut().filter(|(_, part)| !part.ended);
            let ready = alive.find_map(|(name, part)| match part.source.poll_next(context) {
                Poll::Ready(event) => Some((name.clone(), event)),
                Poll::Pending => None,
            });
            ready.map_or(Poll::Pending, Poll::Ready)
        });
        if statuses.is_empty() {
            let (name, event) = event.await;
            return Next::Event(name, event);
        }
        let status_changes = select_all(statuses.iter_mut().map(|status| status.changed().boxed()));
        tokio::select! {
            // Cancel safe: an event stays in the source until a poll returns it.
            (name, event) = event => Next::Event(name, event),
            // Cancel safe: an unseen change stays pending.
            (changed, at, _) = status_changes => match changed {
                Ok(()) => Next::StatusChanged,
                Err(_) => Next::StatusClosed(at),
            },
        }
    }

    /// Applies an event of one source. Returns false if the receiver is gone.
    async fn apply_event(&mut self, name: &str, event: Option<Event>) -> bool {
        let Some(part) = self.parts.get_mut(name) else {
            return true;
        };
        match event {
            Some(Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) => {
                part.snapshot = Some(snapshot);
            }
            None => {
                part.ended = true;
                return true;
            }
        }
        match self.advance() {
            Some(event) => self.event_tx.send(event).await.is_ok(),
            None => true,
        }
    }

    /// Merges the spaces that have been read and returns the changes.
    fn advance(&mut self) -> Option<Event> {
        let mut keys = Keys::new();
        for (space, names) in &self.spaces {
            // A backend without requested ranges was not opened.
            let parts = names.iter().filter_map(|name| self.parts.get(name));
            let read = parts.map(|part| part.snapshot.as_ref());
            let Some(read) = read.collect::<Option<Vec<&Snapshot>>>() else {
                continue;
            };
            keys.insert(Bytes::from(space.clone()), Bytes::new());
            for (key, entry) in read.into_iter().flat_map(Snapshot::iter) {
                let key = [space.as_bytes(), key].concat();
                keys.insert(Bytes::from(key), entry.value.clone());
            }
        }
        let rest = self.parts.get(DEFAULT_BACKEND);
        if rest.is_some_and(|rest| rest.snapshot.is_none()) {
            keys.insert(Bytes::from(UNREAD), Bytes::new());
        }
        let rest = rest.and_then(|rest| rest.snapshot.as_ref());
        let entries = rest.into_iter().flat_map(Snapshot::iter);
        let entries = entries.map(|(key, entry)| (key.clone(), entry.clone()));
        // Use the default backend's revision, or else the highest one.
        let all = self
            .parts
            .values()
            .filter_map(|part| part.snapshot.as_ref());
        let furthest = all.map(Snapshot::revision).max();
        let revision = rest.map(Snapshot::revision).or(furthest)?;
        self.differ.advance_to(revision, entries.collect(), keys)
    }

    fn publish_status(&mut self) {
        let mut combined = FeedStatus {
            revision: self.differ.revision(),
            ..FeedStatus::default()
        };
        let mut endpoints = Vec::new();
        for status in &mut self.statuses {
            let status = status.borrow_and_update();
            endpoints.extend(status.endpoint.clone());
            let stats = &mut combined.stats;
            stats.resumes += status.stats.resumes;
            for (cause, count) in &status.stats.listings {
                *stats.listings.entry(*cause).or_default() += count;
            }
            if combined.error.is_none() && status.error.is_some() {
                combined.error.clone_from(&status.error);
                combined.hint.clone_from(&status.hint);
                combined.reason = status.reason;
            }
        }
        combined.endpoint = (!endpoints.is_empty()).then(|| endpoints.join(" + "));
        self.status_tx.send_replace(combined);
    }
}
