//! A condition variable wait with an optional deadline.
//! The driver and the disk thread use it while their queues are empty.

use std::sync::{Condvar, MutexGuard, PoisonError};
use std::time::Instant;

/// Waits once for `wake`, at most until `until`. Returns true if the deadline had already passed. Wakeups may be
/// spurious, so the caller must recheck its condition.
pub(crate) fn wait_until<'a, T>(
    wake: &Condvar,
    state: MutexGuard<'a, T>,
    until: Option<Instant>,
) -> (MutexGuard<'a, T>, bool) {
    let Some(until) = until else {
        let state = wake.wait(state).unwrap_or_else(PoisonError::into_inner);
        return (state, false);
    };
    let left = until.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return (state, true);
    }
    let (state, _) = wake
        .wait_timeout(state, left)
        .unwrap_or_else(PoisonError::into_inner);
    (state, false)
}
