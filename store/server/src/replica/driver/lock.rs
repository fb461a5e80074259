//! Decides where a turn runs: on the driver thread or, while that sleeps, in the task of a connection.
//!
//! Waking the thread and being woken by it costs about 30 µs each on a virtual machine. A connection therefore runs the
//! turn for its reads itself, and so does a lone writer. Concurrent writes go to the thread, where they share a sync.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::process::fatal::ExitOnPanic;
use crate::replica::driver::Driver;
use crate::replica::driver::inbox::{self, DriverMessage, Inbox};

/// The driver's lock; shared by its thread and the handles.
pub(crate) struct DriverLock {
    inbox: Arc<Inbox>,
    /// `None` after the driver has stopped, so that remaining handles do not keep the data folder locked.
    driver: Mutex<Option<Driver>>,
}

/// Holds back this thread's messages for the driver until it is dropped. Must not be held across an `await`.
pub(crate) struct RequestBatch<'a>(&'a DriverLock);

impl Drop for RequestBatch<'_> {
    fn drop(&mut self) {
        if !inbox::resume_wakes() {
            return;
        }
        let lock = self.0;
        if let Some(driver) = lock.driver.try_lock()
            && let Some(messages) = lock.inbox.take_inline(tokio::task::try_id())
        {
            lock.turn_inline(driver, messages);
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
            let mut driver_lock = self.driver.lock();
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
}
