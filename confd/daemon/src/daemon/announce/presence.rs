//! Notices that the user's own proxy has ended. Without this, confd would learn of that only at its next reload.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use confd_decide::listing::Reload;
use confd_deliver::drivers;

/// Each look may read the process table.
const INTERVAL: Duration = Duration::from_secs(3);
/// A restart takes less than one interval.
const MISSES_MAX: u32 = 2;

pub(super) struct Presence {
    /// For each proxy, how often in a row it was not found. `None` if it never was.
    misses: Vec<(Reload, Option<u32>)>,
    looks_at: Instant,
}

impl Presence {
    pub(super) fn new() -> Self {
        Self {
            misses: Vec::new(),
            looks_at: Instant::now(),
        }
    }

    /// Goes on with these proxies only.
    pub(super) fn follow<'a>(&mut self, reloads: impl Iterator<Item = &'a Reload>) {
        let mut earlier = std::mem::take(&mut self.misses);
        // confd restarts the program of `--exec`, or ends with it.
        for reload in reloads.filter(|reload| !matches!(reload, Reload::None | Reload::Exec)) {
            if self.misses.iter().all(|(known, _)| known != reload) {
                let known = earlier.extract_if(.., |(known, _)| known == reload).next();
                if known.is_none() {
                    self.looks_at = Instant::now();
                }
                self.misses
                    .push(known.unwrap_or_else(|| (reload.clone(), None)));
            }
        }
    }

    pub(super) fn is_gone(&self, reload: &Reload) -> bool {
        let mut all = self.misses.iter();
        all.any(|(known, misses)| known == reload && *misses >= Some(MISSES_MAX))
    }

    /// Waits until a proxy has gone or returned. Safe to cancel.
    pub(super) async fn changed(&mut self) {
        if self.misses.is_empty() {
            return std::future::pending().await;
        }
        loop {
            sleep_until(self.looks_at).await;
            self.looks_at = Instant::now() + INTERVAL;
            let mut has_changed = false;
            for (reload, misses) in &mut self.misses {
                let was_gone = *misses >= Some(MISSES_MAX);
                *misses = if drivers::sees_proxy(reload).await {
                    Some(0)
                } else {
                    misses.map(|count| count.saturating_add(1))
                };
                has_changed |= was_gone != (*misses >= Some(MISSES_MAX));
            }
            if has_changed {
                return;
            }
        }
    }
}
