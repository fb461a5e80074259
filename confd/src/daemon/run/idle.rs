//! The rest of the agent's thread while changes gather. Each of a thousand changes per second would otherwise wake it from
//! its sleep, which costs more than taking the change in; what comes during a rest is taken in at one go.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// Length of a rest. 10 ms: a hundred wakes per second at the most, and nobody who asks for the status feels it.
const REST: Duration = Duration::from_millis(10);

thread_local! {
    /// Nothing is due before; `None` while anything may be.
    static FREE_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Lets this thread rest whenever all its tasks wait, up to this time.
pub(super) fn allow(until: Option<Instant>) {
    FREE_UNTIL.set(until);
}

/// Called when all tasks of this thread wait.
pub(super) fn take() {
    let wakes_in_time = |until| Instant::now() + REST * 2 <= until;
    if FREE_UNTIL.get().is_some_and(wakes_in_time) {
        std::thread::sleep(REST);
    }
}
