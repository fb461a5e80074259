//! Waiting for a state: polls a probe until it holds or a deadline passes, then fails with the state last seen. The only place
//! where tests and demo sleep.

use std::time::{Duration, Instant};

/// 10 ms between two probes at least: short against everything waited for.
const POLL: Duration = Duration::from_millis(10);
/// 400 ms at most: shorter than any state that a test must not miss.
const POLL_MAX: Duration = Duration::from_millis(400);

/// 120 s: many times the duration of any step here, also beside other tests on a virtual machine whose host leaves it a fifth of
/// its speed for a while, so that only a fault or a hang reaches it.
pub const LONG: Duration = Duration::from_secs(120);

/// Calls `probe` until it gives a value. An `Err` is the state seen instead, kept for the diagnosis.
///
/// # Errors
/// When `deadline` passes: the description of the wait, how long, and the state last seen.
pub fn try_until<T>(
    what: &str,
    deadline: Duration,
    mut probe: impl FnMut() -> Result<T, String>,
) -> Result<T, String> {
    let start = Instant::now();
    loop {
        let probed = Instant::now();
        match probe() {
            Ok(value) => return Ok(value),
            Err(seen) if start.elapsed() >= deadline => {
                return Err(format!(
                    "waited {:.1} s for: {what}\nlast seen: {seen}",
                    start.elapsed().as_secs_f64()
                ));
            }
            Err(_) => pause(probed),
        }
    }
}

/// Sleeps four times as long as the probe took. Many probes start a program, and would keep a core from the process that they wait for.
fn pause(probed: Instant) {
    std::thread::sleep((probed.elapsed() * 4).clamp(POLL, POLL_MAX));
}

/// [`try_until`] for tests.
///
/// # Panics
/// When the deadline passes.
#[track_caller]
pub fn until<T>(what: &str, deadline: Duration, probe: impl FnMut() -> Result<T, String>) -> T {
    match try_until(what, deadline, probe) {
        Ok(value) => value,
        Err(diagnosis) => panic!("{diagnosis}"),
    }
}

/// Checks for a while that a state does not change: for events that must *not* happen, where there is nothing to wait for.
///
/// # Panics
/// When `probe` reports a change.
#[track_caller]
pub fn stays(what: &str, span: Duration, mut probe: impl FnMut() -> Result<(), String>) {
    let start = Instant::now();
    while start.elapsed() < span {
        let probed = Instant::now();
        if let Err(seen) = probe() {
            panic!(
                "for {:.1} s it held, then no longer: {what}\nseen: {seen}",
                start.elapsed().as_secs_f64()
            );
        }
        pause(probed);
    }
}
