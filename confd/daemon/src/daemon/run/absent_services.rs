//! Watches for the services that a reload has found absent. `confd/decide/src/agent/reconciler/services.rs` keeps their reloads due.

use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};

use confd_decide::reload::Driver;
use confd_deliver::drivers;

#[derive(Default)]
pub(super) struct AbsentServices {
    tasks: JoinSet<Option<Duration>>,
    watched: Vec<(Driver, AbortHandle)>,
}

impl AbsentServices {
    pub(super) fn watch(&mut self, driver: Driver) {
        if self.watched.iter().all(|(known, _)| *known != driver) {
            let task = self.tasks.spawn(drivers::await_service(driver.clone()));
            self.watched.push((driver, task));
        }
    }

    /// Stops watching for the services of all other drivers.
    pub(super) fn retain(&mut self, is_used: impl Fn(&Driver) -> bool) {
        let unused = self.watched.extract_if(.., |(driver, _)| !is_used(driver));
        unused.for_each(|(_, task)| task.abort());
    }

    /// Waits until a service has appeared, and returns its driver with the result of [`drivers::await_service`]. Cancel safe.
    pub(super) async fn appeared(&mut self) -> Option<(Driver, Option<Duration>)> {
        loop {
            // Fails for a task that `retain` has ended.
            if let Ok((id, age)) = self.tasks.join_next_with_id().await?
                && let Some(index) = self.watched.iter().position(|(_, task)| task.id() == id)
            {
                return Some((self.watched.remove(index).0, age));
            }
        }
    }
}
