//! Notices a proxy whose workers keep ending, for `muster doctor`. haproxy's master ends with its worker, and `supervisor.rs`
//! reports that. nginx's master replaces a worker itself, and only its log tells.

use std::time::{Duration, Instant};

use catalog::agent::{Crashes, line};
use tokio::sync::watch;

/// One or two ends may be an operator's `kill`.
const COUNT_MIN: u64 = 3;
/// Ends this close together count once, because one event may end all of nginx's workers.
const SAME_EVENT: Duration = Duration::from_secs(1);
/// A series is over after this long without an end. That is far more than the longest delay of a restart.
const RECOVERED_AFTER: Duration = Duration::from_secs(60);

/// Takes the cause of each end.
pub(crate) type Ends = watch::Sender<String>;

/// The cause, if this line of nginx's log reports a crash (`ngx_process_get_status`). Other lines may quote a request, so the
/// message must begin with it.
pub(crate) fn of_nginx_worker(line: &str) -> Option<&str> {
    let (head, message) = line.split_once(": ")?;
    let rest = message.strip_prefix("worker process ")?;
    let (_pid, cause) = rest.trim_end().split_once(' ')?;
    (head.contains(" [alert] ") && cause.starts_with("exited ")).then_some(cause)
}

/// The ends that have followed each other closely.
#[derive(Default)]
struct Series {
    crashes: Crashes,
    /// Of the last end that was counted.
    last_at: Duration,
}

impl Series {
    fn add(&mut self, now: Duration, cause: &str) {
        if now >= self.last_at + RECOVERED_AFTER {
            self.crashes.count = 0;
        }
        if self.crashes.count == 0 || now >= self.last_at + SAME_EVENT {
            self.crashes.count += 1;
            (self.crashes.last, self.last_at) = (line(cause), now);
        }
    }

    fn report(&self, now: Duration) -> Option<Crashes> {
        (self.crashes.count >= COUNT_MIN && now < self.last_at + RECOVERED_AFTER)
            .then(|| self.crashes.clone())
    }
}

/// Keeps `report` current until the sender of `ends` is gone.
pub(crate) async fn follow(
    mut ends: watch::Receiver<String>,
    report: watch::Sender<Option<Crashes>>,
) {
    let (mut series, start) = (Series::default(), Instant::now());
    loop {
        match tokio::time::timeout(RECOVERED_AFTER, ends.changed()).await {
            Ok(Ok(())) => series.add(start.elapsed(), &ends.borrow()),
            Ok(Err(_)) => return,
            Err(_) => {}
        }
        let found = series.report(start.elapsed());
        report.send_if_modified(|last| std::mem::replace(last, found) != *last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_events_in_a_row_are_reported_until_a_minute_has_passed() {
        // The milliseconds after each end.
        for (pauses, expected) in [
            (&[5000, 5000][..], None),
            (&[10, 10, 10, 10, 5000], None),
            (&[5000, 70_000, 5000, 5000], None),
            (&[5000, 50_000, 50_000], Some(3)),
            (&[300; 14], Some(4)),
            (&[5000, 5000, 70_000], None),
        ] {
            let (mut series, mut now) = (Series::default(), Duration::ZERO);
            for pause in pauses {
                series.add(now, "exit status: 159");
                now += Duration::from_millis(*pause);
            }
            let count = series.report(now).map(|crashes| crashes.count);
            assert_eq!(count, expected, "{pauses:?}");
        }
    }

    #[test]
    fn a_request_cannot_pass_for_a_crash() {
        let crash = "2027/01/09 10:00:00 [alert] 7#7: worker process 8 exited on signal 11\n";
        assert_eq!(of_nginx_worker(crash), Some("exited on signal 11"));
        let request =
            format!("2027/01/09 10:00:00 [error] 8#8: *1 connect() failed, referrer: {crash}");
        assert_eq!(of_nginx_worker(&request), None);
    }
}
