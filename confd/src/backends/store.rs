//! The muster store, or any etcd 3.4 and later, mirrored at one revision.
//!
//! What proves that all keys of a range were shown: an answer. The store refuses the whole range unless the user may read
//! all of it (etcd documentation, "Role-based access control"), and says so where a page is not the last one (`more`). A
//! watch that is open goes on with true events when rights end.
//!
//! A range that the user may not read does not hold up the others: they are mirrored without it, and it stays as it was
//! known last until the store lets the user read it again.

use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::OptionFuture;
use store_client::backoff::Backoff;
use store_client::connect;
use store_client::mirror::{self, Event, Feed, FeedOptions, FeedStatus, KeyRange, Snapshot};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::complete::{Answer, Known, Part};
use super::diff::{Differ, Keys};
use super::follow::running;
use super::trouble::{Reason, Trouble};
use super::{Backend, Source, prefix};

/// 1 s to 30 s between two questions whether a range may be read by now.
const AGAIN: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Mirrors key ranges of a store.
#[derive(Debug, Clone)]
pub struct Store {
    /// How to reach it.
    pub connect: connect::Options,
}

impl Backend for Store {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let ranges = KeyRange::normalise(ranges);
        if ranges.len() < 2 {
            // It is read as a whole, or it stays as it is.
            return Box::new(Feed::start(FeedOptions {
                connect: self.connect.clone(),
                ranges,
                seed,
            }));
        }
        // One event: the mirror has room for those behind it.
        let (tell_event, events) = mpsc::channel(1);
        let (tell_status, status) = watch::channel(FeedStatus::default());
        let follower = Follower {
            connect: self.connect.clone(),
            refused: vec![false; ranges.len()],
            ranges,
            seed,
            again: Backoff::new(AGAIN.0, AGAIN.1, seed),
            last: None,
            merged: None,
            tell_event,
            tell_status,
        };
        running(events, status, tokio::spawn(follower.run()))
    }
}

impl Source for Feed {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Event>> {
        Self::poll_next(self, context)
    }

    fn status(&self) -> watch::Receiver<FeedStatus> {
        Self::status(self)
    }
}

struct Follower {
    connect: connect::Options,
    /// In normal form.
    ranges: Vec<KeyRange>,
    /// Which of them the store does not let the user read. Never all: then there is nothing to tell them apart for.
    refused: Vec<bool>,
    seed: u64,
    again: Backoff,
    /// What the mirror said last.
    last: Option<Snapshot>,
    /// What was told since some range was refused for the first time.
    merged: Option<(Known, Differ)>,
    tell_event: mpsc::Sender<Event>,
    tell_status: watch::Sender<FeedStatus>,
}

impl Follower {
    /// One mirror after the other, each of what may be read then.
    async fn run(mut self) {
        loop {
            let readable = self.ranges.iter().zip(&self.refused);
            let readable = readable.filter(|(_, refused)| !**refused);
            let feed = Feed::start(FeedOptions {
                connect: self.connect.clone(),
                ranges: readable.map(|(range, _)| range.clone()).collect(),
                seed: self.seed,
            });
            match self.forward(feed).await {
                Some(refused) => self.refused = refused,
                None => return,
            }
        }
    }

    /// Hands on what a mirror says until other ranges may be read than before; `None` when nobody listens any more.
    async fn forward(&mut self, mut feed: Feed) -> Option<Vec<bool>> {
        let mut status = feed.status();
        let mut is_refused = self.tell(&status.borrow_and_update().clone());
        // Between two refusals a mirror connects again, which says nothing about rights. An event does.
        let mut due: Option<Instant> = None;
        loop {
            if is_refused || self.refused.contains(&true) {
                due = due.or_else(|| Some(Instant::now() + self.again.delay()));
            }
            tokio::select! {
                // A mirror keeps an event until it is taken, and what is taken here is handed on.
                event = feed.next() => {
                    is_refused = false;
                    due = due.filter(|_| self.refused.contains(&true));
                    if let Some(event) = self.take(event?) && self.tell_event.send(event).await.is_err() {
                        return None;
                    }
                }
                // Its newest value is read here.
                changed = status.changed() => {
                    changed.ok()?;
                    is_refused |= self.tell(&status.borrow_and_update().clone());
                }
                // Holds no state.
                Some(()) = OptionFuture::from(due.map(sleep_until)) => {
                    due = None;
                    // A store that is away or busy says so to the mirror.
                    let may = mirror::may_read(&self.connect, &self.ranges).await;
                    let refused: Vec<bool> = may.unwrap_or_default().iter().map(|may| !may).collect();
                    // Where no range may be read, there is nothing to go on with.
                    if refused.contains(&false) && refused != self.refused {
                        self.again.reset();
                        return Some(refused);
                    }
                }
            }
        }
    }

    /// The event as it is, or with the ranges that may not be read as they were known last.
    fn take(&mut self, event: Event) -> Option<Event> {
        let (Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) = &event;
        let snapshot = snapshot.clone();
        self.tell_status.send_if_modified(|status| {
            status.revision = snapshot.revision();
            false
        });
        if self.merged.is_none() && !self.refused.contains(&true) {
            self.last = Some(snapshot);
            return Some(event);
        }
        let before = self.last.take();
        let (known, differ) = self.merged.get_or_insert_with(|| {
            let mut known = Known::default();
            if let Some(before) = &before {
                // They were all read at that revision.
                let parts = self.ranges.iter().map(|range| whole(range, before));
                drop(known.take(parts.collect()));
            }
            (known, Differ::since(self.ranges.clone(), before))
        });
        let refused = self.refused.iter().zip(&self.ranges);
        let parts = refused.map(|(refused, range)| match refused {
            true => Part {
                asked: beginning(range),
                answer: Answer::Refused(refusal(range)),
            },
            false => whole(range, &snapshot),
        });
        // One range at least was read, so there are keys that count.
        let (keys, _) = known.take(parts.collect()).ok()?;
        let mut others = keys.into_keys();
        others.retain(|key, _| snapshot.get(key).is_none());
        let entries = snapshot.iter();
        let entries = entries.map(|(key, entry)| (key.clone(), entry.clone()));
        let event = differ.advance_to(snapshot.revision(), entries.collect(), others);
        if !self.refused.contains(&true) {
            // What the mirror says next follows from this.
            self.merged = None;
            self.last = Some(snapshot);
        }
        event
    }

    /// Says how the mirror is doing, and what it goes without. Whether the store refuses a range to it.
    fn tell(&self, status: &FeedStatus) -> bool {
        let is_refused = status.reason == Some(Reason::Refused.word());
        let mut status = status.clone();
        let mut without = self.refused.iter().zip(&self.ranges);
        if status.error.is_none()
            && let Some((_, range)) = without.find(|(refused, _)| **refused)
        {
            let trouble = refusal(range);
            status.error = Some(trouble.message);
            status.hint = trouble.hint;
            status.reason = Some(trouble.reason.word());
        }
        self.tell_status.send_if_modified(|told| {
            let is_news = *told != status;
            if is_news && told.error != status.error && self.refused.contains(&true) {
                tracing::warn!(
                    reason = status.reason,
                    "{}",
                    status.error.as_deref().unwrap_or_default()
                );
            }
            *told = status;
            is_news
        });
        is_refused
    }
}

/// What all keys of a range begin with, exactly where the range is a path.
fn beginning(range: &KeyRange) -> String {
    let beginning = prefix::beginning(range);
    match KeyRange::tree(&beginning) == *range {
        true => format!("{}/", beginning.trim_end_matches('/')),
        false => beginning,
    }
}

fn whole(range: &KeyRange, snapshot: &Snapshot) -> Part {
    let keys = snapshot.iter_from(&range.start);
    let keys = keys.take_while(|(key, _)| range.contains(key));
    let keys: Keys = keys
        .map(|(key, entry)| (key.clone(), entry.value.clone()))
        .collect();
    Part {
        asked: beginning(range),
        answer: Answer::Whole(keys),
    }
}

fn refusal(range: &KeyRange) -> Trouble {
    let beginning = prefix::beginning(range);
    Trouble::hinted(
        format!("the store does not let this user read {beginning}"),
        format!(
            "the last known keys stay. Give a role of the user the right: muster ctl role grant-permission ROLE read {beginning} \
             --prefix"
        ),
    )
    .because(Reason::Refused)
}
