//! Sources that read all their keys and then wait until something may have changed: one loop for every store that has no
//! revisions. Whatever fails is tried again, with growing waits, for as long as the source lives; the keys stay as they
//! were meanwhile.

use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use store_client::backoff::Backoff;
use store_client::mirror::{Event, FeedStatus, KeyRange};
use tokio::sync::{mpsc, watch};

use super::Source;
use super::complete::{Known, Part};
use super::diff::Differ;
use super::trouble::Reason;
pub(super) use super::trouble::Trouble;

/// 100 ms, 5 s: a store that restarts is back within seconds, and nobody minds being asked every few.
pub(super) const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// 100 ms, over which the first questions of agents that start at once are spread: a hundred of them are one each
/// millisecond, and nobody notices the wait.
const SPREAD: Duration = Duration::from_millis(100);

/// 10 min: no server means to be left alone for longer, and a date may be wrong.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// One store, read as a whole.
pub(super) trait Reader: Send + 'static {
    /// All parts of its keys, in the same order each time. What changes after the call began is told by the next
    /// [`Reader::moved`].
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<Part>, Trouble>>;

    /// Waits until something may have changed since the last reading began. Dropped early, it loses nothing.
    fn moved(&mut self) -> BoxFuture<'_, Result<(), Trouble>>;

    /// The next reading is to ask again for the parts that were not whole.
    fn doubt(&mut self) {}

    /// Whether the user says that what the store shows is all there is.
    fn accepts_partial(&self) -> bool {
        false
    }

    /// Whether other agents ask the same server.
    fn is_shared(&self) -> bool {
        true
    }

    /// Where it reads, for people.
    fn endpoint(&self) -> String;
}

/// How long an agent with this seed waits before its first question.
fn first_wait(seed: u64) -> Duration {
    // The upper half of a delay is by chance.
    let delay = Backoff::new(SPREAD * 2, SPREAD * 2, seed).delay();
    delay.saturating_sub(SPREAD)
}

/// Follows a store, in a task of its own.
pub(super) fn follow(reader: impl Reader, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
    // One event: who does not take it does not need the next.
    let (tell_event, events) = mpsc::channel(1);
    let (tell_status, status) = watch::channel(FeedStatus::default());
    let wait = match reader.is_shared() {
        true => first_wait(seed),
        false => Duration::ZERO,
    };
    let follower = Follower {
        known: Known::new(reader.accepts_partial()),
        reader,
        differ: Differ::new(ranges),
        backoff: Backoff::new(RETRY.0, RETRY.1, seed),
        tell_event,
        tell_status,
    };
    let task = async move {
        tokio::time::sleep(wait).await;
        follower.run().await;
    };
    running(events, status, tokio::spawn(task))
}

/// A source that ends its task when it is dropped.
pub(super) fn running(
    events: mpsc::Receiver<Event>,
    status: watch::Receiver<FeedStatus>,
    task: tokio::task::JoinHandle<()>,
) -> Box<dyn Source> {
    Box::new(Running {
        events,
        status,
        task,
    })
}

struct Running {
    events: mpsc::Receiver<Event>,
    status: watch::Receiver<FeedStatus>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Source for Running {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Event>> {
        self.events.poll_recv(context)
    }

    fn status(&self) -> watch::Receiver<FeedStatus> {
        self.status.clone()
    }
}

struct Follower<R> {
    reader: R,
    known: Known,
    differ: Differ,
    backoff: Backoff,
    tell_event: mpsc::Sender<Event>,
    tell_status: watch::Sender<FeedStatus>,
}

impl<R: Reader> Follower<R> {
    async fn run(mut self) {
        loop {
            let read = self.reader.read().await;
            let went = match read.and_then(|parts| self.known.take(parts)) {
                Ok((keys, trouble)) => {
                    let event = self.differ.advance(keys);
                    self.settled(trouble.as_ref());
                    if let Some(event) = event
                        && self.tell_event.send(event).await.is_err()
                    {
                        return;
                    }
                    self.wait(trouble).await
                }
                Err(trouble) => {
                    self.reader.doubt();
                    Err(trouble)
                }
            };
            if let Err(trouble) = went {
                let wait = self.pause(&trouble);
                self.failed(&trouble);
                tokio::time::sleep(wait).await;
            }
        }
    }

    /// Until something changed, or parts that were not whole are worth another question.
    async fn wait(&mut self, trouble: Option<Trouble>) -> Result<(), Trouble> {
        let Some(trouble) = trouble else {
            self.backoff.reset();
            return self.reader.moved().await;
        };
        let wait = self.pause(&trouble);
        match tokio::time::timeout(wait, self.reader.moved()).await {
            Ok(moved) => moved,
            Err(_) => {
                self.reader.doubt();
                Ok(())
            }
        }
    }

    /// As long as the store asks for, and then as long as chance has it: many agents wait for the same store.
    fn pause(&mut self, trouble: &Trouble) -> Duration {
        trouble.wait.unwrap_or_default().min(WAIT_MAX) + self.backoff.delay()
    }

    /// The keys are those of now, but for the parts that trouble is about.
    fn settled(&self, trouble: Option<&Trouble>) {
        let before = self.tell_status.borrow().clone();
        let mut now = FeedStatus {
            endpoint: Some(self.reader.endpoint()),
            revision: self.differ.revision(),
            error: None,
            hint: None,
            reason: None,
            ..before.clone()
        };
        if let Some(trouble) = trouble {
            tell(&mut now, trouble);
            warn_once(&before, trouble);
        }
        self.tell_status.send_if_modified(|status| {
            let differs = *status != now;
            *status = now;
            differs
        });
    }

    fn failed(&self, trouble: &Trouble) {
        warn_once(&self.tell_status.borrow(), trouble);
        self.tell_status.send_modify(|status| {
            tell(status, trouble);
            if trouble.reason == Reason::Unreachable {
                status.endpoint = None;
            }
        });
    }
}

fn tell(status: &mut FeedStatus, trouble: &Trouble) {
    status.error = Some(trouble.message.clone());
    status.hint.clone_from(&trouble.hint);
    status.reason = Some(trouble.reason.word());
}

/// A store that stays away, or keeps refusing, is no news.
fn warn_once(before: &FeedStatus, trouble: &Trouble) {
    if before.error.as_ref() != Some(&trouble.message) {
        tracing::warn!(
            reason = trouble.reason.word(),
            hint = trouble.hint.as_deref(),
            "{}",
            trouble.message
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_that_start_at_once_do_not_ask_at_once() {
        let mut tenths = [0; 10];
        for seed in 0..1_000 {
            let wait = first_wait(seed);
            assert!(wait <= SPREAD, "{wait:?}");
            let tenth = wait.as_micros() * 10 / (SPREAD.as_micros() + 1);
            tenths[usize::try_from(tenth).unwrap()] += 1;
        }
        assert!(
            tenths.iter().all(|count| (50..=150).contains(count)),
            "{tenths:?}"
        );
    }
}
