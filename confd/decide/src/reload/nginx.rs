//! Pure: Detects from the process list whether nginx accepted its configuration. On success the master starts new
//! workers and shuts down the old ones. On failure it only logs an error and keeps the old workers. Source, also for
//! the process titles: nginx documentation, "Controlling nginx".

/// A child of the master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Child {
    pub pid: u32,
    /// Start time in kernel ticks; needed because PIDs are reused.
    pub started: u64,
    pub title: String,
}

impl Child {
    fn is_worker(&self) -> bool {
        self.title.contains("worker process")
    }

    fn is_shutting_down(&self) -> bool {
        self.title.contains("shutting down")
    }

    fn is(&self, other: &Self) -> bool {
        (self.pid, self.started) == (other.pid, other.started)
    }
}

/// Whether a new worker exists and every old worker has exited or is shutting down. The second condition excludes a
/// worker that merely replaces a crashed one.
pub fn took_over(before: &[Child], now: &[Child]) -> bool {
    let mut workers = now.iter().filter(|child| child.is_worker());
    let old = |child: &Child| before.iter().any(|one| one.is(child));
    let fresh = now
        .iter()
        .any(|child| child.is_worker() && !child.is_shutting_down() && !old(child));
    fresh && workers.all(|child| child.is_shutting_down() || !old(child))
}

/// The old workers that still accept connections, once there are at least as many new workers. All old workers must
/// still run, so that the replacement of a crashed worker does not count as new.
pub fn superseded(before: &[Child], now: &[Child]) -> Vec<u32> {
    let accepts = |child: &&Child| child.is_worker() && !child.is_shutting_down();
    let (old, new): (Vec<_>, Vec<_>) = now
        .iter()
        .filter(accepts)
        .partition(|child| before.iter().any(|one| one.is(child)));
    match old.len() == before.iter().filter(accepts).count() && new.len() >= old.len() {
        true => old.iter().map(|child| child.pid).collect(),
        false => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn children(text: &str) -> Vec<Child> {
        text.split_whitespace()
            .map(|word| {
                let (pid, kind) = word.split_at(word.len() - 1);
                Child {
                    pid: pid.parse().unwrap(),
                    started: 7,
                    title: match kind {
                        "w" => "nginx: worker process",
                        "x" => "nginx: worker process is shutting down",
                        _ => "nginx: cache manager process",
                    }
                    .to_owned(),
                }
            })
            .collect()
    }

    #[test]
    fn old_workers_are_retired_only_beside_a_whole_new_generation() {
        for (before, now, expected) in [
            ("1w 2w", "1w 2w 3w", &[][..]),
            ("1w 2w", "1w 3w", &[]),
            ("1w 2w", "1x 2x 3w 4w", &[]),
            ("9x 1w 2w 5m", "9x 1w 2w 5m 3w 4w", &[1, 2]),
        ] {
            assert_eq!(
                superseded(&children(before), &children(now)),
                expected,
                "{now}"
            );
        }
    }

    #[test]
    fn only_a_whole_new_generation_counts() {
        for (before, now, expected) in [
            ("1w 2w", "1w 2w", false),
            ("1w 2w", "1w 2w 3w 4w", false),
            ("1w 2w", "1x 2w 3w 4w", false),
            ("1w 2w", "1x 2x 3w 4w", true),
            ("1w 2w", "3w", true),
            ("1w 2w", "1x 2x", false),
            // A crash, made up for.
            ("1w 2w", "1w 3w", false),
            // Workers that were leaving before may stay for as long as they like.
            ("1x 2w", "1x 2x 3w", true),
            ("1w 2m", "1x 3m 4w", true),
            ("1w 2m", "1w 3m", false),
            ("", "1w", true),
            ("", "", false),
        ] {
            assert_eq!(
                took_over(&children(before), &children(now)),
                expected,
                "{before} -> {now}"
            );
        }
        let mut again = children("1w");
        again[0].started = 8;
        assert!(took_over(&children("1w"), &again), "a number used again");
    }
}
