//! The loop shared by all backends without revisions: read all keys, wait for a possible change, repeat. Failures are
//! retried indefinitely with backoff, and the last known keys stay in use meanwhile.

use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use store_client::backoff::Backoff;
use store_client::mirror::{Event, FeedStatus, KeyRange};
use tokio::sync::{mpsc, watch};

use super::Source;
use super::complete::{LastKnown, PrefixRead};
use super::diff::Differ;
use super::error::Reason;
pub(super) use super::error::SourceError;

/// Backoff bounds. A restarting server is back within seconds, and one request every 5 s is negligible load.
pub(super) const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// Jitter of the first request. 100 agents that start together send one request per millisecond, and the delay is too
/// short to notice.
const STARTUP_JITTER: Duration = Duration::from_millis(100);

/// Cap on `Retry-After`. More than 10 minutes is unlikely to be intended and may come from a wrong date.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);

/// A backend that reads all its keys at once.
pub(super) trait Reader: Send + 'static {
    /// Reads all parts, in the same order each time. The next [`Reader::wait_for_change`] reports any change made after this call
    /// began.
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<PrefixRead>, SourceError>>;

    /// Waits until something may have changed since the last read began. Cancel safe.
    fn wait_for_change(&mut self) -> BoxFuture<'_, Result<(), SourceError>>;

    /// Makes the next read fetch the incomplete parts again.
    fn retry_incomplete(&mut self) {}

    /// Whether `--accept-partial` is set.
    fn accepts_partial(&self) -> bool {
        false
    }

    /// Whether other agents may use the same server, so that the first request needs jitter.
    fn is_shared(&self) -> bool {
        true
    }

    /// The current server or path, for display.
    fn endpoint(&self) -> String;
}

/// The delay before the first request.
fn startup_delay(seed: u64) -> Duration {
    // `Backoff` randomizes only the upper half of a delay.
    let delay = Backoff::new(STARTUP_JITTER * 2, STARTUP_JITTER * 2, seed).delay();
    delay.saturating_sub(STARTUP_JITTER)
}

/// Spawns the task that follows a backend.
pub(super) fn follow(reader: impl Reader, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
    // Capacity 1: reading ahead of the consumer is of no use.
    let (event_tx, events) = mpsc::channel(1);
    let (status_tx, status) = watch::channel(FeedStatus::default());
    let wait = match reader.is_shared() {
        true => startup_delay(seed),
        false => Duration::ZERO,
    };
    let follower = Follower {
        known: LastKnown::new(reader.accepts_partial()),
        reader,
        differ: Differ::new(ranges),
        backoff: Backoff::new(RETRY.0, RETRY.1, seed),
        event_tx,
        status_tx,
    };
    let task = async move {
        tokio::time::sleep(wait).await;
        follower.run().await;
    };
    task_source(events, status, tokio::spawn(task))
}

/// Wraps a task as a source that aborts the task on drop.
pub(super) fn task_source(
    events: mpsc::Receiver<Event>,
    status: watch::Receiver<FeedStatus>,
    task: tokio::task::JoinHandle<()>,
) -> Box<dyn Source> {
    Box::new(TaskSource {
        events,
        status,
        task,
    })
}

struct TaskSource {
    events: mpsc::Receiver<Event>,
    status: watch::Receiver<FeedStatus>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for TaskSource {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Source for TaskSource {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Event>> {
        self.events.poll_recv(context)
    }

    fn status(&self) -> watch::Receiver<FeedStatus> {
        self.status.clone()
    }
}

struct Follower<R> {
    reader: R,
    known: LastKnown,
    differ: Differ,
    backoff: Backoff,
    event_tx: mpsc::Sender<Event>,
    status_tx: watch::Sender<FeedStatus>,
}

impl<R: Reader> Follower<R> {
    async fn run(mut self) {
        loop {
            let read = self.reader.read().await;
            let outcome = match read.and_then(|parts| self.known.merge(parts)) {
                Ok((keys, error)) => {
                    let event = self.differ.advance(keys);
                    self.publish_status(error.as_ref());
                    if let Some(event) = event
                        && self.event_tx.send(event).await.is_err()
                    {
                        return;
                    }
                    self.wait(error).await
                }
                Err(error) => {
                    self.reader.retry_incomplete();
                    Err(error)
                }
            };
            if let Err(error) = outcome {
                let wait = self.retry_delay(&error);
                self.failed(&error);
                tokio::time::sleep(wait).await;
            }
        }
    }

    /// Waits for a change, or until it is time to retry the incomplete parts.
    async fn wait(&mut self, error: Option<SourceError>) -> Result<(), SourceError> {
        let Some(error) = error else {
            self.backoff.reset();
            return self.reader.wait_for_change().await;
        };
        let wait = self.retry_delay(&error);
        match tokio::time::timeout(wait, self.reader.wait_for_change()).await {
            Ok(moved) => moved,
            Err(_) => {
                self.reader.retry_incomplete();
                Ok(())
            }
        }
    }

    /// The server's `Retry-After` plus a jittered backoff, so that agents do not all retry at once.
    fn retry_delay(&mut self, error: &SourceError) -> Duration {
        error.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX) + self.backoff.delay()
    }

    /// Publishes the status after a read, with the error of any part that is stale.
    fn publish_status(&self, error: Option<&SourceError>) {
        let before = self.status_tx.borrow().clone();
        let mut now = FeedStatus {
            endpoint: Some(self.reader.endpoint()),
            revision: self.differ.revision(),
            error: None,
            hint: None,
            reason: None,
            ..before.clone()
        };
        if let Some(error) = error {
            set_error(&mut now, error);
            warn_once(&before, error);
        }
        self.status_tx.send_if_modified(|status| {
            let differs = *status != now;
            *status = now;
            differs
        });
    }

    fn failed(&self, error: &SourceError) {
        warn_once(&self.status_tx.borrow(), error);
        self.status_tx.send_modify(|status| {
            set_error(status, error);
            if error.reason == Reason::Unreachable {
                status.endpoint = None;
            }
        });
    }
}

fn set_error(status: &mut FeedStatus, error: &SourceError) {
    status.error = Some(error.message.clone());
    status.hint.clone_from(&error.hint);
    status.reason = Some(error.reason);
}

/// Logs an error unless it equals the previous one.
fn warn_once(before: &FeedStatus, error: &SourceError) {
    if before.error.as_ref() != Some(&error.message) {
        tracing::warn!(
            reason = error.reason.as_str(),
            hint = error.hint.as_deref(),
            "{}",
            error.message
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
            let wait = startup_delay(seed);
            assert!(wait <= STARTUP_JITTER, "{wait:?}");
            let tenth = wait.as_micros() * 10 / (STARTUP_JITTER.as_micros() + 1);
            tenths[usize::try_from(tenth).unwrap()] += 1;
        }
        assert!(
            tenths.iter().all(|count| (50..=150).contains(count)),
            "{tenths:?}"
        );
    }
}
