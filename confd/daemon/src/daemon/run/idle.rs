//! Lets the agent's thread sleep during a quiet period, so that it handles changes in batches. At a thousand changes
//! per second, waking up for each one would cost more than handling it.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// 10 ms allows at most 100 wakeups per second and does not noticeably delay status requests.
const SLEEP: Duration = Duration::from_millis(10);

thread_local! {
    /// The next deadline; `None` forbids sleeping.
    static FREE_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Allows this thread to sleep whenever it is idle, up to `until`.
pub(super) fn allow(until: Option<Instant>) {
    FREE_UNTIL.set(until);
}

/// The runtime's park hook.
pub(super) fn on_park() {
    let wakes_in_time = |until| Instant::now() + SLEEP * 2 <= until;
    if FREE_UNTIL.get().is_some_and(wakes_in_time) {
        std::thread::sleep(SLEEP);
    }
}
