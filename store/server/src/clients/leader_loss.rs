//! Detects a prolonged loss of the leader.
//! Streams opened with `hasleader` end when that happens.

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use crate::replica::handle::Handle;

/// Election timeouts without a leader before such streams end, as in etcd.
const ELECTIONS: u32 = 3;

/// A stream ends at most a quarter of an election timeout late.
const CHECKS_PER_ELECTION: u32 = 4;

/// Signals that the member has had no leader for too long.
#[derive(Clone, Debug)]
pub(crate) struct LeaderLoss(watch::Receiver<bool>);

impl LeaderLoss {
    /// Returns the signal and the monitor that updates it. The caller must run the monitor.
    pub(crate) fn new(handle: Handle, election: Duration) -> (Self, impl Future<Output = ()>) {
        let (sender, receiver) = watch::channel(false);
        let monitor = async move {
            let mut ticks = tokio::time::interval(election / CHECKS_PER_ELECTION);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut last_led = Instant::now();
            loop {
                tokio::select! {
                    // Safe to cancel: no tick is lost.
                    now = ticks.tick() => {
                        if handle.counters().leader.get() != 0 {
                            last_led = now;
                        }
                        let timed_out = now.duration_since(last_led) >= election * ELECTIONS;
                        sender.send_if_modified(|previous| std::mem::replace(previous, timed_out) != timed_out);
                    }
                    // Safe to cancel: it stays closed.
                    () = sender.closed() => return,
                }
            }
        };
        (Self(receiver), monitor)
    }

    /// Waits until the member has had no leader for too long. Never completes once the monitor has stopped.
    pub(crate) async fn wait(mut self) {
        if self.0.wait_for(|timed_out| *timed_out).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
