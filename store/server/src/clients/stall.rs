//! Decides when a client has stalled. Request bodies, response streams and sockets all use [`StallTimer`].
//!
//! Time is counted in ticks of a timer that runs only while the server waits for the client. A pause of the server
//! itself therefore counts as one tick.

use std::pin::Pin;
use std::sync::atomic::{AtomicIsize, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use crate::clients::budget::Account;
use crate::process::logging::throttle::LogThrottle;

/// Ticks per stall timeout, so one per second by default.
const TICKS_MAX: u32 = 30;

/// The limit while other calls wait for memory. Far below their wait, so that they get what the stalled client held.
const PRESSURE_TICKS_MAX: u32 = 5;

/// The stall timeout and the count of cut-offs.
pub(crate) struct Stalls {
    tick: Duration,
    pub(crate) count: AtomicU64,
    throttle: LogThrottle,
}

impl Stalls {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            tick: timeout / TICKS_MAX,
            count: AtomicU64::new(0),
            throttle: LogThrottle::default(),
        }
    }
}

/// What the server waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// The client must send or read.
    Transfer,
    /// The client must read a gRPC watch or its renewals. It is cut off only for the sake of waiting calls, and by closing
    /// the connection: etcd's Go client resumes a watch after that, but not after a reset.
    Subscription,
    /// The client must read what the HTTP library has buffered for finished calls, which only closing the connection
    /// releases. That happens only for the sake of waiting calls, and after the stalled calls have been reset.
    Buffered,
}

/// What the socket, the calls and the response bodies of one connection know about each other.
#[derive(Default)]
pub(crate) struct Flow {
    /// Counts the waits that ended in progress. On a slow link the calls take turns, so each counts for all.
    progress: AtomicU64,
    /// The latest result of polling a response body; see [`Self::take_offer`].
    offer: AtomicU8,
    /// Bytes that the socket may still read in this round of the connection's task.
    pub(crate) read_credit: AtomicIsize,
}

impl Flow {
    /// Records that a response body has yielded data, or with `None` that it has none.
    pub(crate) fn offer(&self, awaited: Option<Awaited>) {
        let code = match awaited {
            None => 1,
            Some(Awaited::Subscription) => 2,
            Some(Awaited::Transfer | Awaited::Buffered) => 3,
        };
        self.offer.store(code, Relaxed);
    }

    /// Returns the latest offer since the previous call, if any. All calls of a connection run in one task.
    pub(crate) fn take_offer(&self) -> Option<Option<Awaited>> {
        let code = self.offer.load(Relaxed);
        self.offer.store(0, Relaxed);
        match code {
            0 => None,
            1 => Some(None),
            2 => Some(Some(Awaited::Subscription)),
            _ => Some(Some(Awaited::Transfer)),
        }
    }
}

#[derive(Default)]
pub(crate) struct StallTimer {
    /// Created at the first wait, which most calls never have.
    sleep: Option<Pin<Box<Sleep>>>,
    /// Ticks without progress.
    ticks: u32,
    /// The connection's progress count at the last tick.
    seen: u64,
}

impl StallTimer {
    /// Records that the client has sent or read something.
    pub(crate) fn progress(&mut self, account: &Account) {
        if self.ticks > 0 {
            account.flow.progress.fetch_add(1, Relaxed);
        }
        self.restart();
    }

    /// Starts again without counting as progress of the connection.
    pub(crate) const fn restart(&mut self) {
        self.ticks = 0;
    }

    /// Call this while waiting for the client. Ready, with the time waited, when the client must be cut off.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        account: &Account,
        awaited: Awaited,
    ) -> Poll<Duration> {
        let stalls = &account.budget.stalls;
        let timer = self
            .sleep
            .get_or_insert_with(|| Box::pin(sleep(stalls.tick)));
        loop {
            ready!(timer.as_mut().poll(cx));
            timer.as_mut().reset(Instant::now() + stalls.tick);
            let progress = account.flow.progress.load(Relaxed);
            let pressure = account.budget.has_waiters();
            if std::mem::replace(&mut self.seen, progress) != progress
                || (awaited == Awaited::Buffered && !pressure)
            {
                self.ticks = 0;
            }
            self.ticks = self.ticks.saturating_add(1);
            if self.ticks > ticks_max(awaited, pressure) {
                // The first tick may have been short.
                let waited = stalls.tick * (self.ticks - 1);
                stalls.count.fetch_add(1, Relaxed);
                if let Some(quiet) = stalls.throttle.admit() {
                    tracing::warn!(?waited, quiet, "cut off a client that made no progress");
                }
                return Poll::Ready(waited);
            }
        }
    }
}

const fn ticks_max(awaited: Awaited, pressure: bool) -> u32 {
    match (awaited, pressure) {
        (Awaited::Transfer | Awaited::Subscription, true) => PRESSURE_TICKS_MAX,
        (Awaited::Buffered, true) => 2 * PRESSURE_TICKS_MAX,
        (Awaited::Transfer, false) => TICKS_MAX,
        (Awaited::Subscription | Awaited::Buffered, false) => u32::MAX,
    }
}
