//! Tells systemd how an agent is doing (`Type=notify`, `WatchdogSec=`), by sd_notify(3). Does nothing without systemd.
//!
//! The agent counts as started as soon as it runs, whether the store is there or not: what systemd starts after it
//! must not wait for a store that is away.

use sd_notify::NotifyState;
use tokio::sync::watch;
use tokio::time::Interval;

/// Twice within the time that systemd waits, as its documentation asks for.
const SIGNS_PER_PATIENCE: u32 = 2;

/// Runs until it is dropped. `line` sums up a status; `answers` says whether the agent's loop still responds.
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
            // A newer picture stays pending until taken.
            Ok(()) = status.changed() => {}
            // A tick that is due stays due.
            () = due(&mut signs) => if answers().await {
                tell(&[NotifyState::Watchdog]);
            }
        }
    }
}

fn tell(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "systemd was not told");
    }
}

/// The next sign of life; never without a watchdog.
async fn due(signs: &mut Option<Interval>) {
    match signs {
        Some(signs) => _ = signs.tick().await,
        None => std::future::pending().await,
    }
}
