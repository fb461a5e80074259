//! Reports an agent's status to systemd (`Type=notify`, `WatchdogSec=`) with sd_notify(3). Does nothing without
//! systemd.
//!
//! The agent reports ready as soon as it runs, so units ordered after it do not wait for an unreachable store.

use sd_notify::NotifyState;
use tokio::sync::watch;
use tokio::time::Interval;

/// systemd's documentation recommends two pings per watchdog timeout.
const SIGNS_PER_PATIENCE: u32 = 2;

/// Runs until dropped. `line` summarises a status; `answers` checks that the agent's loop still responds.
pub async fn keep<S, A: Future<Output = bool>>(
    mut status: watch::Receiver<S>,
    line: fn(&S) -> String,
    answers: impl Fn() -> A,
) {
    tell(&[NotifyState::Ready]);
    let mut signs = sd_notify::watchdog_enabled()
        .map(|patience| tokio::time::interval(patience / SIGNS_PER_PATIENCE));
    let mut said = String::new();
    loop {
        let line = line(&status.borrow_and_update());
        if line != said {
            tell(&[NotifyState::Status(&line)]);
            said = line;
        }
        tokio::select! {
            // Cancel-safe: a newer status stays pending until it is read.
            Ok(()) = status.changed() => {}
            // Cancel-safe: no tick is consumed.
            () = due(&mut signs) => if answers().await {
                tell(&[NotifyState::Watchdog]);
            }
        }
    }
}

fn tell(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "failed to notify systemd");
    }
}

/// Waits until the next watchdog ping is due; forever if there is no watchdog.
async fn due(signs: &mut Option<Interval>) {
    match signs {
        Some(signs) => _ = signs.tick().await,
        None => std::future::pending().await,
    }
}
