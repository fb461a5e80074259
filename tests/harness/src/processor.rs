//! Limits which tests may load the processor. The end-to-end tests are one process, and most of them wait most of the time, so
//! there are more test threads than cores (`dev/scripts/run-built.sh`). A test that works all the time takes a [`Busy`] place, of which
//! there are few. A test that asserts how long something takes is [`quiet`]: no busy test runs beside it.
//!
//! A test takes one of the two, once, before it starts anything: two tests that each held a place and wanted another would
//! wait for each other.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// 2: one for each core of the machine that the time of all tests is measured on. More would not end sooner.
const BUSY_MAX: usize = 2;

#[derive(Debug)]
struct State {
    busy: usize,
    quiet: bool,
    /// Tests that wait to be quiet. They go first, or busy tests would hold them up until the end.
    waiting: usize,
}

/// The tests that are running now.
#[derive(Debug)]
struct Places {
    state: Mutex<State>,
    changed: Condvar,
}

static PLACES: Places = Places::new();

/// A place of a test that loads the processor; given back when dropped.
#[derive(Debug)]
#[must_use]
pub struct Busy(&'static Places);

/// The processor without busy tests; given back when dropped.
#[derive(Debug)]
#[must_use]
pub struct Quiet(&'static Places);

/// Waits for a place among the busy tests.
pub fn busy() -> Busy {
    PLACES.busy()
}

/// Waits until no busy test runs, and keeps them waiting.
pub fn quiet() -> Quiet {
    PLACES.quiet()
}

impl Places {
    const fn new() -> Self {
        Self {
            state: Mutex::new(State {
                busy: 0,
                quiet: false,
                waiting: 0,
            }),
            changed: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_while(&self, held: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        self.changed
            .wait_while(self.lock(), |state| held(state))
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn busy(&'static self) -> Busy {
        let mut state =
            self.wait_while(|state| state.quiet || state.waiting > 0 || state.busy >= BUSY_MAX);
        state.busy += 1;
        Busy(self)
    }

    fn quiet(&'static self) -> Quiet {
        self.lock().waiting += 1;
        let mut state = self.wait_while(|state| state.quiet || state.busy > 0);
        state.waiting -= 1;
        state.quiet = true;
        Quiet(self)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.lock().busy -= 1;
        self.0.changed.notify_all();
    }
}

impl Drop for Quiet {
    fn drop(&mut self) {
        self.0.lock().quiet = false;
        self.0.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use super::*;

    #[test]
    fn busy_tests_are_few_and_a_quiet_one_has_none_beside_it() {
        static OWN: Places = Places::new();
        let (busy, quiet) = (AtomicUsize::new(0), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            for number in 0..12 {
                let (busy, quiet) = (&busy, &quiet);
                scope.spawn(move || {
                    for _ in 0..200 {
                        if number % 4 == 0 {
                            let _place = OWN.quiet();
                            assert_eq!(quiet.fetch_add(1, SeqCst), 0);
                            assert_eq!(busy.load(SeqCst), 0);
                            std::thread::yield_now();
                            quiet.fetch_sub(1, SeqCst);
                        } else {
                            let _place = OWN.busy();
                            assert!(busy.fetch_add(1, SeqCst) < BUSY_MAX);
                            assert_eq!(quiet.load(SeqCst), 0);
                            std::thread::yield_now();
                            busy.fetch_sub(1, SeqCst);
                        }
                    }
                });
            }
        });
    }
}
