//! Pure: nginx logs an error for every request that an instance fails. This passes the first line of a cause, and then counts.
//! Lines without an upstream pass as they are, because tools such as fail2ban read each of them.

use std::collections::BTreeMap;
use std::time::Duration;

/// The time to the first count of a cause. It doubles with each count.
const PERIOD_MIN: Duration = Duration::from_secs(10);
const PERIOD_MAX: Duration = Duration::from_secs(300);
/// Lines of further causes pass.
const CAUSES_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct Repeats(BTreeMap<String, Repeat>);

struct Repeat {
    count: u64,
    period: Duration,
    due: Duration,
}

impl Repeats {
    /// Whether a line should be printed.
    pub(crate) fn is_new(&mut self, now: Duration, line: &str) -> bool {
        let Some(cause) = cause(line) else {
            return true;
        };
        if let Some(repeat) = self.0.get_mut(&cause) {
            repeat.count += 1;
            return false;
        }
        if self.0.len() < CAUSES_MAX {
            self.0.insert(
                cause,
                Repeat {
                    count: 0,
                    period: PERIOD_MIN,
                    due: now + PERIOD_MIN,
                },
            );
        }
        true
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        self.0.values().map(|one| one.due).min()
    }

    /// The counts that are due, as lines. A cause without a repeat is forgotten.
    pub(crate) fn counts(&mut self, now: Duration) -> Vec<String> {
        let mut lines = Vec::new();
        self.0.retain(|cause, repeat| {
            if now < repeat.due {
                return true;
            }
            let (count, seconds) = (std::mem::take(&mut repeat.count), repeat.period.as_secs());
            lines.extend((count > 0).then(|| format!("{count} more in {seconds} s: {cause}\n")));
            repeat.period = PERIOD_MAX.min(2 * repeat.period);
            repeat.due = now + repeat.period;
            count > 0
        });
        lines
    }
}

/// The message and the instance's address, without the time, the client and the path.
fn cause(line: &str) -> Option<String> {
    let (_, rest) = line
        .split_once("] ")?
        .1
        .split_once(": *")?
        .1
        .split_once(' ')?;
    let (message, context) = rest.split_once(", client: ")?;
    // The client has chosen the request, which stands between the server and the upstream.
    let url = context
        .rsplit_once(", upstream: \"")?
        .1
        .split_once("://")?
        .1;
    let end = if url.starts_with("unix:") {
        url.find(":/")
            .and_then(|at| Some(at + 2 + url[at + 2..].find(":/")?))
    } else {
        url.find(['/', '"'])
    };
    message.contains("upstream").then_some(())?;
    Some(format!("{message}, upstream: {}", &url[..end?]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(number: u64, upstream: &str) -> String {
        format!(
            "2026/01/01 00:00:00 [error] 7#7: *{number} connect() failed (111: Connection refused) while connecting to upstream, \
             client: 10.0.0.{number}, server: a.test, request: \"GET /{number} HTTP/1.1\", upstream: \"http://{upstream}/{number}\", host: \"a.test\"\n"
        )
    }

    #[test]
    fn each_cause_has_one_line_and_then_counts_until_it_ends() {
        let (mut repeats, at) = (Repeats::default(), Duration::from_secs);
        for (number, upstream, is_new) in [
            (1, "172.17.0.2:80", true),
            (2, "172.17.0.2:80", false),
            (3, "unix:/run/a.sock:", true),
            (4, "unix:/run/a.sock:", false),
            (5, "unix:/run/b.sock:", true),
            (6, "172.17.0.2:80", false),
        ] {
            assert_eq!(
                repeats.is_new(at(0), &line(number, upstream)),
                is_new,
                "{number}"
            );
        }
        let login =
            "[error] 7#7: *1 user \"ann\": password mismatch, client: 10.0.0.1, server: a.test\n";
        assert!(repeats.is_new(at(0), login) && repeats.is_new(at(0), login));
        assert_eq!(repeats.counts(at(9)), [""; 0]);
        let cause = "in 10 s: connect() failed (111: Connection refused) while connecting to upstream, upstream:";
        assert_eq!(
            repeats.counts(at(10)),
            [
                format!("2 more {cause} 172.17.0.2:80\n"),
                format!("1 more {cause} unix:/run/a.sock\n")
            ]
        );
        assert_eq!(repeats.next_deadline(), Some(at(30)));
        assert_eq!(repeats.counts(at(30)), [""; 0]);
        assert!(repeats.is_new(at(31), &line(7, "172.17.0.2:80")));
    }
}
