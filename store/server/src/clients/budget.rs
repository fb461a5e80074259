//! The one memory budget for everything that is held for clients. Each connection draws on it through an [`Account`].
//! `stall.rs` takes memory back from clients without progress.
//!
//! A connection gets more only while as much stays free as it then holds. One greedy connection thus gets half of the
//! budget, n of them leave 1/(n+1) free, and a modest one finds room at once (Choudhury and Hahne, dynamic queue
//! thresholds). The rule applies to each [`Purpose`] separately, so that small messages pass large ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

use crate::clients::stall::{Flow, Stalls};

/// A response up to this size is encoded without a reservation. It is charged when it is sent.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 4 << 10;

/// Messages up to this size never queue behind larger ones.
pub(crate) const SMALL_BYTES_MAX: usize = 64 << 10;

/// The HTTP/2 window of a call before its admission, which is the most that a waiting upload has sent.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 64 << 10;

/// The most that the waiting calls of one connection may hold. Further calls are refused.
pub(crate) const WAITING_BYTES_MAX: u32 = 64 << 20;

/// The futures and the HTTP/2 state of one call.
const CALL_BYTES: u64 = 4 << 10;

/// A smaller budget could not hold a few requests of the default maximum size.
const BUDGET_BYTES_MIN: u64 = 16 << 20;

/// Small releases wake no waiter, because they are too many. Waiters notice them after this time.
const RECHECK_INTERVAL: Duration = Duration::from_millis(25);

/// What memory is held for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// A request or response of at most [`SMALL_BYTES_MAX`].
    Small,
    /// A larger request, from its first bytes until it has been served.
    Request,
    /// A larger response or a snapshot.
    Response,
    /// The pairs of a range, from before the read until its response has a reservation.
    Scan,
    /// Bytes that were handed to the HTTP library. They count as small messages.
    Unsent,
    /// A call that waits for one of the first four.
    Waiting,
}

impl Purpose {
    /// What a connection may hold even if the budget is used up.
    const fn allowance(self) -> u64 {
        match self {
            Self::Small | Self::Waiting => 256 << 10,
            // One chunk of pairs.
            Self::Scan => 640 << 10,
            Self::Request | Self::Response | Self::Unsent => 0,
        }
    }

    /// Whether the holder may be waiting for more memory. Such holders share half of the budget, or they could use up
    /// the memory that they wait for.
    const fn is_queued(self) -> bool {
        matches!(self, Self::Scan | Self::Waiting)
    }
}

/// The memory did not become free in time, or too many calls wait for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exhausted;

pub(crate) struct Budget {
    bytes: u64,
    /// Bytes held for the purposes that are not queued.
    active: AtomicU64,
    /// Bytes held for the queued purposes.
    queued: AtomicU64,
    /// Calls that wait for memory.
    waiters: AtomicUsize,
    released: Notify,
    wait_max: Duration,
    pub(crate) stalls: Stalls,
}

impl Budget {
    pub(crate) fn new(bytes: u64, wait_max: Duration, stall_timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            bytes: bytes.max(BUDGET_BYTES_MIN),
            active: AtomicU64::new(0),
            queued: AtomicU64::new(0),
            waiters: AtomicUsize::new(0),
            released: Notify::new(),
            wait_max,
            stalls: Stalls::new(stall_timeout),
        })
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.active.load(Relaxed) + self.queued.load(Relaxed)
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.waiters() > 0
    }

    pub(crate) fn waiters(&self) -> usize {
        self.waiters.load(Relaxed)
    }

    /// A larger reservation is admitted as if it had this size, and then takes all but this much. It could otherwise
    /// wait forever, because the budget is never completely free.
    const fn admitted_bytes_max(&self) -> u64 {
        self.bytes / 5
    }

    const fn counter(&self, purpose: Purpose) -> &AtomicU64 {
        if purpose.is_queued() {
            &self.queued
        } else {
            &self.active
        }
    }

    /// The bytes that are free for `purpose` while its counter is at `used`.
    fn free(&self, purpose: Purpose, used: u64) -> u64 {
        let half = self.bytes / 2;
        if purpose.is_queued() {
            return half.saturating_sub(used);
        }
        // A request may hold its memory while it waits for that of its response, so requests leave some.
        let margin = match purpose {
            Purpose::Request => self.bytes / 16,
            _ => 0,
        };
        let queued = self.queued.load(Relaxed).min(half);
        self.bytes.saturating_sub(used + queued + margin)
    }
}

/// The memory and the progress of one connection.
pub(crate) struct Account {
    pub(crate) budget: Arc<Budget>,
    /// Bytes by [`Purpose`].
    held: [AtomicU64; 6],
    /// The waiting calls by [`Purpose`]. Only the first of each queue watches the budget.
    queues: [Mutex<()>; 4],
    pub(crate) flow: Flow,
}

impl Account {
    pub(crate) fn new(budget: &Arc<Budget>) -> Arc<Self> {
        Arc::new(Self {
            budget: Arc::clone(budget),
            held: Default::default(),
            queues: Default::default(),
            flow: Flow::default(),
        })
    }

    /// Whether a new call may start without [`Self::admit`].
    pub(crate) fn is_within_allowance(&self) -> bool {
        self.held(Purpose::Small) < Purpose::Small.allowance()
    }

    /// Waits until the connection may hold another small message.
    pub(crate) async fn admit(self: &Arc<Self>) -> Result<(), Exhausted> {
        self.reserve(Purpose::Small, 1).await.map(drop)
    }

    /// Reserves memory for a request before the rest of it is read.
    pub(crate) async fn request(self: &Arc<Self>, bytes: usize) -> Result<Reservation, Exhausted> {
        let bytes = bytes as u64;
        self.reserve(by_size(bytes, Purpose::Request), bytes).await
    }

    /// Reserves memory for a response before it is built.
    pub(crate) async fn response(self: &Arc<Self>, bytes: u64) -> Result<Reservation, Exhausted> {
        self.reserve(by_size(bytes, Purpose::Response), bytes).await
    }

    /// Like [`Self::response`], but waits without a limit, because a stream can deliver its message later.
    pub(crate) async fn stream_response(self: &Arc<Self>, bytes: u64) -> Reservation {
        let mut reservation = self.empty(by_size(bytes, Purpose::Response));
        if !reservation.try_grow(bytes) {
            let _place = self.charge(Purpose::Waiting, CALL_BYTES);
            Box::pin(reservation.wait(bytes)).await;
        }
        reservation
    }

    /// Reserves memory for the pairs of a range before they are read.
    pub(crate) async fn scan(self: &Arc<Self>, bytes: u64) -> Result<Reservation, Exhausted> {
        self.reserve(Purpose::Scan, bytes).await
    }

    /// Counts memory that is already in use. Later calls wait for it instead.
    pub(crate) fn in_use(self: &Arc<Self>, bytes: u64) -> Reservation {
        self.charge(by_size(bytes, Purpose::Response), bytes)
    }

    /// Counts bytes that are handed to the HTTP library.
    pub(crate) fn unsent(self: &Arc<Self>, bytes: u64) -> Reservation {
        self.charge(Purpose::Unsent, bytes)
    }

    /// The memory of its large responses.
    pub(crate) fn response_bytes(&self) -> u64 {
        self.held(Purpose::Response)
    }

    pub(crate) fn has_unsent(&self) -> bool {
        self.held(Purpose::Unsent) > 0
    }

    fn held(&self, purpose: Purpose) -> u64 {
        let load = |purpose: Purpose| self.held[purpose as usize].load(Relaxed);
        match purpose {
            Purpose::Small => load(purpose) + load(Purpose::Unsent),
            _ => load(purpose),
        }
    }

    async fn reserve(
        self: &Arc<Self>,
        purpose: Purpose,
        bytes: u64,
    ) -> Result<Reservation, Exhausted> {
        let mut reservation = self.empty(purpose);
        reservation.grow(bytes).await?;
        Ok(reservation)
    }

    fn empty(self: &Arc<Self>, purpose: Purpose) -> Reservation {
        Reservation {
            account: Arc::clone(self),
            purpose,
            bytes: 0,
        }
    }

    fn charge(self: &Arc<Self>, purpose: Purpose, bytes: u64) -> Reservation {
        self.budget.counter(purpose).fetch_add(bytes, Relaxed);
        self.held[purpose as usize].fetch_add(bytes, Relaxed);
        Reservation {
            account: Arc::clone(self),
            purpose,
            bytes,
        }
    }
}

const fn by_size(bytes: u64, large: Purpose) -> Purpose {
    if bytes <= SMALL_BYTES_MAX as u64 {
        Purpose::Small
    } else {
        large
    }
}

/// A part of the budget, released on drop.
pub(crate) struct Reservation {
    account: Arc<Account>,
    purpose: Purpose,
    bytes: u64,
}

impl Reservation {
    /// Grows to `bytes`. Two calls may wait for each other's memory here, until the first one times out.
    pub(crate) async fn grow(&mut self, bytes: u64) -> Result<(), Exhausted> {
        if self.purpose == Purpose::Small && bytes > SMALL_BYTES_MAX as u64 {
            *self = self.account.empty(Purpose::Response);
        }
        if self.try_grow(bytes) {
            return Ok(());
        }
        let mut place = self.account.empty(Purpose::Waiting);
        let cost = match self.purpose {
            Purpose::Small | Purpose::Request => STREAM_WINDOW_BYTES.into(),
            _ => CALL_BYTES,
        };
        let waiting = self.account.held(Purpose::Waiting) + cost;
        if waiting > u64::from(WAITING_BYTES_MAX) || !place.try_grow(cost) {
            return Err(Exhausted);
        }
        let wait_max = self.account.budget.wait_max;
        // Boxed so that this rare path does not enlarge the future of every call.
        let waited = Box::pin(timeout(wait_max, self.wait(bytes))).await;
        waited.map_err(|_| Exhausted)
    }

    /// Shrinks to at most `bytes`.
    pub(crate) fn shrink(&mut self, bytes: u64) {
        let released = self.bytes.saturating_sub(bytes);
        self.bytes -= released;
        let budget = &self.account.budget;
        self.account.held[self.purpose as usize].fetch_sub(released, Relaxed);
        budget.counter(self.purpose).fetch_sub(released, Relaxed);
        if released > SMALL_BYTES_MAX as u64 && budget.has_waiters() {
            budget.released.notify_waiters();
        }
    }

    fn try_grow(&mut self, bytes: u64) -> bool {
        let (purpose, budget) = (self.purpose, &self.account.budget);
        let wanted = bytes.saturating_sub(self.bytes);
        let admitted = bytes.min(budget.admitted_bytes_max());
        let needed = admitted.saturating_sub(self.bytes);
        let held = self.account.held(purpose) + needed;
        let counter = budget.counter(purpose);
        let mut used = counter.load(Relaxed);
        loop {
            let free = budget.free(purpose, used);
            if needed > 0 && held > free.saturating_sub(needed).max(purpose.allowance()) {
                return false;
            }
            let spare = free.saturating_sub(budget.admitted_bytes_max());
            let added = wanted.min(spare).max(needed);
            match counter.compare_exchange_weak(used, used + added, Relaxed, Relaxed) {
                Ok(_) => {
                    self.account.held[purpose as usize].fetch_add(added, Relaxed);
                    self.bytes += added;
                    return true;
                }
                Err(current) => used = current,
            }
        }
    }

    async fn wait(&mut self, bytes: u64) {
        let account = Arc::clone(&self.account);
        let _waiter = Waiter::enter(&account.budget.waiters);
        let _first = account.queues[self.purpose as usize].lock().await;
        loop {
            let released = account.budget.released.notified();
            if self.try_grow(bytes) {
                return;
            }
            let _ = timeout(RECHECK_INTERVAL, released).await;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

/// Counts a waiting call until it is dropped.
struct Waiter<'b>(&'b AtomicUsize);

impl<'b> Waiter<'b> {
    fn enter(waiters: &'b AtomicUsize) -> Self {
        waiters.fetch_add(1, Relaxed);
        Self(waiters)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests;
