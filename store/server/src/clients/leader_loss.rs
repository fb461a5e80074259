//! Detects a prolonged loss of the leader.
//! Streams opened with `hasleader` end when that happens.

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

/// Election timeouts without a leader before such streams end, as in etcd.
const ELECTIONS: u32 = 3;

/// A stream ends at most a quarter of an election timeout late.
const CHECKS_PER_ELECTION: u32 = 4;

/// Signals that the member has had no leader for too long.
#[derive(Clone, Debug)]
pub(crate) struct LeaderLoss {
    /// The time of the latest check that found the member without a leader for `limit`.
    timed_out: watch::Receiver<Instant>,
    limit: Duration,
}

impl LeaderLoss {
    /// Returns the signal and the monitor that updates it. The caller must run the monitor.
    pub(crate) fn new(
        has_leader: impl Fn() -> bool,
        election: Duration,
    ) -> (Self, impl Future<Output = ()>) {
        let limit = election * ELECTIONS;
        let (sender, timed_out) = watch::channel(Instant::now());
        let monitor = async move {
            let mut ticks = tokio::time::interval(election / CHECKS_PER_ELECTION);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut last_led = Instant::now();
            loop {
                tokio::select! {
                    // Safe to cancel: no tick is lost.
                    now = ticks.tick() => {
                        if has_leader() {
                            last_led = now;
                        }
                        if now.duration_since(last_led) >= limit {
                            sender.send_replace(now);
                        }
                    }
                    // Safe to cancel: it stays closed.
                    () = sender.closed() => return,
                }
            }
        };
        (Self { timed_out, limit }, monitor)
    }

    /// Waits until the member has had no leader for too long. Never completes once the monitor has stopped.
    ///
    /// Only the time after the call counts: a stream is admitted with a leader, which the monitor may not have seen yet.
    pub(crate) async fn wait(mut self) {
        let earliest = Instant::now() + self.limit;
        if self.timed_out.wait_for(|at| *at >= earliest).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;

    use futures::FutureExt as _;

    use super::*;

    const ELECTION: Duration = Duration::from_millis(20);

    #[tokio::test]
    async fn an_earlier_loss_does_not_end_a_new_stream() {
        let has_leader = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&has_leader);
        let (loss, monitor) = LeaderLoss::new(move || seen.load(Relaxed), ELECTION);
        tokio::spawn(monitor);
        loss.clone().wait().await;

        // The runtime has one thread, so the monitor has not seen this leader when the stream opens.
        has_leader.store(true, Relaxed);
        let opened = Instant::now();
        let mut stream = Box::pin(loss.wait());
        assert_eq!((&mut stream).now_or_never(), None);

        has_leader.store(false, Relaxed);
        stream.await;
        assert!(opened.elapsed() >= ELECTION * ELECTIONS);
    }
}
