//! The backend for muster, or etcd 3.4 and later: a mirror of all ranges at one revision.
//!
//! Every successful read is complete: the store denies a range unless the user may read all of it (etcd documentation,
//! "Role-based access control"), and marks unfinished pages with `more`. An open watch stays correct when permissions
//! are revoked. A denied range keeps its last known keys until access returns, while the others are still mirrored.
//! The locks of routes, the certificates and a fleet's hosts are optional: their denial is no error of the source.

use std::task::{Context, Poll};
use std::time::Duration;

use catalog::certificate::SERVED_PREFIX;
use catalog::fleet::HOSTS_PREFIX;
use catalog::route::lock;
use etcd_client::GetOptions;
use futures::future::OptionFuture;
use store_client::backoff::Backoff;
use store_client::connect;
use store_client::mirror::{self, Event, Feed, FeedOptions, FeedStatus, KeyRange, Snapshot};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::complete::{LastKnown, PrefixRead, ReadResult};
use super::diff::{Differ, Keys};
use super::error::{Reason, SourceError};
use super::follow::task_source;
use super::{Backend, Source, prefix};

/// Backoff bounds for checking whether a denied range has become readable.
const RECHECK: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// A sample only improves a warning, so it must not hold up the command.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Enough to get past the neighbours of a folder, such as `shop-old` before `shop/`.
const SAMPLE_KEYS_MAX: i64 = 100;

/// Mirrors key ranges of a store.
#[derive(Debug, Clone)]
pub struct Store {
    pub connect: connect::Options,
}

impl Backend for Store {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let ranges = KeyRange::normalise(ranges);
        if ranges.len() < 2 {
            // A single range is either readable or not, so the plain mirror is enough.
            return Box::new(Feed::start(FeedOptions {
                connect: self.connect.clone(),
                ranges,
                seed,
            }));
        }
        // Capacity 1: the mirror buffers later events.
        let (event_tx, events) = mpsc::channel(1);
        let (status_tx, status) = watch::channel(FeedStatus::default());
        let follower = Follower {
            connect: self.connect.clone(),
            denied: vec![false; ranges.len()],
            ranges,
            seed,
            backoff: Backoff::new(RECHECK.0, RECHECK.1, seed),
            last: None,
            merged: None,
            event_tx,
            status_tx,
        };
        task_source(events, status, tokio::spawn(follower.run()))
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

/// The first keys that begin with each of `starts`. Keys that the store denies, or does not list in time, are left out.
pub async fn sample_keys(options: &connect::Options, starts: &[String]) -> Vec<String> {
    if starts.is_empty() {
        return Vec::new();
    }
    let sample = async {
        let connection = connect::Connector::new(options.clone()).connect().await;
        let (mut client, mut keys) = (connection.ok()?.client, Vec::new());
        for start in starts {
            let names = GetOptions::new().with_prefix().with_keys_only();
            let listed = client
                .get(start.as_str(), Some(names.with_limit(SAMPLE_KEYS_MAX)))
                .await;
            let pairs = listed.iter().flat_map(|response| response.kvs());
            keys.extend(pairs.filter_map(|pair| Some(pair.key_str().ok()?.to_owned())));
        }
        Some(keys)
    };
    let sampled = tokio::time::timeout(SAMPLE_TIMEOUT, sample).await;
    sampled.ok().flatten().unwrap_or_default()
}

struct Follower {
    connect: connect::Options,
    /// Normalized.
    ranges: Vec<KeyRange>,
    /// For each range, whether the store denies it. Never all true: the mirror itself reports that case.
    denied: Vec<bool>,
    seed: u64,
    backoff: Backoff,
    /// The mirror's latest snapshot.
    last: Option<Snapshot>,
    /// The merged state; present while some range is denied.
    merged: Option<(LastKnown, Differ)>,
    event_tx: mpsc::Sender<Event>,
    status_tx: watch::Sender<FeedStatus>,
}

impl Follower {
    /// Mirrors the readable ranges, and restarts the mirror whenever that set changes.
    async fn run(mut self) {
        loop {
            let readable = self.ranges.iter().zip(&self.denied);
            let readable = readable.filter(|(_, refused)| !**refused);
            let feed = Feed::start(FeedOptions {
                connect: self.connect.clone(),
                ranges: readable.map(|(range, _)| range.clone()).collect(),
                seed: self.seed,
            });
            match self.forward(feed).await {
                Some(refused) => self.denied = refused,
                None => return,
            }
        }
    }

    /// Forwards the mirror's events until the set of denied ranges changes, and returns the new set. Returns `None` if
    /// the mirror or the receiver is gone.
    async fn forward(&mut self, mut feed: Feed) -> Option<Vec<bool>> {
        let mut status = feed.status();
        let mut is_refused = self.publish_status(&status.borrow_and_update().clone());
        // The mirror reconnects between denials, so only an event proves that access has returned.
        let mut due: Option<Instant> = None;
        // The first denial is examined at once, so that it does not delay the start.
        let mut is_first = !self.denied.contains(&true);
        loop {
            if due.is_none() && (is_refused || self.denied.contains(&true)) {
                let delay = match std::mem::take(&mut is_first) {
                    true => Duration::ZERO,
                    false => self.backoff.delay(),
                };
                due = Some(Instant::now() + delay);
            }
            tokio::select! {
                // Cancel safe: an event stays in the mirror until it is returned.
                event = feed.next() => {
                    is_refused = false;
                    due = due.filter(|_| self.denied.contains(&true));
                    if let Some(event) = self.merge_denied(event?) && self.event_tx.send(event).await.is_err() {
                        return None;
                    }
                }
                // Cancel safe: an unseen change stays pending.
                changed = status.changed() => {
                    changed.ok()?;
                    is_refused |= self.publish_status(&status.borrow_and_update().clone());
                }
                // Cancel safe: the deadline is absolute.
                Some(()) = OptionFuture::from(due.map(sleep_until)) => {
                    due = None;
                    // Errors are ignored here; the mirror reports an unreachable or busy store.
                    let may = mirror::may_read(&self.connect, &self.ranges).await;
                    let refused: Vec<bool> = may.unwrap_or_default().iter().map(|may| !may).collect();
                    // Restart the mirror only if at least one required range is readable.
                    let mut ranges = self.ranges.iter().zip(&refused);
                    if ranges.any(|(range, refused)| !refused && !is_optional(range)) && refused != self.denied {
                        self.backoff.reset();
                        return Some(refused);
                    }
                }
            }
        }
    }

    /// Adds the last known keys of any denied ranges to an event.
    fn merge_denied(&mut self, event: Event) -> Option<Event> {
        let (Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) = &event;
        let snapshot = snapshot.clone();
        self.status_tx.send_if_modified(|status| {
            status.revision = snapshot.revision();
            false
        });
        if self.merged.is_none() && !self.denied.contains(&true) {
            self.last = Some(snapshot);
            return Some(event);
        }
        let before = self.last.take();
        let (known, differ) = self.merged.get_or_insert_with(|| {
            let mut known = LastKnown::default();
            if let Some(before) = &before {
                // All ranges were complete at that revision.
                let parts = self.ranges.iter().map(|range| complete_read(range, before));
                drop(known.merge(parts.collect()));
            }
            (known, Differ::resume(self.ranges.clone(), before))
        });
        let refused = self.denied.iter().zip(&self.ranges);
        let parts = refused.map(|(refused, range)| match refused {
            true => PrefixRead {
                prefix: key_prefix(range),
                result: ReadResult::Denied(denied_error(range)),
            },
            false => complete_read(range, &snapshot),
        });
        // Cannot fail, because at least one range is complete.
        let (keys, _) = known.merge(parts.collect()).ok()?;
        let mut others = keys.into_keys();
        others.retain(|key, _| snapshot.get(key).is_none());
        let entries = snapshot.iter();
        let entries = entries.map(|(key, entry)| (key.clone(), entry.clone()));
        let event = differ.advance_to(snapshot.revision(), entries.collect(), others);
        if !self.denied.contains(&true) {
            // From this snapshot on, the mirror's events can be forwarded unchanged.
            self.merged = None;
            self.last = Some(snapshot);
        }
        event
    }

    /// Publishes the mirror's status, or the error of a denied range. Returns whether the mirror itself is being
    /// denied.
    fn publish_status(&self, status: &FeedStatus) -> bool {
        let is_refused = status.reason == Some(Reason::Refused);
        let mut status = status.clone();
        if !is_refused {
            let denied = self.ranges.iter().zip(&self.denied);
            let denied = denied.filter(|(_, is_denied)| **is_denied);
            status.denied = denied.map(|(range, _)| range.clone()).collect();
        }
        let mut ranges_with_denial = self.denied.iter().zip(&self.ranges);
        if status.error.is_none()
            && let Some((_, range)) =
                ranges_with_denial.find(|(refused, range)| **refused && !is_optional(range))
        {
            let error = denied_error(range);
            status.error = Some(error.message);
            status.hint = error.hint;
            status.reason = Some(error.reason);
        }
        self.status_tx.send_if_modified(|published| {
            let changed = *published != status;
            let is_new_error = status.error.is_some() && published.error != status.error;
            if is_new_error && self.denied.contains(&true) {
                tracing::warn!(
                    reason = status.reason.map(Reason::as_str),
                    "{}",
                    status.error.as_deref().unwrap_or_default()
                );
            }
            *published = status;
            changed
        });
        is_refused
    }
}

fn is_optional(range: &KeyRange) -> bool {
    [lock::PREFIX, SERVED_PREFIX, HOSTS_PREFIX]
        .iter()
        .any(|prefix| *range == KeyRange::prefix(prefix.as_bytes()))
}

/// The prefix of a range, with a trailing slash if the range is a path's subtree.
fn key_prefix(range: &KeyRange) -> String {
    let key_prefix = prefix::key_prefix(range);
    match KeyRange::tree(&key_prefix) == *range {
        true => format!("{}/", key_prefix.trim_end_matches('/')),
        false => key_prefix,
    }
}

fn complete_read(range: &KeyRange, snapshot: &Snapshot) -> PrefixRead {
    let keys = snapshot.iter_from(&range.start);
    let keys = keys.take_while(|(key, _)| range.contains(key));
    let keys: Keys = keys
        .map(|(key, entry)| (key.clone(), entry.value.clone()))
        .collect();
    PrefixRead {
        prefix: key_prefix(range),
        result: ReadResult::Complete(keys),
    }
}

fn denied_error(range: &KeyRange) -> SourceError {
    if let Some(notice) = place::grant::mounted().and_then(place::grant::notice) {
        let (grant, prefix) = (notice.grant, key_prefix(range));
        let text = format!(
            "the grant {grant} may not read {prefix}: allow it with `muster grant add {grant} --read {prefix}`"
        );
        return SourceError::hinted(text, "the last known keys stay in use".to_owned())
            .with_reason(Reason::Refused);
    }
    let key_prefix = prefix::key_prefix(range);
    SourceError::hinted(
        format!("the store does not let this user read {key_prefix}"),
        format!(
            "the last known keys stay in use. Grant access to one of the user's roles: muster ctl role \
             grant-permission ROLE read {key_prefix} --prefix"
        ),
    )
    .with_reason(Reason::Refused)
}
