//! Holds a reload signal back until a service that has just started can handle it. Without a handler, the signal ends the
//! process, or is lost if that is the first process of a container.

use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::time::{Instant, sleep};

use super::POLL_INTERVAL;

/// An older process gets the signal anyway: one that waits with `sigwait` shows no handler.
pub(super) const START_MAX: Duration = Duration::from_secs(10);

/// Whether the signal is meant to end the service, which then starts again.
pub(super) fn is_restart(signal: Signal) -> bool {
    [Signal::INT, Signal::QUIT, Signal::TERM].contains(&signal)
}

/// Waits until `masks` returns a set of caught or blocked signals that has the signal. A set is hexadecimal, as in
/// `/proc/PID/status` and the output of `ps`. Unreadable sets end the wait, and so does half of the reload's `timeout`.
pub(super) async fn await_handler<Masks: Future<Output = Option<Vec<String>>>>(
    signal: Signal,
    age: Duration,
    timeout: Duration,
    masks: impl Fn() -> Masks,
) {
    let start = Instant::now();
    let end = start + START_MAX.saturating_sub(age).min(timeout / 2);
    let lacks_signal = |mask: &String| {
        u64::from_str_radix(mask.trim(), 16)
            .is_ok_and(|bits| bits >> (signal.as_raw() - 1) & 1 == 0)
    };
    let lack_signal = |masks: Vec<String>| !masks.is_empty() && masks.iter().all(lacks_signal);
    while !is_restart(signal) && Instant::now() < end && masks().await.is_some_and(lack_signal) {
        sleep(POLL_INTERVAL.max(start.elapsed() / 10)).await;
    }
}

/// The caught and the blocked signals of a running process.
pub(super) fn masks_of(pid: Pid) -> Option<Vec<String>> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).ok()?;
    let fields = status.lines().filter_map(|line| line.split_once(':'));
    let masks = fields.filter(|(name, _)| matches!(*name, "SigCgt" | "SigBlk"));
    Some(masks.map(|(_, mask)| mask.to_owned()).collect())
}
