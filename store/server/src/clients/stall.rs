//! Decides when a client has stalled. Request bodies, response streams and sockets all use [`StallTimer`].
//!
//! Time is counted in ticks of a timer that runs only while the server waits for the client. A pause of the server
//! itself therefore counts as one tick.
//!
//! At first, a slow reader looks like a stalled one. So the limit is shortened only after a client has stalled while many
//! calls waited, and only for those that hold a large response and have never shown that they read slowly.

use std::pin::Pin;
use std::sync::atomic::{AtomicIsize, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, Sleep, sleep};

use crate::clients::budget::Account;
use crate::process::logging::throttle::LogThrottle;

/// Ticks per stall timeout, so four per second by default.
const TICKS_MAX: u32 = 120;

/// The limit while other calls wait for memory. Far below their wait, so that they get what the stalled client held.
const PRESSURE_TICKS_MAX: u32 = 20;

/// The shortened limit. A client that has made progress after waits of this length in total is a slow reader.
const SHORT_TICKS_MAX: u32 = 4;

/// How long the limit stays short: as long as the calls that wait now may still wait.
const SHORT_PERIOD_TICKS: u32 = TICKS_MAX;

/// With this many waiting calls, the last one would wait for several stalled clients in turn.
const MANY_WAITERS: usize = 4;

/// Cutting off a smaller response early would gain the waiting calls little.
const LARGE_RESPONSE_BYTES: u64 = 1 << 20;

/// The stall timeout and the count of cut-offs.
pub(crate) struct Stalls {
    tick: Duration,
    pub(crate) count: AtomicU64,
    throttle: LogThrottle,
    /// The end of the period with the shortened limit.
    short_until: Mutex<Instant>,
}

impl Stalls {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            tick: timeout / TICKS_MAX,
            count: AtomicU64::new(0),
            throttle: LogThrottle::default(),
            short_until: Mutex::new(Instant::now()),
        }
    }

    fn short_until(&self) -> MutexGuard<'_, Instant> {
        self.short_until.lock()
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
    /// Sums the ticks of the waits that ended in progress. On a slow link the calls take turns, so each counts for all.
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
            account.flow.progress.fetch_add(self.ticks.into(), Relaxed);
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
            let has_stalled = self.ticks > ticks_max(awaited, pressure);
            if has_stalled && account.budget.waiters() >= MANY_WAITERS {
                *stalls.short_until() = Instant::now() + stalls.tick * SHORT_PERIOD_TICKS;
            }
            if has_stalled
                || (pressure && self.ticks > SHORT_TICKS_MAX && has_short_limit(account, awaited))
            {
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

fn has_short_limit(account: &Account, awaited: Awaited) -> bool {
    awaited == Awaited::Transfer
        && account.flow.progress.load(Relaxed) < SHORT_TICKS_MAX.into()
        && account.response_bytes() >= LARGE_RESPONSE_BYTES
        && Instant::now() < *account.budget.stalls.short_until()
}

const fn ticks_max(awaited: Awaited, pressure: bool) -> u32 {
    match (awaited, pressure) {
        (Awaited::Transfer | Awaited::Subscription, true) => PRESSURE_TICKS_MAX,
        (Awaited::Buffered, true) => 2 * PRESSURE_TICKS_MAX,
        (Awaited::Transfer, false) => TICKS_MAX,
        (Awaited::Subscription | Awaited::Buffered, false) => u32::MAX,
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::FutureExt as _;

    use super::*;
    use crate::clients::budget::Budget;

    const MIB: u64 = 1 << 20;
    const TICK: Duration = Duration::from_millis(1);
    const LONG: Duration = Duration::from_hours(1);

    async fn cut_off(account: &Account, awaited: Awaited) -> Duration {
        let mut timer = StallTimer::default();
        poll_fn(|cx| timer.poll(cx, account, awaited)).await
    }

    #[tokio::test]
    async fn an_unread_large_response_is_cut_off_early_after_a_stall_while_many_wait() {
        use Awaited::{Subscription, Transfer};
        for case @ (waiters, follows_stall, bytes, read_after_ticks, awaited, ticks) in [
            (4, true, MIB, 0, Transfer, 4),
            (4, true, MIB, 3, Transfer, 4),
            (4, true, MIB, 4, Transfer, 20),
            (3, true, MIB, 0, Transfer, 20),
            (4, false, MIB, 0, Transfer, 20),
            (4, true, MIB - 1, 0, Transfer, 20),
            (4, true, MIB, 0, Subscription, 20),
        ] {
            let budget = Budget::new(0, LONG, TICK * TICKS_MAX);
            let [reader, stalled, other] = [(); 3].map(|()| Account::new(&budget));
            let _held = [reader.in_use(bytes), stalled.in_use(budget.bytes())];
            let mut waiting = Vec::from_iter((0..waiters).map(|_| Box::pin(other.response(MIB))));
            assert!(waiting.iter_mut().all(|call| call.now_or_never().is_none()));
            let mut earlier = StallTimer {
                ticks: read_after_ticks,
                ..StallTimer::default()
            };
            earlier.progress(&reader);
            if follows_stall {
                let before = *budget.stalls.short_until();
                cut_off(&stalled, Transfer).await;
                // A period that has begun must outlast a pause of this test.
                let mut until = budget.stalls.short_until();
                if *until > before {
                    *until += LONG;
                }
            }
            assert_eq!(cut_off(&reader, awaited).await, TICK * ticks, "{case:?}");
        }
    }
}
