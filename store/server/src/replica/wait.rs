//! A condition variable wait with an optional deadline.
//! The driver and the disk thread use it while their queues are empty.

use std::time::Instant;

use parking_lot::{Condvar, MutexGuard};

/// Waits once for `wake`, at most until `until`. Returns true if the deadline has passed.
pub(crate) fn wait_until<T>(
    wake: &Condvar,
    state: &mut MutexGuard<'_, T>,
    until: Option<Instant>,
) -> bool {
    let Some(until) = until else {
        wake.wait(state);
        return false;
    };
    wake.wait_until(state, until).timed_out()
}
