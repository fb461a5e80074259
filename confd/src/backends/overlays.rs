//! Several backends at once: resources that name their own see these on top of each other, the later over the earlier,
//! and all others what they always saw. Each set of backends has a space of keys of its own in front of every key, so
//! that to everybody else there is one source. A space is told of when all its backends were read, for half of the keys would be
//! as good as missing ones; who sees another need not wait for it (`Scope::is_read`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::select_all;
use store_client::mirror::{Event, FeedStatus, KeyRange, Snapshot};
use tokio::sync::{mpsc, watch};

use super::diff::{Differ, Keys};
use super::follow::running;
use super::{Backend, Source};
use crate::render::tree::UNREAD;

/// Backends by name, and which of them each space shows.
pub(crate) struct Overlays {
    /// What all resources see that name none.
    pub(crate) rest: Arc<dyn Backend>,
    /// The others.
    pub(crate) backends: BTreeMap<String, Box<dyn Backend>>,
    /// Names of the backends of each space, the later over the earlier.
    pub(crate) spaces: BTreeMap<String, Vec<String>>,
}

/// One backend and what it said last.
struct Part {
    source: Box<dyn Source>,
    snapshot: Option<Snapshot>,
    ended: bool,
}

/// The name of [`Overlays::rest`].
const REST: &str = "";

/// A range without the space in front.
fn stripped(range: &KeyRange, space: &str) -> Option<KeyRange> {
    let start = range.start.strip_prefix(space.as_bytes())?;
    let end = range.end.as_ref();
    let end = end.and_then(|end| end.strip_prefix(space.as_bytes()));
    Some(KeyRange {
        start: Bytes::copy_from_slice(start),
        end: end.map(Bytes::copy_from_slice),
    })
}

impl Overlays {
    /// What is to be read of each backend.
    fn wishes(&self, ranges: &[KeyRange]) -> BTreeMap<String, Vec<KeyRange>> {
        let mut wishes: BTreeMap<String, Vec<KeyRange>> = BTreeMap::new();
        for range in ranges {
            let own = self
                .spaces
                .iter()
                .find_map(|(space, names)| Some((stripped(range, space)?, names)));
            match own {
                Some((inner, names)) => {
                    for name in names {
                        wishes.entry(name.clone()).or_default().push(inner.clone());
                    }
                }
                None => {
                    let rest = wishes.entry(REST.to_owned()).or_default();
                    rest.push(range.clone());
                }
            }
        }
        wishes
    }
}

impl Backend for Overlays {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let mut parts = BTreeMap::new();
        for (name, wish) in self.wishes(&ranges) {
            let wish = KeyRange::normalise(wish);
            let source = match self.backends.get(&name) {
                Some(backend) => backend.open(wish, seed),
                None => self.rest.open(wish, seed),
            };
            let part = Part {
                source,
                snapshot: None,
                ended: false,
            };
            parts.insert(name, part);
        }
        // One event, as of every source that reads its keys as a whole.
        let (tell_event, events) = mpsc::channel(1);
        let (tell_status, status) = watch::channel(FeedStatus::default());
        // Each space's own name, and what was not read in it.
        let marks = self.spaces.keys().flat_map(|space| {
            let unread = format!("{space}{UNREAD}");
            [
                KeyRange::key(space.as_bytes()),
                KeyRange::prefix(unread.as_bytes()),
            ]
        });
        let follower = Follower {
            statuses: parts.values().map(|part| part.source.status()).collect(),
            parts,
            spaces: self.spaces.clone(),
            differ: Differ::new(ranges.into_iter().chain(marks).collect()),
            tell_event,
            tell_status,
        };
        running(events, status, tokio::spawn(follower.run()))
    }
}

/// What came first.
enum Next {
    /// One of them said something; nothing is its end.
    Event(String, Option<Event>),
    /// One of them says how it is doing.
    Told,
    /// One of them will say so no more.
    Silent(usize),
}

struct Follower {
    parts: BTreeMap<String, Part>,
    statuses: Vec<watch::Receiver<FeedStatus>>,
    spaces: BTreeMap<String, Vec<String>>,
    differ: Differ,
    tell_event: mpsc::Sender<Event>,
    tell_status: watch::Sender<FeedStatus>,
}

impl Follower {
    async fn run(mut self) {
        loop {
            self.tell();
            if self.parts.values().all(|part| part.ended) {
                // Nothing will ever change again.
                return;
            }
            match self.next().await {
                Next::Event(name, event) => {
                    if !self.take(&name, event).await {
                        return;
                    }
                }
                // Its newest value is read by `tell`.
                Next::Told => {}
                Next::Silent(at) => drop(self.statuses.remove(at)),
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
        let told = select_all(statuses.iter_mut().map(|status| status.changed().boxed()));
        tokio::select! {
            // A source keeps an event until it is polled, and what is polled here is given back.
            (name, event) = event => Next::Event(name, event),
            // A change that was not seen stays one.
            (changed, at, _) = told => match changed {
                Ok(()) => Next::Told,
                Err(_) => Next::Silent(at),
            },
        }
    }

    /// Takes an event of one of them; false if nobody listens any more.
    async fn take(&mut self, name: &str, event: Option<Event>) -> bool {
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
            Some(event) => self.tell_event.send(event).await.is_ok(),
            None => true,
        }
    }

    /// What is new in the spaces that were read.
    fn advance(&mut self) -> Option<Event> {
        let mut keys = Keys::new();
        for (space, names) in &self.spaces {
            // One of which nobody wants anything is not asked.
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
        let rest = self.parts.get(REST);
        if rest.is_some_and(|rest| rest.snapshot.is_none()) {
            keys.insert(Bytes::from(UNREAD), Bytes::new());
        }
        let rest = rest.and_then(|rest| rest.snapshot.as_ref());
        let entries = rest.into_iter().flat_map(Snapshot::iter);
        let entries = entries.map(|(key, entry)| (key.clone(), entry.clone()));
        // The numbers of the backend that most see; without it, those of the one that has counted furthest.
        let all = self
            .parts
            .values()
            .filter_map(|part| part.snapshot.as_ref());
        let furthest = all.map(Snapshot::revision).max();
        let revision = rest.map(Snapshot::revision).or(furthest)?;
        self.differ.advance_to(revision, entries.collect(), keys)
    }

    fn tell(&mut self) {
        let mut whole = FeedStatus {
            revision: self.differ.revision(),
            ..FeedStatus::default()
        };
        let mut endpoints = Vec::new();
        for status in &mut self.statuses {
            let status = status.borrow_and_update();
            endpoints.extend(status.endpoint.clone());
            let stats = &mut whole.stats;
            stats.resumes += status.stats.resumes;
            for (cause, count) in &status.stats.listings {
                *stats.listings.entry(*cause).or_default() += count;
            }
            if whole.error.is_none() && status.error.is_some() {
                whole.error.clone_from(&status.error);
                whole.hint.clone_from(&status.hint);
                whole.reason = status.reason;
            }
        }
        whole.endpoint = (!endpoints.is_empty()).then(|| endpoints.join(" + "));
        self.tell_status.send_replace(whole);
    }
}
