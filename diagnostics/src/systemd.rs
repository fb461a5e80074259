//! Reports an agent's status to systemd (`Type=notify`, `WatchdogSec=`) with sd_notify(3). Does nothing without
//! systemd.
//!
//! The agent reports ready as soon as it runs, so units ordered after it do not wait for an unreachable store.

use sd_notify::NotifyState;
use tokio::sync::watch;
use tokio::time::Interval;

/// systemd's documentation recommends two pings per watchdog timeout.
const PINGS_PER_TIMEOUT: u32 = 2;

/// Runs until dropped. `line` summarises a status; `answers` checks that the agent's loop still responds.
pub async fn keep<S, A: Future<Output = bool>>(
    mut status: watch::Receiver<S>,
    line: fn(&S) -> String,
    answers: impl Fn() -> A,
) {
    notify(&[NotifyState::Ready]);
    let mut pings = sd_notify::watchdog_enabled()
        .map(|timeout| tokio::time::interval(timeout / PINGS_PER_TIMEOUT));
    let mut last_line = String::new();
    loop {
        let line = line(&status.borrow_and_update());
        if line != last_line {
            notify(&[NotifyState::Status(&line)]);
            last_line = line;
        }
        tokio::select! {
            // Cancel-safe: a newer status stays pending until it is read.
            Ok(()) = status.changed() => {}
            // Cancel-safe: no tick is consumed.
            () = due(&mut pings) => if answers().await {
                notify(&[NotifyState::Watchdog]);
            }
        }
    }
}

fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "failed to notify systemd");
    }
}

/// Waits until the next watchdog ping is due; forever if there is no watchdog.
async fn due(pings: &mut Option<Interval>) {
    match pings {
        Some(pings) => _ = pings.tick().await,
        None => std::future::pending().await,
    }
}
