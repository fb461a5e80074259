//! Tells whether a service can handle a reload signal, and whether it has taken one. Without a handler, the signal ends the
//! process, or is lost if that is the first process of a container.

use std::time::Duration;

use agent::process::{Stat, Status, has_signal};
use confd_decide::program::Program;
use rustix::process::{Pid, Signal};
use tokio::time::{Instant, sleep};

use super::{POLL_INTERVAL, busy_max};

/// An older process gets the signal anyway: one that waits with `sigwait` shows no handler.
pub(super) const START_MAX: Duration = Duration::from_secs(10);
/// The runtimes of Go and Java catch SIGHUP from the start, and exit on it until the program has asked for it. Prometheus
/// needs less than 100 ms for that, and more on a cold start.
const HANDLER_AGE_MIN: Duration = Duration::from_secs(2);

/// One process of a service.
pub(super) struct Handlers {
    program: Program,
    /// The signals that it catches or blocks; bit 0 is signal 1.
    mask: u64,
}

impl Handlers {
    pub(super) fn of(pid: Pid) -> Option<Self> {
        let status = status(pid)?;
        Some(Self {
            program: Program::named(&status.name),
            mask: status.sigcgt | status.sigblk,
        })
    }

    /// Parses a line of `ps -o pid,caught,blocked,comm`. Podman runs `ps` inside the container, so that line is left out.
    pub(super) fn from_ps(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, caught, blocked, name, ..] = words[..] else {
            return None;
        };
        (name != "ps").then_some(Self {
            program: Program::named(name),
            mask: mask(caught)? | mask(blocked)?,
        })
    }
}

/// Whether the signal is meant to end the service, which then starts again.
pub(super) fn is_restart(signal: Signal) -> bool {
    [Signal::INT, Signal::QUIT, Signal::TERM].contains(&signal)
}

/// Waits until one of the `processes` of a service of this `age` has had a handler for [`HANDLER_AGE_MIN`]. The handlers of
/// nginx and haproxy work at once. Without any readable process, only the age counts.
pub(super) async fn await_handler<Found: Future<Output = Vec<Handlers>>>(
    signal: Signal,
    age: Duration,
    timeout: Duration,
    processes: impl Fn() -> Found,
) {
    let start = Instant::now();
    let end = start + START_MAX.saturating_sub(age).min(busy_max(timeout));
    let mut ready_at = start + HANDLER_AGE_MIN.saturating_sub(age);
    while !is_restart(signal) && Instant::now() < end {
        let found = processes().await;
        let catches = |process: &Handlers| has_signal(process.mask, signal);
        let is_proxy =
            |process: &Handlers| matches!(process.program, Program::Nginx | Program::Haproxy);
        if !found.is_empty() && !found.iter().any(catches) {
            ready_at = Instant::now() + HANDLER_AGE_MIN;
        } else if Instant::now() >= ready_at
            || found
                .iter()
                .any(|process| catches(process) && is_proxy(process))
        {
            return;
        }
        sleep(POLL_INTERVAL.max(start.elapsed() / 10)).await;
    }
}

/// Whether a running process has yet to take a signal that was sent to it. It is paused, or blocks the signal while it works.
pub(super) fn is_pending(pid: Pid, signal: Signal) -> bool {
    status(pid).is_some_and(|status| has_signal(status.shdpnd, signal))
        && Stat::of(pid.as_raw_nonzero().get()).is_some_and(|stat| !stat.has_ended)
}

pub(super) fn is_ignored(pid: Pid, signal: Signal) -> bool {
    status(pid).is_some_and(|status| has_signal(status.sigign, signal))
}

fn status(pid: Pid) -> Option<Status> {
    agent::process::status(pid.as_raw_nonzero().get())
}

fn mask(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_signal_waits_for_a_handler_that_works() {
        for (lines, age_ms, wait_ms) in [
            ("7 1 0 nginx", 0, 0),
            ("7 0 1 haproxy", 0, 0),
            ("7 fffffffd7fc1feff 0 prometheus", 1_800, 200),
            ("7 fffffffd7fc1feff 0 prometheus", 3_000, 0),
            ("1 0 0 nginx\n9 73d1fef9 0 ps", 9_800, 200),
            ("7 0 0 app", 10_000, 0),
            ("unreadable", 1_800, 200),
        ] {
            let processes = || async { lines.lines().filter_map(Handlers::from_ps).collect() };
            let (start, age) = (Instant::now(), Duration::from_millis(age_ms));
            let wait = await_handler(Signal::HUP, age, Duration::MAX, processes);
            if wait_ms == 0 {
                assert!(futures::FutureExt::now_or_never(wait).is_some(), "{lines}");
            } else {
                wait.await;
                assert!(start.elapsed() >= Duration::from_millis(wait_ms), "{lines}");
            }
        }
    }
}
