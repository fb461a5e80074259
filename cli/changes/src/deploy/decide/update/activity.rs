//! [pure] Decides whether a container that is not ready is visibly working, as during an upgrade of its data. New log lines alone
//! do not prove work: a stuck container often logs errors, or the command's test requests.

use std::time::Duration;

/// The number of log lines in a sample. A sample must still contain the line that reports a worker's end when a long stack trace
/// follows that line.
pub(crate) const LOG_LINES: usize = 200;
/// Only this many of the last log lines decide whether the container is working, because a long report of progress may contain a
/// word of [`COMPLAINTS`] by chance.
const RECENT_LINES: usize = 20;
/// The growth of written bytes that counts as work. A log file or an idle database writes less between two samples.
const WRITTEN_BYTES_MIN: u64 = 64 << 10;
/// More than a quarter of a core counts as work. Health checks use less.
const CPU_DIVISOR: u32 = 4;
const COMPLAINTS: [&str; 11] = [
    "cannot",
    "denied",
    "failed",
    "fatal",
    "refused",
    "retry",
    "retrying",
    "sleeping",
    "unable",
    "unavailable",
    "waiting",
];

/// A supervisor such as gunicorn logs any of these words when replacing a worker process that hangs.
const WORKER_ENDS: [&str; 3] = ["TIMEOUT", "SIGKILL", "SIGABRT"];

/// A sample of a container's activity. The CPU time and the written bytes count from the container's start.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity {
    /// The last lines of the log. Each line begins with a timestamp.
    pub(crate) log: String,
    pub(crate) cpu: Duration,
    pub(crate) written_bytes: u64,
}

impl Activity {
    /// Whether a worker process was killed since the `earlier` sample. The start of the next worker is not work on the data.
    pub(crate) fn has_lost_worker(&self, earlier: &Self) -> bool {
        let lines = self.log.lines().filter(|line| !earlier.log.contains(line));
        lines
            .flat_map(words)
            .any(|word| WORKER_ENDS.contains(&word))
    }

    pub(crate) const fn has_written(&self, earlier: &Self) -> bool {
        self.written_bytes.saturating_sub(earlier.written_bytes) >= WRITTEN_BYTES_MIN
    }

    /// Whether the container has worked since the `earlier` sample, which was taken `span` ago.
    pub(crate) fn shows_work(&self, earlier: &Self, span: Duration) -> bool {
        let is_request = |line: &&str| words(line).any(|word| ["GET", "HEAD"].contains(&word));
        let mut lines = self
            .log
            .lines()
            .rev()
            .take(RECENT_LINES)
            .filter(|line| !earlier.log.contains(line) && !is_request(line));
        let complains = lines
            .clone()
            .flat_map(words)
            .map(str::to_lowercase)
            .any(|word| {
                COMPLAINTS.contains(&word.as_str())
                    || word.ends_with("error")
                    || word.ends_with("exception")
            });
        let computes = self.cpu.saturating_sub(earlier.cpu) > span / CPU_DIVISOR;
        self.has_written(earlier) || (!complains && (computes || lines.next().is_some()))
    }
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|char: char| !char.is_alphanumeric() && char != '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_counts_as_work_and_errors_or_requests_do_not() {
        let earlier = Activity {
            log: "1 upgrading\n".to_owned(),
            ..Activity::default()
        };
        for (line, cpu_ms, written_bytes, expected) in [
            ("", 50, 4096, false),
            ("", 50, 256 << 10, true),
            ("2 upgrading\r\n", 0, 0, true),
            ("2 create_failed_jobs: 0 errors", 0, 0, true),
            ("", 900, 0, true),
            ("2 error in row 7", 0, 5 << 20, true),
            ("2 Waiting for the database", 0, 0, false),
            ("2 connecting\n3 OperationalError", 900, 0, false),
            ("2 \"GET / HTTP/1.1\" 503", 0, 0, false),
            ("2 [error] GET /\n3 step 4", 0, 0, true),
        ] {
            let now = Activity {
                log: earlier.log.clone() + line,
                cpu: Duration::from_millis(cpu_ms),
                written_bytes,
            };
            assert_eq!(
                now.shows_work(&earlier, Duration::from_secs(2)),
                expected,
                "{line}"
            );
        }
    }
}
