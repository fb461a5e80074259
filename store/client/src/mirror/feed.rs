//! A mirror for an agent: reconnects for ever (next member, backoff with jitter) and reports the connection's status.
//! `driver.rs` serves each connection.

use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Duration;

use etcd_client::Client;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::driver::{Disconnect, Driver};
use super::effect::Event;
use super::machine::Stats;
use super::permissions::{Denial, denial};
use super::ranges::KeyRange;
use super::reason::Reason;
use crate::backoff::Backoff;
use crate::connect::{self, Connector};

/// 16 queued events: a rendering consumer lags by a few. Beyond that the stream waits, because the store buffers and
/// batches better.
const EVENTS_MAX: usize = 16;
/// Watch messages per batch: enough for a backlog from the consumer's pause, and only a few milliseconds of work.
const MESSAGES_AT_ONCE_MAX: usize = 256;
/// 50 ms before the first reconnect: a member restart or leader change takes only a few retries.
const RETRY_FLOOR: Duration = Duration::from_millis(50);
/// Longest wait: an agent is at most this late when the store comes back.
const RETRY_CEILING: Duration = Duration::from_secs(5);
/// A page of 1,000 small keys takes milliseconds, so a member that needs ten seconds is treated as lost.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub struct FeedOptions {
    pub connect: connect::Options,
    /// The ranges to mirror. They may overlap and need not be sorted.
    pub ranges: Vec<KeyRange>,
    /// Spreads the retries of many agents; the same seed gives the same waits.
    pub seed: u64,
}

pub type Update = Event;

/// The connection's status, for status pages and readiness.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FeedStatus {
    /// The member in use; `None` while there is no connection.
    pub endpoint: Option<String>,
    /// The last connection error, in one line.
    pub error: Option<String>,
    pub hint: Option<String>,
    /// The machine-readable error category.
    pub reason: Option<Reason>,
    /// Set by a reader that goes on without the ranges that the store denies.
    pub denied: Vec<KeyRange>,
    /// The revision up to which the mirror is complete; 0 before the first listing. A change of only this field does
    /// not notify status subscribers, because the event carries it.
    pub revision: i64,
    pub stats: Stats,
}

/// A running mirror. Dropping it ends the task.
#[derive(Debug)]
pub struct Feed {
    events: mpsc::Receiver<Update>,
    status: watch::Receiver<FeedStatus>,
    task: JoinHandle<()>,
}

impl Feed {
    /// Starts the task at once; the first event comes when a member could be reached and listed.
    /// Must be called inside a tokio runtime.
    pub fn start(options: FeedOptions) -> Self {
        let (updates, events) = mpsc::channel(EVENTS_MAX);
        let (report, status) = watch::channel(FeedStatus::default());
        let runner = Runner {
            connector: Connector::new(options.connect),
            backoff: Backoff::new(RETRY_FLOOR, RETRY_CEILING, options.seed),
            driver: Driver::new(options.ranges, REQUEST_TIMEOUT, MESSAGES_AT_ONCE_MAX),
            updates,
            report,
            denied: None,
            seed: options.seed,
            has_lost_store: false,
        };
        Self {
            events,
            status,
            task: tokio::spawn(runner.run()),
        }
    }

    /// The next event; `None` only when the task ended. Safe to cancel.
    pub async fn next(&mut self) -> Option<Update> {
        self.events.recv().await
    }

    /// Polls for the next event, for use in streams and `select`.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Update>> {
        self.events.poll_recv(context)
    }

    /// The connection's state, updated as it changes.
    pub fn status(&self) -> watch::Receiver<FeedStatus> {
        self.status.clone()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Runner {
    connector: Connector,
    backoff: Backoff,
    driver: Driver,
    updates: mpsc::Sender<Update>,
    report: watch::Sender<FeedStatus>,
    /// The denial that was logged; `None` once keys have been read.
    denied: Option<Denial>,
    seed: u64,
    /// Since the last connection was made. A store that only cancels a watch, as for a slow reader, is still the same one.
    has_lost_store: bool,
}

impl Runner {
    async fn run(mut self) {
        loop {
            match self.connector.connect().await {
                Ok(connection) => {
                    let endpoint = connection.endpoint.to_string();
                    if self.denied.is_none() {
                        tracing::info!(%endpoint, "store connected");
                    }
                    self.report.send_modify(|status| {
                        status.endpoint = Some(endpoint);
                        status.error = None;
                        status.hint = None;
                        status.reason = None;
                    });
                    let Err(lost) = self.serve(&connection.client).await;
                    // A runtime that shuts down ends the connection's task too, and does not resume this one.
                    tokio::task::yield_now().await;
                    self.driver.lost();
                    self.has_lost_store = !matches!(lost, Disconnect::Refused(_));
                    self.connector.mark_failed();
                    self.report_loss(&connection.client, &lost).await;
                    self.await_permission(&connection.client).await;
                }
                Err(error) => {
                    self.has_lost_store = true;
                    let reason = Reason::from(error.class());
                    self.report_disconnect(error.to_string(), error.hint(), reason);
                }
            }
            tokio::time::sleep(self.backoff.delay()).await;
        }
    }

    async fn report_loss(&mut self, client: &Client, lost: &Disconnect) {
        let denied = match lost.reason() {
            Reason::Refused => Box::pin(denial(client, self.driver.ranges())).await,
            _ => None,
        };
        match &denied {
            Some(_) if denied == self.denied => {}
            Some(text) => tracing::warn!("{lost}: {text}"),
            None => {
                tracing::warn!(reason = %lost, "store connection lost; keeping the last known state");
            }
        }
        self.denied.clone_from(&denied);
        let hint = denied.map(|denial| denial.to_string());
        self.publish_error(lost.to_string(), hint, lost.reason());
    }

    /// Returns when the denial has changed. Asks on the same connection, because each login costs the store a password hash.
    async fn await_permission(&mut self, client: &Client) {
        while self.denied.is_some() {
            tokio::time::sleep(self.backoff.delay()).await;
            if Box::pin(denial(client, self.driver.ranges())).await != self.denied {
                return self.backoff.reset();
            }
        }
    }

    fn report_disconnect(&self, error: String, hint: Option<String>, reason: Reason) {
        let repeated = self.report.borrow().error.as_ref() == Some(&error);
        if !repeated {
            tracing::warn!(%error, hint = hint.as_deref(), "store not reachable");
        }
        self.publish_error(error, hint, reason);
    }

    fn publish_error(&self, error: String, hint: Option<String>, reason: Reason) {
        self.report.send_modify(|status| {
            status.endpoint = None;
            status.error = Some(error);
            status.hint = hint;
            status.reason = Some(reason);
        });
    }

    /// Serves one connection until it is lost.
    async fn serve(&mut self, client: &Client) -> Result<Infallible, Disconnect> {
        self.driver.connected();
        if self.has_lost_store {
            self.driver.verify(self.seed);
        }
        loop {
            let event = self.driver.next(client).await?;
            self.backoff.reset();
            self.denied = None;
            let revision = event.snapshot().revision();
            if let Event::Listed { cause, changes, .. } = &event {
                tracing::info!(revision, ?cause, changes = changes.len(), "keys read");
            }
            // Fails only after the feed was dropped, which aborts this task.
            let _ = self.updates.send(event).await;
            let stats = self.driver.stats();
            self.report.send_if_modified(|status| {
                status.revision = revision;
                let counted = status.stats != *stats;
                if counted {
                    status.stats = stats.clone();
                }
                counted
            });
        }
    }
}
