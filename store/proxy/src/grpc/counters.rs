//! The proxy's Prometheus metrics. They use etcd's names where etcd has an equivalent.
//! Each identity's task reports its changes here.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use agent::metrics::{Exposition, Kind};

use crate::cache::Cache;

#[derive(Debug, Default)]
pub(crate) struct Counters {
    watchers_coalesced: AtomicU64,
    renewals_coalesced: AtomicU64,
    events: AtomicU64,
    watchers_upstream: AtomicUsize,
    watchers: AtomicUsize,
}

/// Total coalesced watchers, total coalesced renewals, current upstream watchers, current client watchers.
type Levels = (u64, u64, usize, usize);

impl Counters {
    /// Counts events sent to a client.
    pub(crate) fn events(&self, events: usize) {
        self.events.fetch_add(events as u64, Relaxed);
    }

    /// Applies the change in one identity's values. Gauges decrease through wrapping addition.
    pub(crate) fn apply_delta(&self, before: Levels, now: Levels) {
        self.watchers_coalesced.fetch_add(now.0 - before.0, Relaxed);
        self.renewals_coalesced.fetch_add(now.1 - before.1, Relaxed);
        self.watchers_upstream
            .fetch_add(now.2.wrapping_sub(before.2), Relaxed);
        self.watchers
            .fetch_add(now.3.wrapping_sub(before.3), Relaxed);
    }

    /// Renders the Prometheus text format.
    pub(crate) fn page(&self, cache: &Cache) -> String {
        let mut page = Exposition::default();
        for (name, kind, help, value) in [
            (
                "etcd_grpc_proxy_cache_hits_total",
                Kind::Counter,
                "Serializable range requests served from the cache.",
                cache.hits,
            ),
            (
                "etcd_grpc_proxy_cache_misses_total",
                Kind::Counter,
                "Serializable range requests forwarded to a member.",
                cache.misses,
            ),
            (
                "etcd_grpc_proxy_cache_keys_total",
                Kind::Gauge,
                "Responses in the cache.",
                cache.len() as u64,
            ),
            (
                "etcd_grpc_proxy_events_coalescing_total",
                Kind::Counter,
                "Events sent to client watchers.",
                self.events.load(Relaxed),
            ),
            (
                "etcd_grpc_proxy_watchers_coalescing_total",
                Kind::Gauge,
                "Client watchers that share an upstream watcher with another.",
                self.watchers
                    .load(Relaxed)
                    .saturating_sub(self.watchers_upstream.load(Relaxed)) as u64,
            ),
            (
                "muster_grpc_proxy_watchers",
                Kind::Gauge,
                "Current client watchers.",
                self.watchers.load(Relaxed) as u64,
            ),
            (
                "muster_grpc_proxy_upstream_watchers",
                Kind::Gauge,
                "Current upstream watchers, for clients and for the cache.",
                self.watchers_upstream.load(Relaxed) as u64,
            ),
            (
                "muster_grpc_proxy_watchers_joined_total",
                Kind::Counter,
                "Times a watcher joined an existing upstream watcher.",
                self.watchers_coalesced.load(Relaxed),
            ),
            (
                "muster_grpc_proxy_renewals_joined_total",
                Kind::Counter,
                "Lease renewals coalesced with one already in flight.",
                self.renewals_coalesced.load(Relaxed),
            ),
        ] {
            page.single(name, kind, help, value);
        }
        page.text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gauges_follow_their_deltas() {
        let counters = Counters::default();
        counters.apply_delta((0, 0, 0, 0), (3, 1, 2, 100));
        counters.apply_delta((3, 1, 2, 100), (3, 1, 1, 99));
        counters.events(7);
        let page = counters.page(&Cache::default());
        for line in [
            "muster_grpc_proxy_upstream_watchers 1",
            "muster_grpc_proxy_watchers 99",
            "etcd_grpc_proxy_watchers_coalescing_total 98",
            "etcd_grpc_proxy_events_coalescing_total 7",
            "muster_grpc_proxy_renewals_joined_total 1",
        ] {
            assert!(page.lines().any(|found| found == line), "{line}: {page}");
        }
    }
}
