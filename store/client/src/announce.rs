//! Publishes an agent's status key: rarely, and under a lease so that it expires with the agent. [`Pacer`] decides
//! when to write. The registrator writes on its own lease; confd uses [`Announcer`], which has a separate connection
//! and lease. Through a grant's socket, the status is published under the name of the container's host.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::Duration;

use catalog::usage::Notice;
use etcd_client::{Client, PutOptions};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::access::grant_of;
use crate::backoff::Backoff;
use crate::connect::{self, Connector};
use crate::failure::{self, Class};
use crate::lease::{KeepAliveEnd, Lease, lease_id};

/// 500 ms: a starting agent has read its keys by then, so its first status is not "waiting".
const FIRST_DELAY: Duration = Duration::from_millis(500);
/// At least 3 s between writes: changes show up soon, and a thousand failing agents write at most a few hundred small
/// values per second.
const CHANGE_INTERVAL: Duration = Duration::from_secs(3);
/// 60 s between writes that only report progress. Each write raises the store's revision, which must not make every
/// other agent write.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// 30 s: long enough to survive a leader election, short enough that a dead agent disappears soon.
pub const TTL_SECONDS: i64 = 30;
/// 5 s: a store with a leader answers within milliseconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Retries back off from 1 s to 30 s: the key is not urgent.
const RETRY_FLOOR: Duration = Duration::from_secs(1);
const RETRY_CEILING: Duration = Duration::from_secs(30);
/// 10 minutes between retries after a permission error: permissions rarely change.
const FORBIDDEN_RETRY: Duration = Duration::from_secs(600);
/// The same for [`Announcer::start_eagerly`], which at most one process of a host uses.
const FORBIDDEN_RETRY_EAGER: Duration = Duration::from_secs(10);
/// 1 s: a slow revoke must not delay shutdown. The lease expires anyway.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusValue {
    pub value: String,
    /// The value without its progress fields. A change here is written soon; other changes are delayed.
    pub stable_part: String,
    /// A part of the value that a command waits for. A change to anything but the empty text is written at once.
    pub urgent_part: String,
    /// The instances whose drain the value confirms. A value that takes one back is written at once, or a second drain
    /// would trust the confirmation of the first.
    pub drained: BTreeSet<String>,
}

/// Decides when to write a value. All times come from one monotonic clock.
#[derive(Clone, Debug)]
struct WriteSchedule {
    started_at: Duration,
    written: Option<(Duration, StatusValue)>,
}

impl WriteSchedule {
    fn new(now: Duration) -> Self {
        Self {
            started_at: now,
            written: None,
        }
    }

    /// When to write `status`; `None` if it is already stored.
    fn due(&self, status: &StatusValue) -> Option<Duration> {
        match &self.written {
            None if !status.urgent_part.is_empty() => Some(self.started_at),
            None => Some(self.started_at + FIRST_DELAY),
            Some((_, written)) if written.value == status.value => None,
            Some((at, written))
                if written.urgent_part != status.urgent_part && !status.urgent_part.is_empty() =>
            {
                Some(*at)
            }
            Some((at, written)) if !written.drained.is_subset(&status.drained) => Some(*at),
            Some((at, written)) if written.stable_part != status.stable_part => {
                Some(*at + CHANGE_INTERVAL)
            }
            Some((at, _)) => Some(*at + PROGRESS_INTERVAL),
        }
    }

    /// Records a write that has completed or is in flight.
    fn record_write(&mut self, now: Duration, status: StatusValue) {
        self.written = Some((now, status));
    }

    /// Marks the stored value as unknown, because the lease may have expired.
    fn invalidate(&mut self, now: Duration) {
        *self = Self::new(now);
    }
}

/// Follows an agent's status and yields the values to write, at the times of the write schedule.
#[derive(Debug)]
pub struct Pacer<S> {
    status: watch::Receiver<S>,
    started_at: Instant,
    schedule: WriteSchedule,
}

impl<S> Pacer<S> {
    #[must_use]
    pub fn new(status: watch::Receiver<S>) -> Self {
        Self {
            status,
            started_at: Instant::now(),
            schedule: WriteSchedule::new(Duration::ZERO),
        }
    }

    /// Starts a new session, in which the stored value is unknown.
    pub fn reset(&mut self) {
        self.schedule.invalidate(self.started_at.elapsed());
    }

    /// Waits until a value is due and counts it as written. `None` once the agent has stopped. Safe to cancel.
    pub async fn due(&mut self, summarize: impl Fn(&S) -> StatusValue) -> Option<String> {
        loop {
            let desired = summarize(&self.status.borrow_and_update());
            let due = self.schedule.due(&desired);
            tokio::select! {
                // Both arms only wait.
                () = sleep_until(self.started_at + due.unwrap_or_default()), if due.is_some() => {
                    self.schedule.record_write(self.started_at.elapsed(), desired.clone());
                    return Some(desired.value);
                }
                changed = self.status.changed() => changed.ok()?,
            }
        }
    }
}

#[derive(Clone, Debug)]
pub struct Options {
    pub connect: connect::Options,
    /// The lease id is derived from this key, so a restarted agent finds its lease.
    pub key: String,
    /// Spreads the retries of many agents.
    pub seed: u64,
}

/// Work that shares the announcer's connection. It is dropped with the connection, and returns a reason to get a new one.
pub type Companion =
    Box<dyn Fn(Client) -> Pin<Box<dyn Future<Output = String> + Send>> + Send + Sync>;

/// Keeps a key up to date. Stops when dropped, and the key is deleted with its lease.
#[derive(Debug)]
pub struct Announcer {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Announcer {
    /// Spawns the task on the current runtime. It stops when the sender of `status` is dropped.
    #[must_use]
    pub fn start(options: Options, status: watch::Receiver<StatusValue>) -> Self {
        Self::start_with(
            options,
            status,
            Box::new(|_| Box::pin(std::future::pending())),
        )
    }

    /// Like [`Announcer::start`], for a key that commands need: it notices a new permission within seconds.
    #[must_use]
    pub fn start_eagerly(options: Options, status: watch::Receiver<StatusValue>) -> Self {
        let companion: Companion = Box::new(|_| Box::pin(std::future::pending()));
        Self::spawn(options, status, companion, FORBIDDEN_RETRY_EAGER)
    }

    /// Like [`Announcer::start`], and runs `companion` on each connection.
    #[must_use]
    pub fn start_with(
        options: Options,
        status: watch::Receiver<StatusValue>,
        companion: Companion,
    ) -> Self {
        Self::spawn(options, status, companion, FORBIDDEN_RETRY)
    }

    fn spawn(
        options: Options,
        status: watch::Receiver<StatusValue>,
        companion: Companion,
        forbidden_retry: Duration,
    ) -> Self {
        let (stop, stopped) = oneshot::channel();
        Self {
            stop,
            task: tokio::spawn(keep_announced(
                options,
                Pacer::new(status),
                companion,
                forbidden_retry,
                stopped,
            )),
        }
    }

    /// Deletes the key and stops. Takes at most about a second, even if the store does not respond.
    pub async fn stop(self) {
        // Both fail only if the task has already stopped.
        let _ = self.stop.send(());
        let _ = self.task.await;
    }
}

/// Why a session ended.
enum SessionEnd {
    Broken(String),
    Forbidden(String),
    Finished,
}

async fn keep_announced(
    options: Options,
    mut pacer: Pacer<StatusValue>,
    companion: Companion,
    forbidden_retry: Duration,
    mut stopped: oneshot::Receiver<()>,
) {
    let mut lease = lease_id(&options.key, TTL_SECONDS);
    let mut backoff = Backoff::new(RETRY_FLOOR, RETRY_CEILING, options.seed);
    let mut connector = Connector::new(options.connect);
    let mut logged = false;
    loop {
        let mut client = None;
        let session = async {
            match connector.connect().await {
                Ok(connection) => {
                    let client = client.insert(connection.client);
                    let outcome = session(
                        client,
                        (&options.key, grant_of(&connection.endpoint)),
                        &mut lease,
                        &mut pacer,
                        &mut backoff,
                    );
                    tokio::select! {
                        // Both are safe to cancel: the next connection starts them again.
                        outcome = outcome => outcome.unwrap_or_else(|end| end),
                        reason = companion(client.clone()) => SessionEnd::Broken(reason),
                    }
                }
                Err(error) => SessionEnd::Broken(error.to_string()),
            }
        };
        let end = tokio::select! {
            // Cancel-safe: a put in flight is attached to the lease and is deleted with it.
            end = session => end,
            _ = &mut stopped => SessionEnd::Finished,
        };
        let wait = match end {
            SessionEnd::Finished => {
                if let Some(client) = &client {
                    let ttl = Duration::ZERO;
                    // If the revoke fails, the lease expires.
                    let _ = timeout(REVOKE_TIMEOUT, Lease { id: lease, ttl }.revoke(client)).await;
                }
                return;
            }
            SessionEnd::Broken(reason) => {
                tracing::debug!("status key {}: {reason}", options.key);
                connector.mark_failed();
                backoff.delay()
            }
            SessionEnd::Forbidden(reason) => {
                if !std::mem::replace(&mut logged, true) {
                    tracing::info!("status key {} is not written: {reason}", options.key);
                }
                forbidden_retry
            }
        };
        tokio::select! {
            // Both arms are cancel-safe.
            () = sleep(wait) => {}
            _ = &mut stopped => return,
        }
    }
}

/// Updates the key until the connection or the lease is lost.
async fn session(
    client: &Client,
    (key, grant): (&str, Option<Notice>),
    id: &mut i64,
    pacer: &mut Pacer<StatusValue>,
    backoff: &mut Backoff,
) -> Result<SessionEnd, SessionEnd> {
    let acquired = Lease::acquire(client, *id, TTL_SECONDS).await;
    let lease = acquired.map_err(|error| session_end(error.class(), error.to_string()))?;
    *id = lease.lease.id;
    pacer.reset();
    let write = async {
        while let Some(value) = pacer.due(StatusValue::clone).await {
            let granted = grant.as_ref().and_then(|grant| grant.status(key, &value));
            let (key, value) = granted.unwrap_or_else(|| (key.to_owned(), value));
            put(client, &key, lease.lease.id, &value).await?;
            backoff.reset();
        }
        Ok(SessionEnd::Finished)
    };
    tokio::select! {
        // A cancelled put may have been applied; the next session writes again.
        end = write => end,
        // Safe to cancel: it is dropped with the session.
        ended = lease.lease.keep_alive(client, |_| {}) => Ok(SessionEnd::Broken(match ended {
            KeepAliveEnd::Lost => "the lease expired".to_owned(),
            KeepAliveEnd::Broken(reason) => reason,
        })),
    }
}

async fn put(client: &Client, key: &str, lease: i64, value: &str) -> Result<(), SessionEnd> {
    let options = PutOptions::new().with_lease(lease);
    let mut kv = client.kv_client();
    match timeout(CALL_TIMEOUT, kv.put(key, value, Some(options))).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(session_end(
            failure::classify(&error),
            failure::describe(&error),
        )),
        Err(_) => Err(SessionEnd::Broken("put timed out".to_owned())),
    }
}

fn session_end(class: Class, reason: String) -> SessionEnd {
    match class {
        Class::Forbidden => SessionEnd::Forbidden(reason),
        _ => SessionEnd::Broken(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(value: &str, essence: &str) -> StatusValue {
        StatusValue {
            value: value.into(),
            stable_part: essence.into(),
            ..StatusValue::default()
        }
    }

    #[test]
    fn changes_are_written_soon_progress_later_and_duplicates_never() {
        let at = Duration::from_secs;
        let mut pace = WriteSchedule::new(at(10));
        let first = status("a1", "a");
        assert_eq!(pace.due(&first), Some(at(10) + FIRST_DELAY));
        pace.record_write(at(11), first.clone());
        assert_eq!(pace.due(&first), None);
        assert_eq!(pace.due(&status("b1", "b")), Some(at(11) + CHANGE_INTERVAL));
        assert_eq!(
            pace.due(&status("a2", "a")),
            Some(at(11) + PROGRESS_INTERVAL)
        );
        pace.record_write(at(20), status("b1", "b"));
        assert_eq!(pace.due(&first), Some(at(20) + CHANGE_INTERVAL));
        pace.invalidate(at(30));
        assert_eq!(pace.due(&status("b1", "b")), Some(at(30) + FIRST_DELAY));
    }

    #[test]
    fn the_confirmation_of_a_drain_is_taken_back_at_once() {
        let confirming = |names: &str| StatusValue {
            drained: names.split_whitespace().map(str::to_owned).collect(),
            ..status(names, names)
        };
        let now = Duration::from_secs(10);
        let mut pace = WriteSchedule::new(now);
        pace.record_write(now, confirming("a"));
        assert_eq!(pace.due(&confirming("a b")), Some(now + CHANGE_INTERVAL));
        assert_eq!(pace.due(&confirming("b")), Some(now));
        assert_eq!(pace.due(&confirming("")), Some(now));
    }
}
