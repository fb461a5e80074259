//! A mirror on a connection that the caller has, for commands and for an agent's session.
//! Unlike `feed.rs` it hands errors to the consumer, and does not merge watch messages.

use std::time::Duration;

use etcd_client::Client;
use store_proto::error::EtcdError;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::driver::{Disconnect, Driver};
use super::effect::Event;
use super::permissions::{Denial, denial};
use super::ranges::KeyRange;
use crate::channel::backoff;
use crate::error::{Error, Kind};
use crate::link::Link;

/// 16: a consumer that runs a command per event lags by a few. When the queue is full, the stream waits.
const EVENTS_MAX: usize = 16;
/// Added to the request timeout, so that a link, which knows the cause, times out first.
const GRACE: Duration = Duration::from_millis(500);

/// Followed key ranges. Dropping it stops the background task.
#[derive(Debug)]
pub struct Follow {
    events: mpsc::Receiver<Result<Event, Error>>,
    task: JoinHandle<()>,
}

impl Follow {
    /// Follows across the loss of members, until the store rejects a request.
    pub fn new(link: &Link, range: KeyRange) -> Self {
        let timeout = link.options().request_timeout;
        Self::start(
            link.client().clone(),
            vec![range],
            timeout,
            Some(link.clone()),
        )
    }

    /// Follows until the first error, for a caller that reconnects itself.
    pub fn until_error(client: &Client, ranges: Vec<KeyRange>, request_timeout: Duration) -> Self {
        Self::start(client.clone(), ranges, request_timeout, None)
    }

    fn start(client: Client, ranges: Vec<KeyRange>, timeout: Duration, link: Option<Link>) -> Self {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let mut driver = Driver::new(ranges, timeout.saturating_add(GRACE), 1);
        // Sending fails only after the drop, which aborts this task.
        let task = tokio::spawn(async move {
            let mut backoff = backoff();
            loop {
                let connection = link.as_ref().map(Link::connection);
                driver.connected();
                let mut error = loop {
                    match driver.next(&client).await {
                        Ok(event) => drop(sender.send(Ok(event)).await),
                        Err(lost) => break Error::from(lost),
                    }
                    backoff.reset();
                };
                if error.is(EtcdError::PermissionDenied) {
                    error.hint = match Box::pin(denial(&client, driver.ranges())).await {
                        Some(Denial::Ranges(commands)) => Some(commands),
                        Some(Denial::Restriction) | None => None,
                    };
                }
                let Some((connection, number)) =
                    connection.filter(|_| error.kind == Kind::Transient)
                else {
                    return drop(sender.send(Err(error)).await);
                };
                driver.lost();
                tokio::time::sleep(backoff.delay()).await;
                // If the login fails, so does the next attempt.
                let _ = connection.recover(number).await;
            }
        });
        Self { events, task }
    }

    /// Returns the next event, starting with the initial listing. An error is final. Safe to cancel.
    pub async fn next(&mut self) -> Result<Event, Error> {
        let event = self.events.recv().await;
        event.unwrap_or_else(|| Err(Error::failed("the watch has ended")))
    }

    /// Waits until the key does not exist.
    pub async fn wait_absent(link: &Link, key: &[u8]) -> Result<(), Error> {
        let mut follow = Self::new(link, KeyRange::key(key));
        while follow.next().await?.snapshot().get(key).is_some() {}
        Ok(())
    }

    /// Waits until the key created at revision `created` is deleted, even if it is then recreated.
    pub async fn wait_deleted(link: &Link, key: &[u8], created: i64) -> Result<(), Error> {
        let mut follow = Self::new(link, KeyRange::key(key));
        let created_at = |event: Event| Some(event.snapshot().get(key)?.create_revision);
        while created_at(follow.next().await?) == Some(created) {}
        Ok(())
    }
}

impl Drop for Follow {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl From<Disconnect> for Error {
    fn from(lost: Disconnect) -> Self {
        match lost {
            Disconnect::Call(error) => (*error).into(),
            Disconnect::Refused(reason) if EtcdError::PermissionDenied.matches(&reason) => Self {
                cause: Some(EtcdError::PermissionDenied),
                ..Self::new(Kind::Forbidden, reason)
            },
            other => Self::new(Kind::Transient, other.to_string()),
        }
    }
}
