//! The driver's queue of requests, stream events, peer messages and disk reports.
//!
//! The driver drains it in one step. Senders wake the driver only if it sleeps, so there is no system call per message
//! under load. Requests are bounded by count and size. Disk reports and stream events are always accepted.

use std::cell::Cell;
use std::time::Instant;

use futures::channel::mpsc;
use parking_lot::{Condvar, Mutex};
use store_machine::auth::Actor;
use store_machine::command::Command;
use store_machine::revision::LeaseId;
use store_member::input::{Read, StreamEvent};
use store_member::peer::PeerMessage;
use store_member::response::{Body, Consistency, Failure, Header};
use store_watch::batch::{Batch, StreamId};
use tokio::sync::{Notify, oneshot};
use tokio::task;

use crate::replica::wait::wait_until;

/// Maximum queued requests: ten full turns, about 100 ms of work.
const REQUESTS_MAX: usize = 40_960;

/// Maximum queued command bytes. Equals the limit on proposals in flight.
const REQUEST_BYTES_MAX: u64 = 24 << 20;

/// Reading from peers pauses at this many queued bytes, which is a few turns of work for a follower.
const PEER_BYTES_MAX: u64 = 16 << 20;

/// A turn with this many messages indicates many active clients. One client with watchers produces three or four, and a
/// thousand clients produce dozens.
const BUSY_MESSAGES_MIN: usize = 8;

/// The result of a request.
pub(crate) type Outcome = (Header, Result<Body, Failure>);

#[derive(Debug)]
pub(crate) enum Request {
    Propose(Command),
    LeaseGrant {
        id: LeaseId,
        ttl_seconds: i64,
        actor: Option<Actor>,
    },
    Read(Read, Consistency),
    /// Transfer to the given member, or to the voter with the longest log.
    TransferLeadership(Option<u64>),
}

thread_local! {
    /// Set while this thread defers wake-ups of the driver; true once one is due.
    static DEFERRED_WAKE: Cell<Option<bool>> = const { Cell::new(None) };
}

/// From now on, messages from this thread do not wake the driver.
pub(super) fn defer_wakes() {
    DEFERRED_WAKE.set(Some(false));
}

/// Ends [`defer_wakes`]. If it returns true, the caller must run a turn or call [`Inbox::wake`].
pub(super) fn resume_wakes() -> bool {
    DEFERRED_WAKE.take() == Some(true)
}

#[derive(Debug)]
pub(crate) enum DriverMessage {
    Request {
        request: Request,
        reply_tx: oneshot::Sender<Outcome>,
    },
    OpenStream {
        stream: StreamId,
        credit: usize,
        batches: mpsc::UnboundedSender<(Header, Batch)>,
    },
    Stream {
        stream: StreamId,
        event: StreamEvent,
    },
    Peer {
        from: u64,
        message: PeerMessage,
    },
    /// Messages to this member were lost.
    PeerUnreachable(u64),
    /// This member refuses connections and has none open. Follows the last of its messages.
    PeerDown(u64),
    /// Appends up to this number are durable.
    Synced(u64),
    SnapshotSynced,
    SnapshotFailed,
    DiskFull,
    DiskFree,
    Stop,
}

impl DriverMessage {
    const fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Request {
                request: Request::Read(..),
                ..
            } | Self::OpenStream { .. }
                | Self::Stream { .. }
        )
    }
}

#[derive(Debug, Default)]
struct InboxState {
    queue: Vec<DriverMessage>,
    requests: usize,
    bytes: u64,
    /// Size of the queued peer messages.
    peer_bytes: u64,
    /// A peer stream is waiting for the queue to drain.
    peer_blocked: bool,
    /// The driver's thread sleeps and must be woken.
    asleep: bool,
    /// When the driver wakes by itself. `None` if it has no deadline.
    until: Option<Instant>,
    /// Peak number of messages per turn, halved on each turn.
    recent_peak: usize,
    /// The connection that last queued a single write while the driver slept.
    last_writer: Option<task::Id>,
    /// New messages are rejected.
    closed: bool,
}

/// The queue; shared by handles, disk thread and driver.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    state: Mutex<InboxState>,
    wake: Condvar,
    peer_capacity: Notify,
}

impl Inbox {
    /// Queues a message regardless of the limits. Drops it if the driver has stopped.
    pub(crate) fn push(&self, message: DriverMessage) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        state.queue.push(message);
        self.wake_driver(state);
    }

    /// Queues a request of approximately `bytes`.
    pub(crate) fn submit(
        &self,
        request: Request,
        bytes: u64,
        reply_tx: oneshot::Sender<Outcome>,
    ) -> Result<(), Failure> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(Failure::Stopped);
        }
        if state.requests >= REQUESTS_MAX || state.bytes >= REQUEST_BYTES_MAX {
            return Err(Failure::TooManyRequests);
        }
        state.requests += 1;
        state.bytes += bytes;
        state
            .queue
            .push(DriverMessage::Request { request, reply_tx });
        self.wake_driver(state);
        Ok(())
    }

    /// Queues peer messages that took `bytes` on the wire.
    pub(crate) fn push_from_peer(&self, from: u64, messages: &mut Vec<PeerMessage>, bytes: u64) {
        if messages.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        let messages = messages
            .drain(..)
            .map(|message| DriverMessage::Peer { from, message });
        if state.closed {
            return;
        }
        state.queue.extend(messages);
        state.peer_bytes += bytes;
        self.wake_driver(state);
    }

    /// Waits until the queue can accept more peer messages. Safe to cancel.
    pub(crate) async fn peer_capacity(&self) {
        loop {
            let notified = self.peer_capacity.notified();
            {
                let mut state = self.state.lock();
                if state.peer_bytes < PEER_BYTES_MAX || state.closed {
                    return;
                }
                state.peer_blocked = true;
            }
            notified.await;
        }
    }

    pub(super) fn wake(&self) {
        self.wake_driver(self.state.lock());
    }

    fn wake_driver(&self, mut state: parking_lot::MutexGuard<'_, InboxState>) {
        if state.asleep && DEFERRED_WAKE.get().is_some() {
            DEFERRED_WAKE.set(Some(true));
            return;
        }
        let asleep = std::mem::take(&mut state.asleep);
        drop(state);
        if asleep {
            self.wake.notify_one();
        }
    }

    /// Sleeps until a message arrives or the deadline `until` passes.
    ///
    /// A woken driver preempts the worker that woke it, which was about to read more requests. Turns then become small
    /// and cost two context switches each. With many active clients, the driver therefore yields first. With few it
    /// does not, because on a busy machine the request would wait for unrelated processes.
    pub(crate) fn wait(&self, until: Option<Instant>) {
        let mut state = self.state.lock();
        if !state.queue.is_empty() {
            return;
        }
        state.asleep = true;
        state.until = until;
        while state.asleep {
            if wait_until(&self.wake, &mut state, until) {
                state.asleep = false;
            }
        }
        if state.recent_peak >= BUSY_MESSAGES_MIN {
            drop(state);
            std::thread::yield_now();
        }
    }

    /// Moves all queued messages into `batch`, which must be empty.
    pub(crate) fn drain_into(&self, batch: &mut Vec<DriverMessage>) {
        let mut state = self.state.lock();
        state.recent_peak = state.queue.len().max(state.recent_peak / 2);
        state.requests = 0;
        state.bytes = 0;
        state.peer_bytes = 0;
        std::mem::swap(&mut state.queue, batch);
        let peers_wait = std::mem::take(&mut state.peer_blocked);
        drop(state);
        if peers_wait {
            self.peer_capacity.notify_waiters();
        }
    }

    /// Takes all queued messages if the driver thread sleeps and the task of a `connection` may run their turn. That
    /// holds for reads and stream events, and for one write of a lone writer.
    pub(super) fn take_inline(&self, connection: Option<task::Id>) -> Option<Vec<DriverMessage>> {
        let mut state = self.state.lock();
        if !state.asleep {
            return None;
        }
        let mut others = state.queue.iter().filter(|message| !message.is_read());
        match (others.next(), others.next()) {
            (None, _) => {}
            // Without the comparison, a thousand connections could each run a separate turn for a single write.
            (Some(DriverMessage::Request { .. }), None) => {
                let previous = std::mem::replace(&mut state.last_writer, connection);
                if previous != connection || state.recent_peak > 1 {
                    return None;
                }
            }
            _ => return None,
        }
        state.requests = 0;
        state.bytes = 0;
        Some(state.queue.split_off(0))
    }

    /// Wakes the driver thread if it would sleep past `deadline`.
    pub(crate) fn wake_by(&self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else {
            return;
        };
        let state = self.state.lock();
        if state.asleep && state.until.is_none_or(|until| deadline < until) {
            self.wake_driver(state);
        }
    }

    /// Closes the queue and returns the remaining messages.
    pub(crate) fn close(&self) -> Vec<DriverMessage> {
        let mut state = self.state.lock();
        state.closed = true;
        self.peer_capacity.notify_waiters();
        std::mem::take(&mut state.queue)
    }
}

#[cfg(test)]
mod tests;
