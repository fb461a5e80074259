//! Decides where a turn runs: on the driver thread or, while that sleeps, in the requesting task.
//!
//! Waking the thread and being woken by it costs about 30 µs each on a virtual machine. A connection therefore runs the
//! turn for its reads itself, and so does a lone writer. Concurrent writes go to the thread, where they share a sync.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use futures::future::{BoxFuture, Either, Ready, ready};
use store_member::response::Failure;
use tokio::sync::oneshot;

use crate::process::fatal::ExitOnPanic;
use crate::replica::driver::Driver;
use crate::replica::driver::inbox::{self, DriverMessage, Inbox, Outcome, Request};

/// Completes immediately, or after yielding to other tasks.
pub(crate) type Submission<'a> =
    Either<Ready<Result<(), Failure>>, BoxFuture<'a, Result<(), Failure>>>;

/// The driver's lock; shared by its thread and the handles.
pub(crate) struct DriverLock {
    inbox: Arc<Inbox>,
    /// `None` after the driver has stopped, so that remaining handles do not keep the data folder locked.
    driver: Mutex<Option<Driver>>,
    /// Counts the requests that arrived while the driver was idle.
    idle_arrivals: AtomicU64,
}

/// Holds back this thread's messages for the driver until it is dropped. Must not be held across an `await`.
pub(crate) struct RequestBatch<'a>(&'a DriverLock);

impl Drop for RequestBatch<'_> {
    fn drop(&mut self) {
        if !inbox::resume_wakes() {
            return;
        }
        let lock = self.0;
        if let Some(driver) = lock.try_lock()
            && let Some(reads) = lock.inbox.take_reads()
        {
            lock.turn_inline(driver, reads);
        } else {
            lock.inbox.wake();
        }
    }
}

impl DriverLock {
    pub(crate) fn new(inbox: Arc<Inbox>, driver: Driver) -> Self {
        Self {
            inbox,
            driver: Mutex::new(Some(driver)),
            idle_arrivals: AtomicU64::new(0),
        }
    }

    pub(crate) fn batch(&self) -> RequestBatch<'_> {
        inbox::defer_wakes();
        RequestBatch(self)
    }

    /// Body of the driver thread. Runs turns until `Stop`, then fails all pending requests.
    pub(crate) fn run(&self) {
        let mut messages = Vec::new();
        loop {
            let mut driver_lock = self.driver.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(driver) = driver_lock.as_mut() else {
                return;
            };
            self.inbox.drain_into(&mut messages);
            if !driver.turns(&mut messages) {
                if let Some(driver) = driver_lock.take() {
                    driver.stop();
                }
                return;
            }
            let until = driver.wake_at();
            drop(driver_lock);
            self.inbox.wait(until);
        }
    }

    /// Queues a write of approximately `bytes`, or runs its turn inline. Dropping the future early may discard the
    /// request.
    pub(crate) fn submit(
        &self,
        request: Request,
        bytes: u64,
        reply_tx: oneshot::Sender<Outcome>,
    ) -> Submission<'_> {
        if self.inbox.is_idle() {
            // Boxed so that the state held across the yield does not enlarge the future of every call.
            Either::Right(Box::pin(self.submit_when_idle(request, bytes, reply_tx)))
        } else {
            Either::Left(ready(self.inbox.submit(request, bytes, reply_tx)))
        }
    }

    async fn submit_when_idle(
        &self,
        request: Request,
        bytes: u64,
        reply_tx: oneshot::Sender<Outcome>,
    ) -> Result<(), Failure> {
        if self.is_only_request().await
            && let Some(driver_lock) = self.try_lock()
        {
            self.turn_inline(
                driver_lock,
                vec![DriverMessage::Request { request, reply_tx }],
            );
            return Ok(());
        }
        self.inbox.submit(request, bytes, reply_tx)
    }

    /// If the driver has stopped, drops the messages, which fails their requests with `Stopped`.
    fn turn_inline(
        &self,
        mut driver_lock: MutexGuard<'_, Option<Driver>>,
        mut messages: Vec<DriverMessage>,
    ) {
        let Some(driver) = driver_lock.as_mut() else {
            return;
        };
        // The runtime would catch a panic and continue with a half-finished turn.
        let guard = ExitOnPanic("driver");
        driver.turns(&mut messages);
        drop(guard);
        let until = driver.wake_at();
        drop(driver_lock);
        self.inbox.wake_by(until);
    }

    /// Yields, then checks that no other request has arrived. A worker that blocks on the disk reads no requests, so
    /// without this check a thousand clients could each run a separate turn and sync.
    async fn is_only_request(&self) -> bool {
        let ticket = self.idle_arrivals.fetch_add(1, Ordering::Relaxed) + 1;
        tokio::task::yield_now().await;
        self.idle_arrivals.load(Ordering::Relaxed) == ticket && self.inbox.is_idle()
    }

    fn try_lock(&self) -> Option<MutexGuard<'_, Option<Driver>>> {
        match self.driver.try_lock() {
            Ok(driver_lock) => Some(driver_lock),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }
}
