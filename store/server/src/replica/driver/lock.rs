//! Decides where a turn runs: on the driver thread or, when the store is idle, in the requesting task.
//!
//! Waking the thread and being woken by it costs a lone client as much as its sync (about 30 µs each on a virtual
//! machine). If the driver sleeps and requests arrive one at a time, the task therefore takes the lock and runs the
//! turn itself. Otherwise requests go to the inbox, where the thread handles them in batches.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use futures::future::{BoxFuture, Either, Ready, ready};
use store_member::answer::Failure;
use tokio::sync::oneshot;

use crate::process::fatal::ExitOnPanic;
use crate::replica::driver::Driver;
use crate::replica::driver::inbox::{DriverMessage, Inbox, Outcome, Request};

/// Completes immediately, or after yielding to other tasks.
pub(crate) type Submission<'a> =
    Either<Ready<Result<(), Failure>>, BoxFuture<'a, Result<(), Failure>>>;

/// The driver's lock; shared by its thread and the handles.
pub(crate) struct DriverLock {
    inbox: Arc<Inbox>,
    /// `None` after the driver has stopped, so that remaining handles do not keep the data folder locked.
    driver: Mutex<Option<Driver>>,
    /// Counts the requests that arrived while the driver was idle.
    asked: AtomicU64,
}

impl DriverLock {
    pub(crate) fn new(inbox: Arc<Inbox>, driver: Driver) -> Self {
        Self {
            inbox,
            driver: Mutex::new(Some(driver)),
            asked: AtomicU64::new(0),
        }
    }

    /// Body of the driver thread. Runs turns until `Stop`, then fails all pending requests.
    pub(crate) fn run(&self) {
        let mut messages = Vec::new();
        loop {
            let mut driver_lock = self.driver.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(driver) = driver_lock.as_mut() else {
                return;
            };
            self.inbox.take(&mut messages);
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

    /// Queues a request of approximately `bytes`, or runs its turn inline. Dropping the future early may discard the
    /// request.
    pub(crate) fn ask(
        &self,
        ask: Request,
        bytes: u64,
        answer: oneshot::Sender<Outcome>,
    ) -> Submission<'_> {
        if self.inbox.is_quiet() {
            // Boxed so that the state held across the yield does not enlarge the future of every call.
            Either::Right(Box::pin(self.ask_in_quiet(ask, bytes, answer)))
        } else {
            Either::Left(ready(self.inbox.ask(ask, bytes, answer)))
        }
    }

    async fn ask_in_quiet(
        &self,
        ask: Request,
        bytes: u64,
        answer: oneshot::Sender<Outcome>,
    ) -> Result<(), Failure> {
        if self.is_alone().await
            && let Some(mut driver_lock) = self.free()
        {
            let Some(driver) = driver_lock.as_mut() else {
                return Err(Failure::Stopped);
            };
            // The runtime would catch a panic and continue with a half-finished turn.
            let guard = ExitOnPanic("driver");
            driver.turns(&mut vec![DriverMessage::Request { ask, answer }]);
            drop(guard);
            let until = driver.wake_at();
            drop(driver_lock);
            self.inbox.wake_by(until);
            return Ok(());
        }
        self.inbox.ask(ask, bytes, answer)
    }

    /// Yields, then checks that no other request has arrived. A worker that blocks on the disk reads no requests, so
    /// without this check a thousand clients could each run a separate turn and sync.
    async fn is_alone(&self) -> bool {
        let mine = self.asked.fetch_add(1, Ordering::Relaxed) + 1;
        tokio::task::yield_now().await;
        self.asked.load(Ordering::Relaxed) == mine && self.inbox.is_quiet()
    }

    fn free(&self) -> Option<MutexGuard<'_, Option<Driver>>> {
        match self.driver.try_lock() {
            Ok(driver_lock) => Some(driver_lock),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }
}
